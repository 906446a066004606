//! Queries of a cluster: through the client, as applications send them, or to a single node.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use internal::peer_client::PeerClient;
use internal::{GroupReport, GroupStatusRequest};
use placement::{BucketCount, NodeId, TableName};
use proto::v1::admin_client::AdminClient;
use proto::v1::kv_client::KvClient;
use proto::v1::{
    DrainNodeRequest, MapRequest, NodeEntry, NodeState, ScrubRequest, ScrubStatus, StatusRequest,
    StatusResponse,
};
use rustix::process::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use trilith_client::{Client, Options};

use super::Cluster;
use crate::curl::curl;
use crate::{limit, until};

/// The largest response that a client accepts from a node.
const MAX_MESSAGE_BYTES: usize = 20 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a single query of a node may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the scrub of a gibibyte may take.
const MAX_SCRUB_TIME: Duration = Duration::from_secs(600);

impl Cluster {
    /// The number of nodes, including stopped ones.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The nodes that run and are not paused.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter(|(_, node)| node.process.is_some() && !node.paused).map(|(at, _)| at)
    }

    /// The address of a node for applications (gRPC).
    pub fn endpoint(&self, node: usize) -> anyhow::Result<String> {
        Ok(self.node(node)?.addresses.grpc.to_string())
    }

    /// The address of a node for other nodes.
    pub fn peer_endpoint(&self, node: usize) -> anyhow::Result<String> {
        Ok(self.node(node)?.addresses.peer.to_string())
    }

    /// The HTTP address of a node.
    pub fn http_address(&self, node: usize) -> anyhow::Result<SocketAddr> {
        Ok(self.node(node)?.addresses.http)
    }

    /// The address of a node's Redis listener, which forwards commands to the leader.
    pub fn redis_address(&self, node: usize) -> anyhow::Result<SocketAddr> {
        Ok(self.node(node)?.addresses.redis)
    }

    /// The address of a node's Redis Cluster listener, which redirects clients to the leader.
    pub fn redis_cluster_address(&self, node: usize) -> anyhow::Result<SocketAddr> {
        Ok(self.node(node)?.addresses.redis_cluster)
    }

    /// Drains a node, given by name or id, and returns once it holds no replica and no leader.
    pub async fn drain(&self, node: &str) -> anyhow::Result<()> {
        let admin = self.client()?.admin();
        until("the node is drained", async || {
            let response = admin
                .drain_node(DrainNodeRequest { node: node.to_owned() })
                .await?
                .status
                .unwrap_or_default();
            let state = response.node.as_ref().map_or(NodeState::Serving, NodeEntry::state);
            ensure!(
                state == NodeState::Drained && response.replicas_left == 0 && response.leaders_left == 0,
                "it is {state:?} with {} replicas",
                response.replicas_left
            );
            Ok(())
        })
        .await
    }

    /// The process id of a running node.
    pub fn process_id(&self, node: usize) -> anyhow::Result<Pid> {
        self.node(node)?.process.as_ref().context("the node is not running")?.id()
    }

    /// The address of a node's text-lines listener.
    pub fn text_address(&self, node: usize) -> anyhow::Result<SocketAddr> {
        Ok(self.node(node)?.addresses.text)
    }

    /// The resident memory of a running node, in bytes.
    pub fn memory_of(&self, node: usize) -> anyhow::Result<u64> {
        self.node(node)?.process.as_ref().context("the node is not running")?.memory_bytes()
    }

    /// The processor time that a running node has used since its start.
    pub fn processor_time_of(&self, node: usize) -> anyhow::Result<Duration> {
        self.node(node)?.process.as_ref().context("the node is not running")?.processor_time()
    }

    /// The value of a node's metric, given with its labels.
    pub async fn metric(&self, node: usize, name: &str) -> anyhow::Result<u64> {
        let page = curl(&[&format!("http://{}/metrics", self.http_address(node)?)]).await?.text();
        let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.with_context(|| format!("{name} does not exist"))?.parse().context("it is not a number")
    }

    /// The gRPC endpoints of all nodes, separated by commas, as the command line accepts them.
    pub fn endpoints(&self) -> String {
        let all: Vec<_> = self.nodes.iter().map(|node| node.addresses.grpc.to_string()).collect();
        all.join(",")
    }

    /// A client with default options.
    pub fn client(&self) -> anyhow::Result<Client> {
        self.client_with(Options::default())
    }

    /// A client with these options.
    pub fn client_with(&self, options: Options) -> anyhow::Result<Client> {
        let endpoints = self.nodes.iter().map(|node| node.addresses.grpc.to_string()).collect();
        Ok(Client::connect_lazy(endpoints, options)?)
    }

    /// A gRPC client for the data API of this node alone.
    pub fn kv_at(&self, node: usize) -> anyhow::Result<KvClient<Channel>> {
        let client = KvClient::new(channel(&http(&self.endpoint(node)?))?);
        Ok(client
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(4 * MAX_MESSAGE_BYTES))
    }

    /// A gRPC client for the admin API of this node alone. It uses the admin socket if anonymous
    /// clients have no rights.
    pub fn admin_at(&self, node: usize) -> anyhow::Result<AdminClient<Channel>> {
        let endpoint =
            if self.requires_security { self.admin_socket(node)? } else { http(&self.endpoint(node)?) };
        Ok(AdminClient::new(channel(&endpoint)?))
    }

    /// A gRPC client for the peer API of this node alone.
    pub fn peer_at(&self, node: usize) -> anyhow::Result<PeerClient<Channel>> {
        Ok(PeerClient::new(channel(&http(&self.peer_endpoint(node)?))?))
    }

    /// Checks that a node responds. A node responds before it belongs to a cluster, and also while
    /// its cluster has no leader.
    pub async fn responds(&self, node: usize) -> anyhow::Result<()> {
        let mut admin = self.admin_at(node)?;
        let response = tokio::time::timeout(REQUEST_TIMEOUT, admin.map(MapRequest { watch: false })).await;
        response.with_context(|| format!("node {node} does not respond"))??;
        Ok(())
    }

    /// The cluster status as this node reports it. Once the node is in a cluster, this needs a
    /// metadata leader.
    pub async fn status_of(&self, node: usize) -> anyhow::Result<StatusResponse> {
        let mut request = tonic::Request::new(StatusRequest::default());
        request.set_timeout(REQUEST_TIMEOUT);
        let mut admin = self.admin_at(node)?;
        let response = tokio::time::timeout(REQUEST_TIMEOUT, admin.status(request)).await;
        Ok(response.with_context(|| format!("node {node} does not respond"))??.into_inner())
    }

    /// The id of a node; `None` before it belongs to a cluster.
    pub async fn id_of(&self, node: usize) -> anyhow::Result<Option<NodeId>> {
        Ok(NodeId::from_bytes(&self.status_of(node).await?.this_node))
    }

    /// The state of a Raft group on this node's replica; `None` if the node holds none.
    pub async fn group_at(&self, node: usize, group: u64) -> anyhow::Result<Option<GroupReport>> {
        let mut peer = self.peer_at(node)?;
        let mut request = tonic::Request::new(GroupStatusRequest { group });
        request.set_timeout(REQUEST_TIMEOUT);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, peer.group_status(request)).await;
        let response = response.with_context(|| format!("node {node} does not respond"))??.into_inner();
        Ok(response.group.filter(|_| !response.absent))
    }

    /// Waits until every running node has a table in its partition map. A node answers from its own
    /// copy of the map, which can be older than that of the node that created the table.
    pub async fn await_table(&self, table: &str) -> anyhow::Result<()> {
        let client = self.client()?;
        until("all nodes know the table", async || {
            for node in self.running() {
                let map = client.admin_at(&self.endpoint(node)?).map().await?;
                ensure!(map.tables.iter().any(|entry| entry.name == table), "node {node} has no {table}");
            }
            Ok(())
        })
        .await
    }

    /// The partitions of a table, from the partition map.
    pub async fn partitions(&self, table: &str) -> anyhow::Result<Vec<u64>> {
        let map = self.client()?.admin().map().await?;
        let table = map.tables.iter().find(|entry| entry.name == table).context("there is no such table")?;
        let of_it = map.partitions.iter().filter(|partition| partition.table == table.table);
        Ok(of_it.map(|partition| partition.partition).collect())
    }

    /// The partition that owns a key.
    pub async fn partition_of(&self, table: &str, key: &[u8]) -> anyhow::Result<u64> {
        let name = TableName::parse(table)?;
        let map = self.client()?.admin().map().await?;
        let table = map.tables.iter().find(|entry| entry.name == name.as_str()).context("no such table")?;
        let bucket = u32::from(BucketCount::new(table.buckets)?.bucket_of_key(key).0);
        let owner = map.partitions.iter().find(|partition| {
            partition.table == table.table
                && (partition.first_bucket..=partition.last_bucket).contains(&bucket)
        });
        Ok(owner.context("no partition owns the key")?.partition)
    }

    /// The leader of a partition, as the running replicas report it. If several claim leadership,
    /// the one with the highest term is returned. Waits until there is one.
    pub async fn leader_of(&self, partition: u64) -> anyhow::Result<usize> {
        let what = format!("partition {partition} has a leader");
        until(&what, async || {
            let mut leaders = Vec::new();
            for node in self.running() {
                if let Ok(Some(group)) = self.group_at(node, partition).await
                    && group.is_leader
                {
                    leaders.push((group.term, node));
                }
            }
            leaders.into_iter().max().map(|(_, node)| node).context("no running replica is the leader")
        })
        .await
    }

    /// Waits until every running node is ready and sees all others, and every partition has a
    /// leader and all its replicas.
    pub async fn await_healthy(&self) -> anyhow::Result<()> {
        self.await_health(self.running().count()).await
    }

    /// The same while only `alive` nodes are reachable.
    pub async fn await_health(&self, alive: usize) -> anyhow::Result<()> {
        let healthy = until("the cluster is healthy", async || {
            for node in self.running() {
                let status = self.status_of(node).await?;
                let reachable = status.nodes.iter().filter(|node| node.alive).count();
                // Replicas on unreachable nodes are missing too.
                let replicated = reachable < status.nodes.len() || status.partitions_under_replicated == 0;
                ensure!(
                    reachable == alive
                        && !status.meta_leader.is_empty()
                        && status.partitions_without_leader == 0
                        && replicated,
                    "node {node} sees {reachable} nodes: {}",
                    status.summary
                );
                self.check_ready(node).await?;
            }
            Ok(())
        });
        healthy.await
    }

    /// Waits until all nodes of a cluster of three know that they vote in the meta group. Until then, the first node
    /// is its majority.
    pub async fn await_meta_voters(&self) -> anyhow::Result<()> {
        until("the meta group has three voters", async || {
            for node in self.running() {
                let group =
                    self.group_at(node, placement::PartitionId::META.0).await?.context("no replica")?;
                ensure!(group.voters.len() == 3 && !group.joint, "{group:?}");
            }
            Ok(())
        })
        .await
    }

    /// Runs a scrub to its end.
    pub async fn scrub(&self) -> anyhow::Result<ScrubStatus> {
        self.start_scrub().await?;
        self.await_scrub().await
    }

    pub async fn start_scrub(&self) -> anyhow::Result<()> {
        self.client()?.admin().scrub(ScrubRequest { start: true, force: false }).await?;
        Ok(())
    }

    /// Waits until the scrub has ended.
    pub async fn await_scrub(&self) -> anyhow::Result<ScrubStatus> {
        let admin = self.client()?.admin();
        limit::until("the scrub ends", MAX_SCRUB_TIME, async || {
            let status = admin.scrub(ScrubRequest::default()).await?.status;
            status.filter(|status| status.ended_ms > 0).context("it is running")
        })
        .await
    }

    /// Checks that a node is ready.
    pub async fn check_ready(&self, node: usize) -> anyhow::Result<()> {
        check_ready(self.http_address(node)?).await.with_context(|| format!("node {node}"))
    }
}

/// Checks that `/readyz` of the node with this HTTP address returns 200, as a Kubernetes readiness
/// probe does.
pub async fn check_ready(address: SocketAddr) -> anyhow::Result<()> {
    let request = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        anyhow::Ok(response)
    };
    let response =
        tokio::time::timeout(REQUEST_TIMEOUT, request).await.context("/readyz does not respond")??;
    ensure!(response.starts_with("HTTP/1.1 200"), "the node is not ready: {response}");
    Ok(())
}

fn http(address: &str) -> String {
    format!("http://{address}")
}

/// A channel to `http://ADDRESS` or `unix:PATH`.
pub fn channel(endpoint: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(endpoint.to_owned())?;
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true).connect_lazy())
}
