//! Queries and controls a Trilith cluster through its Admin service. All responses that planning is
//! based on come from the metadata leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use placement::{ClusterId, Move, NodeId, NodeState, convert};
use proto::v1;
use proto::v1::cluster_event::Kind as EventKind;
use trilith_client::{Admin, Client, Error, Options};

use super::member::Member;
use super::peer_tls::PeerTls;
use super::view::{ClusterView, MoveView, NodeView, ProposedMove, SettingView, TableView};

/// The timeout of a call, including retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for reading the identity of a node.
pub(super) const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of one attempt, before another node is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for transferring the leaders of a node, which takes at most 5 s.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

/// The number of nodes that are queried in parallel to find a member of the cluster.
const MAX_PARALLEL_QUERIES: usize = 8;

/// The number of events that are read with each view.
const MAX_EVENTS: u32 = 20;

/// The identity of a node, as it reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportedIdentity {
    Node(NodeId, ClusterId),
    /// The node belongs to no cluster.
    NoCluster,
}

/// An error message that stays the same while the cause does, for conditions and Events. Details
/// that change all the time, such as the last tried node, are only logged.
pub fn stable_message(error: &Error) -> String {
    match error {
        Error::Unreachable { .. } | Error::Unavailable(_) | Error::DeadlineExceeded(_) => {
            "no node responded in time".to_owned()
        }
        Error::OutcomeUnknown(_) => "there was no response, so the outcome is unknown".to_owned(),
        other => without_request_details(&other.to_string()),
    }
}

/// Errors of object stores have the duration of the request, and its id and time after the error code. Each
/// new message in a status would trigger the next attempt at once.
fn without_request_details(message: &str) -> String {
    let is_duration = |word: &str| {
        let number = word.trim_end_matches(',').strip_suffix('s').unwrap_or_default();
        number.trim_end_matches(['m', 'µ']).parse::<f64>().is_ok()
    };
    let mut parts = message.split_inclusive("</Code>").next().unwrap_or_default().split(" in ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| match part.split_once(' ') {
        Some((word, rest)) if is_duration(word) => format!("{text} {rest}"),
        _ => format!("{text} in {part}"),
    })
}

/// The result of a check right before a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The step is safe.
    Yes,
    /// The step is not safe, for this reason.
    No(String),
}

/// A connection to a Trilith cluster: over TLS through the peer addresses of its pods, which accept only
/// nodes and the operator, or else through their gRPC addresses. Clones share it.
#[derive(Debug, Clone)]
pub struct Connection {
    client: Client,
    endpoints: Arc<[String]>,
    cluster: ClusterId,
    tls: Option<PeerTls>,
}

impl Connection {
    /// Creates a connection. Nothing is sent before the first call.
    pub fn new(cluster: ClusterId, endpoints: Vec<String>, tls: Option<PeerTls>) -> Result<Self, Error> {
        // Every node forwards to the metadata leader, so the partition map is not needed.
        let options = Options {
            deadline: CALL_TIMEOUT,
            attempt_timeout: ATTEMPT_TIMEOUT,
            watch_map: false,
            tls: tls.as_ref().map(PeerTls::options),
            ..Options::default()
        };
        let client = Client::connect_lazy(endpoints.clone(), options)?;
        Ok(Self { client, endpoints: endpoints.into(), cluster, tls })
    }

    /// Whether this connection is for this cluster, these addresses and this certificate.
    pub fn matches(&self, cluster: ClusterId, endpoints: &[String], tls: Option<&PeerTls>) -> bool {
        self.cluster == cluster && *self.endpoints == *endpoints && self.tls.as_ref() == tls
    }

