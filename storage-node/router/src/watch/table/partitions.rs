//! The partitions of a watch. They follow the partition map, and each is read from one replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt as _;
use placement::{BucketRange, Partition, PartitionId, Role, Table};
use proto::failure;
use proto::v1::Failure;
use raft::health::Health;
use raft::{Freshness, Group};
use runtime::memory::UserId;
use runtime::seams::clock;
use state_machine::partition::history::configured_retention;
use state_machine::watch::resume_token;

use super::{PartitionState, PendingItems, RETRY_DELAY, Source, Watch, has_partial_items, restart_needed};
use crate::watch::Subject;
use crate::watch::partition_watch::{PartitionWatch, WatchedPartition};
use crate::watch::remote::{self, RemoteWatch, RemoteWatchRequest};

/// How often to wait for the replica on this node to receive the table's settings.
const MAX_WAITS_FOR_SETTINGS: usize = 10;

impl Watch {
    /// Finds a replica to read a partition from, if there is none yet. Returns whether there is
    /// one.
    pub(super) fn attach(&mut self, partition: PartitionId) -> bool {
        let Some(state) = self.partitions.get_mut(&partition) else { return false };
        let Source::Detached(positions) = &state.source else { return true };
        let positions = positions.clone();
        let attempts = state.attempts;
        let watched = state.partition;
        state.attempts += 1;
        let items_from = self.pending_items.get(&partition).map(|pending| pending.min_revision);
        let map = self.router.map();
        let this_node = self.router.groups().node();
        let entry = map.partition(partition);
        let is_voter = entry
            .and_then(|entry| entry.replica_on(this_node))
            .is_some_and(|replica| replica.role == Role::Voter);
        let others: Vec<_> = entry
            .into_iter()
            .flat_map(Partition::voters)
            .map(|replica| replica.node)
            .filter(|node| *node != this_node)
            .collect();
        let replica = self.router.groups().get(partition).filter(|group| {
            let is_healthy = group.applied().health().get() == Health::Healthy;
            let is_usable = is_healthy && group.freshness().is_readable();
            is_voter && !group.applied().feed().is_closed() && (is_usable || others.is_empty())
        });
        let owns = |group: &Arc<Group>| {
            group.applied().descriptor().is_some_and(|owned| owned.covers(watched.buckets))
        };
        if replica.as_ref().is_some_and(|group| !owns(group)) {
            // The partition was split, and the new map has not arrived yet.
            self.delayed.insert(partition);
            return false;
        }
        if let Some(group) = replica.as_ref().filter(|group| !watched.is_recorded_by(group))
            && attempts < MAX_WAITS_FOR_SETTINGS
            && !group.is_leader()
        {
            // The replica will soon receive the table's settings, because its leader has them.
            self.delayed.insert(partition);
            return false;
        }
        if let Some(group) = replica.filter(|group| watched.is_recorded_by(group)) {
            let mut local = PartitionWatch::new(watched, group, &self.signal, positions);
            if let Some(from) = items_from {
                local = local.with_items(self.router.read_snapshots(), from);
            }
            for (id, (_, wanted)) in &self.interests {
                local.add(*id, wanted.clone());
            }
            state.source = Source::Local(local);
            return true;
        }
        let leader = self.router.leader_of(partition).filter(|node| *node != this_node && attempts % 3 != 2);
        let Some(node) = leader.or_else(|| others.get(attempts % others.len().max(1)).copied()) else {
            self.delayed.insert(partition);
            return false;
        };
        let interests = self.interests.values().map(|(wire, _)| wire.clone()).collect();
        let request = RemoteWatchRequest {
            cluster: self.router.cluster(),
            partition: watched,
            interests,
            positions,
            items_from,
        };
        state.source = Source::Remote(RemoteWatch::begin(&self.router, node, request, &self.signal));
        true
    }

    /// Applies a new partition map: the table may have been dropped, and partitions split, merged
    /// or moved.
    pub(super) fn apply_map(&mut self) -> Result<(), Failure> {
        let map = Arc::clone(&self.map.borrow_and_update());
        let Some(table) = map.map().tables.get(&self.table.id) else {
            return Err(failure::unknown_table(self.table.name.as_str()));
        };
        if self.subject == Subject::Changes
            && configured_retention(map.settings(table.id).history.as_ref()).is_none()
        {
            return Err(failure::no_history(table.name.as_str()));
        }
        let partitions = map.map().partitions_of(table.id);
        let user = UserId::of(&self.caller);
        let same = |partition: &&Partition| {
            self.partitions.get(&partition.id).is_some_and(|state| {
                state.partition == watched_partition(table, partition, self.subject, user)
            })
        };
        if partitions.len() == self.partitions.len() && partitions.iter().all(same) {
            return Ok(());
        }
        let mut pending_items = BTreeMap::new();
        for partition in &partitions {
            let pending = match same(partition) {
                true => self.pending_items.get(&partition.id).copied(),
                false => self.pending_items_of(partition.buckets)?,
            };
            pending_items.extend(pending.map(|pending| (partition.id, pending)));
        }
        self.pending_items = pending_items;
        let mut after = vec![0; usize::from(table.buckets.get())];
        for position in self.partitions.values().flat_map(|state| state.source.positions()) {
            let revisions =
                after.get_mut(usize::from(position.buckets.first.0)..=usize::from(position.buckets.last.0));
            revisions.unwrap_or_default().fill(position.after);
        }
        let mut updated = BTreeMap::new();
        for partition in partitions {
            let watched = watched_partition(table, partition, self.subject, user);
            let state = match self.partitions.remove(&partition.id) {
                Some(state) if state.partition == watched => state,
                _ => {
                    self.delayed.insert(partition.id);
                    let positions = resume_token::positions_of(partition.buckets, &after);
                    PartitionState { partition: watched, source: Source::Detached(positions), attempts: 0 }
                }
            };
            updated.insert(partition.id, state);
        }
        self.partitions = updated;
        Ok(())
    }

