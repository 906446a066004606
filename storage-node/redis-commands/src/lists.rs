//! The commands on lists. A list is one tree without keys, in which the rank of an entry is its index.

use std::ops::{ControlFlow, Range};
use std::time::Duration;

use bytes::Bytes;

use self::End::{Left, Right};
use crate::arguments::{
    at_least, first_as_timeout, integer, is, last_as_timeout, negatable, non_negative, rank_range, rest, word,
};
use crate::collection::Collection;
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::Keys;
use crate::{Command, Context, Error, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("blmove", 6, Remove, Keys::TWO, blmove).blocking(last_as_timeout),
    Command::new("blmpop", -5, Remove, Keys::Counted(2), blmpop).blocking(first_as_timeout),
    Command::new("blpop", -3, Remove, BEFORE_TIMEOUT, blpop).blocking(last_as_timeout),
    Command::new("brpop", -3, Remove, BEFORE_TIMEOUT, brpop).blocking(last_as_timeout),
    Command::new("brpoplpush", 4, Remove, Keys::TWO, brpoplpush).blocking(last_as_timeout),
    Command::new("lindex", 3, Read, Keys::FIRST, lindex),
    Command::new("linsert", 5, Write, Keys::FIRST, linsert),
    Command::new("llen", 2, Read, Keys::FIRST, |c, words| Ok(Reply::length(open(c, word(words, 1))?.len()))),
    Command::new("lmove", 5, Remove, Keys::TWO, lmove),
    Command::new("lmpop", -4, Remove, Keys::Counted(1), lmpop),
    Command::new("lpop", -2, Remove, Keys::FIRST, |c, words| pop(c, words, Left)).one_collection(),
    Command::new("lpos", -3, Read, Keys::FIRST, lpos),
    Command::new("lpush", -3, Write, Keys::FIRST, |c, words| push(c, words, Left, true)).one_collection(),
    Command::new("lpushx", -3, Write, Keys::FIRST, |c, words| push(c, words, Left, false)),
    Command::new("lrange", 4, Read, Keys::FIRST, lrange),
    Command::new("lrem", 4, Remove, Keys::FIRST, lrem),
    Command::new("lset", 4, Write, Keys::FIRST, lset),
    Command::new("ltrim", 4, Remove, Keys::FIRST, ltrim).one_collection(),
    Command::new("rpop", -2, Remove, Keys::FIRST, |c, words| pop(c, words, Right)).one_collection(),
    Command::new("rpoplpush", 3, Remove, Keys::TWO, rpoplpush),
    Command::new("rpush", -3, Write, Keys::FIRST, |c, words| push(c, words, Right, true)).one_collection(),
    Command::new("rpushx", -3, Write, Keys::FIRST, |c, words| push(c, words, Right, false)),
];

const BEFORE_TIMEOUT: Keys = Keys::Range(1, -2, 1);

/// An end of a list. Index 0 is on the left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Left,
    Right,
}

/// The arguments of LMPOP and BLMPOP.
struct MultiPop<'w> {
    keys: &'w [Bytes],
    end: End,
    count: u64,
}

impl End {
    fn parse(word: &[u8]) -> Result<Self> {
        let ends = [("LEFT", Left), ("RIGHT", Right)];
        ends.into_iter().find(|(name, _)| is(word, name)).map(|(_, end)| end).ok_or_else(Error::syntax)
    }

    fn push_event(self) -> &'static str {
        if self == Left { "lpush" } else { "rpush" }
    }

    fn pop_event(self) -> &'static str {
        if self == Left { "lpop" } else { "rpop" }
    }

    /// The end at which a search with a signed count begins.
    fn of_sign(count: i64) -> Self {
        if count < 0 { Right } else { Left }
    }

    /// The ranks of at most `count` elements at this end of a list.
    fn ranks(self, list: &Collection, count: u64) -> Range<u64> {
        match self {
            Left => 0..count.min(list.len()),
            Right => list.len().saturating_sub(count)..list.len(),
        }
    }
}

