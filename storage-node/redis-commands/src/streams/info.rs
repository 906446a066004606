//! XINFO: describes a stream, its groups and their consumers.

use bytes::Bytes;

use super::group::{Group, PendingEntry};
use super::group_commands::no_such_group;
use super::id::Id;
use super::stream::{Stream, entry_reply};
use super::{TRIM_BATCH_ENTRIES, entries_reply, help_reply, subcommand_syntax_error, zero_as_unlimited};
use crate::arguments::{integer, is, rest, word};
use crate::{Context, Reply, Result};

/// The default for the length of the lists in the reply to XINFO STREAM FULL.
const DEFAULT_FULL_COUNT: u64 = 10;
const HELP: &[&str] = &[
    "XINFO <subcommand> [<arg> ...]. Subcommands are:",
    "STREAM <key> [FULL [COUNT <count>]]",
    "GROUPS <key>",
    "CONSUMERS <key> <group>",
];

type Fields = Vec<(&'static str, Reply)>;

pub(super) fn xinfo(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let [subcommand, key, name] = [1, 2, 3].map(|at| word(words, at));
    if is(subcommand, "HELP") {
        return Ok(help_reply(HELP));
    }
    let stream = &mut Stream::open_existing(context, key)?;
    if is(subcommand, "GROUPS") {
        return groups(context, stream);
    }
    if is(subcommand, "CONSUMERS") {
        let group = stream.group(context, name)?.ok_or_else(|| no_such_group(key, name))?;
        return consumers(context, stream, &group);
    }
    let details = match rest(words, 3) {
        [] => overview(context, stream)?,
        [full] if is(full, "FULL") => contents(context, stream, DEFAULT_FULL_COUNT)?,
        [full, option, count] if is(full, "FULL") && is(option, "COUNT") => {
            let count = u64::try_from(integer(count)?).map_or(DEFAULT_FULL_COUNT, zero_as_unlimited);
            contents(context, stream, count)?
        }
        _ => return Err(subcommand_syntax_error(words)),
    };
    // There is no radix tree, but clients expect its fields. They estimate what Redis would have.
    let nodes = stream.len().div_ceil(TRIM_BATCH_ENTRIES);
    let mut fields = vec![
        ("length", Reply::length(stream.len())),
        ("radix-tree-keys", Reply::length(nodes)),
        ("radix-tree-nodes", Reply::length(nodes + 1)),
        ("last-generated-id", stream.last_id.reply()),
        ("max-deleted-entry-id", stream.max_deleted_id.reply()),
        ("entries-added", Reply::length(stream.entries_added)),
        ("recorded-first-entry-id", stream.first_id(context)?.reply()),
    ];
    fields.extend(details);
    map(context, fields)
}

fn groups(context: &mut Context<'_>, stream: &mut Stream) -> Result<Reply> {
    array(stream.groups(context)?, |group| {
        let mut fields = vec![
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", Reply::length(stream.consumer_count(context, &group)?)),
            ("pending", Reply::length(stream.pending_count(context, &group, None)?)),
        ];
        fields.extend(progress(context, stream, &group)?);
        map(context, fields)
    })
}

fn consumers(context: &mut Context<'_>, stream: &mut Stream, group: &Group) -> Result<Reply> {
    array(stream.consumers(context, group)?, |(name, seen_at_ms)| {
        let pending = Reply::length(stream.pending_count(context, group, Some(&name))?);
        let idle = Reply::length(context.store.now_ms().saturating_sub(seen_at_ms));
        map(context, vec![("name", Reply::Bulk(name)), ("pending", pending), ("idle", idle)])
    })
}

/// The last fields of XINFO STREAM.
fn overview(context: &mut Context<'_>, stream: &mut Stream) -> Result<Fields> {
    let mut fields = vec![("groups", Reply::length(stream.group_count(context)))];
    for (name, reverse) in [("first-entry", false), ("last-entry", true)] {
        let entry = stream.entries(context, Id::MIN..=Id::MAX, 1, reverse)?.pop();
        fields.push((name, entry.map_or(Ok(Reply::Null), |(id, entry)| entry_reply(context, id, &entry))?));
    }
    Ok(fields)
}

/// The last fields of XINFO STREAM FULL. Each list of entries has at most `count`.
fn contents(context: &mut Context<'_>, stream: &mut Stream, count: u64) -> Result<Fields> {
    let entries = stream.entries(context, Id::MIN..=Id::MAX, count, false)?;
    let groups = array(stream.groups(context)?, |group| {
        let consumers = array(stream.consumers(context, &group)?, |(name, seen_at_ms)| {
            let mut fields =
                vec![("name", Reply::Bulk(name.clone())), ("seen-time", Reply::length(seen_at_ms))];
            fields.extend(pending(context, stream, &group, Some(&name), count)?);
            map(context, fields)
        })?;
        let mut fields = vec![("name", Reply::Bulk(group.name.clone()))];
        fields.extend(progress(context, stream, &group)?);
        fields.extend(pending(context, stream, &group, None, count)?);
        fields.push(("consumers", consumers));
        map(context, fields)
    })?;
    Ok(vec![("entries", entries_reply(context, &entries)?), ("groups", groups)])
}

/// How far a group has read.
fn progress(context: &mut Context<'_>, stream: &mut Stream, group: &Group) -> Result<Fields> {
    Ok(vec![
        ("last-delivered-id", group.last_delivered_id.reply()),
        ("entries-read", group.entries_read.map_or(Reply::Null, Reply::length)),
        ("lag", stream.lag(context, group)?.map_or(Reply::Null, Reply::Integer)),
    ])
}

/// The first pending entries of a group, or of one consumer.
fn pending(
    context: &mut Context<'_>,
    stream: &mut Stream,
    group: &Group,
    consumer: Option<&Bytes>,
    count: u64,
) -> Result<Fields> {
    let describe = |entry: PendingEntry| {
        let mut replies = vec![entry.id.reply()];
        replies.extend(consumer.is_none().then_some(Reply::Bulk(entry.consumer)));
        replies.extend([entry.delivered_at_ms, entry.delivery_count].map(Reply::length));
        Ok(Reply::Array(replies))
    };
    Ok(vec![
        ("pel-count", Reply::length(stream.pending_count(context, group, consumer)?)),
        ("pending", array(stream.pending_from(context, group, consumer, Id::MIN, count)?, describe)?),
    ])
}

fn array<T>(all: Vec<T>, reply: impl FnMut(T) -> Result<Reply>) -> Result<Reply> {
    all.into_iter().map(reply).collect::<Result<_>>().map(Reply::Array)
}

fn map(context: &mut Context<'_>, fields: Fields) -> Result<Reply> {
    context.hold(fields.len() * size_of::<(Reply, Reply)>())?;
    Ok(Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect()))
}
