//! The commands on keys of any type, and those without keys that scripts may call.

use bytes::Bytes;

use crate::arguments::{integer, is, parse_integer, rest, word};
use crate::collection::{Collection, Header};
use crate::expiry::Unit;
use crate::members::MAX_SMALL_MEMBERS;
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::{Keys, Merge};
use crate::values::DeadlineCondition::{Earlier, HasNone, HasOne, Later};
use crate::{Command, Context, Error, Item, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("copy", -3, Write, Keys::TWO, copy),
    Command::new("del", -2, Remove, Keys::ALL, del).blind().split(Merge::Sum),
    Command::new("exists", -2, Read, Keys::ALL, exists).split(Merge::Sum),
    Command::new("expire", -3, Remove, Keys::FIRST, |c, words| expire(c, words, Unit::Seconds)),
    Command::new("expireat", -3, Remove, Keys::FIRST, |c, words| expire(c, words, Unit::UnixSeconds)),
    Command::new("expiretime", 2, Read, Keys::FIRST, |c, words| ttl(c, words, Unit::UnixSeconds)),
    Command::new("memory", -2, Read, AFTER_SUBCOMMAND, memory_usage).subcommands(&[("usage", -3)]),
    Command::new("object", -2, Read, AFTER_SUBCOMMAND, object).subcommands(OBJECT_SUBCOMMANDS),
    Command::new("persist", 2, Remove, Keys::FIRST, persist),
    Command::new("pexpire", -3, Remove, Keys::FIRST, |c, words| expire(c, words, Unit::Milliseconds)),
    Command::new("pexpireat", -3, Remove, Keys::FIRST, |c, words| expire(c, words, Unit::UnixMilliseconds)),
    Command::new("pexpiretime", 2, Read, Keys::FIRST, |c, words| ttl(c, words, Unit::UnixMilliseconds)),
    Command::new("pttl", 2, Read, Keys::FIRST, |c, words| ttl(c, words, Unit::Milliseconds)),
    Command::new("rename", 3, Remove, Keys::TWO, |c, words| rename(c, words, true).map(|_| Reply::OK)),
    Command::new("renamenx", 3, Remove, Keys::TWO, |c, words| rename(c, words, false)),
    Command::new("touch", -2, Read, Keys::ALL, exists).split(Merge::Sum),
    Command::new("ttl", 2, Read, Keys::FIRST, |c, words| ttl(c, words, Unit::Seconds)),
    Command::new("type", 2, Read, Keys::FIRST, type_of),
    Command::new("unlink", -2, Remove, Keys::ALL, del).blind().split(Merge::Sum),
    // The node answers these itself, outside of scripts and transactions.
    Command::new("echo", 2, Read, Keys::None, |_, words| Ok(Reply::Bulk(word(words, 1).clone()))),
    Command::new("ping", -1, Read, Keys::None, ping),
    Command::new("publish", 3, Remove, Keys::None, |c, words| publish(c, words, false)).blind(),
    Command::new("spublish", 3, Remove, Keys::None, |c, words| publish(c, words, true)).blind(),
    Command::new("time", 1, Read, Keys::None, time),
];

const AFTER_SUBCOMMAND: Keys = Keys::Range(2, 2, 1);
const OBJECT_SUBCOMMANDS: &[(&str, i32)] = &[("encoding", 3), ("freq", 3), ("idletime", 3), ("refcount", 3)];
/// The bytes that an item takes in addition to its key and value.
const ITEM_OVERHEAD_BYTES: usize = 17;
/// The size of a large collection is estimated from this many elements, as in Redis.
const SAMPLED_ELEMENTS: u64 = 5;
/// Redis calls the encoding of a longer string `raw`.
const MAX_EMBEDDED_BYTES: usize = 44;

fn del(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut count = 0;
    for key in rest(words, 1) {
        if context.store.get(key)?.is_some() {
            context.store.set(key, None)?;
            count += 1;
        }
    }
    Ok(Reply::Integer(count))
}

