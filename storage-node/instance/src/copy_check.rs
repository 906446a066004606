//! The check that keeps a copy of a data folder out of the cluster of the original.
//!
//! A copy has the node id of the original, but lacks its later votes and log entries. The cluster would take it
//! for the original, and lose acknowledged writes. So the check comes before the databases are opened.

use std::time::Duration;

use control::identity::{DataFolder, FolderError};
use futures::future::join_all;
use internal::PingNodeRequest;
use peer_network::rpc;
use placement::convert;

/// The timeout of the ping that another node sends on request.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout of the whole check. A start waits this long for a node that is lost, or that starts too.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How a node detects that its data folder is a copy.
pub enum CopyCheck {
    /// The folder records the namespace and the name of its pod. This also works while the original is down.
    Pod(String),
    /// Another node pings the id of this one. This process does not serve yet, so only the original can respond.
    Ping,
}

impl CopyCheck {
    pub(crate) async fn run(&self, folder: &DataFolder) -> Result<(), FolderError> {
        match self {
            Self::Pod(pod) => folder.bind_to_pod(pod),
            Self::Ping => ping_own_id(folder).await,
        }
    }
}

/// All nodes are asked, because some may have lost contact with the original.
async fn ping_own_id(folder: &DataFolder) -> Result<(), FolderError> {
    let Some(identity) = folder.identity()? else { return Ok(()) };
    let Some(cluster) = identity.cluster else { return Ok(()) };
    let request = PingNodeRequest {
        cluster: cluster.to_bytes().to_vec().into(),
        node: convert::node_bytes(identity.node),
    };
    let calls = identity.known_nodes.iter().map(|known| ping_from(&known.peer, request.clone()));
    let results = join_all(calls.map(|call| tokio::time::timeout(CHECK_TIMEOUT, call))).await;
    match results.into_iter().find_map(|result| result.ok().flatten()) {
        Some(original) => Err(FolderError::Copy { path: folder.path().to_owned(), original }),
        None => Ok(()),
    }
}

/// Returns the address at which the node has responded to the peer.
async fn ping_from(peer: &str, request: PingNodeRequest) -> Option<String> {
    let channel = rpc::connect(peer, CHECK_TIMEOUT).await.ok()?;
    let response = rpc::client(channel).ping_node(request).await.ok()?;
    Some(response.into_inner().address).filter(|address| !address.is_empty())
}
