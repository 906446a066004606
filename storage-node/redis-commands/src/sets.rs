//! The commands on sets. An entry is the [key of a member](crate::members), and an empty value.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::arguments::{at_least, is, negatable, non_negative, rest, word};
use crate::collection::{Collection, Entry};
use crate::members::{self, key_of, member_of};
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::Keys;
use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::{Command, Context, Error, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("sadd", -3, Write, Keys::FIRST, sadd).one_collection(),
    Command::new("scard", 2, Read, Keys::FIRST, |c, words| Ok(Reply::length(open(c, word(words, 1))?.len()))),
    Command::new("sdiff", -2, Read, Keys::ALL, |c, words| combine(c, words, difference)),
    Command::new("sdiffstore", -3, Write, Keys::ALL, |c, words| store(c, words, difference)),
    Command::new("sinter", -2, Read, Keys::ALL, |c, words| combine(c, words, intersection)),
    Command::new("sintercard", -3, Read, Keys::Counted(1), sintercard),
    Command::new("sinterstore", -3, Write, Keys::ALL, |c, words| store(c, words, intersection)),
    Command::new("sismember", 3, Read, Keys::FIRST, sismember),
    Command::new("smembers", 2, Read, Keys::FIRST, smembers),
    Command::new("smismember", -3, Read, Keys::FIRST, smismember),
    Command::new("smove", 4, Remove, Keys::TWO, smove),
    Command::new("spop", -2, Remove, Keys::FIRST, spop),
    Command::new("srandmember", -2, Read, Keys::FIRST, srandmember),
    Command::new("srem", -3, Remove, Keys::FIRST, |c, words| members::remove(c, words, Kind::Set))
        .one_collection(),
    Command::new("sscan", -3, Read, Keys::FIRST, sscan),
    Command::new("sunion", -2, Read, Keys::ALL, |c, words| combine(c, words, union)),
    Command::new("sunionstore", -3, Write, Keys::ALL, |c, words| store(c, words, union)),
];

