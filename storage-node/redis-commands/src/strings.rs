//! The commands on strings.

use bytes::Bytes;

use crate::arguments::{integer, is, pairs, rest, word};
use crate::expiry::Unit;
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::{Keys, Merge};
use crate::values::{self, DECIMAL_WORK_BYTES};
use crate::{Command, Context, Error, Item, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("append", 3, Write, Keys::FIRST, append),
    Command::new("decr", 2, Write, Keys::FIRST, |context, words| increment(context, words, -1)),
    Command::new("decrby", 3, Write, Keys::FIRST, decrby),
    Command::new("get", 2, Read, Keys::FIRST, get),
    Command::new("getdel", 2, Remove, Keys::FIRST, getdel),
    Command::new("getex", -2, Remove, Keys::FIRST, getex),
    Command::new("getrange", 4, Read, Keys::FIRST, getrange),
    Command::new("getset", 3, Write, Keys::FIRST, getset),
    Command::new("incr", 2, Write, Keys::FIRST, |context, words| increment(context, words, 1)),
    Command::new("incrby", 3, Write, Keys::FIRST, incrby),
    Command::new("incrbyfloat", 3, Write, Keys::FIRST, incrbyfloat),
    Command::new("mget", -2, Read, Keys::ALL, mget).split(Merge::Concatenate),
    Command::new("mset", -3, Write, KEYS_OF_PAIRS, mset).blind().split(Merge::AllOk),
    Command::new("msetnx", -3, Write, KEYS_OF_PAIRS, msetnx),
    Command::new("psetex", 4, Write, Keys::FIRST, psetex).blind(),
    Command::new("set", -3, Write, Keys::FIRST, set).blind_if(has_no_get_option),
    Command::new("setex", 4, Write, Keys::FIRST, setex).blind(),
    Command::new("setnx", 3, Write, Keys::FIRST, setnx).blind(),
    Command::new("setrange", 4, Write, Keys::FIRST, setrange),
    Command::new("strlen", 2, Read, Keys::FIRST, strlen),
    Command::new("substr", 4, Read, Keys::FIRST, getrange),
    Command::new("update", 3, Write, Keys::FIRST, update).blind(),
];

const KEYS_OF_PAIRS: Keys = Keys::Range(1, -1, 2);

/// The options of SET and GETEX.
#[derive(Default)]
struct Options<'w> {
    /// Whether the key must exist, or must be absent.
    must_exist: Option<bool>,
    returns_previous: bool,
    expiry: Option<Expiry<'w>>,
}

#[derive(Clone, Copy)]
enum Expiry<'w> {
    Time(Unit, &'w [u8]),
    Keep,
    Persist,
}

impl<'w> Options<'w> {
    /// As in Redis, an option may be repeated, and then the last one counts.
    fn parse(words: &'w [Bytes], is_getex: bool) -> Result<Self> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(option) = words.next() {
            match (Unit::of_option(option), options.expiry) {
                (Some(unit), Some(Expiry::Time(other, _))) if unit != other => return Err(Error::syntax()),
                (Some(unit), None | Some(Expiry::Time(..))) => {
                    options.expiry = Some(Expiry::Time(unit, words.next().ok_or_else(Error::syntax)?));
                }
                (_, None | Some(Expiry::Persist)) if is_getex && is(option, "PERSIST") => {
                    options.expiry = Some(Expiry::Persist);
                }
                _ if is_getex => return Err(Error::syntax()),
                (_, None | Some(Expiry::Keep)) if is(option, "KEEPTTL") => {
                    options.expiry = Some(Expiry::Keep);
                }
                _ if is(option, "NX") && options.must_exist != Some(true) => options.must_exist = Some(false),
                _ if is(option, "XX") && options.must_exist != Some(false) => options.must_exist = Some(true),
                _ if is(option, "GET") => options.returns_previous = true,
                _ => return Err(Error::syntax()),
            }
        }
        Ok(options)
    }
}

/// The string in an item; empty if there is none.
pub(crate) fn value_of(item: Option<&Item>) -> &[u8] {
    item.map_or(&[], |item| &item.value)
}

/// Checks the length of a string before it is built.
pub(crate) fn check_length(context: &Context<'_>, length: usize) -> Result<()> {
    Ok(values::check_length(length, context.environment.max_value_bytes)?)
}