fn exists(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let found = rest(words, 1).iter().map(|key| Ok(i64::from(context.store.get(key)?.is_some())));
    found.sum::<Result<_>>().map(Reply::Integer)
}

fn type_of(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::Status(context.store.get(word(words, 1))?.map_or("none", |item| item.kind.name())))
}

fn ttl(context: &mut Context<'_>, words: &[Bytes], unit: Unit) -> Result<Reply> {
    let time_ms = match context.store.get(word(words, 1))? {
        None => return Ok(Reply::Integer(-2)),
        Some(Item { expires_at_ms: 0, .. }) => return Ok(Reply::Integer(-1)),
        Some(item) => item.expires_at_ms,
    };
    let ttl_ms = time_ms.saturating_sub(context.store.now_ms());
    let rounded = |ms: u64| ms.saturating_add(500) / 1000;
    Ok(Reply::length(match unit {
        Unit::Seconds => rounded(ttl_ms),
        Unit::Milliseconds => ttl_ms,
        Unit::UnixSeconds => rounded(time_ms),
        Unit::UnixMilliseconds => time_ms,
    }))
}

fn expire(context: &mut Context<'_>, words: &[Bytes], unit: Unit) -> Result<Reply> {
    let conditions = ["NX", "XX", "GT", "LT"];
    let options = rest(words, 3);
    if let Some(option) = options.iter().find(|option| !conditions.iter().any(|name| is(option, name))) {
        let option = option.strip_suffix(b"\r\n").unwrap_or(option);
        return Err(Error::Rejected(Reply::RawError([b"ERR Unsupported option ", option].concat().into())));
    }
    let [nx, xx, gt, lt] = conditions.map(|name| options.iter().any(|option| is(option, name)));
    if nx && (xx || gt || lt) {
        return Err(Error::new("NX and XX, GT or LT options at the same time are not compatible"));
    }
    if gt && lt {
        return Err(Error::new("GT and LT options at the same time are not compatible"));
    }
    // A deadline of 0 would stand for none.
    let expires_at_ms = unit.parse(context, word(words, 2), word(words, 0))?.max(1).unsigned_abs();
    let conditions = [(nx, HasNone), (xx, HasOne), (gt, Later), (lt, Earlier)];
    let item = context.store.get(word(words, 1))?.filter(|item| {
        conditions
            .iter()
            .all(|(is_given, condition)| !is_given || condition.holds(item.expires_at_ms, expires_at_ms))
    });
    let Some(item) = item else { return Ok(Reply::Integer(0)) };
    context.set_expiry(word(words, 1), item, expires_at_ms)?;
    Ok(Reply::Integer(1))
}

fn persist(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let item = context.store.get(word(words, 1))?.filter(|item| item.expires_at_ms > 0);
    let Some(item) = item else { return Ok(Reply::Integer(0)) };
    context.set_expiry(word(words, 1), item, 0)?;
    Ok(Reply::Integer(1))
}

fn rename(context: &mut Context<'_>, words: &[Bytes], replaces: bool) -> Result<Reply> {
    let source = word(words, 1);
    let target = word(words, 2);
    let item = context.store.get(source)?.ok_or_else(|| Error::new("no such key"))?;
    if source == target || !replaces && context.store.get(target)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    // A string must release its unique values first. Tree nodes must stay until they are copied.
    let has_tree_nodes = header_of(&item).tree_node_count > 0;
    if !has_tree_nodes {
        context.set_as("rename_from", source, None)?;
    }
    copy_item(context, source, item, target, "rename_to")?;
    if has_tree_nodes {
        context.set_as("rename_from", source, None)?;
    }
    Ok(Reply::Integer(1))
}

