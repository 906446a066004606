//! The subscribed patterns of one user in one table.
//!
//! Their cost is limited when they are added. So a message never exceeds a budget, and no publisher can make a
//! subscription fail.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use redis_commands::glob::{Pattern, literal_prefix};
use runtime::admission::pacer::StepCount;
use state_machine::access::common_prefix;

/// The most steps for a message to a channel of [`REFERENCE_CHANNEL_BYTES`]. Further patterns are rejected.
const MAX_STEPS: usize = 64 << 10;
pub(crate) const REFERENCE_CHANNEL_BYTES: usize = 256;
/// What each subscriber adds to the steps of its pattern.
const SUBSCRIBER_STEPS: usize = 16;
/// A channel takes at most one lookup for each of these bytes.
const MAX_PREFIX_BYTES: usize = 128;
const LOOKUP_STEPS: usize = 64;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the patterns of this user take too long to match: use fewer, or patterns of the form prefix*")]
pub struct TooManyPatterns;

#[derive(Default)]
pub(crate) struct PatternIndex {
    /// By their literal prefix, and then by their source.
    patterns: BTreeMap<Bytes, BTreeMap<Bytes, SubscribedPattern>>,
    steps: usize,
}

pub(crate) struct SubscribedPattern {
    pub pattern: Pattern,
    /// The ids of the connections.
    pub subscribers: BTreeSet<u64>,
}

impl PatternIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Adds all patterns for a subscriber, or none.
    pub(crate) fn add(&mut self, id: u64, patterns: &[Pattern]) -> Result<(), TooManyPatterns> {
        let added: Vec<_> = patterns.iter().filter(|pattern| self.insert(id, pattern)).collect();
        if self.steps <= MAX_STEPS {
            return Ok(());
        }
        added.into_iter().for_each(|pattern| self.remove(id, pattern.source()));
        Err(TooManyPatterns)
    }

    pub(crate) fn remove(&mut self, id: u64, source: &[u8]) {
        let prefix = indexed_prefix(source);
        let Some(by_source) = self.patterns.get_mut(prefix) else { return };
        let Some(entry) = by_source.get_mut(source) else { return };
        self.steps -= entry.steps();
        entry.subscribers.remove(&id);
        self.steps += entry.steps();
        if entry.subscribers.is_empty() {
            by_source.remove(source);
        }
        if by_source.is_empty() {
            self.patterns.remove(prefix);
        }
    }

    /// The patterns that match a channel.
    pub(crate) fn matching(&self, channel: &[u8], steps: &mut StepCount) -> Vec<&SubscribedPattern> {
        let mut found = Vec::new();
        let mut rest = channel;
        while let Some((prefix, by_source)) =
            self.patterns.range::<[u8], _>((Unbounded, Included(rest))).next_back()
        {
            steps.0 += LOOKUP_STEPS;
            if !rest.starts_with(prefix) {
                rest = common_prefix(rest, prefix);
                continue;
            }
            found.extend(by_source.values().filter(|entry| steps.matches(&entry.pattern, channel)));
            let Some((_, shorter)) = prefix.split_last() else { break };
            rest = shorter;
        }
        found
    }

    /// Returns whether the subscription is new.
    fn insert(&mut self, id: u64, pattern: &Pattern) -> bool {
        let source = pattern.source();
        let by_source = self.patterns.entry(Bytes::copy_from_slice(indexed_prefix(source))).or_default();
        let entry = by_source
            .entry(source.clone())
            .or_insert_with(|| SubscribedPattern { pattern: pattern.clone(), subscribers: BTreeSet::new() });
        self.steps -= entry.steps();
        let is_new = entry.subscribers.insert(id);
        self.steps += entry.steps();
        is_new
    }
}

impl SubscribedPattern {
    /// A plain prefix does not count, because only the channels that begin with it are compared.
    fn steps(&self) -> usize {
        let source = self.pattern.source();
        let is_plain_prefix = matches!(source.strip_prefix(indexed_prefix(source)), Some(b"" | b"*"));
        if is_plain_prefix || self.subscribers.is_empty() {
            return 0;
        }
        self.pattern.steps(REFERENCE_CHANNEL_BYTES) + self.subscribers.len() * SUBSCRIBER_STEPS
    }
}

/// The most steps that the limited patterns of one user take for a channel.
pub(crate) fn max_steps(channel: &[u8]) -> usize {
    MAX_STEPS * channel.len().div_ceil(REFERENCE_CHANNEL_BYTES).max(1)
}

fn indexed_prefix(source: &[u8]) -> &[u8] {
    literal_prefix(source.get(..MAX_PREFIX_BYTES).unwrap_or(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(source: &str) -> Pattern {
        Pattern::parse(source.to_owned().into()).unwrap()
    }

    #[test]
    fn a_channel_is_compared_only_with_the_patterns_of_its_prefixes() {
        let mut index = PatternIndex::default();
        (0..10_000).for_each(|id| index.add(id, &[pattern(&format!("user:{id}:*"))]).unwrap());
        index.add(0, &["*", "u*x", "u*y", "user:77:x"].map(pattern)).unwrap();
        let mut steps = StepCount::default();
        let found = index.matching(b"user:77:x", &mut steps);
        let sources: Vec<_> = found.iter().map(|entry| entry.pattern.source().clone()).collect();
        assert_eq!(sources, ["user:77:x", "user:77:*", "u*x", "*"]);
        assert!(steps.0 < 1000, "{steps:?}");
    }

    #[test]
    fn all_subscribers_share_one_limit() {
        let mut index = PatternIndex::default();
        let accepted = (0..1000).take_while(|id| index.add(*id, &[pattern(&format!("*{id}?*"))]).is_ok());
        assert!((10..1000).contains(&accepted.count()));
        let more = ["a*", "*aa?*"].map(pattern);
        assert_eq!(index.add(0, &more), Err(TooManyPatterns));
        let channel = [b'a'; 4000];
        let mut steps = StepCount::default();
        assert!(index.matching(&channel, &mut steps).is_empty(), "no pattern of a rejected call is added");
        assert!(steps.0 <= max_steps(&channel));
        index.remove(10, b"*10?*");
        assert_eq!(index.add(0, &more), Ok(()));
    }
}
