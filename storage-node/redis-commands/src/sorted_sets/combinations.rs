//! Unions, intersections and differences. Their inputs are sorted sets, or sets whose members have the score 1.

use std::collections::HashMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::elements_reply;
use super::sorted_set::{Element, SortedSet, decode_score};
use crate::arguments::{at_least, integer, is, parse_float, rest, word};
use crate::collection::Collection;
use crate::members::member_of;
use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::{Context, Error, Kind, Reply, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What a command does with its result. It determines the options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Output {
    Reply,
    Key,
    Count,
}

/// Combines two scores of a member.
type Aggregate = fn(f64, f64) -> f64;

struct Input {
    collection: Collection,
    weight: f64,
}

/// The arguments of a command.
struct Combination {
    operation: Operation,
    inputs: Vec<Input>,
    aggregate: Aggregate,
    with_scores: bool,
    /// ZINTERCARD stops at this count; 0: never.
    limit: u64,
}

pub(super) fn combine(context: &mut Context<'_>, words: &[Bytes], operation: Operation) -> Result<Reply> {
    let mut combination = Combination::parse(context, words, operation, Output::Reply)?;
    Ok(elements_reply(combination.elements(context)?, combination.with_scores))
}

pub(super) fn store_combination(
    context: &mut Context<'_>,
    words: &[Bytes],
    operation: Operation,
) -> Result<Reply> {
    let elements = Combination::parse(context, words, operation, Output::Key)?.elements(context)?;
    SortedSet::store(context, word(words, 1), &elements).map(Reply::count)
}

pub(super) fn zintercard(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut combination = Combination::parse(context, words, Operation::Intersection, Output::Count)?;
    let limit = combination.limit;
    let mut count = 0;
    combination.filter_first_input(context, |_, _, _| {
        count += 1;
        Ok(if count == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(Reply::length(count))
}

impl Combination {
    fn parse(
        context: &mut Context<'_>,
        words: &[Bytes],
        operation: Operation,
        output: Output,
    ) -> Result<Self> {
        let at = if output == Output::Key { 2 } else { 1 };
        let key_count @ 1.. = integer(word(words, at))? else {
            let name = String::from_utf8_lossy(word(words, 0)).to_lowercase();
            return Err(Error::new(format!("at least 1 input key is needed for '{name}' command")));
        };
        let (keys, mut options) =
            rest(words, at + 1).split_at_checked(key_count as usize).ok_or_else(Error::syntax)?;
        let mut inputs = keys.iter().map(|key| Input::open(context, key)).collect::<Result<Vec<_>>>()?;

        let has_weights = operation != Operation::Difference && output != Output::Count;
        let mut aggregate = sum as Aggregate;
        let mut with_scores = false;
        let mut limit = 0;
        while let [option, others @ ..] = options {
            options = match others {
                _ if has_weights && is(option, "WEIGHTS") && others.len() >= inputs.len() => {
                    for (input, weight) in inputs.iter_mut().zip(others) {
                        input.weight =
                            parse_float(weight).ok_or_else(|| Error::new("weight value is not a float"))?;
                    }
                    rest(others, inputs.len())
                }
                [name, others @ ..] if has_weights && is(option, "AGGREGATE") => {
                    let all = [("SUM", sum as Aggregate), ("MIN", f64::min), ("MAX", f64::max)];
                    aggregate = all.iter().find(|(known, _)| is(name, known)).ok_or_else(Error::syntax)?.1;
                    others
                }
                _ if output == Output::Reply && is(option, "WITHSCORES") => {
                    with_scores = true;
                    others
                }
                [count, others @ ..] if output == Output::Count && is(option, "LIMIT") => {
                    limit = at_least(count, 0, "LIMIT can't be negative")?;
                    others
                }
                _ => return Err(Error::syntax()),
            };
        }
        if operation != Operation::Difference {
            // An intersection scans only the smallest input. Redis adds in this order too, which affects rounding.
            inputs.sort_by_key(|input| input.collection.len());
        }
        Ok(Self { operation, inputs, aggregate, with_scores, limit })
    }

    /// The result, in the order of a sorted set.
    fn elements(&mut self, context: &mut Context<'_>) -> Result<Vec<Element>> {
        let mut elements = Vec::new();
        if self.operation == Operation::Union {
            elements.extend(self.union(context)?);
        } else {
            self.filter_first_input(context, |context, key, score| {
                context.hold(key.len())?;
                elements.push((copy_member(key), score));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        elements.iter_mut().for_each(|(_, score)| *score += 0.0);
        elements.sort_unstable_by(|one, other| one.1.total_cmp(&other.1).then_with(|| one.0.cmp(&other.0)));
        Ok(elements)
    }

    fn union(&mut self, context: &mut Context<'_>) -> Result<HashMap<Bytes, f64>> {
        let mut scores = HashMap::new();
        for Input { collection, weight } in &mut self.inputs {
            let length = collection.len();
            collection.tree(context, 0).scan(0..length, false, |context, (key, value)| {
                context.store.charge(key.len() + ELEMENT_OVERHEAD_BYTES)?;
                let score = zero_if_nan(*weight * score_of(value));
                if let Some(total) = scores.get_mut(&member_of(key)) {
                    *total = (self.aggregate)(*total, score);
                } else {
                    context.hold(key.len())?;
                    scores.insert(copy_member(key), score);
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(scores)
    }

    /// Visits the keys and scores of an intersection or a difference, until the visitor breaks.
    fn filter_first_input(
        &mut self,
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, &Bytes, f64) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let Some((first, others)) = self.inputs.split_first_mut() else { return Ok(()) };
        let length = first.collection.len();
        first.collection.tree(context, 0).scan(0..length, false, |context, (key, value)| {
            let mut score = zero_if_nan(first.weight * score_of(value));
            for other in &mut *others {
                context.store.charge(key.len() + ELEMENT_OVERHEAD_BYTES)?;
                match (other.collection.tree(context, 0).get(key)?, self.operation) {
                    (None, Operation::Difference) => {}
                    (Some(value), Operation::Intersection) => {
                        score = (self.aggregate)(score, other.weight * score_of(&value));
                    }
                    _ => return Ok(ControlFlow::Continue(())),
                }
            }
            visit(context, key, score)
        })
    }
}

impl Input {
    fn open(context: &mut Context<'_>, key: &Bytes) -> Result<Self> {
        let collection = match context.store.get(key)? {
            Some(item) if matches!(item.kind, Kind::Set | Kind::SortedSet) => {
                Collection::of_item(context, key, item)?
            }
            Some(_) => return Err(Error::wrong_type()),
            None => Collection::new(context, key, Kind::SortedSet),
        };
        Ok(Self { collection, weight: 1.0 })
    }
}

/// The member in a key. It is a copy, so that it does not keep its whole leaf in memory.
fn copy_member(key: &Bytes) -> Bytes {
    Bytes::copy_from_slice(&member_of(key))
}

/// The score in a value of the first tree. The values of a set are empty.
fn score_of(value: &[u8]) -> f64 {
    if value.is_empty() { 1.0 } else { decode_score(value) }
}

fn sum(one: f64, other: f64) -> f64 {
    zero_if_nan(one + other)
}

/// Redis defines the sum of opposite infinities, and zero times infinity, as 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
