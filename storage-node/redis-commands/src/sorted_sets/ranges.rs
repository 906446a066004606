//! Ranges by rank, score or member. Each becomes a range of ranks, so counts and offsets take logarithmic time.

use std::ops::Range;

use bytes::Bytes;

use super::sorted_set::{Element, SortedSet};
use super::{End, elements_reply};
use crate::arguments::{integer, is, rank_range, rest, word};
use crate::{Context, Error, Reply, Result};

/// What the bounds of a range are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RangeKind {
    Rank,
    Score,
    Member,
}

/// The parsed bounds of a range.
enum Interval {
    /// Both are included, and count from this end.
    Ranks(i64, i64, End),
    Between(Position, Position),
}

/// A position between two elements.
enum Position {
    Start,
    /// Before the elements with at least this score.
    Score(f64),
    /// Before the elements with at least this member.
    Member(Vec<u8>),
    End,
}

type BoundParser = fn(&[u8], End) -> Option<Position>;

/// The arguments of ZRANGE and its older forms.
struct Query {
    interval: Interval,
    from: End,
    offset: u64,
    count: u64,
    with_scores: bool,
}

pub(super) fn zrange(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let query = Query::parse(rest(words, 2), None, None, true)?;
    Ok(elements_reply(query.run(context, word(words, 1))?, query.with_scores))
}

/// Runs a form of ZRANGE whose name says the kind of bounds and the direction.
pub(super) fn range(context: &mut Context<'_>, words: &[Bytes], by: RangeKind, from: End) -> Result<Reply> {
    let query = Query::parse(rest(words, 2), Some(by), Some(from), true)?;
    Ok(elements_reply(query.run(context, word(words, 1))?, query.with_scores))
}

pub(super) fn zrangestore(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let elements = Query::parse(rest(words, 3), None, None, false)?.run(context, word(words, 2))?;
    SortedSet::store(context, word(words, 1), &elements).map(Reply::count)
}

pub(super) fn count(context: &mut Context<'_>, words: &[Bytes], by: RangeKind) -> Result<Reply> {
    let (_, ranks) = open_range(context, words, by)?;
    Ok(Reply::length(ranks.end - ranks.start))
}

pub(super) fn remove_range(context: &mut Context<'_>, words: &[Bytes], by: RangeKind) -> Result<Reply> {
    let (mut set, ranks) = open_range(context, words, by)?;
    let count = ranks.end - ranks.start;
    if count > 0 && count == set.len() {
        context.store.notify(word(words, 1), context.name);
        context.set_as("del", word(words, 1), None)?;
    } else {
        set.drain(context, ranks, End::Min)?;
        set.save(context)?;
    }
    Ok(Reply::length(count))
}

/// The sorted set and the ranks of a command with a key and two bounds.
fn open_range(context: &mut Context<'_>, words: &[Bytes], by: RangeKind) -> Result<(SortedSet, Range<u64>)> {
    let interval = Interval::parse(word(words, 2), word(words, 3), by, End::Min)?;
    let mut set = SortedSet::open(context, word(words, 1))?;
    let ranks = interval.ranks(context, &mut set)?;
    Ok((set, ranks))
}

