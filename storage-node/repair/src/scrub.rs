//! Scrubs: the metadata leader has all data read, to find damage while other replicas are still intact.
//!
//! ```text
//!   1. files        each node ─ VerifyFile ─▶ a wrong checksum ─▶ the node repairs its replicas
//!   2. partitions   the leader ─ StartDigest ─▶ an entry in the log ─▶ each replica pins its state
//!                   each replica ─ DigestRange ─▶ one differs ─ KeepDifferences, EndDigest ─▶ its repair
//! ```
//!
//! Nodes do one small step for each request, so this module sets the pace. The meta group records the
//! progress, and a new metadata leader continues from there. [`comparison`] compares one partition, and
//! [`NodeScrub`] is the part of each node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use internal::meta_command::Command;
use internal::{StoredScrub, VerifyFileRequest, VerifyFileResponse};
use meta::{MetaState, scrub};
use placement::{NodeId, NodeState, PartitionId};
use proto::failure;
use proto::v1::{Failure, ScrubRequest, ScrubResponse};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::node::NodeScrub;
use control::meta_leader::MetaLeader;
use control::node_calls::NodeCalls;
use control::node_clock::NodeClock;
use runtime::config::LiveConfig;
use runtime::seams::clock;

mod comparison;
mod node;

/// How much each node reads. 100 GiB take less than two hours in each of the two phases.
const BYTES_PER_SECOND: u64 = 16 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of one step. It reads at most one file.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a node or a partition is tried before it is skipped, and the time between two attempts.
const ATTEMPTS: usize = 5;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Runs the scrubs while this node is the metadata leader.
pub struct Scrubber {
    meta: Arc<MetaLeader>,
    node_calls: Arc<NodeCalls>,
    clocks: NodeClock,
    config: LiveConfig,
    /// Locked while the record is changed.
    recording: tokio::sync::Mutex<()>,
    started: Notify,
    /// What all nodes have read for the running scrub since this node leads it.
    bytes: AtomicU64,
}

impl Scrubber {
    /// Creates the scrubber of a node.
    pub fn new(
        meta: Arc<MetaLeader>,
        node_calls: Arc<NodeCalls>,
        clocks: NodeClock,
        config: LiveConfig,
    ) -> Arc<Self> {
        let (recording, started, bytes) = Default::default();
        Arc::new(Self { meta, node_calls, clocks, config, recording, started, bytes })
    }