impl<'w> MultiPop<'w> {
    /// Parses the words from the number of keys on.
    fn parse(words: &'w [Bytes]) -> Result<Self> {
        let key_count = at_least(word(words, 0), 1, "numkeys should be greater than 0")?;
        let (keys, options) =
            rest(words, 1).split_at_checked(key_count as usize).ok_or_else(Error::syntax)?;
        let end = End::parse(word(options, 0))?;
        let mut count = None;
        for option in rest(options, 1).chunks(2) {
            match option {
                [name, number] if is(name, "COUNT") && count.is_none() => {
                    count = Some(at_least(number, 1, "count should be greater than 0")?);
                }
                _ => return Err(Error::syntax()),
            }
        }
        Ok(Self { keys, end, count: count.unwrap_or(1) })
    }

    /// Pops from the first list that exists. Returns its key and the elements.
    fn run(&self, context: &mut Context<'_>) -> Result<Option<(Reply, Vec<Reply>)>> {
        for key in self.keys {
            if let Some(elements) = pop_from(context, key, self.end, self.count)? {
                return Ok(Some((Reply::Bulk(key.clone()), elements)));
            }
        }
        Ok(None)
    }
}

fn open(context: &mut Context<'_>, key: &Bytes) -> Result<Collection> {
    Collection::open(context, key, Kind::List)
}

fn add(context: &mut Context<'_>, list: &mut Collection, end: End, element: Bytes) -> Result<()> {
    let rank = if end == Left { 0 } else { list.len() };
    list.tree(context, 0).insert_at(rank, element)
}

/// Removes at most `count` elements. The outermost one comes first.
fn take(context: &mut Context<'_>, list: &mut Collection, end: End, count: u64) -> Result<Vec<Bytes>> {
    let ranks = end.ranks(list, count);
    let mut tree = list.tree(context, 0);
    // Loads the outermost leaf, so that the two following steps share it.
    tree.at(if end == Left { 0 } else { ranks.end.saturating_sub(1) })?;
    let entries = tree.range(ranks.clone(), end == Right)?;
    tree.remove_range(ranks)?;
    Ok(entries.into_iter().map(|(_, element)| element).collect())
}

