//! KEYS and SCAN in scripts. The node answers those of clients itself.
//!
//! A scan returns the keys in the order of their hashes, and its cursor is a hash. So it can continue in
//! another script, and returns each lasting key once.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::arguments::{integer, is, rest, word};
use crate::context::ScannedKeys;
use crate::members::DEFAULT_SCAN_COUNT;
use crate::spec::Access::Read;
use crate::spec::Keys;
use crate::{Command, Context, Error, Reply, Result, glob};

pub(crate) const COMMANDS: &[Command] =
    &[Command::new("keys", 2, Read, Keys::None, keys), Command::new("scan", -2, Read, Keys::None, scan)];

/// Lua prints a number with 14 digits.
const HASH_BITS: u32 = 44;

fn keys(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::Array(matching_keys(context, word(words, 1))?.into_iter().map(Reply::Bulk).collect()))
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]
fn scan(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let cursor = std::str::from_utf8(word(words, 1)).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let cursor = cursor.ok_or_else(|| Error::new("invalid cursor"))?;
    let mut pattern = Bytes::from_static(b"*");
    let mut kind = None;
    let mut count = DEFAULT_SCAN_COUNT;
    for option in rest(words, 2).chunks(2) {
        match option {
            [name, value] if is(name, "MATCH") => pattern = value.clone(),
            [name, value] if is(name, "TYPE") => kind = Some(value),
            [name, value] if is(name, "COUNT") && integer(value)? > 0 => {
                count = integer(value)?.unsigned_abs();
            }
            _ => return Err(Error::syntax()),
        }
    }
    let scanned = match context.scanned_keys.take().filter(|last| cursor > 0 && last.pattern == pattern) {
        Some(last) => last,
        None => scan_all(context, pattern)?,
    };
    let first = scanned.by_hash.partition_point(|(hash, _)| *hash < cursor);
    let mut page = Vec::new();
    let mut next_cursor = 0;
    let mut last_hash = 0;
    for (hash, key) in scanned.by_hash.iter().skip(first) {
        // A cursor cannot point between keys with the same hash.
        if page.len() as u64 >= count && *hash > last_hash {
            next_cursor = *hash;
            break;
        }
        last_hash = *hash;
        // The script may have removed the key since the first page.
        if context.store.get(key)?.is_some_and(|item| kind.is_none_or(|kind| is(kind, item.kind.name()))) {
            page.push(Reply::Bulk(key.clone()));
        }
    }
    context.scanned_keys = Some(scanned);
    Ok(Reply::Array(vec![Reply::bulk(next_cursor.to_string()), Reply::Array(page)]))
}

fn scan_all(context: &mut Context<'_>, pattern: Bytes) -> Result<ScannedKeys> {
    let with_hash = |key: Bytes| (xxh3_64(&key) >> (u64::BITS - HASH_BITS), key);
    let mut by_hash: Vec<_> = matching_keys(context, &pattern)?.into_iter().map(with_hash).collect();
    by_hash.sort_unstable();
    Ok(ScannedKeys { pattern, by_hash })
}

fn matching_keys(context: &mut Context<'_>, pattern: &Bytes) -> Result<Vec<Bytes>> {
    let mut found = Vec::new();
    let pattern = glob::Pattern::parse(pattern.clone())?;
    for key in context.store.keys(glob::literal_prefix(pattern.source()))? {
        if pattern.matches(&key, |steps| context.store.charge(steps))? {
            found.push(key);
        }
    }
    Ok(found)
}