fn copy(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let source = word(words, 1);
    let target = word(words, 2);
    let mut replaces = false;
    let mut options = rest(words, 3).iter();
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replaces = true;
            continue;
        }
        let database = integer(options.next().filter(|_| is(option, "DB")).ok_or_else(Error::syntax)?)?;
        let database = u64::try_from(database).map_err(|_| Error::new("DB index is out of range"))?;
        if context.environment.database != Some(database) {
            // Redis would copy the key, so the rest of a transaction may delete the source.
            return Err(Error::over_limit("COPY to another table is not supported: omit the DB option"));
        }
    }
    if source == target {
        return Err(Error::new("source and destination objects are the same"));
    }
    let Some(item) = context.store.get(source)? else { return Ok(Reply::Integer(0)) };
    if !replaces && context.store.get(target)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    copy_item(context, source, item, target, "copy_to")?;
    Ok(Reply::Integer(1))
}

/// Copies an item with its tree nodes.
fn copy_item(
    context: &mut Context<'_>,
    source: &Bytes,
    item: Item,
    target: &Bytes,
    event: &str,
) -> Result<()> {
    if header_of(&item).tree_node_count > 0 {
        Collection::of_item(context, source, item)?.copy_to(context, target, event)
    } else {
        context.set_as(event, target, Some(item))
    }
}

/// A string has neither tree nodes nor elements.
fn header_of(item: &Item) -> Header {
    Header::of(&item.value).filter(|_| item.kind != Kind::String).unwrap_or_default()
}

fn memory_usage(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let key = word(words, 2);
    let Some(item) = context.store.get(key)? else { return Ok(Reply::Null) };
    let header = header_of(&item);
    let mut bytes = key.len() + item.value.len() + ITEM_OVERHEAD_BYTES;
    if header.tree_node_count > 0 {
        let mut collection = Collection::of_item(context, key, item)?;
        let sample = collection.tree(context, 0).range(0..SAMPLED_ELEMENTS, false)?;
        let sample_bytes: usize = sample.iter().map(|(key, value)| key.len() + value.len()).sum();
        bytes =
            bytes.saturating_add(sample_bytes.saturating_mul(header.length as usize) / sample.len().max(1));
    }
    Ok(Reply::count(bytes))
}

fn object(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let subcommand = word(words, 1);
    if is(subcommand, "FREQ") || is(subcommand, "IDLETIME") {
        return Err(Error::new("access times and frequencies of keys are not recorded"));
    }
    let Some(item) = context.store.get(word(words, 2))? else { return Ok(Reply::Null) };
    if is(subcommand, "REFCOUNT") {
        return Ok(Reply::Integer(1));
    }
    // An encoding that Redis has for such a value.
    Ok(Reply::bulk(match item.kind {
        Kind::String if parse_integer(&item.value).is_some() => "int",
        Kind::String if item.value.len() <= MAX_EMBEDDED_BYTES => "embstr",
        Kind::String => "raw",
        Kind::Hash | Kind::SortedSet if header_of(&item).length <= MAX_SMALL_MEMBERS => "listpack",
        Kind::Hash | Kind::Set => "hashtable",
        Kind::SortedSet => "skiplist",
        Kind::List => "quicklist",
        Kind::Stream => "stream",
    }))
}

fn ping(_: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    match rest(words, 1) {
        [] => Ok(Reply::Status("PONG")),
        [message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(Error::arity("ping")),
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is a handler")]
fn time(context: &mut Context<'_>, _: &[Bytes]) -> Result<Reply> {
    let now_ms = context.store.now_ms();
    Ok(Reply::Array([now_ms / 1000, now_ms % 1000 * 1000].map(|part| Reply::bulk(part.to_string())).into()))
}

fn publish(context: &mut Context<'_>, words: &[Bytes], is_shard: bool) -> Result<Reply> {
    if !context.environment.may_write(word(words, 1)) {
        let message = "NOPERM this user has no permissions to access one of the channels used as arguments";
        return Err(Error::with_code(message));
    }
    context.store.publish(word(words, 1), word(words, 2), is_shard).map(Reply::length)
}

#[cfg(test)]
mod tests;
