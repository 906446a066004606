//! Finds the queues whose interests match a change, within a limit on the steps.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use runtime::memory::Reservation;
use state_machine::access::common_prefix;
use state_machine::change::{ChangeKind, ChangeRef, StoredChange};
use state_machine::watch::interest::{Interest, MAX_MATCH_STEPS, match_steps};

use super::queue::{self, Queue};

/// A lookup in a map counts as this many comparisons.
const LOOKUP_COMPARISONS: usize = 2;

/// The queues by type of interest.
#[derive(Debug, Default)]
pub(super) struct Index {
    keys: BTreeMap<Bytes, Arc<Queue>>,
    prefixes: BTreeMap<Bytes, Arc<Queue>>,
    ranges: BTreeMap<Interest, Arc<Queue>>,
    messages: Option<Arc<Queue>>,
    /// Whether a task dispatches changes.
    pub running: bool,
    /// Changes up to this revision may be missing in all queues.
    pub complete_since: u64,
}

impl Index {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues().next().is_none()
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.keys.values().chain(self.prefixes.values()).chain(self.ranges.values()).chain(&self.messages)
    }

    pub(crate) fn queue_for(&mut self, interest: &Interest, since: u64, memory: Reservation) -> Arc<Queue> {
        let since = since.max(self.complete_since);
        let create = || Arc::new(Queue::new(interest.clone(), since, memory));
        Arc::clone(match interest {
            Interest::Key(key) => self.keys.entry(key.clone()).or_insert_with(create),
            Interest::Prefix(prefix) => self.prefixes.entry(prefix.clone()).or_insert_with(create),
            Interest::Range(..) => self.ranges.entry(interest.clone()).or_insert_with(create),
            Interest::Messages => self.messages.get_or_insert_with(create),
        })
    }

    pub(crate) fn remove(&mut self, interest: &Interest) {
        match interest {
            Interest::Key(key) => self.keys.remove(key),
            Interest::Prefix(prefix) => self.prefixes.remove(prefix),
            Interest::Range(..) => self.ranges.remove(interest),
            Interest::Messages => self.messages.take(),
        };
    }

    /// Queues all changes up to a revision, or marks them as missing. Returns the queues to wake.
    pub(crate) fn dispatch(&self, changes: &[ChangeRef], up_to: u64) -> Vec<Arc<Queue>> {
        let keys = changes.iter().filter_map(|seen| seen.change()?.key());
        let range_steps = self.ranges.len() * keys.map(|key| match_steps(key)).sum::<usize>();
        // Each range is compared with each key. The other interests must not lose their steps to that.
        let has_ranges = range_steps <= MAX_MATCH_STEPS;
        let mut changed = if has_ranges { Vec::new() } else { skip(self.ranges.values(), up_to) };
        let mut matching = Vec::new();
        let mut steps = 0;
        for seen in changes {
            if steps > MAX_MATCH_STEPS {
                return self.skip_to(up_to);
            }
            let Some(change) = seen.change().filter(|change| !change.is_renewal()) else { continue };
            matching.clear();
            steps += self.find_keys_and_prefixes(change, &mut matching);
            if has_ranges && !matches!(change.kind, ChangeKind::Message(_)) {
                matching.extend(self.ranges.values().filter(|queue| queue.interest.selects(&change.kind)));
            }
            steps += queue::push_to_all(seen, &matching, &mut changed);
        }
        changed
    }

    /// Marks the changes up to a revision as missing in all queues, and returns these.
    pub(crate) fn skip_to(&self, up_to: u64) -> Vec<Arc<Queue>> {
        skip(self.queues(), up_to)
    }

    /// Adds the matching queues, except for those of ranges. Returns its steps.
    fn find_keys_and_prefixes<'a>(&'a self, change: &StoredChange, found: &mut Vec<&'a Arc<Queue>>) -> usize {
        let Some(key) = change.key() else {
            match change.kind {
                ChangeKind::Message(_) => found.extend(&self.messages),
                _ => found.extend(self.keys.values().chain(self.prefixes.values())),
            }
            return 0;
        };
        found.extend(self.keys.get(key));
        let mut lookups = 1;
        let mut rest = &key[..];
        while let Some((prefix, queue)) =
            self.prefixes.range::<[u8], _>((Unbounded, Included(rest))).next_back()
        {
            lookups += 1;
            if !rest.starts_with(prefix) {
                rest = common_prefix(rest, prefix);
                continue;
            }
            found.push(queue);
            let Some((_, shorter)) = prefix.split_last() else { break };
            rest = shorter;
        }
        lookups * LOOKUP_COMPARISONS * match_steps(key)
    }
}

fn skip<'a>(queues: impl Iterator<Item = &'a Arc<Queue>>, up_to: u64) -> Vec<Arc<Queue>> {
    let queues: Vec<_> = queues.cloned().collect();
    queues.iter().for_each(|queue| queue.clear_up_to(up_to));
    queues
}
