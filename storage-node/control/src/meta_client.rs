//! A client for the metadata leader, wherever it is.

use std::collections::HashMap;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use internal::{
    ChangeReplicasRequest, ChangeReplicasResponse, GroupReport, GroupStatusRequest, MetaCallRequest,
    MetaCallResponse,
};
use meta::{MapCache, MetaState};
use parking_lot::Mutex;
use peer_network::rpc;
use placement::{ClusterId, NodeId, PartitionId};
use proto::admin::Effect;
use proto::failure;
use proto::v1::{Failure, Reason};
use raft::Groups;
use runtime::observability::causes::with_causes;
use runtime::seams::{clock, random};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{ConnectError, Status};

use super::meta_leader::not_leader;

/// The timeout for a step of a move, split or merge.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the report of a partition's leader, as a fixed time and as a number of leases;
/// the longer one applies. A leader that has lost its majority needs several leases to notice.
const MIN_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_TIMEOUT_LEASES: u32 = 5;

/// Finds the metadata leader, and keeps connections to it.
pub struct MetaClient {
    cluster: ClusterId,
    node: NodeId,
    groups: Arc<Groups>,
    map: watch::Receiver<Arc<MapCache>>,
    /// This node's own peer address, and the known addresses of other nodes at its start.
    own_address: String,
    known_addresses: Vec<String>,
    leader: Mutex<Option<String>>,
    channels: Mutex<HashMap<String, Channel>>,
}

