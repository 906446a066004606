//! Starts a replica from its state on disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use peer_network::peers::Peers;
use peer_network::raft_endpoint::RaftEndpoint;
use peer_network::vote_guard::VoteGuard;
use placement::{PartitionId, ReplicaId};
use raft_log::log_store::LogStore;
use raft_log::type_config::log_id_of;
use runtime::observability::metrics::Metrics;
use runtime::seams::simulation;
use state_machine::engine::{StateEngine, StateError};

use super::leadership::Leadership;
use super::{Group, RaftHandle, Timing};
use crate::barrier::SharedBarrier;
use crate::bucket_counters::BucketCounters;
use crate::group_state::Bootstrap;
use crate::groups::{Ownership, SplitChildren};
use crate::health::Health;
use crate::min_log_index::MinLogIndex;
use crate::proposals::{EvaluationDriver, Proposals, Proposer};
use crate::raft_state_machine::StateMachine;
use crate::timers::endpoint::TimersEndpoint;
use crate::timers::{self, Timers};

/// The configuration and dependencies of a replica.
pub(crate) struct StartOptions {
    pub group: PartitionId,
    pub replica: ReplicaId,
    /// The initial state, used if the replica has no records yet.
    pub bootstrap: Bootstrap,
    /// The log of the replica.
    pub log: LogStore,
    /// The node's state.
    pub engine: Arc<dyn StateEngine>,
    /// The connections to other nodes.
    pub peers: Arc<Peers>,
    /// The timing of heartbeats and elections.
    pub timing: Timing,
    /// The clock for the timestamps of entries.
    pub stamp: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Prevents votes after a restart.
    pub guard: VoteGuard,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Receives partitions that are split off this one.
    pub split_children: Option<Arc<SplitChildren>>,
    /// The node's lock on the owners of buckets.
    pub ownership: Ownership,
}

/// Why a replica could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// Raft rejected the state on disk.
    #[error("replica {replica} of partition {group} cannot start: {why}")]
    Raft {
        group: PartitionId,
        replica: ReplicaId,
        /// The error of Raft.
        why: String,
    },
}

fn config(group: PartitionId, timing: Timing) -> Config {
    let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: format!("partition {group}"),
        heartbeat_interval: ms(timing.heartbeat_interval),
        election_timeout_min: ms(timing.election_timeout_min),
        election_timeout_max: ms(timing.election_timeout_max),
        // `Timers` starts all heartbeats and elections.
        enable_tick: false,
        enable_elect: false,
        // Otherwise a restarted leader starts an election at once, without Pre-Vote and vote guard.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        // A follower whose machine was set back to a snapshot must catch up again. Otherwise the leader counts
        // entries that it lacks. In a simulation, only a bug loses an entry, and openraft reports that.
        allow_log_reversion: Some(!simulation::is_active()),
        // `Retention` decides what is purged.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        // An entry holds up to 1 MiB.
        max_payload_entries: 64,
        install_snapshot_timeout: 600_000,
        removed_leader_step_down: openraft::StepDownPolicy::Never,
        api_channel_size: Some(256),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(256),
        ..Config::default()
    }
}

impl Group {
    /// Starts a replica from its state on disk. Returns once all entries known to be committed are
    /// applied.
    pub(crate) async fn start(start: StartOptions) -> Result<Arc<Self>, StartError> {
        let StartOptions {
            group,
            replica,
            bootstrap,
            log,
            engine,
            peers,
            timing,
            stamp,
            guard,
            metrics,
            split_children,
            ownership,
        } = start;
        let failed = |why: String| StartError::Raft { group, replica, why };
        let mut machine = StateMachine::load(group, bootstrap, Arc::clone(&engine))?;
        let load = Arc::clone(peers.load());
        machine.set_load(Arc::clone(&load), metrics.entries_applied.clone());
        machine.set_ownership(ownership);
        machine.set_log(log.clone());
        if let Some(split_children) = split_children {
            machine.set_split_children(split_children);
        }
        let applied = machine.applied();
        let flushed = machine.flushed();
        let started = machine.started();
        let config = config(group, timing).validate().map_err(|error| failed(error.to_string()))?;
        let applied_state = Arc::clone(&applied);
        let mut network =
            peers.factory(group, replica, Box::new(move || applied_state.progress().applied.map(log_id_of)));
        network.set_log(log.clone());
        let lease = network.lease();
        let signals = network.signals();
        let raft =
            RaftHandle::build(replica.0, Arc::new(config), network, log, machine).await.map_err(|error| {
                match applied.health().get() {
                    Health::Failed => {
                        StateError::Damaged { what: format!("partition {group}"), why: error.to_string() }
                            .into()
                    }
                    _ => failed(error.to_string()),
                }
            })?;
        started.store(true, Ordering::Release);
        let guard = Arc::new(guard);
        let proposals = Arc::new(Proposals::default());
        let timers = Arc::new(Timers::new(timers::Parts {
            group,
            replica,
            raft: raft.clone(),
            guard: Arc::clone(&guard),
            lease: Arc::clone(&lease),
            signals,
            peers: Arc::clone(&peers),
            timing,
        }));
        raft.run();
        let endpoint = RaftEndpoint::new(raft.clone(), guard);
        let min_index = MinLogIndex::new(group, Arc::clone(&engine), Arc::clone(&applied));
        let endpoint = Arc::new(TimersEndpoint::new(endpoint, min_index, Arc::clone(&timers)));
        let leadership = Arc::new(Leadership {
            replica,
            raft: raft.clone(),
            applied: Arc::clone(&applied),
            lease,
            lease_duration: timing.election_timeout_max,
            node_timeout: timing.node_timeout(),
            liveness: Arc::clone(peers.liveness()),
        });
        let proposer = Proposer {
            proposals: Arc::clone(&proposals),
            raft: raft.clone(),
            table: applied.descriptor().map(|owned| owned.table),
            peers: Arc::clone(&peers),
            leadership: Arc::clone(&leadership),
            stamp: Arc::clone(&stamp),
            metrics,
        };
        let driver =
            EvaluationDriver::new(group, Arc::clone(&engine), Arc::clone(&applied), Arc::clone(&load));
        let proposer = tokio::spawn(proposer.run(driver));
        Ok(Arc::new(Self {
            group,
            replica,
            raft,
            engine,
            applied,
            expiring_from_ms: AtomicU64::new(u64::MAX),
            sweep: Mutex::default(),
            max_history_bytes: AtomicU64::new(u64::MAX),
            proposed_settings_version: AtomicU64::new(0),
            saved_revision: Mutex::default(),
            reads: AtomicU64::new(0),
            operations: BucketCounters::default(),
            flushed,
            retention: Mutex::default(),
            proposals,
            barrier: SharedBarrier::default(),
            endpoint,
            stamp,
            leadership,
            timers,
            peers,
            load,
            proposer,
        }))
    }
}
