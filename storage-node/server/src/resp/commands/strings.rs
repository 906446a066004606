//! Commands on string values.

use bytes::Bytes;
use proto::v1::condition::Is;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::renew::Only;
use proto::v1::{
    Compare, Condition, GetRequest, Lifetime, ModifyRequest, Operation, Overwrite, PutRequest, Renew,
    Replace, TxnRequest, compare::That,
};
use state_machine::partition::decimal::Decimal;

use super::options::{self, Unit};
use super::{ParseResult, Plan, integer, is, syntax_error, word};
use crate::resp::reply::Reply;
use crate::resp::shape::{InvalidExpiry, Shape};

fn read(key: Bytes) -> GetRequest {
    GetRequest { key, ..GetRequest::default() }
}

pub(super) fn modify(key: Bytes, change: Change, return_before: bool) -> ModifyRequest {
    ModifyRequest { key, change: Some(change), return_before, ..ModifyRequest::default() }
}

fn put(key: Bytes, value: Bytes, condition: Option<Is>, ttl_ms: u64) -> PutRequest {
    let condition = condition.map(|is| Condition { is: Some(is) });
    PutRequest { key, value, condition, ttl_ms, ..PutRequest::default() }
}

/// An expiry option: the unit and the time. Without a unit it is KEEPTTL or PERSIST.
type ExpiryOption = (Option<Unit>, Bytes);

pub(super) fn get(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(read(word(words, 1)), Shape::Value))
}

pub(super) fn set(words: &[Bytes]) -> ParseResult {
    let (mut condition, mut before) = (None, false);
    let mut lifetime: Option<ExpiryOption> = None;
    let mut options = words.iter().skip(3);
    while let Some(option) = options.next() {
        if is(option, "NX") && condition.is_none() {
            condition = Some(Is::Absent(true));
        } else if is(option, "XX") && condition.is_none() {
            condition = Some(Is::Exists(true));
        } else if is(option, "GET") {
            before = true;
        } else if is(option, "KEEPTTL") && lifetime.as_ref().is_none_or(|(unit, _)| unit.is_none()) {
            lifetime = Some((None, Bytes::new()));
        } else if let Some(unit) = time_option(option, lifetime.as_ref()) {
            lifetime = Some((Some(unit), options.next().cloned().ok_or_else(syntax_error)?));
        } else {
            // As in Redis, the same condition may be repeated.
            let repeated = match condition {
                Some(Is::Absent(_)) => is(option, "NX"),
                Some(Is::Exists(_)) => is(option, "XX"),
                _ => false,
            };
            if !repeated {
                return Err(syntax_error());
            }
        }
    }
    let lifetime = match lifetime {
        None => None,
        Some((None, _)) => Some(Lifetime { lasts: Some(Lasts::Unchanged(true)) }),
        Some((Some(unit), time)) => Some(options::future_expiry(unit, &time, "set")?),
    };
    let (key, value) = (word(words, 1), word(words, 2));
    let ttl_ms = match lifetime {
        None => Some(0),
        Some(Lifetime { lasts: Some(Lasts::TtlMs(ttl_ms)) }) => Some(ttl_ms),
        Some(_) => None,
    };
    // Use a plain put where it is sufficient, because it is cheaper.
    if let Some(ttl_ms) = ttl_ms.filter(|_| !before) {
        return Ok(Plan::one(put(key, value, condition, ttl_ms), Shape::OkOrNull));
    }
    let condition = condition.map(|is| Condition { is: Some(is) });
    let replace = Replace { value, condition, lifetime, ..Replace::default() };
    let shape = if before { Shape::PreviousValue } else { Shape::OkOrNull };
    Ok(Plan::one(modify(key, Change::Replace(replace), before), shape))
}

/// The unit of an expiry option. The same option may be repeated, and the last one counts.
/// Different expiry options cannot be combined.
fn time_option(option: &Bytes, before: Option<&ExpiryOption>) -> Option<Unit> {
    Unit::of_option(option).filter(|unit| before.is_none_or(|(other, _)| *other == Some(*unit)))
}

pub(super) fn setnx(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(put(word(words, 1), word(words, 2), Some(Is::Absent(true)), 0), Shape::Applied))
}

pub(super) fn update(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(put(word(words, 1), word(words, 2), Some(Is::Exists(true)), 0), Shape::OkOrNull))
}

pub(super) fn setex(words: &[Bytes]) -> ParseResult {
    with_time(words, Unit::Seconds, "setex")
}

pub(super) fn psetex(words: &[Bytes]) -> ParseResult {
    with_time(words, Unit::Milliseconds, "psetex")
}

fn with_time(words: &[Bytes], unit: Unit, command: &str) -> ParseResult {
    let lifetime = options::future_expiry(unit, &word(words, 2), command)?;
    let ttl_ms = match lifetime.lasts {
        Some(Lasts::TtlMs(ttl_ms)) => ttl_ms,
        _ => 0,
    };
    Ok(Plan::one(put(word(words, 1), word(words, 3), None, ttl_ms), Shape::OkOrNull))
}

pub(super) fn getset(words: &[Bytes]) -> ParseResult {
    let replace = Replace { value: word(words, 2), ..Replace::default() };
    Ok(Plan::one(modify(word(words, 1), Change::Replace(replace), true), Shape::PreviousValue))
}

pub(super) fn getdel(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(modify(word(words, 1), Change::Take(true), true), Shape::PreviousValue))
}

