//! Gives the replicas without state a copy, and deletes the damaged data once it is not needed.
//!
//! The sources are, in this order: another replica, a state that this node has set aside, and the log alone.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use meta::MapCache;
use parking_lot::Mutex;
use placement::{NodeId, NodeState, PartitionId, Revision};
use raft::groups::{DamagedReplica, RepairError, StateCopy, StopCause};
use runtime::seams::{clock, random, threads};
use storage::disk::folder_size;
use tokio::time::Instant;
use tonic::Code;

use super::{BUSY_INTERVAL, IDLE_INTERVAL, MAJORITY_TIMEOUT, Repair};
use crate::quarantine::Quarantine;

/// A source sends at most two snapshots at a time.
const MAX_CONCURRENT_COPIES: usize = 2;
/// Another replica is the better source, because this disk has damaged data before.
const OTHER_REPLICA_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a copy did not fit. Each attempt makes its source write a file.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(2);
/// After a copy from this node's own data, the next one waits for this many times its duration. The pause also
/// doubles, because a replica may fail again and again with the same state.
const LOCAL_RETRY_PAUSE_FACTOR: u32 = 20;
const MIN_LOCAL_RETRY_PAUSE: Duration = Duration::from_secs(10);
const MAX_LOCAL_RETRY_PAUSE: Duration = Duration::from_hours(24);

/// When this node's own data may be tried again for each partition, and the pause until then.
type LocalRetries = Mutex<HashMap<PartitionId, (Instant, Duration)>>;

/// Whether another replica has a copy.
enum FetchOutcome {
    Copy(StateCopy),
    /// A source exists, but is busy, or this disk has no room.
    Later,
    /// With the reason for each node.
    NoSource(Vec<String>),
}

impl Repair {
    /// Runs until it is dropped.
    pub(super) async fn fetch_copies(&self) {
        let retries = LocalRetries::default();
        loop {
            // In this order: a checkpoint is created after its replicas were stopped.
            let quarantined = Quarantine::list(&self.folder);
            let damaged = self.groups.damaged();
            let erased = damaged.iter().filter(|damaged| damaged.is_erased).copied();
            let repairs =
                stream::iter(erased.collect::<Vec<_>>()).map(|damaged| self.repair(damaged, &retries));
            let has_source: Vec<bool> = repairs.buffer_unordered(MAX_CONCURRENT_COPIES).collect().await;
            let all_have_sources = has_source.len() == damaged.len() && !has_source.contains(&false);
            for quarantined in quarantined {
                self.delete_if_unused(quarantined, damaged.is_empty(), all_have_sources).await;
            }
            if damaged.is_empty() {
                retries.lock().retain(|_, (at, pause)| clock::now() < *at + *pause);
            }
            let interval = if damaged.is_empty() { IDLE_INTERVAL } else { BUSY_INTERVAL };
            let _ = tokio::time::timeout(interval, self.erased.notified()).await;
        }
    }

    /// Tries to repair a replica. Returns whether it has a source.
    async fn repair(&self, damaged: DamagedReplica, retries: &LocalRetries) -> bool {
        let repaired = self.try_repair(&damaged, retries).await;
        repaired.unwrap_or_else(|error| {
            tracing::warn!(partition = %damaged.group, %error, "a replica was not repaired yet");
            false
        })
    }

    async fn try_repair(
        &self,
        damaged: &DamagedReplica,
        retries: &LocalRetries,
    ) -> Result<bool, RepairError> {
        let groups = &self.groups;
        let damage = &self.damage;
        if groups.expects_snapshot(damaged.group) {
            return Ok(true);
        }
        let map = self.router.map();
        let Some(others) = self.other_nodes(damaged.group, &map) else { return Ok(false) };
        // A failing disk only gets the replicas that a majority needs.
        if damage.is_disk_failing() && !others.is_empty() {
            let has_leader = self.has_leader(damaged.group, &others).await;
            if has_leader || damaged.since.elapsed() < MAJORITY_TIMEOUT {
                tokio::time::sleep(BUSY_INTERVAL).await;
                return Ok(has_leader);
            }
        }
        let copy = match self.fetch(damaged, &map, &others).await? {
            FetchOutcome::Copy(copy) => copy,
            FetchOutcome::Later => return Ok(true),
            FetchOutcome::NoSource(mut reasons) => {
                let is_due = others.is_empty() || damaged.since.elapsed() >= OTHER_REPLICA_TIMEOUT;
                let last = retries.lock().get(&damaged.group).copied();
                if !is_due || last.is_some_and(|(at, _)| clock::now() < at) {
                    return Ok(false);
                }
                let began = clock::now();
                let copy = self.copy_from_own_data(damaged, &map, &mut reasons).await;
                let doubled = last.map_or(MIN_LOCAL_RETRY_PAUSE, |(_, pause)| pause * 2);
                let pause =
                    (began.elapsed() * LOCAL_RETRY_PAUSE_FACTOR).max(doubled).min(MAX_LOCAL_RETRY_PAUSE);
                retries.lock().insert(damaged.group, (clock::now() + pause, pause));
                let Some(copy) = copy else {
                    if !damage.lacks_source(damaged.group.0) {
                        tracing::error!(partition = %damaged.group, ?reasons, "a damaged replica has no source for its repair");
                    }
                    damage.set_has_source(damaged.group.0, false);
                    return Ok(false);
                };
                copy
            }
        };
        groups.install(damaged, copy).await?;
        damage.set_has_source(damaged.group.0, true);
        let after = damaged.since.elapsed();
        match damaged.cause {
            StopCause::Damage => {
                self.metrics.replicas_repaired.inc();
                tracing::info!(partition = %damaged.group, ?after, "a damaged replica was repaired");
            }
            StopCause::NoSpace => {
                tracing::info!(partition = %damaged.group, ?after, "an outdated replica has a new state");
            }
        }
        Ok(true)
    }

