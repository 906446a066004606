//! Sorted sets: their commands, and those on single members.
//!
//! [`sorted_set`] has the encoding, [`ranges`] the commands on ranges, and [`combinations`] those on several sets.

use std::ops::Range;

use bytes::Bytes;

use self::combinations::{Operation, combine, store_combination, zintercard};
use self::ranges::{RangeKind, count, range, remove_range, zrange, zrangestore};
use self::sorted_set::{Element, SortedSet, decode_score};
use crate::arguments::{
    at_least, first_as_timeout, float, is, last_as_timeout, negatable, non_negative, rest, word,
};
use crate::collection::Collection;
use crate::members::{self, member_of};
use crate::reply::format_double;
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::Keys;
use crate::{Command, Context, Error, Kind, Reply, Result};

mod combinations;
mod ranges;
mod sorted_set;

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Command] = &[
    Command::new("zadd", -4, Write, Keys::FIRST, |c, w| add(c, w, false)).one_collection(),
    Command::new("zincrby", 4, Write, Keys::FIRST, |c, w| add(c, w, true)).one_collection(),
    Command::new("zrem", -3, Remove, Keys::FIRST, zrem).one_collection(),
    Command::new("zcard", 2, Read, Keys::FIRST, zcard),
    Command::new("zscore", 3, Read, Keys::FIRST, zscore),
    Command::new("zmscore", -3, Read, Keys::FIRST, zmscore),
    Command::new("zrank", 3, Read, Keys::FIRST, |c, w| rank(c, w, End::Min)),
    Command::new("zrevrank", 3, Read, Keys::FIRST, |c, w| rank(c, w, End::Max)),
    Command::new("zrandmember", -2, Read, Keys::FIRST, zrandmember),
    Command::new("zscan", -3, Read, Keys::FIRST, zscan),
    Command::new("zpopmin", -2, Remove, Keys::FIRST, |c, w| pop(c, w, End::Min)),
    Command::new("zpopmax", -2, Remove, Keys::FIRST, |c, w| pop(c, w, End::Max)),
    Command::new("bzpopmin", -3, Remove, BEFORE_TIMEOUT, |c, w| wait(c, w, End::Min)).blocking(last_as_timeout),
    Command::new("bzpopmax", -3, Remove, BEFORE_TIMEOUT, |c, w| wait(c, w, End::Max)).blocking(last_as_timeout),
    Command::new("zmpop", -4, Remove, Keys::Counted(1), |c, w| pop_many(c, w, false)),
    Command::new("bzmpop", -5, Remove, Keys::Counted(2), |c, w| pop_many(c, w, true)).blocking(first_as_timeout),
    Command::new("zcount", 4, Read, Keys::FIRST, |c, w| count(c, w, RangeKind::Score)),
    Command::new("zlexcount", 4, Read, Keys::FIRST, |c, w| count(c, w, RangeKind::Member)),
    Command::new("zrange", -4, Read, Keys::FIRST, zrange),
    Command::new("zrevrange", -4, Read, Keys::FIRST, |c, w| range(c, w, RangeKind::Rank, End::Max)),
    Command::new("zrangebyscore", -4, Read, Keys::FIRST, |c, w| range(c, w, RangeKind::Score, End::Min)),
    Command::new("zrevrangebyscore", -4, Read, Keys::FIRST, |c, w| range(c, w, RangeKind::Score, End::Max)),
    Command::new("zrangebylex", -4, Read, Keys::FIRST, |c, w| range(c, w, RangeKind::Member, End::Min)),
    Command::new("zrevrangebylex", -4, Read, Keys::FIRST, |c, w| range(c, w, RangeKind::Member, End::Max)),
    Command::new("zrangestore", -5, Write, Keys::TWO, zrangestore),
    Command::new("zremrangebyrank", 4, Remove, Keys::FIRST, |c, w| remove_range(c, w, RangeKind::Rank)),
    Command::new("zremrangebyscore", 4, Remove, Keys::FIRST, |c, w| remove_range(c, w, RangeKind::Score)),
    Command::new("zremrangebylex", 4, Remove, Keys::FIRST, |c, w| remove_range(c, w, RangeKind::Member)),
    Command::new("zunion", -3, Read, Keys::Counted(1), |c, w| combine(c, w, Operation::Union)),
    Command::new("zinter", -3, Read, Keys::Counted(1), |c, w| combine(c, w, Operation::Intersection)),
    Command::new("zdiff", -3, Read, Keys::Counted(1), |c, w| combine(c, w, Operation::Difference)),
    Command::new("zintercard", -3, Read, Keys::Counted(1), zintercard),
    Command::new("zunionstore", -4, Write, STORE, |c, w| store_combination(c, w, Operation::Union)),
    Command::new("zinterstore", -4, Write, STORE, |c, w| store_combination(c, w, Operation::Intersection)),
    Command::new("zdiffstore", -4, Write, STORE, |c, w| store_combination(c, w, Operation::Difference)),
];

