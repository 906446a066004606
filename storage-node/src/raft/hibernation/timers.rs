//! The states of a replica's timers for heartbeats and elections.
//!
//! openraft's timers are deadlines. One that has passed fires as soon as its timer runs again.

use placement::NodeId;
use tokio::time::Instant;

use crate::raft::network::liveness::Process;

/// Whether the timers run, or why they do not.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Timers {
    Running,
    /// The replica has started on a node with many awake ones.
    Deferred,
    /// The pings between the nodes replace the timers; see `raft::coalescing`.
    Coalescing,
    /// The node lacks processor time. The first check after this time starts the timers.
    Throttled {
        until: Instant,
    },
    /// The group is idle. After this time, a leader renews the hibernation and a follower wakes up.
    Hibernating {
        until: Instant,
        role: Role,
    },
}

/// The role of a hibernating replica.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The leader, with the nodes of followers that did not respond.
    Leader { unresponsive: Vec<NodeId> },
    /// A follower, with the node and the process of its leader.
    Follower { leader: NodeId, process: Process },
}

impl Timers {
    /// Whether a request or a message of the leader starts the timers.
    pub(super) fn start_on_use(&self) -> bool {
        matches!(self, Self::Deferred | Self::Hibernating { .. })
    }

    /// The state after the periodic check of an awake replica. None if it stays the same. With
    /// `pause_until`, timers that have run since the last check are throttled.
    pub(super) fn after_check(
        &self,
        is_coalescing: bool,
        pause_until: Option<Instant>,
        now: Instant,
    ) -> Option<Self> {
        match self {
            Self::Deferred | Self::Hibernating { .. } => None,
            Self::Coalescing => (!is_coalescing).then_some(Self::Running),
            _ if is_coalescing => Some(Self::Coalescing),
            Self::Running => pause_until.map(|until| Self::Throttled { until }),
            Self::Throttled { until } => (pause_until.is_none() || now >= *until).then_some(Self::Running),
        }
    }
}