impl MetaClient {
    /// Creates a client without connections.
    pub fn new(
        cluster: ClusterId,
        node: NodeId,
        groups: Arc<Groups>,
        map: watch::Receiver<Arc<MapCache>>,
        (own, known): (String, Vec<String>),
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            node,
            groups,
            map,
            own_address: own,
            known_addresses: known,
            leader: Mutex::default(),
            channels: Mutex::default(),
        })
    }

    /// The peer address of the metadata leader, as far as this node knows; may be empty.
    pub fn leader_address(&self) -> String {
        let group = self
            .groups
            .get(PartitionId::META)
            .filter(|group| !group.is_leader() || group.is_confirmed_leader());
        let by_raft = group.and_then(|group| group.leader()).and_then(|node| self.peer_address(node));
        by_raft.or_else(|| self.leader.lock().clone()).unwrap_or_default()
    }

    /// Whether this node is the confirmed metadata leader.
    pub fn is_leader(&self) -> bool {
        self.groups.meta_if_leader().is_some()
    }

    /// The same, for the replica that sends these changes. A repair replaces the replica. The new one may
    /// become the leader at once, but the state of the old one never changes again.
    pub fn is_leader_with(&self, changes: &watch::Receiver<Option<Arc<MetaState>>>) -> bool {
        self.groups.meta_if_leader().is_some_and(|group| group.applied().meta().same_channel(changes))
    }

    /// The peer address of a node.
    pub fn peer_address(&self, node: NodeId) -> Option<String> {
        self.map.borrow().node_details(node).map(|details| details.addresses.peer.clone())
    }

    /// The addresses to try for the metadata leader, most likely first.
    pub fn candidates(&self) -> Vec<String> {
        // Call this before borrowing the map: `leader_address` borrows it too. A second borrow in
        // the same thread deadlocks if a new map is set in between.
        let leader = self.leader_address();
        let map = self.map.borrow();
        let address = |node: NodeId| map.node_details(node).map(|details| details.addresses.peer.clone());
        let voters = map.meta().replicas.iter().filter_map(|replica| address(replica.node));
        let others = map.map().nodes.keys().filter_map(|node| address(*node));
        // Other nodes may still name this node as the leader while it has no map after a restart.
        let own = [address(self.node).unwrap_or_default(), self.own_address.clone()];
        let mut found = Vec::new();
        let known = self.known_addresses.iter().cloned();
        for candidate in Some(leader).into_iter().chain(voters).chain(others).chain(known) {
            if !candidate.is_empty() && !own.contains(&candidate) && !found.contains(&candidate) {
                found.push(candidate);
            }
        }
        found
    }

    /// Records the address of the metadata leader.
    pub fn note_leader(&self, address: &str) {
        if !address.is_empty() {
            *self.leader.lock() = Some(address.to_owned());
        }
    }

    /// Forgets an address that is unreachable or not the metadata leader.
    pub fn forget_leader(&self, address: &str) {
        self.channels.lock().remove(address);
        let mut leader = self.leader.lock();
        if leader.as_deref() == Some(address) {
            *leader = None;
        }
    }

    /// A connection to a peer address, which is reused.
    pub fn channel<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Channel, tonic::transport::Error>> {
        Box::pin(async move {
            if let Some(channel) = self.channels.lock().get(address) {
                return Ok(channel.clone());
            }
            let channel = self.groups.peers().links().connect(address).await?;
            self.channels.lock().insert(address.to_owned(), channel.clone());
            Ok(channel)
        })
    }

    /// The current report of a partition's leader; none if it is no longer the leader or cannot
    /// reach a quorum.
    pub async fn observe(&self, leader: NodeId, partition: PartitionId) -> Option<GroupReport> {
        self.report_of(leader, partition).await.filter(|report| report.is_leader)
    }

    /// The current report of a replica. It only claims to be the leader if a quorum has just
    /// confirmed it.
    pub async fn report_of(&self, node: NodeId, partition: PartitionId) -> Option<GroupReport> {
        if node == self.node {
            return Some(self.groups.get(partition)?.confirmed_report().await);
        }
        let channel = self.channel(&self.peer_address(node)?).await.ok()?;
        let mut request = tonic::Request::new(GroupStatusRequest { group: partition.0 });
        request.set_timeout(
            MIN_REPORT_TIMEOUT.max(self.groups.timing().election_timeout_max * REPORT_TIMEOUT_LEASES),
        );
        rpc::client(channel).group_status(request).await.ok()?.into_inner().group
    }

    /// Sends a step of a move, split or merge to another node. None if it does not respond.
    pub async fn change_replicas(
        &self,
        node: NodeId,
        request: ChangeReplicasRequest,
    ) -> Option<ChangeReplicasResponse> {
        let channel = self.channel(&self.peer_address(node)?).await.ok()?;
        let mut call = tonic::Request::new(request);
        call.set_timeout(CHANGE_TIMEOUT);
        Some(rpc::client(channel).change_replicas(call).await.ok()?.into_inner())
    }

    /// Calls a method on the node at a peer address.
    pub fn call_at<'a>(
        &'a self,
        address: &'a str,
        method: &'a str,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<MetaCallResponse, CallError>> {
        Box::pin(async move {
            let channel =
                self.channel(address).await.map_err(|error| CallError::NotSent(error.to_string()))?;
            let mut call = tonic::Request::new(MetaCallRequest {
                cluster: self.cluster.to_bytes().to_vec().into(),
                method: method.to_owned(),
                request,
            });
            call.set_timeout(timeout);
            match rpc::client(channel).meta_call(call).await {
                Ok(response) => Ok(response.into_inner()),
                Err(status) => {
                    self.channels.lock().remove(address);
                    Err(match may_have_been_sent(&status) {
                        true => CallError::Status(Box::new(status)),
                        false => CallError::NotSent(with_causes(&status)),
                    })
                }
            }
        })
    }

    /// Calls the metadata leader on another node, until the deadline or until this node becomes the
    /// leader. A call that is not idempotent is not repeated if its outcome is unknown.
    pub async fn call(
        &self,
        method: &str,
        request: Bytes,
        effect: &Effect,
        deadline: Instant,
    ) -> Result<Bytes, Failure> {
        let mut last = "the metadata leader is unreachable".to_owned();
        let mut may_be_executed = false;
        let mut attempt = 0;
        loop {
            let left = deadline.saturating_duration_since(clock::now());
            if left.is_zero() {
                return Err(match may_be_executed && *effect != Effect::ReadOnly {
                    true => failure::outcome_unknown(&last),
                    false => Failure::new(Reason::NoMetadataLeader, format!("{last}; nothing was changed")),
                });
            }
            if self.is_leader() {
                return Err(not_leader());
            }
            let candidates = self.candidates();
            let Some(address) = candidates.get(attempt % candidates.len().max(1)).cloned() else {
                return Err(Failure::new(
                    Reason::NoMetadataLeader,
                    "this node does not know any other node of its cluster yet",
                ));
            };
            let timeout = if matches!(effect, Effect::NotIdempotent(_)) {
                left
            } else {
                left.min(Duration::from_secs(3))
            };
            match self.call_at(&address, method, request.clone(), timeout).await {
                Ok(MetaCallResponse { failure: Some(failure), .. }) => {
                    // Such a rejection says nothing about an earlier attempt.
                    let is_unknown = failure.is_transient() && may_be_executed && *effect != Effect::ReadOnly;
                    return Err(if is_unknown {
                        let earlier = "an earlier attempt may have been applied; the last attempt failed";
                        failure::outcome_unknown(&format!("{earlier}: {}", failure.message))
                    } else {
                        failure
                    });
                }
                Ok(response) if response.not_leader => {
                    self.forget_leader(&address);
                    self.note_leader(&response.meta_leader_address);
                    last = format!("{address} is not the metadata leader");
                    attempt = if response.meta_leader_address.is_empty() { attempt + 1 } else { 0 };
                }
                Ok(response) => {
                    self.note_leader(&address);
                    return Ok(response.response);
                }
                Err(CallError::NotSent(why)) => {
                    self.forget_leader(&address);
                    last = format!("{address} is unreachable: {why}");
                    attempt += 1;
                }
                Err(CallError::Status(status)) => {
                    self.forget_leader(&address);
                    // Only an error from the other node itself can guarantee that nothing was
                    // changed.
                    let is_rejection = Failure::from_status(&status).is_transient();
                    may_be_executed |= !is_rejection;
                    if matches!(effect, Effect::NotIdempotent(_)) && !is_rejection {
                        return Err(failure::outcome_unknown(&format!(
                            "{address} did not respond: {}",
                            status.message()
                        )));
                    }
                    last = format!("{address} did not respond: {}", status.message());
                    attempt += 1;
                }
            }
            let delay = Duration::from_millis(random::between(20, 100));
            tokio::time::sleep(delay.min(left)).await;
        }
    }
}