const BEFORE_TIMEOUT: Keys = Keys::Range(1, -2, 1);
const STORE: Keys = Keys::TargetAndCounted;

/// The end of a sorted set at which a command begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Min,
    Max,
}

impl End {
    /// At most `count` of these ranks, after skipping `offset` from this end.
    fn take(self, ranks: Range<u64>, offset: u64, count: u64) -> Range<u64> {
        let available = ranks.end - ranks.start;
        let near = offset.min(available);
        let far = offset.saturating_add(count).min(available);
        match self {
            Self::Min => ranks.start + near..ranks.start + far,
            Self::Max => ranks.end - far..ranks.end - near,
        }
    }
}

/// All members in ascending order.
pub(crate) fn all_members(context: &mut Context<'_>, key: &Bytes) -> Result<Vec<Bytes>> {
    let mut set = SortedSet::open(context, key)?;
    let elements = set.range(context, 0..set.len(), End::Min)?;
    Ok(elements.into_iter().map(|(member, _)| member).collect())
}

fn add(context: &mut Context<'_>, words: &[Bytes], increments: bool) -> Result<Reply> {
    let is_option = |word: &&Bytes| ["NX", "XX", "GT", "LT", "CH", "INCR"].iter().any(|name| is(word, name));
    let (options, arguments) = rest(words, 2).split_at(rest(words, 2).iter().take_while(is_option).count());
    let has = |name| options.iter().any(|option| is(option, name));
    let [only_new, only_existing, only_greater, only_less] = ["NX", "XX", "GT", "LT"].map(has);
    let increments = increments || has("INCR");
    let (pairs @ [_, ..], []) = arguments.as_chunks::<2>() else { return Err(Error::syntax()) };
    if only_new && only_existing {
        return Err(Error::new("XX and NX options at the same time are not compatible"));
    }
    if u8::from(only_new) + u8::from(only_greater) + u8::from(only_less) > 1 {
        return Err(Error::new("GT, LT, and/or NX options at the same time are not compatible"));
    }
    if increments && pairs.len() > 1 {
        return Err(Error::new("INCR option supports a single increment-element pair"));
    }
    let scores = pairs.iter().map(|[score, _]| float(score)).collect::<Result<Vec<_>>>()?;

    let mut set = SortedSet::open(context, word(words, 1))?;
    let mut added = 0;
    let mut updated = 0;
    let mut last_score = None;
    for ([_, member], mut score) in pairs.iter().zip(scores) {
        let before = set.score(context, member)?;
        if if before.is_some() { only_new } else { only_existing } {
            continue;
        }
        if let Some(before) = before {
            if increments {
                score += before;
            }
            if score.is_nan() {
                return Err(Error::new("resulting score is not a number (NaN)"));
            }
            if (only_greater && score <= before) || (only_less && score >= before) {
                continue;
            }
        }
        last_score = Some(score);
        if before != Some(score) {
            set.insert(context, member, score)?;
            *if before.is_some() { &mut updated } else { &mut added } += 1;
        }
    }
    set.save_as(if increments { "zincr" } else { "zadd" }, context)?;
    Ok(if increments {
        score_reply(last_score)
    } else {
        Reply::count(added + if has("CH") { updated } else { 0 })
    })
}

fn zrem(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut set = SortedSet::open(context, word(words, 1))?;
    let before = set.len();
    for member in rest(words, 2) {
        set.remove(context, member)?;
    }
    let removed = before - set.len();
    set.save(context)?;
    Ok(Reply::length(removed))
}

fn zcard(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::length(SortedSet::open(context, word(words, 1))?.len()))
}

fn zscore(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    SortedSet::open(context, word(words, 1))?.score(context, word(words, 2)).map(score_reply)
}

fn zmscore(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut set = SortedSet::open(context, word(words, 1))?;
    let scores = rest(words, 2).iter().map(|member| set.score(context, member).map(score_reply));
    scores.collect::<Result<_>>().map(Reply::Array)
}

fn rank(context: &mut Context<'_>, words: &[Bytes], from: End) -> Result<Reply> {
    let mut set = SortedSet::open(context, word(words, 1))?;
    let member = word(words, 2);
    let Some(score) = set.score(context, member)? else { return Ok(Reply::Null) };
    let rank = set.rank(context, score, member)?;
    Ok(Reply::length(if from == End::Min { rank } else { set.len().saturating_sub(rank + 1) }))
}

fn zrandmember(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let count = words.get(2).map(|count| negatable(count)).transpose()?;
    let with_scores = match rest(words, 3) {
        [] => false,
        [option] if is(option, "WITHSCORES") => true,
        _ => return Err(Error::syntax()),
    };
    if with_scores && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err(Error::new("value is out of range"));
    }
    let mut set = SortedSet::open(context, word(words, 1))?;
    let entries = members::random_entries(context, &mut set.collection, count.unwrap_or(1))?;
    let mut elements = entries.iter().map(|(key, score)| (member_of(key), decode_score(score)));
    Ok(match count {
        Some(_) => elements_reply(elements.collect(), with_scores),
        None => Reply::optional(elements.next().map(|(member, _)| member)),
    })
}