/// Computes the entries of one set from several.
type Operation = fn(&mut Context<'_>, &mut [Collection]) -> Result<Vec<Entry>>;

fn open(context: &mut Context<'_>, key: &Bytes) -> Result<Collection> {
    Collection::open(context, key, Kind::Set)
}

fn open_all(context: &mut Context<'_>, keys: &[Bytes]) -> Result<Vec<Collection>> {
    keys.iter().map(|key| open(context, key)).collect()
}

fn contains(context: &mut Context<'_>, set: &mut Collection, key: &[u8]) -> Result<bool> {
    // The tree nodes may be in memory already, and then the store sees no work.
    context.store.charge(key.len() + ELEMENT_OVERHEAD_BYTES)?;
    Ok(set.tree(context, 0).get(key)?.is_some())
}

/// Returns whether the member is new.
fn add(context: &mut Context<'_>, set: &mut Collection, key: Bytes) -> Result<bool> {
    // Another insertion would write the leaf of the member again.
    let is_new = !contains(context, set, &key)?;
    if is_new {
        set.tree(context, 0).insert(key, Bytes::new())?;
    }
    Ok(is_new)
}

fn replies_of(entries: &[Entry]) -> Vec<Reply> {
    entries.iter().map(|(key, _)| Reply::Bulk(member_of(key))).collect()
}

fn sadd(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut set = open(context, word(words, 1))?;
    let mut added = 0;
    for member in rest(words, 2) {
        added += i64::from(add(context, &mut set, key_of(member))?);
    }
    if added > 0 {
        set.save(context)?;
    }
    Ok(Reply::Integer(added))
}

fn sismember(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut set = open(context, word(words, 1))?;
    Ok(Reply::Integer(contains(context, &mut set, &key_of(word(words, 2)))?.into()))
}

fn smismember(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut set = open(context, word(words, 1))?;
    let found = rest(words, 2).iter().map(|member| contains(context, &mut set, &key_of(member)));
    found.map(|found| Ok(Reply::Integer(found?.into()))).collect::<Result<_>>().map(Reply::Array)
}

fn smembers(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut set = open(context, word(words, 1))?;
    Ok(Reply::Set(replies_of(&members::all_entries(context, &mut set)?)))
}

fn sscan(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    members::scan(context, words, Kind::Set, |member, _, replies| replies.push(Reply::Bulk(member)))
}

fn smove(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut source = open(context, word(words, 1))?;
    if !source.exists() {
        return Ok(Reply::Integer(0));
    }
    let mut target = open(context, word(words, 2))?;
    let key = key_of(word(words, 3));
    let is_found = source.tree(context, 0).remove(&key)?.is_some();
    if is_found && word(words, 1) != word(words, 2) {
        source.save_as("srem", context)?;
        if add(context, &mut target, key)? {
            target.save_as("sadd", context)?;
        }
    }
    Ok(Reply::Integer(is_found.into()))
}

fn srandmember(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let count = optional_count(words)?.map(|count| negatable(count)).transpose()?;
    let mut set = open(context, word(words, 1))?;
    let mut replies = replies_of(&members::random_entries(context, &mut set, count.unwrap_or(1))?);
    Ok(if count.is_some() { Reply::Array(replies) } else { replies.pop().unwrap_or(Reply::Null) })
}

fn spop(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let count = optional_count(words)?.map(|count| non_negative(count)).transpose()?;
    let mut set = open(context, word(words, 1))?;
    let entries = members::random_entries(context, &mut set, count.unwrap_or(1) as i64)?;
    for (key, _) in &entries {
        set.tree(context, 0).remove(key)?;
    }
    if !entries.is_empty() {
        set.save(context)?;
    }
    let mut replies = replies_of(&entries);
    Ok(if count.is_some() { Reply::Set(replies) } else { replies.pop().unwrap_or(Reply::Null) })
}

fn optional_count(words: &[Bytes]) -> Result<Option<&Bytes>> {
    if words.len() > 3 { Err(Error::syntax()) } else { Ok(words.get(2)) }
}

fn combine(context: &mut Context<'_>, words: &[Bytes], operation: Operation) -> Result<Reply> {
    let mut sets = open_all(context, rest(words, 1))?;
    let mut entries = operation(context, &mut sets)?;
    members::sort_if_small(Kind::Set, &mut entries);
    Ok(Reply::Set(replies_of(&entries)))
}

fn store(context: &mut Context<'_>, words: &[Bytes], operation: Operation) -> Result<Reply> {
    let mut sets = open_all(context, rest(words, 2))?;
    let mut target = Collection::new(context, word(words, 1), Kind::Set);
    for (key, value) in operation(context, &mut sets)? {
        target.tree(context, 0).insert(key, value)?;
    }
    let length = target.len();
    if length > 0 || context.store.get(word(words, 1))?.is_some() {
        target.save(context)?;
    }
    Ok(Reply::length(length))
}

fn sintercard(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let key_count = at_least(word(words, 1), 1, "numkeys should be greater than 0")?;
    let parts = rest(words, 2).split_at_checked(key_count as usize);
    let (keys, options) =
        parts.ok_or_else(|| Error::new("Number of keys can't be greater than number of args"))?;
    let mut limit = 0;
    let mut count = 0;
    for option in options.chunks(2) {
        match option {
            [name, number] if is(name, "LIMIT") => limit = at_least(number, 0, "LIMIT can't be negative")?,
            _ => return Err(Error::syntax()),
        }
    }
    let mut sets = open_all(context, keys)?;
    sets.sort_by_key(Collection::len);
    scan_first(context, &mut sets, true, |_, _| {
        count += 1;
        Ok(if count == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(Reply::length(count))
}

fn intersection(context: &mut Context<'_>, sets: &mut [Collection]) -> Result<Vec<Entry>> {
    sets.sort_by_key(Collection::len);
    filter_first(context, sets, true)
}

fn difference(context: &mut Context<'_>, sets: &mut [Collection]) -> Result<Vec<Entry>> {
    filter_first(context, sets, false)
}

fn union(context: &mut Context<'_>, sets: &mut [Collection]) -> Result<Vec<Entry>> {
    let mut entries = BTreeSet::new();
    for set in sets {
        set.tree(context, 0).scan(0..u64::MAX, false, |context, entry| {
            if entries.insert(entry.clone()) {
                context.hold(entry.0.len())?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(entries.into_iter().collect())
}

/// The entries that [`scan_first`] visits.
fn filter_first(
    context: &mut Context<'_>,
    sets: &mut [Collection],
    is_in_others: bool,
) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    scan_first(context, sets, is_in_others, |context, entry| {
        context.hold(entry.0.len())?;
        entries.push(entry.clone());
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

/// Visits the entries of the first set that are in all other sets, or in none of them.
fn scan_first(
    context: &mut Context<'_>,
    sets: &mut [Collection],
    is_in_others: bool,
    mut visit: impl FnMut(&mut Context<'_>, &Entry) -> Result<ControlFlow<()>>,
) -> Result<()> {
    let Some((first, others)) = sets.split_first_mut() else { return Ok(()) };
    first.tree(context, 0).scan(0..u64::MAX, false, |context, entry| {
        for other in &mut *others {
            if contains(context, other, &entry.0)? != is_in_others {
                return Ok(ControlFlow::Continue(()));
            }
        }
        visit(context, entry)
    })
}

#[cfg(test)]
mod tests;
