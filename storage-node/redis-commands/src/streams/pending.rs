//! The commands on pending entries: XACK, XPENDING, XCLAIM and XAUTOCLAIM.

use bytes::Bytes;

use super::group::{Group, PendingEntry};
use super::id::Id;
use super::stream::{Stream, entry_reply};
use super::{text, zero_if_negative};
use crate::arguments::{integer, is, parse_integer, rest, word};
use crate::{Context, Error, Reply, Result};

const DEFAULT_AUTOCLAIM_COUNT: u64 = 100;
const MAX_AUTOCLAIM_COUNT: i64 = i64::MAX / 16;
/// XAUTOCLAIM examines at most this many pending entries for each one that it may claim.
const AUTOCLAIM_ATTEMPTS: u64 = 10;

/// How XCLAIM and XAUTOCLAIM claim entries.
struct Claim<'w> {
    consumer: &'w Bytes,
    min_idle_ms: u64,
    delivered_at_ms: u64,
    /// `None`: a delivery with fields adds one to the count.
    delivery_count: Option<u64>,
    /// Whether entries are claimed that are not pending.
    is_forced: bool,
    replies_only_ids: bool,
}

/// The result of claiming one entry.
enum Outcome {
    Claimed(Reply),
    /// The entry is not in the stream, so it is no longer pending.
    Deleted,
    Skipped,
}

pub(super) fn xack(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open(context, word(words, 1))?;
    let mut count = 0;
    if let Some(group) = stream.group(context, word(words, 2))? {
        for id in Id::parse_all(rest(words, 3))? {
            count += i64::from(stream.remove_pending(context, &group, id)?);
        }
    }
    stream.save_as("", context)?;
    Ok(Reply::Integer(count))
}

pub(super) fn xpending(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let (min_idle_ms, arguments) = match rest(words, 3) {
        [] => return summary(context, words),
        arguments if !(3..=6).contains(&arguments.len()) => return Err(Error::syntax()),
        [name, idle, others @ ..] if is(name, "IDLE") => (zero_if_negative(integer(idle)?), others),
        arguments => (0, arguments),
    };
    let [start, end, count, others @ ..] = arguments else { return Err(Error::syntax()) };
    let count = zero_if_negative(integer(count)?);
    let consumer = others.first();
    let ids = Id::parse_start(start)?..=Id::parse_end(end)?;
    let (mut stream, group) = open_group(context, words)?;
    let mut replies = Vec::new();
    for rank in stream.pending_ranks(context, &group, consumer, ids)? {
        if replies.len() as u64 == count {
            break;
        }
        let entry = stream.pending_at(context, &group, consumer, rank)?;
        let idle_ms = entry.idle_ms(context);
        if idle_ms >= min_idle_ms {
            let idle = Reply::length(idle_ms);
            let count = Reply::length(entry.delivery_count);
            replies.push(Reply::Array(vec![entry.id.reply(), Reply::Bulk(entry.consumer), idle, count]));
        }
    }
    Ok(Reply::Array(replies))
}

/// The number of pending entries, their first and last id, and their number by consumer.
fn summary(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let (mut stream, group) = open_group(context, words)?;
    let ranks = stream.pending_ranks(context, &group, None, Id::MIN..=Id::MAX)?;
    if ranks.is_empty() {
        return Ok(Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]));
    }
    let first = stream.pending_at(context, &group, None, ranks.start)?.id.reply();
    let last = stream.pending_at(context, &group, None, ranks.end - 1)?.id.reply();
    let mut consumers = Vec::new();
    for (name, _) in stream.consumers(context, &group)? {
        if let count @ 1.. = stream.pending_count(context, &group, Some(&name))? {
            consumers.push(Reply::Array(vec![Reply::Bulk(name), Reply::bulk(count.to_string())]));
        }
    }
    Ok(Reply::Array(vec![Reply::length(ranks.end - ranks.start), first, last, Reply::Array(consumers)]))
}

pub(super) fn xclaim(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let (mut stream, mut group) = open_group(context, words)?;
    let mut claim = Claim::parse(context, words, "XCLAIM")?;
    let now_ms = context.store.now_ms();
    let ids: Vec<_> = rest(words, 5).iter().map_while(|id| Id::parse(id).ok()).collect();
    let mut last_id = Id::MIN;
    let mut options = rest(words, 5 + ids.len());
    // A time before 1970 or in the future is replaced, because the clock of the client may differ.
    let in_past = |ms: Option<u64>| ms.filter(|ms| *ms <= now_ms).unwrap_or(now_ms);
    while let [option, others @ ..] = options {
        let number = |name: &str| {
            let invalid = || Error::new(format!("Invalid {name} option argument for XCLAIM"));
            parse_integer(word(others, 0)).map(|number| u64::try_from(number).ok()).ok_or_else(invalid)
        };
        let name = option.to_ascii_uppercase();
        match (&name[..], others) {
            (b"FORCE", _) => claim.is_forced = true,
            (b"JUSTID", _) => claim.replies_only_ids = true,
            (b"IDLE", [_, ..]) => {
                claim.delivered_at_ms = in_past(number("IDLE")?.and_then(|idle| now_ms.checked_sub(idle)));
            }
            (b"TIME", [_, ..]) => claim.delivered_at_ms = in_past(number("TIME")?),
            (b"RETRYCOUNT", [_, ..]) => claim.delivery_count = number("RETRYCOUNT")?,
            (b"LASTID", [id, ..]) => last_id = Id::parse(id)?,
            _ => return Err(Error::new(format!("Unrecognized XCLAIM option '{}'", text(option)))),
        }
        options = if matches!(&name[..], b"FORCE" | b"JUSTID") { others } else { rest(others, 1) };
    }

    group.last_delivered_id = group.last_delivered_id.max(last_id);
    stream.set_group(context, &group)?;
    let mut replies = Vec::new();
    for id in ids {
        if let Outcome::Claimed(reply) = claim.apply(context, &mut stream, &group, id)? {
            replies.push(reply);
        }
    }
    stream.save_as("", context)?;
    Ok(Reply::Array(replies))
}