fn zscan(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    members::scan(context, words, Kind::SortedSet, |member, score, replies| {
        replies.extend([Reply::Bulk(member), Reply::bulk(format_double(decode_score(&score)))]);
    })
}

fn pop(context: &mut Context<'_>, words: &[Bytes], end: End) -> Result<Reply> {
    let count = match rest(words, 2) {
        [] => None,
        [count] => Some(non_negative(count)?),
        _ => return Err(Error::syntax()),
    };
    let popped = pop_from_first(context, std::slice::from_ref(word(words, 1)), end, count.unwrap_or(1))?;
    let elements = popped.map_or_default(|(_, elements)| elements);
    Ok(match count {
        Some(_) => elements_reply(elements, true),
        None => Reply::Array(elements.into_iter().flat_map(element_replies).collect()),
    })
}

/// Runs BZPOPMIN or BZPOPMAX.
fn wait(context: &mut Context<'_>, words: &[Bytes], end: End) -> Result<Reply> {
    let timeout = last_as_timeout(words)?;
    let keys = words.get(1..words.len() - 1).unwrap_or_default();
    let Some((key, elements)) = pop_from_first(context, keys, end, 1)? else {
        return context.block(timeout, words, Reply::NullArray);
    };
    Ok(Reply::Array([key].into_iter().chain(elements.into_iter().flat_map(element_replies)).collect()))
}

/// Runs ZMPOP or BZMPOP.
fn pop_many(context: &mut Context<'_>, words: &[Bytes], has_timeout: bool) -> Result<Reply> {
    let at = 1 + usize::from(has_timeout);
    let key_count = at_least(word(words, at), 1, "numkeys should be greater than 0")?;
    let Some((keys, [end, options @ ..])) = rest(words, at + 1).split_at_checked(key_count as usize) else {
        return Err(Error::syntax());
    };
    let end = match end {
        end if is(end, "MIN") => End::Min,
        end if is(end, "MAX") => End::Max,
        _ => return Err(Error::syntax()),
    };
    let (count, unknown) = match options {
        [option, count, unknown @ ..] if is(option, "COUNT") => {
            (at_least(count, 1, "count should be greater than 0")?, unknown)
        }
        unknown => (1, unknown),
    };
    if !unknown.is_empty() {
        return Err(Error::syntax());
    }
    let timeout = if has_timeout { first_as_timeout(words)? } else { None };
    let Some((key, elements)) = pop_from_first(context, keys, end, count)? else {
        return context.block(timeout, words, Reply::NullArray);
    };
    let elements = elements.into_iter().map(|element| Reply::Array(element_replies(element).into()));
    Ok(Reply::Array(vec![key, Reply::Array(elements.collect())]))
}

/// Pops from the first of the keys that exists. Returns the reply for that key, and the elements.
fn pop_from_first(
    context: &mut Context<'_>,
    keys: &[Bytes],
    end: End,
    count: u64,
) -> Result<Option<(Reply, Vec<Element>)>> {
    for key in keys {
        if context.keeps_waiting_for(key, Kind::SortedSet)? {
            continue;
        }
        let mut set = SortedSet::open(context, key)?;
        if set.len() > 0 {
            let elements = set.drain(context, end.take(0..set.len(), 0, count), end)?;
            set.save_as(if end == End::Min { "zpopmin" } else { "zpopmax" }, context)?;
            return Ok(Some((Reply::Bulk(key.clone()), elements)));
        }
    }
    Ok(None)
}

fn score_reply(score: Option<f64>) -> Reply {
    score.map_or(Reply::Null, Reply::Double)
}

fn element_replies((member, score): Element) -> [Reply; 2] {
    [Reply::Bulk(member), Reply::Double(score)]
}

fn elements_reply(elements: Vec<Element>, with_scores: bool) -> Reply {
    if with_scores {
        Reply::Pairs(elements.into_iter().map(|element| element_replies(element).into()).collect())
    } else {
        Reply::Array(elements.into_iter().map(|(member, _)| Reply::Bulk(member)).collect())
    }
}

/// The score in an entry of the first tree, as a word of EXPORTPART.
pub(crate) fn export_score(value: &[u8]) -> Bytes {
    format_double(decode_score(value)).into()
}

/// Adds the elements of IMPORTPART to a sorted set, and saves it.
pub(crate) fn import(context: &mut Context<'_>, collection: Collection, elements: &[&[Bytes]]) -> Result<()> {
    let mut set = SortedSet::changed(collection);
    for element in elements {
        let [member, score] = *element else { return Err(Error::invalid_element("zset")) };
        set.insert(context, member, float(score)?)?;
    }
    set.save_as("restore", context)
}

#[cfg(test)]
mod tests;
