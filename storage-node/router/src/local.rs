//! Runs operations on a replica of this node. This file has the writes.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use internal::{PartitionRequest, PartitionResponse};
use placement::{Bucket, NodeId};
use proto::failure;
use proto::v1::error_detail::Detail;
use proto::v1::{Failure, Reason};
use raft::{Group, GroupError};
use runtime::admission::Permit;
use state_machine::engine::StateError;
use state_machine::partition::CommandResult;
use state_machine::partition::execution::{NoSpace, WriteRequest};
use tokio::time::Instant;

use super::Router;

mod cancellable;
mod commands;
pub(crate) mod pages;
pub(crate) mod reads;
mod single_key;

/// Why an operation did not succeed on this replica. Except for `Failed`, nothing was done.
#[derive(Debug)]
pub enum LocalError {
    /// Another replica is the leader.
    NotLeader(Option<NodeId>),
    /// There is no leader now.
    NoLeader,
    /// The partition does not own the key.
    WrongEpoch,
    /// The read snapshot of a page covers its buckets only up to this one.
    SnapshotEndsAt(Bucket),
    /// The error for the client.
    Failed(Failure),
}

impl LocalError {
    /// The error of a read, which can always be retried.
    pub(super) fn of_read(error: GroupError) -> Self {
        match error {
            GroupError::Unknown(_) => Self::NoLeader,
            error => Self::of(error),
        }
    }

    /// Lets another replica serve a read that has met a damaged file. This one then transfers leadership.
    pub(super) fn or_other_replica(self, group: &Group) -> Self {
        let is_damage = matches!(&self, Self::Failed(failure) if failure.reason() == Reason::DataDamaged);
        if is_damage && group.nodes().len() > 1 { Self::NoLeader } else { self }
    }

    fn of(error: GroupError) -> Self {
        match error {
            GroupError::NotLeader(leader) => Self::NotLeader(leader),
            GroupError::Unavailable => Self::NoLeader,
            GroupError::Unknown(why) => Self::Failed(failure::outcome_unknown(why)),
            GroupError::Rejected(why) => Self::Failed(Failure::new(Reason::ExecutionFailed, why)),
            GroupError::State(error) if matches!(*error, StateError::WouldBlock) => Self::NoLeader,
            GroupError::State(error) => Self::Failed(match error.is_damage() {
                true => Failure::new(Reason::DataDamaged, error.to_string()),
                false => runtime::seams::fatal::stop("the state cannot be read", &error),
            }),
        }
    }
}

/// Refers a stale read to the leader if this replica is empty or far behind. Other nodes forward reads without
/// knowing that.
fn check_readable(group: &Group) -> Result<(), GroupError> {
    if group.freshness().is_readable() { Ok(()) } else { Err(GroupError::NotLeader(group.leader())) }
}

/// The error of another replica, or of the state machine.
impl From<Failure> for LocalError {
    fn from(failure: Failure) -> Self {
        match failure.details() {
            Some(Detail::NotLeader(other)) => Self::NotLeader(NodeId::from_bytes(&other.leader_node)),
            Some(Detail::WrongEpoch(_)) => Self::WrongEpoch,
            _ => Self::Failed(failure),
        }
    }
}

impl From<StateError> for LocalError {
    fn from(error: StateError) -> Self {
        Self::of(error.into())
    }
}

/// The future result of an operation.
pub(crate) type PendingResult = BoxFuture<'static, Result<PartitionResponse, LocalError>>;

/// Begins an operation on a group. A write is in the group's queue when this returns. `no_space` says why the
/// data must not grow.
pub(crate) fn begin(
    router: &Router,
    group: &Arc<Group>,
    permit: &Permit,
    request: PartitionRequest,
    no_space: Option<Box<NoSpace>>,
    deadline: Instant,
) -> PendingResult {
    if (request.is_write() || request.execute().is_some()) && !group.is_leader() {
        group.timers().record_request();
        return std::future::ready(Err(LocalError::NotLeader(group.leader()))).boxed();
    }
    if request.execute().is_some() {
        return commands::begin(router, group, permit, request, no_space, deadline);
    }
    if request.is_write() {
        return begin_write(group, request, no_space, permit, deadline);
    }
    let read = request.into_operation().expect("all other requests are writes");
    reads::begin(group, read, permit.user(), deadline)
}

/// Serves a read that need not wait. That is the common case.
pub(crate) fn read_at_once(group: &Group, request: &PartitionRequest) -> Option<PartitionResponse> {
    match request.execute() {
        _ if request.is_write() => None,
        Some(execute) => commands::read_at_once(group, execute).map(Into::into),
        None => reads::read_at_once(group, request.operation()?).map(Into::into),
    }
}

fn begin_write(
    group: &Arc<Group>,
    request: PartitionRequest,
    no_space: Option<Box<NoSpace>>,
    permit: &Permit,
    deadline: Instant,
) -> PendingResult {
    if group.applied().descriptor().is_none() {
        return std::future::ready(Err(LocalError::WrongEpoch)).boxed();
    }
    if let Some(operation) = request.operation() {
        group.count_operation(operation, operation.encoded_len());
    }
    let write = WriteRequest::Operation { request, user: permit.user().0, no_space };
    write_result(group.propose(write, permit.pending_write()), deadline).boxed()
}

async fn write_result(
    response: impl Future<Output = Result<CommandResult, GroupError>>,
    deadline: Instant,
) -> Result<PartitionResponse, LocalError> {
    let Ok(response) = tokio::time::timeout_at(deadline, response).await else {
        let why = "the deadline passed before it was acknowledged";
        return Err(LocalError::Failed(failure::outcome_unknown(why)));
    };
    match response.map_err(LocalError::of)? {
        CommandResult::Operation(response) => Ok(response.into_outcome()?),
        _ => Err(LocalError::Failed(failure::internal("a write received the result of another command"))),
    }
}