impl Query {
    /// Parses two bounds and the options. Options may set what is `None`.
    fn parse(
        words: &[Bytes],
        mut by: Option<RangeKind>,
        mut from: Option<End>,
        is_reply: bool,
    ) -> Result<Self> {
        let mut offset = 0;
        let mut count = -1;
        let mut with_scores = false;
        let mut options = rest(words, 2);
        while let [option, others @ ..] = options {
            options = others;
            match others {
                _ if is_reply && is(option, "WITHSCORES") => with_scores = true,
                [first, second, others @ ..] if is(option, "LIMIT") => {
                    offset = integer(first)?;
                    count = integer(second)?;
                    options = others;
                }
                _ if from.is_none() && is(option, "REV") => from = Some(End::Max),
                _ if by.is_none() && is(option, "BYSCORE") => by = Some(RangeKind::Score),
                _ if by.is_none() && is(option, "BYLEX") => by = Some(RangeKind::Member),
                _ => return Err(Error::syntax()),
            }
        }
        let by = by.unwrap_or(RangeKind::Rank);
        let from = from.unwrap_or(End::Min);
        if by == RangeKind::Rank && count != -1 {
            return Err(Error::new(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == RangeKind::Member && with_scores {
            return Err(Error::new("syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let interval = Interval::parse(word(words, 0), word(words, 1), by, from)?;
        // A negative offset skips all elements, and a negative count takes all.
        let [offset, count] = [offset, count].map(|number| u64::try_from(number).unwrap_or(u64::MAX));
        Ok(Self {
            interval,
            from,
            offset: if by == RangeKind::Rank { 0 } else { offset },
            count,
            with_scores,
        })
    }

    fn run(&self, context: &mut Context<'_>, key: &Bytes) -> Result<Vec<Element>> {
        let mut set = SortedSet::open(context, key)?;
        let ranks = self.interval.ranks(context, &mut set)?;
        set.range(context, self.from.take(ranks, self.offset, self.count), self.from)
    }
}

impl Interval {
    /// Parses the bounds, of which the first is nearer to the end `from`.
    fn parse(first: &[u8], last: &[u8], by: RangeKind, from: End) -> Result<Self> {
        let (parse, message): (BoundParser, _) = match by {
            RangeKind::Rank => return Ok(Self::Ranks(integer(first)?, integer(last)?, from)),
            RangeKind::Score => (Position::of_score, "min or max is not a float"),
            RangeKind::Member => (Position::of_member, "min or max not valid string range item"),
        };
        let (min, max) = if from == End::Min { (first, last) } else { (last, first) };
        let (min, max) = parse(min, End::Min).zip(parse(max, End::Max)).ok_or_else(|| Error::new(message))?;
        Ok(Self::Between(min, max))
    }

    fn ranks(&self, context: &mut Context<'_>, set: &mut SortedSet) -> Result<Range<u64>> {
        match self {
            Self::Ranks(start, stop, from) => {
                let ranks = rank_range(*start, *stop, set.len());
                Ok(from.take(0..set.len(), ranks.start, ranks.end - ranks.start))
            }
            Self::Between(min, max) => {
                let start = min.rank(context, set)?;
                Ok(start..max.rank(context, set)?.max(start))
            }
        }
    }
}

impl Position {
    /// Parses a score as the bound at one end of a range.
    fn of_score(bound: &[u8], end: End) -> Option<Self> {
        let excluded = bound.strip_prefix(b"(");
        // Unlike for ZADD, Redis accepts all that `strtod` consumes.
        let score = match std::str::from_utf8(excluded.unwrap_or(bound)).ok()? {
            "" => 0.0,
            text => text.trim_ascii_start().parse().ok().filter(|score: &f64| !score.is_nan())?,
        };
        Some(match excluded.is_some() == (end == End::Min) {
            true if score == f64::INFINITY => Self::End,
            true => Self::Score(score.next_up()),
            false => Self::Score(score),
        })
    }

    /// Parses a member as the bound at one end of a range.
    fn of_member(bound: &[u8], end: End) -> Option<Self> {
        match (bound, end) {
            (b"-", _) => Some(Self::Start),
            (b"+", _) => Some(Self::End),
            ([b'[', member @ ..], End::Min) | ([b'(', member @ ..], End::Max) => {
                Some(Self::Member(member.into()))
            }
            // A zero byte gives the next possible member.
            ([b'[' | b'(', member @ ..], _) => Some(Self::Member([member, &[0]].concat())),
            _ => None,
        }
    }

    /// The number of elements before the position.
    fn rank(&self, context: &mut Context<'_>, set: &mut SortedSet) -> Result<u64> {
        match self {
            Self::Start => Ok(0),
            Self::Score(score) => set.rank(context, *score, &[]),
            Self::Member(member) => rank_of_member(context, set, member),
            Self::End => Ok(set.len()),
        }
    }
}

/// The number of smaller members. As in Redis, it is only defined if the scores keep the members in order.
fn rank_of_member(context: &mut Context<'_>, set: &mut SortedSet, member: &[u8]) -> Result<u64> {
    let Some((_, score)) = set.range(context, 0..1, End::Min)?.pop() else { return Ok(0) };
    let mut low = set.rank(context, score, member)?;
    let mut high = set.len();
    // That is the result if all scores are equal, so the binary search tries it first.
    let mut middle = low;
    while low < high {
        let found = set.range(context, middle..middle + 1, End::Min)?.pop();
        if found.is_some_and(|(other, _)| &other[..] < member) {
            low = middle + 1;
        } else {
            high = middle;
        }
        middle = low.midpoint(high);
    }
    Ok(low)
}