/// Writes a string. It keeps the TTL and the content type of `current`; without it, it gets the default TTL.
pub(crate) fn write(
    context: &mut Context<'_>,
    event: &str,
    key: &Bytes,
    current: Option<Item>,
    value: Bytes,
) -> Result<()> {
    check_length(context, value.len())?;
    let (expires_at_ms, content) =
        current.map_or_else(|| (context.default_expiry_ms(), 0), |item| (item.expires_at_ms, item.content));
    context.set_as(event, key, Some(Item { kind: Kind::String, expires_at_ms, value, content }))
}

/// The indexes from `start` to `end`, both included. Unlike in a list, a too low end counts as 0.
pub(crate) fn index_range(start: i64, end: i64, length: usize) -> std::ops::Range<usize> {
    let absolute = |index: i64| if index < 0 { (length as i64 + index).max(0) } else { index } as usize;
    let end = absolute(end).saturating_add(1).min(length);
    absolute(start).min(end)..end
}

fn get(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let item = context.item_of(word(words, 1), Kind::String)?;
    Ok(Reply::optional(touched_value(context, word(words, 1), item)?))
}

fn mget(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let values = rest(words, 1).iter().map(|key| {
        let item = context.store.get(key)?.filter(|item| item.kind == Kind::String);
        Ok(Reply::optional(touched_value(context, key, item)?))
    });
    values.collect::<Result<_>>().map(Reply::Array)
}

fn getrange(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let start = integer(word(words, 2))?;
    let end = integer(word(words, 3))?;
    let item = context.item_of(word(words, 1), Kind::String)?;
    let value = touched_value(context, word(words, 1), item)?.unwrap_or_default();
    let range = if end < start && start < 0 { 0..0 } else { index_range(start, end, value.len()) };
    Ok(Reply::Bulk(value.slice(range)))
}

/// The value of an item that is read, which may extend its TTL.
fn touched_value(context: &mut Context<'_>, key: &Bytes, item: Option<Item>) -> Result<Option<Bytes>> {
    if item.as_ref().is_some_and(|item| item.expires_at_ms > 0) {
        context.store.touch(key)?;
    }
    Ok(item.map(|item| item.value))
}

fn strlen(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::count(value_of(context.item_of(word(words, 1), Kind::String)?.as_ref()).len()))
}

fn getdel(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    context.store.set_reading(true);
    let Some(item) = context.item_of(word(words, 1), Kind::String)? else { return Ok(Reply::Null) };
    context.store.set(word(words, 1), None)?;
    Ok(Reply::Bulk(item.value))
}

fn getex(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    context.store.set_reading(true);
    let Some(expiry) = Options::parse(rest(words, 2), true)?.expiry else { return get(context, words) };
    let Some(item) = context.item_of(word(words, 1), Kind::String)? else { return Ok(Reply::Null) };
    let expires_at_ms = match expiry {
        Expiry::Time(unit, time) => unit.parse_positive(context, time, word(words, 0))?,
        Expiry::Keep | Expiry::Persist => 0,
    };
    if expires_at_ms > 0 || item.expires_at_ms > 0 {
        context.set_expiry(word(words, 1), item.clone(), expires_at_ms)?;
    }
    Ok(Reply::Bulk(item.value))
}

fn has_no_get_option(words: &[Bytes]) -> bool {
    !rest(words, 3).iter().any(|option| is(option, "GET"))
}

fn set(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    replace(context, words, word(words, 2), &Options::parse(rest(words, 3), false)?)
}

fn setex(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let expiry = Some(Expiry::Time(Unit::Seconds, word(words, 2)));
    replace(context, words, word(words, 3), &Options { expiry, ..Options::default() })
}

fn psetex(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let expiry = Some(Expiry::Time(Unit::Milliseconds, word(words, 2)));
    replace(context, words, word(words, 3), &Options { expiry, ..Options::default() })
}

fn setnx(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let options = Options { must_exist: Some(false), ..Options::default() };
    Ok(Reply::Integer((replace(context, words, word(words, 2), &options)? == Reply::OK).into()))
}

fn update(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    replace(context, words, word(words, 2), &Options { must_exist: Some(true), ..Options::default() })
}

