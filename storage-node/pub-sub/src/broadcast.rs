//! Sends published messages to all nodes. The link to each node has its own connection, so messages delay
//! neither Raft nor reports. It has one batch in flight, which keeps the order.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use control::node_calls::NodeCall as _;
use internal::peer_client::PeerClient;
use internal::{DeliverMessagesRequest, DeliverMessagesResponse, MetaCallRequest, PublishedMessage};
use meta::MapCache;
use parking_lot::Mutex;
use placement::convert::node_bytes;
use placement::{NodeId, NodeState};
use prost::Message as _;
use router::Router;
use runtime::admission::pacer::StepCount;
use runtime::seams::random;
use runtime::seams::tasks::Tasks;
use tokio::sync::{Notify, oneshot};
use tonic::transport::Channel;

use super::Channels;
use super::send_queue::SendQueue;

/// The timeout for a batch. A large one gets it again for each [`BYTES_PER_TIMEOUT`].
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
const BYTES_PER_TIMEOUT: usize = 2 << 20;
/// The delay after a failed batch.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Publishes messages in the whole cluster.
pub struct Broadcast {
    node: NodeId,
    channels: Arc<Channels>,
    router: Arc<Router>,
    /// A link starts with the first message, so a cluster without messages has no costs.
    links: Mutex<HashMap<NodeId, Arc<Link>>>,
    tasks: Tasks,
}

/// The way of messages to one other node.
struct Link {
    node: NodeId,
    router: Arc<Router>,
    send_queue: Mutex<SendQueue>,
    has_messages: Notify,
}

impl Broadcast {
    pub fn new(node: NodeId, channels: Arc<Channels>, router: Arc<Router>) -> Self {
        Self { node, channels, router, links: Mutex::default(), tasks: Tasks::default() }
    }

    /// Publishes a message, without a check of rights. Returns the number of its receivers on the nodes that
    /// respond in time.
    pub async fn publish(&self, message: PublishedMessage) -> u64 {
        self.channels.admit(&message).await;
        self.channels.published.inc();
        let responses = self.enqueue(&message);
        let mut steps = StepCount::default();
        let mut receivers = self.channels.deliver(&message, &mut steps);
        steps.charge().await;
        for response in responses {
            receivers += response.await.unwrap_or(0);
        }
        receivers
    }

    /// Ends all links.
    pub async fn stop(&self) {
        self.tasks.stop().await;
    }

    fn enqueue(&self, message: &PublishedMessage) -> Vec<oneshot::Receiver<u64>> {
        let mut links = self.links.lock();
        // It is read under the lock, so that an older map cannot drop the link to a new node.
        let map = self.router.map();
        links.retain(|node, _| is_member(&map, *node));
        let mut responses = Vec::new();
        for node in map.map().nodes.keys().copied() {
            if node == self.node || !is_member(&map, node) {
                continue;
            }
            let link = links.entry(node).or_insert_with(|| self.start_link(node));
            let is_responsive = !self.router.peers().liveness().is_unresponsive(node, BATCH_TIMEOUT);
            responses.extend(link.send_queue.lock().push(message.clone(), is_responsive));
            link.has_messages.notify_one();
        }
        responses
    }

    fn start_link(&self, node: NodeId) -> Arc<Link> {
        let router = Arc::clone(&self.router);
        let link = Arc::new(Link { node, router, send_queue: Mutex::default(), has_messages: Notify::new() });
        self.tasks.spawn_finite("published messages", Arc::clone(&link).run());
        link
    }
}

impl Link {
    /// Sends batches until the node is removed from the cluster.
    async fn run(self: Arc<Self>) {
        let mut map = self.router.watch_map();
        let node = self.node;
        let removed = async move { map.wait_for(|map| !is_member(map, node)).await.is_ok() };
        tokio::select! {
            biased;
            _ = removed => {}
            () = self.send_batches() => {}
        }
        // No publisher may wait for this link any more.
        self.send_queue.lock().fail(DeliverMessagesRequest::default());
    }

    async fn send_batches(&self) {
        let link = random::next_u64();
        let mut sequence = 0;
        let mut client = None;
        loop {
            let next = self.send_queue.lock().next_batch();
            let Some((batch, waiters)) = next else {
                self.has_messages.notified().await;
                continue;
            };
            sequence += 1;
            let batch = DeliverMessagesRequest { node: node_bytes(self.node), link, sequence, ..batch };
            let timeout = BATCH_TIMEOUT * (1 + batch.encoded_len() / BYTES_PER_TIMEOUT) as u32;
            let response = tokio::time::timeout(timeout, self.send(&mut client, &batch)).await;
            if let Ok(Some(response)) = response {
                self.send_queue.lock().confirm();
                for (waiter, receivers) in waiters.into_iter().zip(response.receivers) {
                    // The publisher may have been disconnected.
                    let _ = waiter.map(|waiter| waiter.send(receivers));
                }
            } else {
                self.send_queue.lock().fail(batch);
                drop(waiters);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Sends a batch. The connection is kept only after a success. An old one may have broken while it was
    /// idle, so the batch is then repeated on a new one.
    async fn send(
        &self,
        kept: &mut Option<PeerClient<Channel>>,
        batch: &DeliverMessagesRequest,
    ) -> Option<DeliverMessagesResponse> {
        let request = MetaCallRequest {
            cluster: self.router.cluster().to_bytes().to_vec().into(),
            method: DeliverMessagesRequest::NAME.to_owned(),
            request: batch.encode_to_vec().into(),
        };
        loop {
            let (mut client, is_new) = match kept.take() {
                Some(client) => (client, false),
                None => (self.router.peers().dial(self.node).await?, true),
            };
            match client.meta_call(request.clone()).await.map(tonic::Response::into_inner) {
                Ok(response) if response.failure.is_none() => {
                    *kept = Some(client);
                    return DeliverMessagesResponse::decode(response.response).ok();
                }
                _ if is_new => return None,
                _ => {}
            }
        }
    }
}

fn is_member(map: &MapCache, node: NodeId) -> bool {
    map.map().nodes.get(&node).is_some_and(|node| node.state != NodeState::Removed)
}