pub(super) fn getex(words: &[Bytes]) -> ParseResult {
    let mut lifetime: Option<ExpiryOption> = None;
    let mut options = words.iter().skip(2);
    while let Some(option) = options.next() {
        let forever = lifetime.as_ref().is_none_or(|(unit, _)| unit.is_none());
        lifetime = if is(option, "PERSIST") && forever {
            Some((None, Bytes::new()))
        } else if let Some(unit) = time_option(option, lifetime.as_ref()) {
            Some((Some(unit), options.next().cloned().ok_or_else(syntax_error)?))
        } else {
            return Err(syntax_error());
        };
    }
    let lifetime = match lifetime {
        None => return get(words),
        Some((None, _)) => Lifetime { lasts: Some(Lasts::NoExpiry(true)) },
        Some((Some(unit), time)) => match options::future_expiry(unit, &time, "getex") {
            Ok(lifetime) => lifetime,
            // Redis checks the time only if the key exists.
            Err(Reply::Error(message)) => {
                let reason = if message.contains("expire time") {
                    InvalidExpiry::Invalid
                } else {
                    InvalidExpiry::NotAnInteger
                };
                return Ok(Plan::one(super::keys::exists_one(word(words, 1)), Shape::NullOr(reason)));
            }
            Err(other) => return Err(other),
        },
    };
    // PERSIST must not modify an item without a TTL, or it would abort transactions that WATCH it.
    let only = match lifetime.lasts {
        Some(Lasts::NoExpiry(_)) => Only::IfTtl,
        _ => Only::Always,
    };
    let renew = Renew { lifetime: Some(lifetime), only: only.into(), keep_version: false };
    Ok(Plan::one(modify(word(words, 1), Change::Renew(renew), true), Shape::PreviousValue))
}

pub(super) fn mget(words: &[Bytes]) -> ParseResult {
    Ok(Plan::new(words.iter().skip(1).cloned().map(read), Shape::Values))
}

fn pairs(words: &[Bytes], command: &str) -> Result<Vec<(Bytes, Bytes)>, Reply> {
    let (pairs, rest) = words.get(1..).unwrap_or_default().as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Reply::err(format!("wrong number of arguments for '{command}' command")));
    }
    Ok(pairs.iter().map(|[key, value]| (key.clone(), value.clone())).collect())
}

pub(super) fn mset(words: &[Bytes]) -> ParseResult {
    let pairs = pairs(words, "mset")?;
    Ok(Plan::new(pairs.into_iter().map(|(key, value)| put(key, value, None, 0)), Shape::AllOk))
}

pub(super) fn msetnx(words: &[Bytes]) -> ParseResult {
    let pairs = pairs(words, "msetnx")?;
    let compares =
        pairs.iter().map(|(key, _)| Compare { key: key.clone(), that: Some(That::Absent(true)) }).collect();
    let puts = pairs.into_iter().map(|(key, value)| Operation::from(put(key, value, None, 0)));
    let txn =
        TxnRequest { compares, then: puts.collect(), continue_on_failure: true, ..TxnRequest::default() };
    Ok(Plan::one(txn, Shape::Succeeded))
}

pub(super) fn incr(words: &[Bytes]) -> ParseResult {
    Ok(add(words, 1))
}

pub(super) fn decr(words: &[Bytes]) -> ParseResult {
    Ok(add(words, -1))
}

pub(super) fn incrby(words: &[Bytes]) -> ParseResult {
    Ok(add(words, integer(&word(words, 2))?))
}

pub(super) fn decrby(words: &[Bytes]) -> ParseResult {
    let by = integer(&word(words, 2))?;
    let negative = by.checked_neg().ok_or_else(|| Reply::err("decrement would overflow"))?;
    Ok(add(words, negative))
}

fn add(words: &[Bytes], by: i64) -> Plan {
    Plan::one(modify(word(words, 1), Change::Add(by), false), Shape::Number)
}

pub(super) fn incrbyfloat(words: &[Bytes]) -> ParseResult {
    let by = word(words, 2);
    let not_a_number = || Reply::err("value is not a valid float");
    Decimal::parse(&by).ok_or_else(not_a_number)?;
    let by = String::from_utf8(by.to_vec()).map_err(|_| not_a_number())?;
    Ok(Plan::one(modify(word(words, 1), Change::AddDecimal(by), false), Shape::Decimal))
}

pub(super) fn append(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(modify(word(words, 1), Change::Append(word(words, 2)), false), Shape::NewLength))
}

pub(super) fn strlen(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(read_metadata(word(words, 1)), Shape::Length))
}

pub(super) fn read_metadata(key: Bytes) -> GetRequest {
    GetRequest { key, without_value: true, ..GetRequest::default() }
}

pub(super) fn getrange(words: &[Bytes]) -> ParseResult {
    let (start, end) = (integer(&word(words, 2))?, integer(&word(words, 3))?);
    Ok(Plan::one(read(word(words, 1)), Shape::Range(start, end)))
}

pub(super) fn setrange(words: &[Bytes]) -> ParseResult {
    let offset =
        u64::try_from(integer(&word(words, 2))?).map_err(|_| Reply::err("offset is out of range"))?;
    let over = Overwrite { offset, value: word(words, 3) };
    Ok(Plan::one(modify(word(words, 1), Change::Overwrite(over), false), Shape::NewLength))
}

/// MEMORY USAGE, the only supported subcommand.
pub(super) fn memory(words: &[Bytes]) -> ParseResult {
    Ok(Plan::one(read_metadata(word(words, 2)), Shape::MemoryUsage))
}

pub(super) fn object(words: &[Bytes]) -> ParseResult {
    let (subcommand, key) = (word(words, 1), word(words, 2));
    match () {
        () if is(&subcommand, "ENCODING") => Ok(Plan::one(read(key), Shape::Encoding)),
        () if is(&subcommand, "REFCOUNT") => Ok(Plan::one(read_metadata(key), Shape::RefCount)),
        // FREQ and IDLETIME.
        () => Err(Reply::err("access times and frequencies of keys are not recorded")),
    }
}
