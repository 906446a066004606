//! The commands on hashes.
//!
//! ```text
//!   metadata   the next insertion number, u32
//!   entry      key of the field │ insertion number, u32 │ value
//! ```
//!
//! The insertion numbers give a small hash the order that it has in Redis. They wrap around.

use bytes::Bytes;

use crate::arguments::{integer, is, negatable, pairs, rest, word};
use crate::collection::{Collection, Entry};
use crate::decimal::Decimal;
use crate::members::{self, key_of, member_of};
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::Keys;
use crate::values::{self, DECIMAL_WORK_BYTES, ValueError};
use crate::{Command, Context, Error, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("hdel", -3, Remove, Keys::FIRST, |context, words| {
        members::remove(context, words, Kind::Hash)
    })
    .one_collection(),
    Command::new("hexists", 3, Read, Keys::FIRST, hexists),
    Command::new("hget", 3, Read, Keys::FIRST, |context, words| {
        value_in(context, words).map(Reply::optional)
    }),
    Command::new("hgetall", 2, Read, Keys::FIRST, hgetall),
    Command::new("hincrby", 4, Write, Keys::FIRST, hincrby).one_collection(),
    Command::new("hincrbyfloat", 4, Write, Keys::FIRST, hincrbyfloat).one_collection(),
    Command::new("hkeys", 2, Read, Keys::FIRST, hkeys),
    Command::new("hlen", 2, Read, Keys::FIRST, |context, words| {
        Ok(Reply::length(open(context, words)?.len()))
    }),
    Command::new("hmget", -3, Read, Keys::FIRST, hmget),
    Command::new("hmset", -4, Write, Keys::FIRST, |context, words| hset(context, words).map(|_| Reply::OK))
        .one_collection(),
    Command::new("hrandfield", -2, Read, Keys::FIRST, hrandfield),
    Command::new("hscan", -3, Read, Keys::FIRST, hscan),
    Command::new("hset", -4, Write, Keys::FIRST, hset).one_collection(),
    Command::new("hsetnx", 4, Write, Keys::FIRST, hsetnx).one_collection(),
    Command::new("hstrlen", 3, Read, Keys::FIRST, hstrlen),
    Command::new("hvals", 2, Read, Keys::FIRST, hvals),
];

const NUMBER_BYTES: usize = size_of::<u32>();

fn open(context: &mut Context<'_>, words: &[Bytes]) -> Result<Collection> {
    Collection::open(context, word(words, 1), Kind::Hash)
}

/// The value of a field, without its insertion number.
pub(crate) fn value_of(stored: &Bytes) -> Bytes {
    stored.slice(NUMBER_BYTES.min(stored.len())..)
}

pub(crate) fn get(context: &mut Context<'_>, hash: &mut Collection, field: &[u8]) -> Result<Option<Bytes>> {
    Ok(hash.tree(context, 0).get(&key_of(field))?.as_ref().map(value_of))
}

/// Sets a field. Returns whether that has changed the hash.
pub(crate) fn put(
    context: &mut Context<'_>,
    hash: &mut Collection,
    field: &[u8],
    value: &[u8],
) -> Result<bool> {
    let key = key_of(field);
    let number = match hash.tree(context, 0).get(&key)? {
        Some(stored) if value_of(&stored) == value => return Ok(false),
        Some(stored) => stored.first_chunk::<NUMBER_BYTES>().copied().unwrap_or_default(),
        None => {
            let number = hash.metadata.first_chunk().copied().unwrap_or_default();
            hash.metadata = Bytes::copy_from_slice(&u32::from_be_bytes(number).wrapping_add(1).to_be_bytes());
            number
        }
    };
    hash.tree(context, 0).insert(key, [&number, value].concat().into())?;
    Ok(true)
}

/// Sets the field in the third word, and saves the hash if that has changed it.
fn put_and_save(
    context: &mut Context<'_>,
    event: &str,
    mut hash: Collection,
    words: &[Bytes],
    value: &[u8],
) -> Result<()> {
    if put(context, &mut hash, word(words, 2), value)? { hash.save_as(event, context) } else { Ok(()) }
}

/// The value of the field in the third word.
fn value_in(context: &mut Context<'_>, words: &[Bytes]) -> Result<Option<Bytes>> {
    let mut hash = open(context, words)?;
    get(context, &mut hash, word(words, 2))
}