    /// The other nodes that may have a replica. None: they are not known yet.
    pub(super) fn other_nodes(&self, group: PartitionId, map: &MapCache) -> Option<Vec<NodeId>> {
        let nodes: BTreeSet<NodeId> = if map.revision() > Revision(0) {
            let listed = if group == PartitionId::META { map.meta() } else { map.partition(group)? };
            listed.replicas.iter().map(|replica| replica.node).collect()
        } else {
            // There may be no map until the meta group is repaired.
            let identity = self.folder.identity().ok()?.filter(|_| group == PartitionId::META)?;
            identity.known_nodes.iter().map(|known| NodeId(known.node)).collect()
        };
        Some(nodes.into_iter().filter(|node| *node != self.node).collect())
    }

    async fn has_leader(&self, group: PartitionId, others: &[NodeId]) -> bool {
        for node in others.iter().filter(|node| self.is_other_responsive_node(**node)) {
            if self.meta_client.observe(*node, group).await.is_some() {
                return true;
            }
        }
        false
    }

    async fn fetch(
        &self,
        damaged: &DamagedReplica,
        map: &MapCache,
        others: &[NodeId],
    ) -> Result<FetchOutcome, RepairError> {
        let request = self.groups.copy_request(damaged, map)?;
        let mut reasons = Vec::new();
        let mut is_busy = false;
        // The same source may fail again and again.
        let random = random::next_u64() as usize % others.len().max(1);
        // Only the leader keeps the entries after its copy, which an outdated replica needs on a full disk.
        let leader = self.router.leader_of(damaged.group).filter(|_| damaged.cause == StopCause::NoSpace);
        let first = others.iter().position(|node| Some(*node) == leader).unwrap_or(random);
        for node in others.iter().cycle().skip(first).take(others.len()) {
            if !self.is_other_responsive_node(*node) {
                reasons.push(format!("{}: it does not respond", map.name_of(*node)));
                continue;
            }
            match self.router.peers().fetch_snapshot(*node, request.clone()).await {
                Ok(snapshot) => {
                    self.damage.set_has_source(damaged.group.0, true);
                    return StateCopy::receive(snapshot).await.map(FetchOutcome::Copy);
                }
                Err(status) if status.code() == Code::ResourceExhausted => {
                    self.damage.set_has_source(damaged.group.0, true);
                    is_busy = true;
                    if self.router.peers().snapshots_without_space().contains_key(&damaged.group) {
                        tokio::time::sleep(NO_SPACE_PAUSE).await;
                        break;
                    }
                }
                Err(status) => reasons.push(format!("{}: {}", map.name_of(*node), status.message())),
            }
        }
        Ok(if is_busy { FetchOutcome::Later } else { FetchOutcome::NoSource(reasons) })
    }

    async fn copy_from_own_data(
        &self,
        damaged: &DamagedReplica,
        map: &MapCache,
        reasons: &mut Vec<String>,
    ) -> Option<StateCopy> {
        let groups = &self.groups;
        let states = Quarantine::list(&self.folder)
            .into_iter()
            .filter(|quarantined| matches!(quarantined, Quarantine::State(_)));
        for path in states.map(|quarantined| quarantined.path(&self.folder)).collect::<Vec<_>>() {
            let name = path.display().to_string();
            let open = Arc::clone(&self.open_quarantined);
            let copy = match threads::blocking(move || open(&path)).await {
                Ok(quarantined) => groups.copy_from_quarantine(damaged, map, quarantined).await,
                Err(error) => Err(error.into()),
            };
            match copy {
                Ok(copy) => return Some(copy),
                Err(error) => reasons.push(format!("{name}: {error}")),
            }
        }
        groups.copy_from_log(damaged, map).inspect_err(|error| reasons.push(error.to_string())).ok()
    }

    /// Deletes damaged data whose replicas are all repaired. If the disk has no room for both, it is enough
    /// that they all have healthy replicas on other nodes.
    async fn delete_if_unused(&self, quarantined: Quarantine, is_repaired: bool, has_sources: bool) {
        let map = self.router.map();
        let (is_unused, is_redundant) = match quarantined {
            Quarantine::State(_) => (is_repaired, has_sources),
            Quarantine::Node(node) => {
                let Some(old) = map.map().nodes.get(&node) else { return };
                let mut replicas = map.replicas_on(node);
                (
                    old.state == NodeState::Removed,
                    replicas.all(|(partition, _)| partition.voters().count() > 1),
                )
            }
        };
        let path = quarantined.path(&self.folder);
        let spare_bytes = self.disk.spare_bytes();
        threads::blocking(move || {
            if is_unused || is_redundant && folder_size(&path) > spare_bytes {
                match std::fs::remove_dir_all(&path) {
                    Ok(()) => tracing::info!(path = %path.display(), "damaged data was deleted: it is no longer needed"),
                    Err(error) => tracing::warn!(path = %path.display(), %error, "damaged data cannot be deleted"),
                }
            }
        })
        .await;
    }
}