/// Whether a failed call may have reached the other node.
fn may_have_been_sent(status: &Status) -> bool {
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    !causes.into_iter().any(|cause| cause.is::<ConnectError>())
}

/// A failed call to another node.
#[derive(Debug)]
pub enum CallError {
    /// It did not reach the node.
    NotSent(String),
    /// It may have reached the node.
    Status(Box<Status>),
}

#[cfg(test)]
pub(super) mod tests {
    use internal::ReportRequest;
    use placement::ReplicaId;
    use raft::groups::StopCause;
    use raft::testing::host::Host;
    use raft::testing::replica_node::members;
    use raft::testing::{DEADLINE, eventually};

    use super::*;
    use crate::meta_leader::{MetaLeader, is_not_leader};

    pub(crate) fn client_of(host: &Host, known: Vec<String>) -> Arc<MetaClient> {
        let map = watch::Sender::new(Arc::default()).subscribe();
        MetaClient::new(
            ClusterId::from_bytes(&[1; 16]).unwrap(),
            host.node.id,
            Arc::clone(&host.groups),
            map,
            ("127.0.0.1:2".to_owned(), known),
        )
    }

    /// Otherwise it would ignore the new leader, and send an outdated map to other nodes.
    #[tokio::test]
    async fn a_metadata_leader_without_a_quorum_does_not_count() {
        let book = Arc::default();
        let mut hosts = Vec::new();
        for number in 1..=3 {
            let host = Host::start(number, &book).await;
            host.groups.create_meta(ReplicaId(number)).await.unwrap();
            hosts.push(host);
        }
        hosts[0].groups.get(PartitionId::META).unwrap().initialize(members(1..=3)).await.unwrap();
        let clients: Vec<_> = hosts.iter().map(|host| client_of(host, Vec::new())).collect();
        let mut leader = None;
        eventually("there is a leader", || {
            leader = clients.iter().position(|client| client.is_leader());
            leader.is_some()
        })
        .await;

        let leader = leader.unwrap();
        let node = hosts[leader].node.id;
        let groups = &hosts[leader].groups;
        let gathered = MetaLeader::new(Arc::clone(groups));
        eventually("it accepts reports", || {
            !gathered.record_report(node, ReportRequest::default()).not_leader
        })
        .await;
        for (_, other) in hosts.iter().enumerate().filter(|(at, _)| *at != leader) {
            other.stop().await;
        }
        eventually("it has noticed the lost quorum", || !clients[leader].is_leader()).await;
        assert!(groups.get(PartitionId::META).unwrap().is_leader(), "Raft still reports it as the leader");
        assert!(
            gathered.view().reports().last_report(node).is_some(),
            "the quorum may return in the same term"
        );
        hosts[leader].stop().await;
    }