/// Visits the ranks at which a list has an element, among `count` elements from one end on.
fn find(
    context: &mut Context<'_>,
    list: &mut Collection,
    element: &[u8],
    (end, count): (End, u64),
    mut visit: impl FnMut(&mut Context<'_>, u64) -> Result<ControlFlow<()>>,
) -> Result<()> {
    let mut ranks = end.ranks(list, count);
    list.tree(context, 0).scan(ranks.clone(), end == Right, |context, (_, other)| {
        match if end == Left { ranks.next() } else { ranks.next_back() } {
            Some(rank) if other == element => visit(context, rank),
            _ => Ok(ControlFlow::Continue(())),
        }
    })
}

/// The rank for an index, which may count from the end.
fn rank_of(list: &Collection, index: &[u8]) -> Result<Option<u64>> {
    let index = integer(index)?;
    let rank = if index < 0 { list.len().checked_add_signed(index) } else { Some(index.unsigned_abs()) };
    Ok(rank.filter(|rank| *rank < list.len()))
}

fn push(context: &mut Context<'_>, words: &[Bytes], end: End, creates: bool) -> Result<Reply> {
    let mut list = open(context, word(words, 1))?;
    if !creates && !list.exists() {
        return Ok(Reply::Integer(0));
    }
    for element in rest(words, 2) {
        add(context, &mut list, end, element.clone())?;
    }
    let length = list.len();
    list.save_as(end.push_event(), context)?;
    Ok(Reply::length(length))
}

fn pop(context: &mut Context<'_>, words: &[Bytes], end: End) -> Result<Reply> {
    let key = word(words, 1);
    match rest(words, 2) {
        [] => Ok(pop_from(context, key, end, 1)?.and_then(|mut popped| popped.pop()).unwrap_or(Reply::Null)),
        [count] => {
            Ok(pop_from(context, key, end, non_negative(count)?)?.map_or(Reply::NullArray, Reply::Array))
        }
        _ => Err(Error::arity(if end == Left { "lpop" } else { "rpop" })),
    }
}

/// `None`: the key does not exist.
fn pop_from(context: &mut Context<'_>, key: &Bytes, end: End, count: u64) -> Result<Option<Vec<Reply>>> {
    let mut list = Collection::open_awaited(context, key, Kind::List)?;
    if !list.exists() {
        return Ok(None);
    }
    let elements = take(context, &mut list, end, count)?;
    if !elements.is_empty() {
        list.save_as(end.pop_event(), context)?;
    }
    Ok(Some(elements.into_iter().map(Reply::Bulk).collect()))
}

fn blpop(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    blocking_pop(context, words, Left)
}

fn brpop(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    blocking_pop(context, words, Right)
}

fn blocking_pop(context: &mut Context<'_>, words: &[Bytes], end: End) -> Result<Reply> {
    let timeout = last_as_timeout(words)?;
    let keys = words.get(1..words.len() - 1).unwrap_or_default();
    match (MultiPop { keys, end, count: 1 }).run(context)? {
        Some((key, elements)) => Ok(Reply::Array([key].into_iter().chain(elements).collect())),
        None => context.block(timeout, words, Reply::NullArray),
    }
}

fn lmpop(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    multi_pop(context, words, &MultiPop::parse(rest(words, 1))?, None)
}

fn blmpop(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    multi_pop(context, words, &MultiPop::parse(rest(words, 2))?, first_as_timeout(words)?)
}

fn multi_pop(
    context: &mut Context<'_>,
    words: &[Bytes],
    pop: &MultiPop<'_>,
    timeout: Option<Duration>,
) -> Result<Reply> {
    match pop.run(context)? {
        Some((key, elements)) => Ok(Reply::Array(vec![key, Reply::Array(elements)])),
        None => context.block(timeout, words, Reply::NullArray),
    }
}

fn lmove(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    move_element(context, words, End::parse(word(words, 3))?, End::parse(word(words, 4))?, None)
}

fn blmove(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let from = End::parse(word(words, 3))?;
    let to = End::parse(word(words, 4))?;
    move_element(context, words, from, to, last_as_timeout(words)?)
}

fn rpoplpush(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    move_element(context, words, Right, Left, None)
}

fn brpoplpush(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    move_element(context, words, Right, Left, last_as_timeout(words)?)
}

fn move_element(
    context: &mut Context<'_>,
    words: &[Bytes],
    from: End,
    to: End,
    timeout: Option<Duration>,
) -> Result<Reply> {
    let mut source = Collection::open_awaited(context, word(words, 1), Kind::List)?;
    let Some(element) = take(context, &mut source, from, 1)?.pop() else {
        return context.block(timeout, words, if timeout.is_some() { Reply::NullArray } else { Reply::Null });
    };
    // A list that is rotated must not be saved in between: without elements, it would lose its TTL.
    if word(words, 1) == word(words, 2) {
        add(context, &mut source, to, element.clone())?;
        context.store.notify(word(words, 1), to.push_event());
    } else {
        let mut target = open(context, word(words, 2))?;
        add(context, &mut target, to, element.clone())?;
        target.save_as(to.push_event(), context)?;
    }
    source.save_as(from.pop_event(), context)?;
    Ok(Reply::Bulk(element))
}

fn lindex(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut list = open(context, word(words, 1))?;
    // Redis ignores the index if the key does not exist.
    let rank = if list.exists() { rank_of(&list, word(words, 2))? } else { None };
    let Some(rank) = rank else { return Ok(Reply::Null) };
    Ok(Reply::optional(list.tree(context, 0).at(rank)?.map(|(_, element)| element)))
}

fn lrange(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let start = integer(word(words, 2))?;
    let stop = integer(word(words, 3))?;
    let mut list = open(context, word(words, 1))?;
    let ranks = rank_range(start, stop, list.len());
    let entries = list.tree(context, 0).range(ranks, false)?;
    Ok(Reply::Array(entries.into_iter().map(|(_, element)| Reply::Bulk(element)).collect()))
}

fn lpos(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut first_match = 1;
    let mut count = None;
    let mut max_length = 0;
    for option in rest(words, 3).chunks(2) {
        match option {
            [name, number] if is(name, "RANK") => first_match = negatable(number)?,
            [name, number] if is(name, "COUNT") => {
                count = Some(at_least(number, 0, "COUNT can't be negative")?);
            }
            [name, number] if is(name, "MAXLEN") => {
                max_length = at_least(number, 0, "MAXLEN can't be negative")?;
            }
            _ => return Err(Error::syntax()),
        }
        if first_match == 0 {
            return Err(Error::new(
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                 negative to start from the end of the list",
            ));
        }
    }
    let mut list = open(context, word(words, 1))?;
    let searched = (End::of_sign(first_match), if max_length == 0 { u64::MAX } else { max_length });
    let mut matches = 0;
    let mut ranks = Vec::new();
    find(context, &mut list, word(words, 2), searched, |context, rank| {
        matches += 1;
        if matches < first_match.unsigned_abs() {
            return Ok(ControlFlow::Continue(()));
        }
        context.hold(0)?;
        ranks.push(Reply::length(rank));
        Ok(if ranks.len() as u64 == count.unwrap_or(1) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok(if count.is_some() { Reply::Array(ranks) } else { ranks.pop().unwrap_or(Reply::Null) })
}

fn lset(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut list = open(context, word(words, 1))?;
    if !list.exists() {
        return Err(Error::new("no such key"));
    }
    let rank = rank_of(&list, word(words, 2))?.ok_or_else(|| Error::new("index out of range"))?;
    let mut tree = list.tree(context, 0);
    tree.insert_at(rank, word(words, 3).clone())?;
    tree.remove_range(rank + 1..rank + 2)?;
    list.save(context)?;
    Ok(Reply::OK)
}

fn linsert(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let is_after = is(word(words, 2), "AFTER");
    if !is_after && !is(word(words, 2), "BEFORE") {
        return Err(Error::syntax());
    }
    let mut list = open(context, word(words, 1))?;
    let mut pivot = None;
    find(context, &mut list, word(words, 3), (Left, u64::MAX), |_, rank| {
        pivot = Some(rank);
        Ok(ControlFlow::Break(()))
    })?;
    let Some(pivot) = pivot else { return Ok(Reply::Integer(if list.exists() { -1 } else { 0 })) };
    list.tree(context, 0).insert_at(pivot + u64::from(is_after), word(words, 4).clone())?;
    let length = list.len();
    list.save(context)?;
    Ok(Reply::length(length))
}

fn lrem(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let count = integer(word(words, 2))?;
    let mut list = open(context, word(words, 1))?;
    let mut ranks = Vec::new();
    find(context, &mut list, word(words, 3), (End::of_sign(count), u64::MAX), |context, rank| {
        context.hold(0)?;
        ranks.push(rank);
        Ok(if ranks.len() as u64 == count.unsigned_abs() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    // From the right, so that the other ranks stay valid. Neighbours are removed together.
    ranks.sort_unstable();
    for run in ranks.chunk_by(|rank, next| rank + 1 == *next).rev() {
        let first = run.first().copied().unwrap_or_default();
        list.tree(context, 0).remove_range(first..first + run.len() as u64)?;
    }
    if !ranks.is_empty() {
        list.save(context)?;
    }
    Ok(Reply::count(ranks.len()))
}

fn ltrim(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let start = integer(word(words, 2))?;
    let stop = integer(word(words, 3))?;
    let mut list = open(context, word(words, 1))?;
    let length = list.len();
    let kept = rank_range(start, stop, list.len());
    if kept != (0..length) {
        let mut tree = list.tree(context, 0);
        tree.remove_range(kept.end..length)?;
        tree.remove_range(0..kept.start)?;
        list.save(context)?;
    }
    Ok(Reply::OK)
}

#[cfg(test)]
mod tests;
