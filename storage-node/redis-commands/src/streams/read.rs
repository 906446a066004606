//! XREAD and XREADGROUP.

use std::time::Duration;

use bytes::Bytes;

use super::group::{Group, PendingEntry};
use super::id::Id;
use super::stream::{Stream, entry_reply};
use super::{entries_reply, text, zero_as_unlimited, zero_if_negative};
use crate::arguments::{integer, is, parse_integer, rest};
use crate::collection::Collection;
use crate::{Context, Error, Kind, Reply, Result};

/// The arguments of both commands.
#[derive(Debug, Default)]
struct Arguments<'w> {
    /// The names of the group and of the consumer.
    group: Option<(&'w Bytes, &'w Bytes)>,
    count: u64,
    timeout: Option<Duration>,
    skips_pending: bool,
    keys: &'w [Bytes],
    ids: &'w [Bytes],
}

pub(super) fn xread_timeout(words: &[Bytes]) -> Result<Option<Duration>> {
    Ok(Arguments::parse(words, false)?.timeout)
}

pub(super) fn xreadgroup_timeout(words: &[Bytes]) -> Result<Option<Duration>> {
    Ok(Arguments::parse(words, true)?.timeout)
}

pub(super) fn xread(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let Arguments { count, timeout, keys, ids, .. } = Arguments::parse(words, false)?;
    let mut replies = Vec::new();
    let mut resolved_ids = Vec::new();
    for (key, id) in keys.iter().zip(ids) {
        let collection = Collection::open_awaited(context, key, Kind::Stream)?;
        let mut stream = Stream::of_collection(context, key, collection)?;
        let after = match &id[..] {
            b"$" => stream.last_id,
            b">" => {
                return Err(Error::new(
                    "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> \
                     option.",
                ));
            }
            id => Id::parse(id)?,
        };
        let entries = entries_after(context, &mut stream, after, count)?;
        if !entries.is_empty() {
            replies.push((Reply::Bulk(key.clone()), entries_reply(context, &entries)?));
        }
        resolved_ids.push(after);
    }
    if !replies.is_empty() {
        return Ok(Reply::Entries(replies));
    }
    // With `$`, the next attempt would skip the entries for which it waits.
    let unchanged = words.iter().take(words.len() - ids.len()).cloned();
    let words: Vec<_> = unchanged.chain(resolved_ids.iter().map(|id| id.to_string().into())).collect();
    context.block(timeout, &words, Reply::NullArray)
}

pub(super) fn xreadgroup(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let arguments = Arguments::parse(words, true)?;
    let (name, consumer) =
        arguments.group.ok_or_else(|| Error::new("Missing GROUP option for XREADGROUP"))?;
    // An error for any stream must come before the first change.
    for (key, id) in arguments.keys.iter().zip(arguments.ids).filter(|_| arguments.keys.len() > 1) {
        open_for_group(context, key, name, id)?;
    }
    let mut replies = Vec::new();
    for (key, id) in arguments.keys.iter().zip(arguments.ids) {
        let (mut stream, mut group, after) = open_for_group(context, key, name, id)?;
        let entries = match after {
            Some(after) => deliver_again(context, &mut stream, &group, consumer, after, arguments.count)?,
            None => deliver_new(context, &mut stream, &mut group, consumer, &arguments)?,
        };
        // A read that may block has changed nothing. As in Redis 7.0, it does not even create its consumer.
        if entries.is_empty() && after.is_none() {
            continue;
        }
        if !entries.is_empty() || !stream.has_consumer(context, &group, consumer)? {
            stream.touch_consumer(context, &group, consumer)?;
        }
        stream.save_as("", context)?;
        replies.push((Reply::Bulk(key.clone()), Reply::Array(entries)));
    }
    if replies.is_empty() {
        return context.block(arguments.timeout, words, Reply::NullArray);
    }
    Ok(Reply::Entries(replies))
}

/// Opens a stream and its group, and parses the id after which pending entries are read. `None`: new entries.
fn open_for_group(
    context: &mut Context<'_>,
    key: &Bytes,
    name: &Bytes,
    id: &[u8],
) -> Result<(Stream, Group, Option<Id>)> {
    let mut stream = Stream::open(context, key)?;
    let Some(group) = stream.group(context, name)? else {
        let key = text(key);
        let name = text(name);
        return Err(Error::with_code(format!(
            "NOGROUP No such key '{key}' or consumer group '{name}' in XREADGROUP with GROUP option"
        )));
    };
    match id {
        b">" => Ok((stream, group, None)),
        b"$" => Err(Error::new(
            "The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty \
             result set.",
        )),
        // Redis takes the highest id as `>`.
        id => Ok((stream, group, Some(Id::parse(id)?).filter(|id| *id != Id::MAX))),
    }
}