    /// Otherwise watches of the map would stay open, and never send a change.
    #[tokio::test]
    async fn a_replica_that_a_repair_has_replaced_is_not_the_metadata_leader() {
        let host = Host::start(1, &Arc::default()).await;
        let groups = &host.groups;
        let client = client_of(&host, Vec::new());
        let replica = || groups.get(PartitionId::META).unwrap();
        groups.create_meta(ReplicaId(1)).await.unwrap();
        replica().initialize(members(1..=1)).await.unwrap();
        let old = replica().applied().meta();
        eventually("it is the leader", || client.is_leader_with(&old)).await;

        let ownership =
            groups.stop_damaged(&[PartitionId::META].into(), &[], StopCause::Damage).await.unwrap();
        groups.erase_stopped(&[]).await.unwrap();
        drop(ownership);
        let damaged = groups.damaged()[0];
        let copy = groups.copy_from_log(&damaged, &MapCache::default()).unwrap();
        groups.install(&damaged, copy).await.unwrap();

        let new = replica().applied().meta();
        eventually("the new replica is the leader", || client.is_leader_with(&new)).await;
        assert!(!client.is_leader_with(&old));
        host.stop().await;
    }

    /// Otherwise it would trust its own clock and its own map.
    #[tokio::test]
    async fn a_node_does_not_call_itself_if_others_name_it_as_the_leader() {
        let host = Host::start(1, &Arc::default()).await;
        let client = client_of(&host, vec!["127.0.0.1:1".to_owned()]);
        client.note_leader("127.0.0.1:2");
        assert_eq!(client.candidates(), ["127.0.0.1:1"]);
        host.stop().await;
    }

    #[tokio::test]
    async fn a_call_ends_when_this_node_becomes_the_metadata_leader() {
        let host = Host::start(1, &Arc::default()).await;
        let meta = host.groups.create_meta(ReplicaId(1)).await.unwrap();
        let client = client_of(&host, vec!["127.0.0.1:1".to_owned()]);
        let began = clock::now();
        // The call starts first, when there is no leader yet.
        let call = client.call("Status", Bytes::new(), &Effect::ReadOnly, began + DEADLINE);
        let (result, initialized) = tokio::join!(call, meta.initialize(members([1])));
        initialized.unwrap();
        assert!(is_not_leader(&result.unwrap_err()));
        assert!(began.elapsed() < DEADLINE / 2);
        host.stop().await;
    }
}