    /// Finds a node that has just confirmed that it belongs to the cluster, for access to its
    /// tables. All nodes are queried in parallel, because neighbours in the list may be in the same
    /// zone and fail together.
    pub async fn member(&self) -> Result<Member, Error> {
        let addresses = self.endpoints.iter();
        let queries: Vec<_> =
            addresses.map(|address| Member::at(&self.client, address, self.cluster)).collect();
        let mut responses = stream::iter(queries).buffer_unordered(MAX_PARALLEL_QUERIES);
        let mut last_error: Option<Error> = None;
        while let Some(response) = responses.next().await {
            match response {
                Ok(member) => return Ok(member),
                // A rejection is more useful than a timeout, in any order.
                Err(error) if last_error.as_ref().is_none_or(Error::is_unreachable) => {
                    last_error = Some(error);
                }
                Err(_) => {}
            }
        }
        Err(last_error.unwrap_or_else(|| Error::Unavailable("no pod has an address yet".into())))
    }

    /// Reads the identity of the node at an address, also if its cluster has no majority.
    pub async fn identify(&self, address: &str) -> Result<ReportedIdentity, Error> {
        let admin = self.client.admin_at(address).with_deadline(IDENTITY_TIMEOUT);
        let status = admin.status(v1::StatusRequest { source: v1::StatusSource::AskedNode.into() }).await?;
        if status.cluster.is_empty() {
            return Ok(ReportedIdentity::NoCluster);
        }
        Ok(ReportedIdentity::Node(node_id(&status.this_node)?, cluster_id(&status.cluster)?))
    }

    /// Reads the meta group's view of the cluster. None if the node that responds belongs to no
    /// cluster.
    pub async fn observe(&self) -> Result<Option<ClusterView>, Error> {
        Self::read_view(&self.admin()).await
    }

    /// The same through the node at this address.
    pub async fn observe_at(&self, address: &str) -> Result<Option<ClusterView>, Error> {
        Self::read_view(&self.client.admin_at(address)).await
    }

    async fn read_view(admin: &Admin) -> Result<Option<ClusterView>, Error> {
        let status = admin.status(v1::StatusRequest::default()).await?;
        if status.cluster.is_empty() {
            return Ok(None);
        }
        let tables = admin.list_tables(v1::ListTablesRequest {}).await?.tables;
        let moves = match status.active_moves {
            0 => Vec::new(),
            _ => admin.list_moves(v1::ListMovesRequest {}).await?.moves,
        };
        let proposal = match status.balanced {
            true => v1::PlanRebalanceResponse::default(),
            false => admin.plan_rebalance(v1::PlanRebalanceRequest {}).await?,
        };
        let settings = admin.list_settings(v1::ListSettingsRequest {}).await?.settings;
        let view = view(status, tables, settings, moves, proposal)?;
        let partitions = admin.list_partitions(v1::ListPartitionsRequest::default()).await?.partitions;
        let entries = partitions.iter().filter_map(|partition| partition.entry.as_ref());
        let voter_sets = entries.map(voters).collect::<Result<_, _>>()?;
        Ok(Some(ClusterView { voter_sets, events: Self::read_events(admin).await, ..view }))
    }

    /// The newest events about problems. No decision depends on them, so errors are ignored.
    async fn read_events(admin: &Admin) -> Vec<v1::ClusterEvent> {
        let kinds = [EventKind::Node, EventKind::Election, EventKind::Disk, EventKind::Operations];
        let request = v1::ListEventsRequest {
            kinds: kinds.map(i32::from).to_vec(),
            limit: MAX_EVENTS,
            ..v1::ListEventsRequest::default()
        };
        admin.list_events(request).await.map_or_default(|response| response.events)
    }

