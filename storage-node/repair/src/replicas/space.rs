//! Makes room for the snapshot of a replica that is too far behind for the log of its leader.
//!
//! ```text
//!   the snapshot does not fit ─▶ decision: are the others a healthy majority? ─▶ stop ─▶ delete the state
//!                             ─▶ compact its keys ─▶ install the snapshot ─▶ continue from the log
//! ```
//!
//! Each step follows from what is on the disk and from the last rejected snapshot, so a crash only repeats one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use internal::GroupReport;
use raft::Group;
use raft::groups::{GroupsError, StopCause};
use runtime::seams::{clock, threads};
use safety_rules::Rule;
use state_machine::engine::{StateEngine, StateResult};
use state_machine::keys::KeyRange;
use storage::disk::DiskMonitor;

use super::decision::{Decision, Observation, ObservedReplica, OtherReplicas, Shortage, decide};
use super::{BUSY_INTERVAL, Repair, health_of};

/// The least pause after a compaction of deleted keys. Keys stay while an older pinned state can read them, and each
/// compaction then writes them again. So the pause is also at least as long as the compaction.
const MIN_COMPACTION_PAUSE: Duration = Duration::from_secs(2);

impl Repair {
    /// Deletes a state that is in the way of its snapshot, if that is safe. The node must have no damage.
    pub(super) async fn make_room(&self) -> Result<(), GroupsError> {
        if !safety_rules::is_enabled(Rule::OldStatesMakeRoom) {
            return Ok(());
        }
        for (partition, bytes) in self.groups.peers().snapshots_without_space() {
            let Some(group) = self.groups.get(partition).filter(|group| group.has_state()) else { continue };
            let Decision::Discard(outdated) = decide(&self.observe_shortage(group, bytes).await) else {
                continue;
            };
            tracing::warn!(%partition, bytes, "a replica gives up its old state to make room for a snapshot");
            let Some(_ownership) = self.groups.stop_damaged(&outdated, &[], StopCause::NoSpace).await? else {
                continue;
            };
            self.groups.erase_stopped(&[]).await?;
            self.erased.notify_one();
        }
        Ok(())
    }

    async fn observe_shortage(&self, group: Arc<Group>, snapshot_bytes: u64) -> Observation {
        // After a merge, the snapshot also replaces the data of the absorbed replica.
        let is_replaced = |other: &Group| {
            let absorber = other.applied().descriptor().and_then(|owned| owned.frozen_for);
            other.group == group.group || absorber == Some(group.group)
        };
        let replaced = self.groups.matching(is_replaced);
        let ranges: Vec<KeyRange> = replaced.iter().flat_map(|group| group.applied().ranges()).collect();
        let old_bytes = self.groups.engine().approximate_bytes(&ranges);
        let fits = self.disk.has_room_after_deletion(snapshot_bytes, old_bytes);
        // A frozen replica stops together with the one that would absorb it.
        let absorber = group.applied().descriptor().and_then(|owned| self.groups.get(owned.frozen_for?));
        let mut replicas = Vec::new();
        for group in std::iter::once(group).chain(absorber) {
            let others = self.other_replicas(&group).await;
            replicas.push(ObservedReplica { partition: group.group, health: health_of(&group), others });
        }
        Observation {
            replicas,
            has_stopped_replica: self.groups.damaged().iter().any(|damaged| !damaged.is_erased),
            shortage: Some(if fits { Shortage::OldState } else { Shortage::OtherData }),
            ..Observation::default()
        }
    }

    /// Asks the nodes in the map. The configuration that an outdated replica knows is outdated too.
    async fn other_replicas(&self, group: &Group) -> OtherReplicas {
        let nodes = self.other_nodes(group.group, &self.router.map()).unwrap_or_default();
        let nodes = nodes.into_iter().filter(|node| self.is_other_responsive_node(*node));
        let reports = join_all(nodes.map(|node| self.meta_client.report_of(node, group.group))).await;
        others_by(&reports.into_iter().flatten().collect::<Vec<_>>())
    }

    /// Frees the space of deleted keys while replicas without state lack room. Runs until it is dropped.
    pub(super) async fn reclaim_space(&self) {
        loop {
            let map = self.router.map();
            let waiting = self.groups.peers().snapshots_without_space().into_keys();
            let without_state = waiting
                .filter(|partition| self.groups.get(*partition).is_none_or(|group| !group.has_state()));
            let mut ranges: Vec<KeyRange> =
                without_state.flat_map(|partition| self.groups.vacant_ranges(partition, &map)).collect();
            if ranges.is_empty() {
                tokio::time::sleep(BUSY_INTERVAL).await;
                continue;
            }
            ranges.sort_unstable_by(|one, other| one.start.cmp(&other.start));
            ranges.dedup();
            let began = clock::now();
            for range in ranges {
                if let Err(error) = compact(self.groups.engine(), &self.disk, range).await {
                    tracing::warn!(%error, "the space of a deleted state cannot be freed yet");
                }
            }
            tokio::time::sleep(began.elapsed().max(MIN_COMPACTION_PAUSE)).await;
        }
    }
}

/// Only current voters count. So two replicas that both lack space never rely on each other.
fn others_by(reports: &[GroupReport]) -> OtherReplicas {
    let is_healthy = |report: &&GroupReport| report.is_current && !report.is_damaged;
    let healthy = || reports.iter().filter(is_healthy);
    let Some(leader) = healthy().find(|report| report.is_leader) else { return OtherReplicas::NoSource };
    let voters = healthy().filter(|report| leader.voters.contains(&report.replica)).count();
    if !leader.joint && voters * 2 > leader.voters.len() {
        OtherReplicas::Majority
    } else {
        OtherReplicas::Source
    }
}

/// Compacts a range in parts. A range deletion frees no space by itself. Removing whole files would, but it breaks
/// pinned states, and hides the garbage in blob files from RocksDB.
async fn compact(engine: &Arc<dyn StateEngine>, disk: &DiskMonitor, mut rest: KeyRange) -> StateResult<()> {
    while rest.start < rest.end && disk.has_room_for_file() {
        let engine = Arc::clone(engine);
        let range = rest.clone();
        // Old files are deleted only after the new ones are complete.
        let max_bytes = disk.free_bytes() / 4;
        let rewrite = move || -> StateResult<KeyRange> {
            let part = engine.first_part(&range, max_bytes)?;
            engine.rewrite_range(&part)?;
            Ok(part)
        };
        rest.start = threads::blocking(rewrite).await?.end;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