pub(super) fn xautoclaim(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut claim = Claim::parse(context, words, "XAUTOCLAIM")?;
    let start = Id::parse_start(word(words, 5))?;
    let mut count = DEFAULT_AUTOCLAIM_COUNT;
    let mut options = rest(words, 6);
    while let [option, others @ ..] = options {
        options = match others {
            [number, others @ ..] if is(option, "COUNT") => {
                let number =
                    parse_integer(number).filter(|number| (1..=MAX_AUTOCLAIM_COUNT).contains(number));
                count = number.ok_or_else(|| Error::new("COUNT must be > 0"))?.unsigned_abs();
                others
            }
            _ if is(option, "JUSTID") => {
                claim.replies_only_ids = true;
                others
            }
            _ => return Err(Error::syntax()),
        };
    }

    let (mut stream, group) = open_group(context, words)?;
    let mut ranks = stream.pending_ranks(context, &group, None, start..=Id::MAX)?;
    let mut attempts = count * AUTOCLAIM_ATTEMPTS;
    let mut claimed = Vec::new();
    let mut deleted = Vec::new();
    let cursor = loop {
        let Some(rank) = ranks.next() else { break Id::MIN };
        // Each removed entry has lowered the ranks of the later ones.
        let id = stream.pending_at(context, &group, None, rank - deleted.len() as u64)?.id;
        if attempts == 0 || (claimed.len() + deleted.len()) as u64 == count {
            break id;
        }
        attempts -= 1;
        match claim.apply(context, &mut stream, &group, id)? {
            Outcome::Claimed(reply) => claimed.push(reply),
            Outcome::Deleted => deleted.push(id.reply()),
            Outcome::Skipped => {}
        }
    };
    stream.save_as("", context)?;
    Ok(Reply::Array(vec![cursor.reply(), Reply::Array(claimed), Reply::Array(deleted)]))
}

impl<'w> Claim<'w> {
    /// Parses the consumer and the minimum idle time.
    fn parse(context: &Context<'_>, words: &'w [Bytes], command: &str) -> Result<Self> {
        let invalid = || Error::new(format!("Invalid min-idle-time argument for {command}"));
        Ok(Self {
            consumer: word(words, 3),
            min_idle_ms: zero_if_negative(parse_integer(word(words, 4)).ok_or_else(invalid)?),
            delivered_at_ms: context.store.now_ms(),
            delivery_count: None,
            is_forced: false,
            replies_only_ids: false,
        })
    }

    fn apply(
        &self,
        context: &mut Context<'_>,
        stream: &mut Stream,
        group: &Group,
        id: Id,
    ) -> Result<Outcome> {
        let Some(fields) = stream.fields(context, id)? else {
            let was_pending = stream.remove_pending(context, group, id)?;
            return Ok(if was_pending { Outcome::Deleted } else { Outcome::Skipped });
        };
        let deliveries = match stream.pending(context, group, id)? {
            Some(entry) if entry.idle_ms(context) >= self.min_idle_ms => entry.delivery_count,
            None if self.is_forced => 1,
            _ => return Ok(Outcome::Skipped),
        };
        let delivery_count =
            self.delivery_count.unwrap_or(deliveries.saturating_add((!self.replies_only_ids).into()));
        let consumer = self.consumer.clone();
        let delivered_at_ms = self.delivered_at_ms;
        stream.set_pending(
            context,
            group,
            &PendingEntry { id, consumer, delivered_at_ms, delivery_count },
        )?;
        stream.touch_consumer(context, group, self.consumer)?;
        if self.replies_only_ids {
            return Ok(Outcome::Claimed(id.reply()));
        }
        context.hold(fields.len())?;
        entry_reply(context, id, &fields).map(Outcome::Claimed)
    }
}

/// Opens the stream and the group that the second and the third word name.
fn open_group(context: &mut Context<'_>, words: &[Bytes]) -> Result<(Stream, Group)> {
    let key = word(words, 1);
    let name = word(words, 2);
    let mut stream = Stream::open(context, key)?;
    let missing = || {
        Error::with_code(format!("NOGROUP No such key '{}' or consumer group '{}'", text(key), text(name)))
    };
    let group = stream.group(context, name)?.ok_or_else(missing)?;
    Ok((stream, group))
}