fn getset(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    replace(context, words, word(words, 2), &Options { returns_previous: true, ..Options::default() })
}

/// Replaces the value of the key in the second word. Returns the reply of SET.
fn replace(
    context: &mut Context<'_>,
    words: &[Bytes],
    value: &Bytes,
    options: &Options<'_>,
) -> Result<Reply> {
    let key = word(words, 1);
    let keeps_ttl = matches!(options.expiry, Some(Expiry::Keep));
    let expires_at_ms = match options.expiry {
        Some(Expiry::Time(unit, time)) => unit.parse_positive(context, time, word(words, 0))?,
        _ => context.default_expiry_ms(),
    };
    check_length(context, value.len())?;
    let current = match options {
        Options { returns_previous: true, .. } => context.item_of(key, Kind::String)?,
        // A read may go to the disk, so a plain SET has none.
        Options { must_exist: None, .. } if !keeps_ttl => None,
        _ => context.store.get(key)?,
    };
    let applies = options.must_exist.is_none_or(|must_exist| must_exist == current.is_some());
    if applies {
        let expires_at_ms =
            current.as_ref().filter(|_| keeps_ttl).map_or(expires_at_ms, |item| item.expires_at_ms);
        let item = Item { kind: Kind::String, expires_at_ms, value: value.clone(), content: 0 };
        if matches!(options.expiry, Some(Expiry::Time(..))) {
            let is_live = expires_at_ms > context.store.now_ms();
            context.store.notify(key, if is_live { "set expire" } else { "set expire expired" });
        }
        context.store.set(key, Some(item))?;
    }
    Ok(match (options.returns_previous, applies) {
        (true, _) => Reply::optional(current.map(|item| item.value)),
        (false, true) => Reply::OK,
        (false, false) => Reply::Null,
    })
}

fn mset(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let pairs = pairs(words, 1)?;
    pairs.iter().try_for_each(|[_, value]| check_length(context, value.len()))?;
    pairs.iter().try_for_each(|[key, value]| write(context, "set", key, None, value.clone()))?;
    Ok(Reply::OK)
}

fn msetnx(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    for [key, _] in pairs(words, 1)? {
        if context.store.get(key)?.is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    mset(context, words).map(|_| Reply::Integer(1))
}

fn incrby(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    increment(context, words, integer(word(words, 2))?)
}

fn decrby(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let negated = integer(word(words, 2))?.checked_neg();
    increment(context, words, negated.ok_or_else(|| Error::new("decrement would overflow"))?)
}

fn increment(context: &mut Context<'_>, words: &[Bytes], by: i64) -> Result<Reply> {
    let current = context.item_of(word(words, 1), Kind::String)?;
    let sum = values::add_integer(current.as_ref().map(|item| &item.value[..]), by)?;
    write(context, "incrby", word(words, 1), current, sum.to_string().into())?;
    Ok(Reply::Integer(sum))
}

fn incrbyfloat(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let current = context.item_of(word(words, 1), Kind::String)?;
    context.store.charge(DECIMAL_WORK_BYTES)?;
    let value = current.as_ref().map(|item| &item.value[..]);
    let sum = Bytes::from(values::add_decimal(value, word(words, 2), context.environment.max_value_bytes)?);
    write(context, "incrbyfloat", word(words, 1), current, sum.clone())?;
    Ok(Reply::Bulk(sum))
}

fn append(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let current = context.item_of(word(words, 1), Kind::String)?;
    let value =
        values::append(value_of(current.as_ref()), word(words, 2), context.environment.max_value_bytes)?;
    let length = value.len();
    write(context, "append", word(words, 1), current, value)?;
    Ok(Reply::count(length))
}

fn setrange(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let offset =
        usize::try_from(integer(word(words, 2))?).map_err(|_| Error::new("offset is out of range"))?;
    let current = context.item_of(word(words, 1), Kind::String)?;
    let part = word(words, 3);
    if part.is_empty() {
        return Ok(Reply::count(value_of(current.as_ref()).len()));
    }
    let value =
        values::overwrite(value_of(current.as_ref()), offset, part, context.environment.max_value_bytes)?;
    let length = value.len();
    write(context, "setrange", word(words, 1), current, value)?;
    Ok(Reply::count(length))
}

#[cfg(test)]
mod tests;