fn hexists(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::Integer(value_in(context, words)?.is_some().into()))
}

fn hstrlen(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::count(value_in(context, words)?.map_or(0, |value| value.len())))
}

fn hmget(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut hash = open(context, words)?;
    let values = rest(words, 2).iter().map(|field| {
        let value = get(context, &mut hash, field)?;
        Ok(Reply::optional(value))
    });
    values.collect::<Result<_>>().map(Reply::Array)
}

fn hgetall(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut hash = open(context, words)?;
    Ok(Reply::Map(members::all_entries(context, &mut hash)?.iter().map(replies_of).collect()))
}

fn hkeys(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut hash = open(context, words)?;
    Ok(Reply::Array(
        members::all_entries(context, &mut hash)?.iter().map(|entry| replies_of(entry).0).collect(),
    ))
}

fn hvals(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut hash = open(context, words)?;
    Ok(Reply::Array(
        members::all_entries(context, &mut hash)?.iter().map(|entry| replies_of(entry).1).collect(),
    ))
}

/// The field and the value of an entry.
fn replies_of((key, stored): &Entry) -> (Reply, Reply) {
    (Reply::Bulk(member_of(key)), Reply::Bulk(value_of(stored)))
}

fn hscan(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    members::scan(context, words, Kind::Hash, |field, stored, replies| {
        replies.extend([Reply::Bulk(field), Reply::Bulk(value_of(&stored))]);
    })
}

fn hrandfield(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let count = words.get(2).map(|count| negatable(count)).transpose()?;
    let with_values = match rest(words, 3) {
        [] => false,
        [option] if is(option, "WITHVALUES") => true,
        _ => return Err(Error::syntax()),
    };
    if with_values && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err(Error::new("value is out of range"));
    }
    let mut hash = open(context, words)?;
    let entries = members::random_entries(context, &mut hash, count.unwrap_or(1))?;
    let mut pairs = entries.iter().map(replies_of);
    Ok(match count {
        None => pairs.next().map_or(Reply::Null, |(field, _)| field),
        Some(_) if with_values => Reply::Pairs(pairs.collect()),
        Some(_) => Reply::Array(pairs.map(|(field, _)| field).collect()),
    })
}

fn hset(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let pairs = pairs(words, 2)?;
    let mut hash = open(context, words)?;
    let length_before = hash.len();
    let mut is_changed = false;
    for [field, value] in pairs {
        is_changed |= put(context, &mut hash, field, value)?;
    }
    let added = hash.len() - length_before;
    if is_changed {
        hash.save_as("hset", context)?;
    }
    Ok(Reply::length(added))
}

fn hsetnx(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut hash = open(context, words)?;
    let is_new = get(context, &mut hash, word(words, 2))?.is_none();
    if is_new {
        put_and_save(context, "hset", hash, words, word(words, 3))?;
    }
    Ok(Reply::Integer(is_new.into()))
}

fn hincrby(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let increment = integer(word(words, 3))?;
    let mut hash = open(context, words)?;
    let value = get(context, &mut hash, word(words, 2))?;
    let sum = values::add_integer(value.as_deref(), increment).map_err(counter_error)?;
    put_and_save(context, "hincrby", hash, words, sum.to_string().as_bytes())?;
    Ok(Reply::Integer(sum))
}

fn hincrbyfloat(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let increment = Decimal::parse(word(words, 3)).ok_or(ValueError::NotANumber)?;
    if increment == Decimal::Infinite {
        return Err(Error::new("value is NaN or Infinity"));
    }
    let mut hash = open(context, words)?;
    let value = get(context, &mut hash, word(words, 2))?;
    context.store.charge(DECIMAL_WORK_BYTES)?;
    let sum = values::add_decimal(value.as_deref(), word(words, 3), context.environment.max_value_bytes);
    let sum = sum.map_err(counter_error)?;
    put_and_save(context, "hincrbyfloat", hash, words, sum.as_bytes())?;
    Ok(Reply::bulk(sum))
}

fn counter_error(error: ValueError) -> Error {
    match error {
        ValueError::NotAnInteger => Error::new("hash value is not an integer"),
        ValueError::NotANumber => Error::new("hash value is not a float"),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests;
