//! Joining a cluster, and the registration of a node's addresses at each start.

use std::time::Duration;

use internal::{RegisterRequest, RegisterResponse};
use peer_network::rpc;
use peer_network::transport::PROTOCOL_VERSION;
use placement::{ClusterId, NodeId};
use proto::failure;
use proto::v1::admin_client::AdminClient;
use proto::v1::error_detail::Detail;
use proto::v1::{Failure, MapRequest, NodeEntry, Reason, WrongCluster};
use runtime::observability::causes::with_causes;
use runtime::seams::{clock, random};
use tokio::time::Instant;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A cluster, as seen by a node that does not belong to it yet.
#[derive(Debug, Clone)]
pub struct ClusterInfo {
    pub cluster: ClusterId,
    /// The peer addresses of its nodes.
    pub peers: Vec<String>,
}

/// Asks a node for its cluster and the other nodes of the cluster. Its gRPC port and its peer port both
/// have the service `Admin`.
pub async fn discover(address: &str) -> Result<ClusterInfo, Failure> {
    let unreachable = |why: String| {
        // Nothing has changed yet, and a node that is starting will respond soon.
        Failure::new(
            Reason::NodeUnreachable,
            format!(
                "no node responds at {address} ({why}): check that the node is running and that this is its gRPC address (port 7400), or its peer address (port 7401) if the cluster requires TLS"
            ),
        )
    };
    let channel =
        rpc::connect(address, CONNECT_TIMEOUT).await.map_err(|error| unreachable(with_causes(&error)))?;
    let mut client =
        AdminClient::new(channel).max_decoding_message_size(state_machine::sizes::MAX_MESSAGE_BYTES);
    let mut maps = client
        .map(MapRequest { watch: false })
        .await
        .map_err(|status| match status.code() {
            tonic::Code::Unauthenticated => failure::rejected(format!(
                "the cluster at {address} requires security: join through a peer address (port 7401)"
            )),
            _ => failure_of(&status, Reason::NodeUnreachable),
        })?
        .into_inner();
    let first = maps.message().await.map_err(|status| failure_of(&status, Reason::NodeUnreachable))?;
    let map = first.ok_or_else(|| unreachable("it sent no map".to_owned()))?;
    let cluster =
        ClusterId::from_bytes(&map.cluster).ok_or_else(|| failure::rejected(not_in_a_cluster(address)))?;
    let peers = map.nodes.into_iter().filter_map(|node| node.addresses).map(|addresses| addresses.peer);
    Ok(ClusterInfo { cluster, peers: peers.collect() })
}

fn not_in_a_cluster(address: &str) -> String {
    format!(
        "the node at {address} does not belong to a cluster: create one there with `trilith cluster init`"
    )
}

/// The request that registers a node, or updates its addresses.
pub fn registration(entry: NodeEntry, cluster: ClusterId) -> RegisterRequest {
    RegisterRequest {
        node: Some(entry),
        cluster: cluster.to_bytes().to_vec().into(),
        protocol_version: PROTOCOL_VERSION.into(),
        ..RegisterRequest::default()
    }
}

/// Registers a node with the metadata leader, which is found through the peer addresses.
pub async fn register(
    request: &RegisterRequest,
    peers: &[String],
    deadline: Instant,
) -> Result<RegisterResponse, Failure> {
    let own = request
        .node
        .as_ref()
        .and_then(|entry| entry.addresses.as_ref())
        .map(|addresses| addresses.peer.as_str());
    let mut likely: Option<String> = None;
    let mut turn = 0;
    let mut last = "no other node is known".to_owned();
    loop {
        let left = deadline.saturating_duration_since(clock::now());
        if left.is_zero() {
            return Err(Failure::new(
                Reason::Incomplete,
                format!("the metadata leader did not respond in time: {last}"),
            ));
        }
        let address = likely.take().or_else(|| peers.get(turn % peers.len().max(1)).cloned());
        let Some(address) = address else { return Err(Failure::new(Reason::NodeUnreachable, last)) };
        match register_at(&address, request.clone(), left.min(Duration::from_secs(3))).await {
            Ok(response) if response.not_leader => {
                last = format!("{address} is not the metadata leader");
                likely = Some(response.meta_leader_address).filter(|address| !address.is_empty());
                turn += usize::from(likely.is_none());
            }
            Ok(response) => return Ok(response),
            // The map may still list a former owner of this node's address. The node then asks
            // itself.
            Err(error)
                if error.is_transient()
                    || error.reason() == Reason::Incomplete
                    || own == Some(address.as_str()) =>
            {
                last = error.message;
                turn += 1;
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(Duration::from_millis(random::between(50, 150))).await;
    }
}

async fn register_at(
    address: &str,
    request: RegisterRequest,
    timeout: Duration,
) -> Result<RegisterResponse, Failure> {
    let channel = rpc::connect(address, CONNECT_TIMEOUT).await.map_err(|error| {
        Failure::new(Reason::NodeUnreachable, format!("{address}: {}", with_causes(&error)))
    })?;
    let mut request = tonic::Request::new(request);
    request.set_timeout(timeout);
    let answer = rpc::client(channel)
        .register(request)
        .await
        .map_err(|status| failure_of(&status, Reason::Incomplete))?;
    Ok(answer.into_inner())
}

/// The failure that the other node has sent. An error of the connection gets the reason `otherwise`.
fn failure_of(status: &tonic::Status, otherwise: Reason) -> Failure {
    let failure = Failure::from_status(status);
    if failure.reason() == Reason::Unspecified { Failure::new(otherwise, failure.message) } else { failure }
}

/// The error for a node that belongs to another cluster.
pub fn wrong_cluster(expected: ClusterId, actual: ClusterId, node: Option<NodeId>) -> Failure {
    let who = node.map_or_else(|| "the node".to_owned(), |node| format!("node {node}"));
    let message = format!(
        "{who} belongs to cluster {actual}, not to {expected}: use an empty data folder, or the address of the right cluster"
    );
    let detail = WrongCluster {
        expected: expected.to_bytes().to_vec().into(),
        actual: actual.to_bytes().to_vec().into(),
    };
    Failure::new(Reason::WrongCluster, message).with_detail(Detail::WrongCluster(detail))
}
