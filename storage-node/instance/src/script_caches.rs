//! Requests to the script caches of the other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use control::meta_client::MetaClient;
use control::node_calls::NodeCall;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use internal::{FindScriptRequest, FlushScriptsRequest};
use meta::MapCache;
use peer_network::peers::Peers;
use placement::{NodeId, NodeState};
use prost::Message as _;
use router::scripts::OtherCaches;
use tokio::sync::watch;

/// The timeout for the response of a node.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct ScriptCaches {
    /// This node.
    pub node: NodeId,
    pub map: watch::Receiver<Arc<MapCache>>,
    pub peers: Arc<Peers>,
    pub meta_client: Arc<MetaClient>,
}

impl ScriptCaches {
    /// The other nodes, except those that have stopped responding: they would delay each request.
    fn responsive_nodes(&self) -> Vec<NodeId> {
        let map = Arc::clone(&self.map.borrow());
        let members = map.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        let others = members.map(|node| node.id).filter(|node| *node != self.node);
        others.filter(|node| !self.peers.liveness().is_unresponsive(*node, NODE_TIMEOUT)).collect()
    }

    /// Sends a request to all of them at once.
    fn ask_all<C: NodeCall + 'static>(
        &self,
        request: &C,
    ) -> FuturesUnordered<BoxFuture<'_, Option<C::Response>>> {
        let name = C::NAME;
        let request = Bytes::from(request.encode_to_vec());
        let calls = FuturesUnordered::<BoxFuture<'_, Option<C::Response>>>::new();
        for node in self.responsive_nodes() {
            let request = request.clone();
            calls.push(Box::pin(async move {
                let address = self.meta_client.peer_address(node)?;
                let call = self.meta_client.call_at(&address, name, request, NODE_TIMEOUT);
                C::Response::decode(tokio::time::timeout(NODE_TIMEOUT, call).await.ok()?.ok()?.response).ok()
            }));
        }
        calls
    }
}

impl OtherCaches for ScriptCaches {
    fn find(&self, user: &str, digest: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        let mut responses = self.ask_all(&FindScriptRequest { digest, user: user.to_owned() });
        Box::pin(async move {
            while let Some(response) = responses.next().await {
                if let Some(source) = response.and_then(|response| response.source) {
                    return Some(source);
                }
            }
            None
        })
    }

    fn flush(&self, user: &str) -> BoxFuture<'_, ()> {
        let mut responses = self.ask_all(&FlushScriptsRequest { user: user.to_owned() });
        Box::pin(async move { while responses.next().await.is_some() {} })
    }
}