    /// The items that a partition must send after a split or merge. Fails if only some of them were sent.
    fn pending_items_of(&self, buckets: BucketRange) -> Result<Option<PendingItems>, Failure> {
        let earlier =
            self.partitions.iter().filter(|(_, state)| state.partition.buckets.overlap(buckets) > 0);
        let earlier: Vec<_> = earlier.map(|(id, _)| self.pending_items.get(id)).collect();
        let has_sent_all = earlier.iter().all(Option::is_none);
        let has_sent_none = earlier.iter().all(|pending| pending.is_some_and(|pending| !pending.started));
        if !has_sent_all && !has_sent_none {
            return Err(restart_needed());
        }
        Ok(earlier.into_iter().flatten().max_by_key(|pending| pending.min_revision).copied())
    }

    /// Does what an idle watch waits for. Otherwise a partition that always has events would starve the others.
    pub(super) fn poll_other_partitions(&mut self) -> Result<(), Failure> {
        if self.pending_items.is_empty() && self.map.has_changed().unwrap_or(false) {
            self.apply_map()?;
        }
        if let Some(signalled) = self.signal.take().now_or_never() {
            self.make_ready(signalled);
        }
        self.schedule_retry();
        let now = clock::now();
        if self.retry_at.is_some_and(|retry_at| retry_at <= now) {
            self.retry_delayed();
        }
        if self.pending_items.is_empty() && now > self.next_progress + self.progress_interval {
            self.progress_due = false;
            self.next_progress = now + self.progress_interval;
            self.check_contact()?;
        }
        Ok(())
    }

    /// Queues partitions for reading, except for delayed ones. A replica that fails at once has raised the signal.
    /// Without the delay, the watch would never yield.
    pub(super) fn make_ready(&mut self, mut partitions: BTreeSet<PartitionId>) {
        partitions.retain(|partition| !self.delayed.contains(partition) && !self.ready.contains(partition));
        self.ready.extend(partitions);
    }

    /// Starts the delay of the delayed partitions. Other events do not restart it.
    pub(super) fn schedule_retry(&mut self) {
        if self.retry_at.is_none() && !self.delayed.is_empty() {
            self.retry_at = Some(clock::now() + RETRY_DELAY);
        }
    }

    pub(super) fn retry_delayed(&mut self) {
        self.retry_at = None;
        let delayed = std::mem::take(&mut self.delayed);
        self.make_ready(delayed);
    }

    /// Lets other replicas continue for those of this node that are far behind.
    fn detach_lagging(&mut self) {
        for (partition, state) in &mut self.partitions {
            if let Source::Local(local) = &state.source
                && !local.group().freshness().is_readable()
                && !has_partial_items(&self.pending_items, *partition)
            {
                state.source = Source::Detached(local.positions().to_vec());
                self.delayed.insert(*partition);
            }
        }
    }

    /// Detects replicas without contact to their leader: they send no events and do not know that
    /// they miss any. After two progress messages with the same such partition the watch ends, so
    /// that the client tries another node.
    pub(super) fn check_contact(&mut self) -> Result<(), Failure> {
        self.detach_lagging();
        let without_contact: BTreeSet<PartitionId> = self
            .partitions
            .iter()
            .filter(|(partition, _)| !self.awaits_turn_for_items(**partition))
            .filter(|(_, state)| match &state.source {
                Source::Local(local) => local.group().freshness() != Freshness::Current,
                // A new stream may need longer than a short interval for its first response.
                Source::Remote(remote) => {
                    self.progress_interval > remote::PROGRESS_INTERVAL && !remote.is_connected()
                }
                Source::Detached(..) => true,
            })
            .map(|(partition, _)| *partition)
            .collect();
        let still = without_contact.intersection(&self.without_contact).next().copied();
        self.without_contact = without_contact;
        match still {
            Some(partition) => {
                let message = format!(
                    "this node has no contact with the leader of partition {partition}: use another node"
                );
                Err(failure::not_ready(message))
            }
            None => Ok(()),
        }
    }
}

pub(super) fn watched_partition(
    table: &Table,
    partition: &Partition,
    subject: Subject,
    user: UserId,
) -> WatchedPartition {
    WatchedPartition {
        id: partition.id,
        table: table.id,
        bucket_count: table.buckets,
        buckets: partition.buckets,
        subject,
        user,
    }
}
