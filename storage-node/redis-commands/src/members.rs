//! What hashes, sets and sorted sets share: their first tree, whose keys are members.
//!
//! ```text
//!   key   6 bytes of xxh3(member), big-endian │ member
//! ```
//!
//! The hash is the cursor of a scan, so a scan has no state and returns each lasting member once.

use std::collections::HashMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::arguments::{integer, is, parse_integer, rest, word};
use crate::collection::{Collection, Entry};
use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::{Context, Error, Kind, Reply, Result, glob};

/// Clients keep cursors in floating-point numbers, which have 53 bits.
const HASH_BYTES: usize = 6;
/// Redis keeps so few members in an array. Applications rely on its order, and on one page of a scan.
pub(crate) const MAX_SMALL_MEMBERS: u64 = 128;
pub(crate) const DEFAULT_SCAN_COUNT: u64 = 10;
/// A page of a scan ends at this size, whatever its count.
const MAX_SCAN_PAGE_BYTES: usize = 4 << 20;

/// The key of a member in the tree.
pub(crate) fn key_of(member: &[u8]) -> Bytes {
    [&xxh3_64(member).to_be_bytes()[..HASH_BYTES], member].concat().into()
}

/// The member in a key of the tree.
pub(crate) fn member_of(key: &Bytes) -> Bytes {
    key.slice(HASH_BYTES.min(key.len())..)
}

/// All entries of the first tree. Those of a small collection are in the order of Redis.
pub(crate) fn all_entries(context: &mut Context<'_>, collection: &mut Collection) -> Result<Vec<Entry>> {
    let length = collection.len();
    let mut entries = collection.tree(context, 0).range(0..length, false)?;
    sort_if_small(collection.kind(), &mut entries);
    Ok(entries)
}

/// Sorts a few entries by the bytes of their values, and then by member. Sets sort integers as such.
pub(crate) fn sort_if_small(kind: Kind, entries: &mut [Entry]) {
    if entries.len() as u64 <= MAX_SMALL_MEMBERS {
        entries.sort_by_cached_key(|(key, value)| {
            let member = member_of(key);
            (value.clone(), parse_integer(&member).filter(|_| kind == Kind::Set), member)
        });
    }
}

/// Runs HDEL or SREM.
pub(crate) fn remove(context: &mut Context<'_>, words: &[Bytes], kind: Kind) -> Result<Reply> {
    let mut collection = Collection::open(context, word(words, 1), kind)?;
    let mut removed = 0;
    for member in rest(words, 2) {
        removed += i64::from(collection.tree(context, 0).remove(&key_of(member))?.is_some());
    }
    if removed > 0 {
        collection.save(context)?;
    }
    Ok(Reply::Integer(removed))
}

/// Runs HSCAN, SSCAN or ZSCAN. `reply` adds the replies for a member and its value in the tree.
pub(crate) fn scan(
    context: &mut Context<'_>,
    words: &[Bytes],
    kind: Kind,
    reply: impl Fn(Bytes, Bytes, &mut Vec<Reply>),
) -> Result<Reply> {
    let cursor = std::str::from_utf8(word(words, 2)).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let cursor = cursor.ok_or_else(|| Error::new("invalid cursor"))?;
    let mut collection = Collection::open(context, word(words, 1), kind)?;
    let mut pattern = None;
    let mut count = DEFAULT_SCAN_COUNT;
    let mut with_values = true;
    // Redis ignores the options if the key does not exist.
    let mut options = if collection.exists() { rest(words, 3) } else { &[] }.iter();
    while let Some(option) = options.next() {
        if kind == Kind::Hash && is(option, "NOVALUES") {
            with_values = false;
            continue;
        }
        match options.next() {
            Some(argument) if is(option, "MATCH") => pattern = Some(argument),
            Some(argument) if is(option, "COUNT") => match integer(argument)? {
                positive @ 1.. => count = positive.unsigned_abs(),
                _ => return Err(Error::syntax()),
            },
            _ => return Err(Error::syntax()),
        }
    }
    let pattern = pattern.cloned().map(glob::Pattern::parse).transpose()?;
    let (next_cursor, entries) = scan_page(context, &mut collection, cursor, count)?;
    let mut replies = Vec::new();
    for (key, value) in entries {
        let member = member_of(&key);
        if let Some(pattern) = &pattern
            && !pattern.matches(&member, |steps| context.store.charge(steps))?
        {
            continue;
        }
        if with_values { reply(member, value, &mut replies) } else { replies.push(Reply::Bulk(member)) }
    }
    Ok(Reply::Array(vec![Reply::bulk(next_cursor.to_string()), Reply::Array(replies)]))
}

/// Random entries of the first tree. They are distinct, unless the count is negative.
pub(crate) fn random_entries(
    context: &mut Context<'_>,
    collection: &mut Collection,
    count: i64,
) -> Result<Vec<Entry>> {
    let length = collection.len();
    if length == 0 || u64::try_from(count).is_ok_and(|count| count >= length) {
        return all_entries(context, collection);
    }
    // A Fisher-Yates shuffle of the ranks, which stores only those that have moved.
    let mut entries = Vec::new();
    let mut moved = HashMap::new();
    for drawn in 0..count.unsigned_abs() {
        let rank = if count < 0 {
            context.random_below(length)
        } else {
            let position = drawn + context.random_below(length - drawn);
            let first = moved.get(&drawn).copied().unwrap_or(drawn);
            moved.insert(position, first).unwrap_or(position)
        };
        let entry = collection.tree(context, 0).at(rank)?.unwrap_or_default();
        context.hold(entry.0.len() + entry.1.len())?;
        entries.push(entry);
    }
    Ok(entries)
}

/// The next cursor, and the entries from a cursor on. A cursor is one more than a hash, because 0 is the end.
fn scan_page(
    context: &mut Context<'_>,
    collection: &mut Collection,
    cursor: u64,
    count: u64,
) -> Result<(u64, Vec<Entry>)> {
    let length = collection.len();
    let first_hash = cursor.saturating_sub(1).to_be_bytes();
    let (overflow, first_hash) = first_hash.split_at(size_of::<u64>() - HASH_BYTES);
    let count = if length <= MAX_SMALL_MEMBERS { length } else { count };
    let mut tree = collection.tree(context, 0);
    let first = if overflow.iter().all(|byte| *byte == 0) { tree.rank(first_hash)? } else { length };
    let mut next_cursor = 0;
    let mut entries = Vec::<Entry>::new();
    let mut bytes = 0;
    tree.scan(first..length, false, |context, (key, value)| {
        let is_full = entries.len() as u64 >= count || bytes >= MAX_SCAN_PAGE_BYTES;
        if is_full && entries.last().is_some_and(|(last, _)| hash_of(last) != hash_of(key)) {
            next_cursor = hash_of(key) + 1;
            return Ok(ControlFlow::Break(()));
        }
        context.hold(key.len() + value.len())?;
        bytes += key.len() + value.len() + ELEMENT_OVERHEAD_BYTES;
        entries.push((key.clone(), value.clone()));
        Ok(ControlFlow::Continue(()))
    })?;
    if entries.len() as u64 == length {
        sort_if_small(collection.kind(), &mut entries);
    }
    Ok((next_cursor, entries))
}

fn hash_of(key: &[u8]) -> u64 {
    key.iter().take(HASH_BYTES).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}