    /// Starts a scrub if the request asks for it, and returns the progress.
    pub async fn scrub(&self, request: ScrubRequest) -> Result<ScrubResponse, Failure> {
        if request.start {
            self.start(request.force).await?;
        } else if request.force {
            return Err(failure::invalid("`force` can only be set with `start`"));
        }
        let state = self.meta.state().await?;
        let view = self.meta.view();
        let reports = state.map().nodes.keys().filter_map(|node| view.reports().last_report(*node));
        let stored: u64 =
            reports.flat_map(|last| &last.report.groups).map(|group| group.approximate_bytes).sum();
        let status = state.scrub().and_then(|scrub| scrub.status.clone());
        let bytes = self.bytes.load(Ordering::Relaxed);
        Ok(ScrubResponse { status, bytes, total_bytes: bytes.max(2 * stored) })
    }

    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            match self.step().await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(failure) => tracing::debug!(why = failure.message, "the scrub is interrupted"),
            }
            let _ = tokio::time::timeout(CHECK_INTERVAL, self.started.notified()).await;
        }
    }

    /// Takes the next step that is due. Returns whether there was one.
    async fn step(&self) -> Result<bool, Failure> {
        let Some(state) = self.meta.applied_state() else { return Ok(false) };
        let now_ms = self.clocks.now_ms();
        let Some(known) = state.scrub() else {
            return self.change(|scrub, _| scrub.scheduled_from_ms = now_ms).await.map(|()| true);
        };
        let mut with_versions = known.clone();
        scrub::record_versions(&mut with_versions, &self.running_versions());
        if with_versions != *known {
            self.change(|_, _| ()).await?;
        } else if !scrub::is_running(known) {
            let waited = Duration::from_millis(now_ms.saturating_sub(known.scheduled_from_ms));
            if self.config.get().scrub_interval.is_none_or(|interval| waited < interval) {
                return Ok(false);
            }
            self.start(false).await?;
        } else if !known.has_verified_files {
            self.verify_files(&state).await?;
        } else if let Some(partition) = next_partition(&state, PartitionId(known.next_partition)) {
            let result = self.compare(partition).await?;
            self.change(|scrub, _| scrub::record_comparison(scrub, partition, result, self.clocks.now_ms()))
                .await?;
        } else {
            self.change(|scrub, _| scrub::end(scrub, now_ms)).await?;
            tracing::info!(status = ?known.status, "the scrub has ended");
        }
        Ok(true)
    }

    async fn start(&self, force: bool) -> Result<(), Failure> {
        self.change(|scrub, state| {
            if !scrub::is_running(scrub) {
                self.bytes.store(0, Ordering::Relaxed);
            }
            scrub::start(scrub, state.differences().cloned().collect(), self.clocks.now_ms());
            scrub.force |= force;
        })
        .await?;
        self.started.notify_one();
        Ok(())
    }

    /// Changes the record, and adds the versions that nodes run now.
    async fn change(&self, change: impl FnOnce(&mut StoredScrub, &MetaState)) -> Result<(), Failure> {
        let _recording = self.recording.lock().await;
        let state = self.meta.state().await?;
        let mut scrub = state.scrub().cloned().unwrap_or_default();
        change(&mut scrub, &state);
        scrub::record_versions(&mut scrub, &self.running_versions());
        self.meta.propose(Command::RecordScrub(scrub)).await.map(drop)
    }

    fn running_versions(&self) -> BTreeSet<String> {
        let view = self.meta.view();
        let reports = view.alive().into_iter().filter_map(|node| view.reports().last_report(node));
        reports.map(|last| last.report.version.clone()).collect()
    }

    async fn verify_files(&self, state: &MetaState) -> Result<(), Failure> {
        let nodes = state.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        let results = join_all(nodes.map(|node| self.verify_files_of(node.id))).await;
        self.change(|scrub, _| {
            scrub.has_verified_files = true;
            let status = scrub.status.get_or_insert_default();
            status.verified_files = results.iter().map(|files| files.verified).sum();
            status.damaged_files = results.iter().map(|files| files.damaged).sum();
            status.skipped_nodes = results.iter().filter(|files| !files.is_complete).count() as u64;
        })
        .await
    }

    async fn verify_files_of(&self, node: NodeId) -> VerifiedFiles {
        let mut files = VerifiedFiles::default();
        let mut request = VerifyFileRequest::default();
        let mut failures = 0;
        while failures < ATTEMPTS && self.meta.group().is_some() {
            let began = clock::now();
            match self.node_calls.call(node, &request, STEP_TIMEOUT).await {
                Ok(VerifyFileResponse { number: 0, .. }) => {
                    return VerifiedFiles { is_complete: true, ..files };
                }
                Ok(VerifyFileResponse { number, last, bytes, is_damaged }) => {
                    request = VerifyFileRequest { after: number, last };
                    failures = 0;
                    files.verified += 1;
                    files.damaged += u64::from(is_damaged);
                    self.pace(began, bytes, 1).await;
                }
                Err(failure) => {
                    tracing::debug!(%node, why = failure.message, "a node has not verified a file");
                    failures += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        files
    }

    /// Waits for the rest of a step in which each of some nodes has read this much.
    async fn pace(&self, began: Instant, bytes: u64, nodes: usize) {
        self.bytes.fetch_add(bytes * nodes as u64, Ordering::Relaxed);
        tokio::time::sleep_until(began + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64))
            .await;
    }
}

#[derive(Debug, Default)]
struct VerifiedFiles {
    verified: u64,
    damaged: u64,
    is_complete: bool,
}

/// The first group from this id on that has replicas to compare.
fn next_partition(state: &MetaState, from: PartitionId) -> Option<PartitionId> {
    let all = std::iter::once(state.meta())
        .chain(state.map().partitions.range(from..).map(|(_, partition)| partition));
    let mut remaining =
        all.filter(|partition| partition.id >= from && !state.is_being_restored(partition.table));
    remaining.find(|partition| partition.voters().count() > 1).map(|partition| partition.id)
}
