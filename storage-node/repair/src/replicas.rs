//! The repair of damaged state, while the rest of the node serves.
//!
//! ```text
//!   a damaged file ─▶ the replicas with keys in it are suspect ─▶ they transfer leadership
//!                  ─▶ decision: is there a healthy replica? ─▶ stop ─▶ checkpoint ─▶ delete their state and the file
//!                  ─▶ fetch: a copy for each ─▶ they continue from their log
//! ```
//!
//! A file that cannot be removed from an open database takes a restart, which sets the whole state aside.
//! Without any healthy replica, nothing is deleted: the replicas serve what they can read, and compactions
//! stay off. `docs/internals/decisions/0049-repair-damaged-state-from-other-replicas.md` has the reasons.
//!
//! A replica whose snapshot does not fit beside its old state takes the same steps: see [`space`].

use std::collections::{BTreeSet, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backup::Saver;
use control::identity::DataFolder;
use control::meta_client::MetaClient;
use futures::stream::{self, StreamExt};
use internal::ChangeReplicasRequest;
use internal::change_replicas_request::Step;
use placement::{NodeId, PartitionId};
use raft::groups::{GroupsError, StopCause};
use raft::health::Health;
use raft::{Group, Groups};
use router::Router;
use runtime::observability::metrics::Metrics;
use runtime::seams::{clock, threads};
use state_machine::engine::{PinnedState, StateResult};
use state_machine::keys::KeyRange;
use storage::damage::Damage;
use storage::disk::DiskMonitor;
use storage::{StateFile, StateFiles};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::decision::{DamagedFiles, Decision, Observation, ObservedReplica, OtherReplicas, decide};
use super::quarantine::keep_checkpoint;

mod decision;
mod fetch;
mod space;

/// How often the replicas are checked: without known damage, and with it.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// A partition that needs this replica for its majority is unavailable during the repair. So the repair
/// waits this long for its other replicas, whose node may be restarting.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a file that stays is verified again. An error of the disk may have ended.
const VERIFY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// Opens a state that was set aside, for reading. It blocks the thread.
pub(crate) type OpenState = dyn Fn(&Path) -> StateResult<Arc<dyn PinnedState>> + Send + Sync;

/// Repairs the damaged state of a node.
pub struct Repair {
    pub node: NodeId,
    pub folder: Arc<DataFolder>,
    pub damage: Arc<Damage>,
    pub disk: Arc<DiskMonitor>,
    pub metrics: Arc<Metrics>,
    pub groups: Arc<Groups>,
    pub router: Arc<Router>,
    pub meta_client: Arc<MetaClient>,
    /// Its pinned states keep removed files alive.
    pub saver: Arc<Saver>,
    pub files: Arc<dyn StateFiles>,
    pub open_quarantined: Arc<OpenState>,
    /// Notified when replicas need a copy.
    pub erased: Notify,
}

/// What is known about the present damage.
#[derive(Default)]
struct Incident {
    began: Option<Instant>,
    /// The files that were verified last, and when.
    verified: Option<(BTreeSet<u64>, Instant)>,
    /// A suspect partition that has a damaged block.
    unreadable: Option<PartitionId>,
}

/// The other replicas of a suspect one.
struct Sources {
    group: Arc<Group>,
    /// The nodes of those that are healthy, and have applied at least as much.
    healthy: Vec<NodeId>,
    /// The nodes of those that are damaged too.
    damaged: HashSet<NodeId>,
    has_majority: bool,
}

impl Sources {
    fn observed(&self) -> ObservedReplica {
        let others = match (self.healthy.is_empty(), self.has_majority) {
            (true, _) if self.group.nodes().len() <= 1 => OtherReplicas::None,
            (true, _) => OtherReplicas::NoSource,
            (false, false) => OtherReplicas::Source,
            (false, true) => OtherReplicas::Majority,
        };
        ObservedReplica { partition: self.group.group, health: health_of(&self.group), others }
    }
}

impl DamagedFiles {
    fn of(files: &[StateFile]) -> Self {
        match files {
            [] => Self::None,
            _ if files.iter().all(|file| file.is_removable) => Self::Removable,
            _ => Self::NotRemovable,
        }
    }
}

impl Repair {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let mut incident = Incident::default();
        // After a crash, a damaged file may still be there although its replicas are erased.
        self.step(&mut incident).await;
        let remove = async {
            loop {
                let interval = if incident.began.is_some() { BUSY_INTERVAL } else { IDLE_INTERVAL };
                let _ = tokio::time::timeout(interval, self.damage.found.notified()).await;
                self.step(&mut incident).await;
            }
        };
        tokio::join!(remove, self.fetch_copies(), self.reclaim_space());
    }

    async fn step(&self, incident: &mut Incident) {
        let damage = &self.damage;
        damage.forget_if_deleted();
        if damage.is_state_unusable() {
            damage.restart.cancel();
        }
        if damage.restart.is_cancelled() {
            return;
        }
        match self.remove_damage(incident).await {
            Ok(()) => {}
            Err(error) if error.is_damage() && !damage.restart.is_cancelled() => {
                damage.record_unusable_state(&error.to_string());
            }
            Err(error) => {
                tracing::warn!(%error, "damaged state cannot be removed yet");
                tokio::time::sleep(IDLE_INTERVAL).await;
            }
        }
    }

    async fn remove_damage(&self, incident: &mut Incident) -> Result<(), GroupsError> {
        let groups = &self.groups;
        let files = self.damaged_files().await?;
        let mut suspects = self.mark_suspects(&files);
        let has_stopped = groups.damaged().iter().any(|damaged| !damaged.is_erased);
        if files.is_empty() && suspects.is_empty() && !has_stopped {
            if std::mem::take(incident).began.is_some() {
                self.on_files(|files| files.set_compactions(true)).await?;
            }
            return self.make_room().await;
        }
        let began = *incident.began.get_or_insert_with(clock::now);
        // A follower that hibernates would not notice that its leader stops.
        let leaders = suspects.iter().filter(|group| group.is_leader());
        let _ = tokio::time::timeout(
            LEADER_TRANSFER_TIMEOUT,
            futures::future::join_all(leaders.map(|group| group.timers().wake())),
        )
        .await;
        let enabled = files.is_empty();
        let leaders = suspects.iter().filter(|group| group.is_leader());
        let (_, stopped) = tokio::join!(
            futures::future::join_all(leaders.map(|group| self.hand_over(group))),
            self.on_files(move |files| files.set_compactions(enabled)),
        );
        stopped?;
        if !self.confirm(&files, incident).await {
            return Ok(());
        }
        let damaged_files = DamagedFiles::of(&files);
        if damaged_files == DamagedFiles::NotRemovable {
            suspects = groups.all();
            suspects.sort_unstable_by_key(|group| group.group);
        }
        let sources = stream::iter(suspects.clone()).map(|group| self.find_sources(group));
        let sources: Vec<Sources> = sources.buffered(MAX_CONCURRENT_REQUESTS).collect().await;
        let mut observed = Observation {
            replicas: sources.iter().map(Sources::observed).collect(),
            files: damaged_files,
            has_stopped_replica: has_stopped,
            has_waited: began.elapsed() >= MAJORITY_TIMEOUT,
            can_copy_locally: None,
            shortage: None,
        };
        if decide(&observed) == Decision::TestLocalCopy {
            observed.can_copy_locally = Some(self.can_copy_locally(&suspects, incident).await);
        }
        match decide(&observed) {
            Decision::Keep | Decision::TestLocalCopy => self.record_missing_sources(&sources, incident),
            Decision::Discard(divergent) => {
                self.flush_sources(&sources).await;
                self.remove(&divergent, &[], false).await?;
            }
            Decision::Quarantine(failed) => {
                self.flush_sources(&sources).await;
                self.remove(&failed, &files, true).await?;
                *incident = Incident { began: Some(clock::now()), ..Incident::default() };
            }
            Decision::QuarantineAll => {
                self.flush_sources(&sources).await;
                self.damage.record_unusable_state("a damaged file is in level 0, or is a blob file");
            }
        }
        Ok(())
    }

    fn record_missing_sources(&self, sources: &[Sources], incident: &Incident) {
        for found in sources.iter().filter(|found| health_of(&found.group) != Health::Healthy) {
            let group = found.group.group;
            let is_lost = incident.unreadable == Some(group) || health_of(&found.group) == Health::Divergent;
            self.damage.set_has_source(group.0, !is_lost || !found.healthy.is_empty());
        }
    }

    /// The damaged files that are still in use.
    async fn damaged_files(&self) -> StateResult<Vec<StateFile>> {
        let mut numbers = self.damage.state_files();
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        let mut files = self.on_files(|files| files.list()).await?;
        files.retain(|file| numbers.remove(&file.number));
        if !numbers.is_empty() {
            numbers.into_iter().for_each(|number| self.damage.resolve_state_file(number));
            // They are off from the start, if a damaged file was known then.
            let enabled = files.is_empty();
            self.on_files(move |files| files.set_compactions(enabled)).await?;
        }
        Ok(files)
    }

    /// Marks the replicas with keys in these files. Returns all that are not healthy.
    fn mark_suspects(&self, files: &[StateFile]) -> Vec<Arc<Group>> {
        let mut groups = self.groups.all();
        for group in &groups {
            let health = group.applied().health();
            health.release_abandoned_pin();
            let has_keys =
                |file: &StateFile| group.applied().ranges().iter().any(|own| own.overlaps(&file.keys));
            if files.iter().any(has_keys) { health.set(Health::Suspect) } else { health.clear_suspicion() }
        }
        groups.retain(|group| health_of(group) != Health::Healthy);
        groups.sort_unstable_by_key(|group| group.group);
        groups
    }

    /// Verifies the files again. False if one of them is intact.
    async fn confirm(&self, files: &[StateFile], incident: &mut Incident) -> bool {
        let numbers: BTreeSet<u64> = files.iter().map(|file| file.number).collect();
        if incident
            .verified
            .as_ref()
            .is_some_and(|(last, at)| *last == numbers && at.elapsed() < VERIFY_INTERVAL)
        {
            return true;
        }
        for file in files.iter().cloned() {
            let number = file.number;
            if self.on_files(move |files| files.verify(&file)).await.is_ok() {
                tracing::warn!(number, "a file of the state that could not be read is intact now");
                self.damage.resolve_state_file(number);
                return false;
            }
        }
        incident.verified = Some((numbers, clock::now()));
        true
    }

    /// Transfers the leadership of a suspect replica, but not to another damaged one, which would return it.
    async fn hand_over(&self, suspect: &Arc<Group>) {
        let excluded = self.find_sources(Arc::clone(suspect)).await.damaged;
        self.groups.hand_over(|group| group.group == suspect.group, &excluded, LEADER_TRANSFER_TIMEOUT).await;
    }

    async fn find_sources(&self, group: Arc<Group>) -> Sources {
        let applied = group.report().applied_index;
        let nodes = group.nodes();
        let mut healthy = Vec::new();
        let mut damaged = HashSet::new();
        let mut running = 0;
        for node in nodes.iter().filter(|node| self.is_other_responsive_node(**node)) {
            let Some(report) = self.meta_client.report_of(*node, group.group).await else { continue };
            if report.is_damaged {
                damaged.insert(*node);
                continue;
            }
            running += 1;
            if report.applied_index >= applied {
                healthy.push(*node);
            }
        }
        Sources { group, healthy, damaged, has_majority: running * 2 > nodes.len() }
    }

    fn is_other_responsive_node(&self, node: NodeId) -> bool {
        let peers = self.router.peers();
        // Nodes are pinged once they were contacted.
        node != self.node && peers.is_responsive(peers.peer(node).node())
    }

    /// A source without a majority would not apply its entries again after a crash, and fall behind.
    async fn flush_sources(&self, sources: &[Sources]) {
        for found in sources.iter().filter(|found| !found.has_majority) {
            let step = Some(Step::Flush(true));
            let request = ChangeReplicasRequest { group: found.group.group.0, step, configuration: None };
            for node in &found.healthy {
                self.meta_client.change_replicas(*node, request.clone()).await;
            }
        }
    }

    /// Whether these replicas can be copied on this disk. The damaged block then has none of their keys.
    async fn can_copy_locally(&self, suspects: &[Arc<Group>], incident: &mut Incident) -> bool {
        let bytes =
            suspects.iter().map(|group| group.pin().approximate_bytes(&group.applied().ranges())).sum();
        let is_unreadable = suspects.iter().any(|group| Some(group.group) == incident.unreadable);
        if is_unreadable || !self.disk.has_room_for_replica(bytes) {
            return false;
        }
        for group in suspects {
            let state = group.pin();
            let ranges = group.applied().ranges();
            let read = threads::background(move || {
                ranges.iter().try_for_each(|range| -> StateResult<()> {
                    let mut iterator = state.iterate_uncached(range)?;
                    while iterator.current().is_some() {
                        iterator.advance()?;
                    }
                    Ok(())
                })
            });
            if let Err(error) = read.await {
                tracing::error!(partition = %group.group, %error, "a replica is damaged, and no other one can repair it: it serves what it can read");
                incident.unreadable = Some(group.group);
                return false;
            }
        }
        true
    }

    /// Stops these replicas and those with keys in the files. Then deletes their state, and the files.
    async fn remove(
        &self,
        damaged: &BTreeSet<PartitionId>,
        files: &[StateFile],
        with_checkpoint: bool,
    ) -> Result<(), GroupsError> {
        let groups = &self.groups;
        let damage = &self.damage;
        let ranges: Vec<KeyRange> = files.iter().map(|file| file.keys.clone()).collect();
        let Some(_ownership) = groups.stop_damaged(damaged, &ranges, StopCause::Damage).await? else {
            damage.record_unusable_state("a damaged file has keys of a partition without a replica");
            return Ok(());
        };
        if with_checkpoint {
            let folder = Arc::clone(&self.folder);
            self.on_files(move |files| keep_checkpoint(&folder, files)).await?;
        }
        groups.erase_stopped(&files.iter().map(StateFile::all_keys).collect::<Vec<_>>()).await?;
        for file in files.iter().cloned() {
            let number = file.number;
            if !self.on_files(move |files| files.remove(&file)).await? {
                damage.record_unusable_state("RocksDB does not remove a damaged file");
                return Ok(());
            }
            tracing::warn!(number, "a damaged file was removed from the state");
            damage.resolve_state_file(number);
        }
        if !files.is_empty() {
            self.saver.release_all();
        }
        self.erased.notify_one();
        Ok(())
    }

    async fn on_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn StateFiles) -> T + Send + 'static,
    ) -> T {
        let files = Arc::clone(&self.files);
        threads::blocking(move || work(&*files)).await
    }
}

fn health_of(group: &Group) -> Health {
    group.applied().health().get()
}