fn deliver_new(
    context: &mut Context<'_>,
    stream: &mut Stream,
    group: &mut Group,
    consumer: &Bytes,
    arguments: &Arguments<'_>,
) -> Result<Vec<Reply>> {
    let delivered_at_ms = context.store.now_ms();
    let mut replies = Vec::new();
    for (id, fields) in entries_after(context, stream, group.last_delivered_id, arguments.count)? {
        stream.advance(context, group, id)?;
        if !arguments.skips_pending {
            let entry = PendingEntry { id, consumer: consumer.clone(), delivered_at_ms, delivery_count: 1 };
            stream.set_pending(context, group, &entry)?;
        }
        replies.push(entry_reply(context, id, &fields)?);
    }
    stream.set_group(context, group)?;
    Ok(replies)
}

/// Delivers the pending entries of a consumer again. Deleted entries have no fields.
fn deliver_again(
    context: &mut Context<'_>,
    stream: &mut Stream,
    group: &Group,
    consumer: &Bytes,
    after: Id,
    count: u64,
) -> Result<Vec<Reply>> {
    let mut replies = Vec::new();
    for mut entry in
        stream.pending_from(context, group, Some(consumer), after.next().unwrap_or(after), count)?
    {
        let Some(fields) = stream.fields(context, entry.id)? else {
            replies.push(Reply::Array(vec![entry.id.reply(), Reply::NullArray]));
            continue;
        };
        context.hold(fields.len())?;
        entry.delivered_at_ms = context.store.now_ms();
        entry.delivery_count = entry.delivery_count.saturating_add(1);
        stream.set_pending(context, group, &entry)?;
        replies.push(entry_reply(context, entry.id, &fields)?);
    }
    Ok(replies)
}

fn entries_after(
    context: &mut Context<'_>,
    stream: &mut Stream,
    id: Id,
    count: u64,
) -> Result<Vec<(Id, Bytes)>> {
    match id.next().filter(|start| *start <= stream.last_id) {
        Some(start) => stream.entries(context, start..=Id::MAX, count, false),
        None => Ok(Vec::new()),
    }
}

impl<'w> Arguments<'w> {
    fn parse(words: &'w [Bytes], is_group_read: bool) -> Result<Self> {
        let only_for_groups = |option: &str| {
            Error::new(format!(
                "The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))
        };
        let mut arguments = Self { count: u64::MAX, ..Self::default() };
        let mut options = rest(words, 1);
        let streams = loop {
            options = match options {
                [name, streams @ ..] if is(name, "STREAMS") && !streams.is_empty() => break streams,
                [name, timeout, others @ ..] if is(name, "BLOCK") => {
                    arguments.timeout = Some(parse_timeout(timeout)?);
                    others
                }
                [name, count, others @ ..] if is(name, "COUNT") => {
                    arguments.count = zero_as_unlimited(zero_if_negative(integer(count)?));
                    others
                }
                [name, _, _, ..] if is(name, "GROUP") && !is_group_read => {
                    return Err(only_for_groups("GROUP"));
                }
                [name, group, consumer, others @ ..] if is(name, "GROUP") => {
                    // The node has checked the rights for the keys that `Keys::Streams` finds. It would take
                    // such a name as the start of the keys, unless GROUP is the first option.
                    if options.len() + 1 < words.len() && (is(group, "STREAMS") || is(consumer, "STREAMS")) {
                        return Err(Error::syntax());
                    }
                    arguments.group = Some((group, consumer));
                    others
                }
                [name, ..] if is(name, "NOACK") && !is_group_read => return Err(only_for_groups("NOACK")),
                [name, others @ ..] if is(name, "NOACK") => {
                    arguments.skips_pending = true;
                    others
                }
                _ => return Err(Error::syntax()),
            };
        };
        if !streams.len().is_multiple_of(2) {
            return Err(Error::new(
                "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            ));
        }
        (arguments.keys, arguments.ids) = streams.split_at(streams.len() / 2);
        Ok(arguments)
    }
}

fn parse_timeout(word: &[u8]) -> Result<Duration> {
    let ms = parse_integer(word).ok_or_else(|| Error::new("timeout is not an integer or out of range"))?;
    u64::try_from(ms).map(Duration::from_millis).map_err(|_| Error::new("timeout is negative"))
}