    /// Whether a node was removed. This repeats the order to remove it: for a removed node that has
    /// no effect, and for any other node in use it is rejected.
    pub async fn was_removed(&self, node: NodeId) -> Result<bool, Error> {
        match self.admin().remove_node(v1::RemoveNodeRequest { node: node.to_string() }).await {
            Ok(response) => Ok(response
                .status
                .and_then(|status| status.node)
                .is_some_and(|node| node.state() == v1::NodeState::Removed)),
            Err(Error::NotFound(_) | Error::FailedPrecondition(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates the cluster on the node at this address. Idempotent.
    pub async fn init(&self, address: &str, cluster: ClusterId) -> Result<(), Error> {
        let request = v1::InitRequest { cluster: cluster.to_bytes().to_vec().into() };
        self.client.admin_at(address).init(request).await.map(drop)
    }

    /// Joins the node at this address to the cluster of another node.
    pub async fn join(&self, address: &str, member: &str) -> Result<(), Error> {
        self.client.admin_at(address).join(v1::JoinRequest { address: member.to_owned() }).await.map(drop)
    }

    /// Starts to drain a node.
    pub async fn drain(&self, node: NodeId) -> Result<(), Error> {
        self.member_admin().await?.drain_node(v1::DrainNodeRequest { node: node.to_string() }).await.map(drop)
    }

    /// Cancels the drain of a node.
    pub async fn undrain(&self, node: NodeId) -> Result<(), Error> {
        self.member_admin()
            .await?
            .undrain_node(v1::UndrainNodeRequest { node: node.to_string() })
            .await
            .map(drop)
    }

    /// Removes a drained node from the cluster.
    pub async fn remove(&self, node: NodeId) -> Result<(), Error> {
        self.member_admin()
            .await?
            .remove_node(v1::RemoveNodeRequest { node: node.to_string() })
            .await
            .map(drop)
    }

    /// Whether a node may restart now. With `single_replica`, groups with one replica may become
    /// unavailable.
    pub async fn can_restart(&self, node: NodeId, single_replica: bool) -> Result<Verdict, Error> {
        let response = self.admin().can_restart(v1::CanRestartRequest { node: node.to_string() }).await?;
        if response.can_restart {
            return Ok(Verdict::Yes);
        }
        if !single_replica {
            return Ok(Verdict::No(response.reason));
        }
        // The list may be incomplete, but it begins with the groups that have several replicas.
        let single = self.single_replicas_on(node).await?;
        let allowed = response.blocking.iter().all(|group| single.contains(group));
        Ok(if allowed { Verdict::Yes } else { Verdict::No(response.reason) })
    }

    /// The groups whose only replica is on this node. Group 0 is the meta group.
    async fn single_replicas_on(&self, node: NodeId) -> Result<BTreeSet<u64>, Error> {
        let partitions = self.admin().list_partitions(v1::ListPartitionsRequest::default()).await?.partitions;
        let nodes = self.admin().list_nodes(v1::ListNodesRequest {}).await?.nodes;
        let bytes = convert::node_bytes(node);
        let entries = partitions.iter().filter_map(|partition| partition.entry.as_ref());
        let partitions = entries.map(|entry| {
            (entry.partition, entry.replicas.iter().map(|replica| &replica.node).collect::<Vec<_>>())
        });
        let meta = nodes.iter().filter(|node| node.has_meta_replica).filter_map(|node| node.entry.as_ref());
        let meta = (0, meta.map(|entry| &entry.node).collect());
        let is_single = |(_, holders): &(u64, Vec<_>)| *holders == [&bytes];
        Ok(partitions.chain([meta]).filter(is_single).map(|(group, _)| group).collect())
    }

    /// Transfers the leaders of a node to other nodes. Returns how many it still has.
    pub async fn transfer_leaders(&self, node: NodeId) -> Result<u64, Error> {
        let admin = self.admin().with_deadline(LEADER_TRANSFER_TIMEOUT);
        Ok(admin.transfer_leaders(v1::TransferLeadersRequest { node: node.to_string() }).await?.left)
    }

    /// The number of leaders that a node still has after a transfer of all leaders. A node that the
    /// metadata leader cannot reach has none. With `single_replica`, leaders without another
    /// replica do not count.
    pub async fn remaining_leaders(&self, node: NodeId, single_replica: bool) -> Result<u64, Error> {
        let remaining = match self.transfer_leaders(node).await {
            Ok(left) => left,
            Err(_) if !self.is_alive(node).await? => 0,
            Err(error) => return Err(error),
        };
        if remaining == 0 || !single_replica {
            return Ok(remaining);
        }
        let single = self.single_replicas_on(node).await?.len();
        Ok(remaining.saturating_sub(single as u64))
    }

    async fn is_alive(&self, node: NodeId) -> Result<bool, Error> {
        let nodes = self.admin().list_nodes(v1::ListNodesRequest {}).await?.nodes;
        let bytes = convert::node_bytes(node);
        let this = |status: &v1::NodeStatus| status.entry.as_ref().is_some_and(|entry| entry.node == bytes);
        Ok(nodes.iter().find(|status| this(status)).is_some_and(|status| status.alive))
    }

    /// Starts moves that were planned for this revision of the partition map.
    pub async fn start_moves(&self, orders: &[Move], revision: u64) -> Result<(), Error> {
        let request =
            v1::StartMovesRequest { moves: orders.iter().map(Into::into).collect(), map_revision: revision };
        self.member_admin().await?.start_moves(request).await.map(drop)
    }

    pub async fn cancel_move(&self, id: u64) -> Result<(), Error> {
        self.member_admin().await?.cancel_move(v1::CancelMoveRequest { id }).await.map(drop)
    }

    /// Raises the cluster version. It can never be lowered.
    pub async fn raise_version(&self, version: u32) -> Result<(), Error> {
        self.member_admin()
            .await?
            .set_cluster_version(v1::SetClusterVersionRequest { version })
            .await
            .map(drop)
    }

    /// Sets all settings that a resource declares. They cannot be changed elsewhere.
    pub async fn declare_settings(
        &self,
        declared_in: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let setting = |(name, value): (&String, &String)| v1::SettingUpdate {
            name: name.clone(),
            value: Some(value.clone()),
        };
        let request = v1::ChangeSettingsRequest {
            settings: settings.iter().map(setting).collect(),
            by: "trilith-operator".to_owned(),
            declared_in: declared_in.to_owned(),
            expected_version: None,
        };
        self.member_admin().await?.change_settings(request).await.map(drop)
    }

    /// For orders. Any other address may be that of a pod that has not joined yet, and would reject them.
    async fn member_admin(&self) -> Result<Admin, Error> {
        Ok(self.member().await?.admin)
    }

    pub(super) fn admin(&self) -> Admin {
        self.client.admin()
    }
}

fn view(
    status: v1::StatusResponse,
    tables: Vec<v1::TableEntry>,
    settings: Vec<v1::SettingStatus>,
    moves: Vec<v1::MoveStatus>,
    proposal: v1::PlanRebalanceResponse,
) -> Result<ClusterView, Error> {
    let nodes = status.nodes.iter().map(node_view).collect::<Result<Vec<_>, _>>()?;
    let finished = [v1::MoveStage::Done, v1::MoveStage::Failed, v1::MoveStage::Cancelled];
    let active = moves.into_iter().filter(|moving| !finished.contains(&moving.stage()));
    let meta_leader = match status.meta_leader.is_empty() {
        true => None,
        false => Some(node_id(&status.meta_leader)?),
    };
    Ok(ClusterView {
        cluster: cluster_id(&status.cluster)?,
        cluster_version: status.cluster_version,
        meta_leader,
        nodes: nodes.into_iter().map(|node| (node.id, node)).collect::<BTreeMap<_, _>>(),
        tombstones: BTreeSet::new(),
        tables: tables.into_iter().map(table_view).collect(),
        settings: settings.into_iter().filter_map(|status| status.set).map(setting_view).collect(),
        partitions: status.partitions,
        voter_sets: BTreeSet::new(),
        without_leader: status.partitions_without_leader,
        under_replicated: status.partitions_under_replicated,
        not_fault_tolerant: status.groups_not_fault_tolerant,
        unhealthy: status.unhealthy_partitions,
        moves: active
            .map(|moving| {
                Ok(MoveView { id: moving.id, order: order(moving.r#move.as_ref())?, line: moving.line })
            })
            .collect::<Result<_, Error>>()?,
        proposal: proposal
            .moves
            .iter()
            .zip(proposal.lines)
            .map(|(moving, line)| Ok(ProposedMove { order: order(Some(moving))?, line }))
            .collect::<Result<_, Error>>()?,
        revision: proposal.map_revision,
        balanced: status.balanced,
        idle_nodes: status.idle_nodes,
        job: status.job,
        problems: status.problems,
        events: Vec::new(),
        summary: status.summary,
    })
}

fn voters(partition: &v1::PartitionEntry) -> Result<BTreeSet<NodeId>, Error> {
    let voters = partition.replicas.iter().filter(|replica| replica.role() == v1::ReplicaRole::Voter);
    voters.map(|voter| node_id(&voter.node)).collect()
}

fn node_view(status: &v1::NodeStatus) -> Result<NodeView, Error> {
    let entry = status.entry.as_ref().ok_or_else(|| unreadable("a node without an entry"))?;
    let load = status.load.unwrap_or_default();
    let security = status.security.clone().unwrap_or_default();
    Ok(NodeView {
        id: node_id(&entry.node)?,
        name: entry.name.clone(),
        program: status.version.clone(),
        supports_version: entry.supports_version,
        state: NodeState::from(entry.state()),
        alive: status.alive,
        unreachable_seconds: status.silence_ms / 1000,
        zone: entry.zone.clone(),
        host: entry.host.clone(),
        leaders: load.leaders,
        replicas: load.replicas,
        entries_behind: status.entries_behind,
        has_meta_replica: status.has_meta_replica,
        disk_used: load.disk_used_bytes,
        disk_total: load.disk_total_bytes,
        disk_room: load.disk_room(),
        disk_failing: status.damage.as_ref().is_some_and(|damage| damage.is_disk_failing),
        certificate_expires: seconds(security.certificate_expires_ms),
        peers_checksum: security.peers_checksum,
        requires_security: security.mode == "required",
    })
}

fn setting_view(set: v1::ClusterSetting) -> (String, SettingView) {
    let changed_at = seconds(set.at_ms);
    (set.name, SettingView { value: set.value, declared_in: set.declared_in, changed_at })
}

fn seconds(milliseconds: u64) -> i64 {
    i64::try_from(milliseconds / 1000).unwrap_or(i64::MAX)
}

/// The part of a table's entry that the operator needs.
pub fn table_view(entry: v1::TableEntry) -> TableView {
    let options = v1::TableOptions::of(&entry);
    let settings = entry.settings.unwrap_or_default();
    TableView {
        id: entry.table,
        name: entry.name,
        replicas: entry.replicas,
        partitions: entry.partitions,
        target_partitions: entry.wanted_partitions,
        buckets: entry.buckets,
        options,
        indexes: settings.indexes.into_iter().map(Into::into).collect(),
        min_partitions: entry.min_partitions,
        max_partitions: entry.max_partitions,
        owner: entry.owner,
    }
}

fn order(order: Option<&v1::Move>) -> Result<Move, Error> {
    let order = order.ok_or_else(|| unreadable("a move without details"))?;
    Move::try_from(order).map_err(|error| unreadable(&error.to_string()))
}

fn node_id(bytes: &[u8]) -> Result<NodeId, Error> {
    NodeId::from_bytes(bytes).ok_or_else(|| unreadable("a node id that is not a UUID"))
}

pub(super) fn cluster_id(bytes: &[u8]) -> Result<ClusterId, Error> {
    ClusterId::from_bytes(bytes).ok_or_else(|| unreadable("a cluster id that is not a UUID"))
}

/// The error for a response that this operator does not understand.
fn unreadable(what: &str) -> Error {
    Error::Internal(
        format!("the node returned {what}: the versions of node and operator are incompatible").into(),
    )
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use uuid::Uuid;

    use super::*;
    use crate::fixtures::{FakeAdmin, address};

    /// One node with more partitions than a response lists, and optionally another node with a
    /// replica of the last one.
    #[tokio::test]
    async fn any_number_of_single_replicas_is_allowed_to_become_unavailable() {
        let ip = address();
        let node = NodeId(Uuid::from_u128(1));
        let other = NodeId(Uuid::from_u128(2));
        let replica =
            |node| v1::ReplicaEntry { node: convert::node_bytes(node), ..v1::ReplicaEntry::default() };
        let partition = |number, replicas| v1::PartitionStatus {
            entry: Some(v1::PartitionEntry { partition: number, replicas, ..v1::PartitionEntry::default() }),
            ..v1::PartitionStatus::default()
        };
        let entry = v1::NodeEntry { node: convert::node_bytes(node), ..v1::NodeEntry::default() };
        let admin = FakeAdmin::default();
        {
            let mut script = admin.script.lock();
            script.status.nodes = vec![v1::NodeStatus {
                entry: Some(entry),
                has_meta_replica: true,
                ..v1::NodeStatus::default()
            }];
            script.can_restart = v1::CanRestartResponse {
                can_restart: false,
                blocking: (0..32).collect(),
                reason: "no".to_owned(),
            };
            script.partitions = (1..=40).map(|number| partition(number, vec![replica(node)])).collect();
        }
        admin.serve(SocketAddr::from((ip, 7400))).await;
        let connection =
            Connection::new(ClusterId(Uuid::from_u128(1)), vec![format!("{ip}:7400")], None).unwrap();
        let no = Verdict::No("no".to_owned());
        assert_eq!(connection.can_restart(node, true).await.unwrap(), Verdict::Yes);
        assert_eq!(connection.can_restart(node, false).await.unwrap(), no);
        admin.script.lock().partitions.push(partition(41, vec![replica(node), replica(other)]));
        assert_eq!(
            connection.can_restart(node, true).await.unwrap(),
            Verdict::Yes,
            "it would be listed first"
        );
        admin.script.lock().can_restart.blocking.insert(0, 41);
        assert_eq!(connection.can_restart(node, true).await.unwrap(), no);
    }

    #[tokio::test]
    async fn a_member_is_found_although_the_first_addresses_do_not_respond() {
        let ip = address();
        let cluster = ClusterId(Uuid::from_u128(1));
        let admin = FakeAdmin::default();
        admin.script.lock().status.cluster = cluster.to_bytes().to_vec().into();
        admin.serve(SocketAddr::from((ip, 7400))).await;
        // There are no listeners on the other ports.
        let ports = (7401..=7408).chain([7400]);
        let endpoints: Vec<String> = ports.map(|port| format!("{ip}:{port}")).collect();
        let connection = Connection::new(cluster, endpoints.clone(), None).unwrap();
        let another = Connection::new(ClusterId(Uuid::from_u128(2)), endpoints, None).unwrap();
        let (found, refused) = tokio::join!(connection.member(), another.member());
        assert!(found.is_ok(), "{found:?}");
        assert!(matches!(refused, Err(Error::WrongCluster(_))), "{refused:?}");
    }

    #[tokio::test]
    async fn an_order_is_not_sent_to_a_pod_that_has_not_joined() {
        let ip = address();
        let cluster = ClusterId(Uuid::from_u128(1));
        let outsider = FakeAdmin::default();
        let member = FakeAdmin::default();
        member.script.lock().status.cluster = cluster.to_bytes().to_vec().into();
        outsider.serve(SocketAddr::from((ip, 7400))).await;
        member.serve(SocketAddr::from((ip, 7401))).await;
        let endpoints = vec![format!("{ip}:7400"), format!("{ip}:7401")];
        let connection = Connection::new(cluster, endpoints, None).unwrap();
        let settings = BTreeMap::from([("rebalance".to_owned(), "manual".to_owned())]);
        for _ in 0..10 {
            connection.declare_settings("shop/kv", &settings).await.unwrap();
        }
        assert!(outsider.script.lock().settings.is_empty());
        assert_eq!(member.script.lock().settings.len(), 1);
    }

    #[test]
    fn the_error_of_a_store_is_the_same_in_each_attempt() {
        for (message, stable) in [
            ("GET /b in 441.9839ms, after 3 retries", "GET /b after 3 retries"),
            ("GET /b in 1.2s - <Code>NoSuchBucket</Code><RequestId>1Z", "GET /b - <Code>NoSuchBucket</Code>"),
            ("the key is not in this folder", "the key is not in this folder"),
        ] {
            assert_eq!(without_request_details(message), stable);
        }
    }
}
