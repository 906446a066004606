//! Watches the partition map on the metadata leader, and adjusts this node's replicas to it.

use std::sync::Arc;
use std::time::Duration;

use internal::{WatchMapRequest, WatchMapResponse};
use meta::{MapCache, MetaState};
use peer_network::rpc;
use placement::{ClusterId, NodeId, PartitionId, Revision};
use raft::Groups;
use router::MapRefresh;
use runtime::seams::{fatal, random, threads};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::identity::{DataFolder, Identity};
use super::meta_client::MetaClient;

/// The watch is restarted if the metadata leader sends nothing for this long. It sends at least one
/// message per second.
const STREAM_TIMEOUT: Duration = Duration::from_secs(4);
/// How often the map is applied again while damaged state prevents that.
const DAMAGE_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps a node's map cache up to date.
pub struct MapWatcher {
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Connections to the metadata leader.
    pub meta_client: Arc<MetaClient>,
    /// This node's replicas.
    pub groups: Arc<Groups>,
    pub map: watch::Sender<Arc<MapCache>>,
    /// Requests for a refresh of the map.
    pub map_refresh: Arc<MapRefresh>,
    pub folder: Arc<DataFolder>,
    /// Cancelled when this node no longer belongs to the cluster.
    pub removed: CancellationToken,
}

/// The reason why a watch has ended.
enum WatchEnd {
    /// The metadata leader is unknown, unreachable, or no longer the leader.
    LeaderLost,
    /// A refresh of the map was requested.
    RefreshRequested,
}

impl MapWatcher {
    /// Runs until it is dropped.
    pub async fn run(self) {
        // Both run in one task, so they also end together.
        tokio::join!(self.update_replicas(), self.watch());
    }

    async fn watch(&self) {
        let mut attempt = 0;
        loop {
            let ended = if self.meta_client.is_leader() {
                self.watch_local().await
            } else {
                self.watch_remote(attempt).await
            };
            // This delay limits the load on the metadata leader, however many refreshes are
            // requested.
            let (least_ms, most_ms) = match ended {
                WatchEnd::LeaderLost => {
                    attempt += 1;
                    (20, 100)
                }
                WatchEnd::RefreshRequested => (1, 5),
            };
            tokio::time::sleep(Duration::from_millis(random::between(least_ms, most_ms))).await;
        }
    }

    /// Watches the map on this node, which is the metadata leader. Its applied state is the newest.
    async fn watch_local(&self) -> WatchEnd {
        let Some(meta) = self.groups.get(PartitionId::META) else { return WatchEnd::LeaderLost };
        let mut requests = self.map_refresh.requests();
        let requested = *requests.borrow_and_update();
        if meta.read_barrier().await.is_err() {
            return WatchEnd::LeaderLost;
        }
        let mut changes = meta.applied().meta();
        while self.meta_client.is_leader_with(&changes) {
            let state = changes.borrow_and_update().clone();
            if let Some(state) = state {
                self.apply(&map_changes(&state, self.revision(), String::new()));
                self.map_refresh.complete(requested);
            }
            tokio::select! {
                _ = tokio::time::timeout(Duration::from_secs(1), changes.changed()) => {}
                _ = requests.changed() => return WatchEnd::RefreshRequested,
            }
        }
        WatchEnd::LeaderLost
    }

    async fn watch_remote(&self, attempt: usize) -> WatchEnd {
        let mut requests = self.map_refresh.requests();
        let requested = *requests.borrow_and_update();
        let candidates = self.meta_client.candidates();
        let leader = Some(self.meta_client.leader_address()).filter(|address| !address.is_empty());
        // The known leader may be outdated, and other nodes may report it again. So every second
        // attempt uses another node.
        let index = if leader.is_some() { attempt / 2 } else { attempt };
        let other = candidates.get(index % candidates.len().max(1)).cloned();
        let Some(address) = leader.filter(|_| attempt.is_multiple_of(2)).or(other) else {
            return WatchEnd::LeaderLost;
        };
        let Ok(channel) = self.meta_client.channel(&address).await else {
            self.meta_client.forget_leader(&address);
            return WatchEnd::LeaderLost;
        };
        let request = WatchMapRequest {
            cluster: self.cluster.to_bytes().to_vec().into(),
            node: self.node.to_bytes().to_vec().into(),
            from_revision: self.revision().0,
        };
        let Ok(responses) = rpc::client(channel).watch_map(request).await else {
            self.meta_client.forget_leader(&address);
            return WatchEnd::LeaderLost;
        };
        let mut responses = responses.into_inner();
        let mut has_response = false;
        loop {
            let next = tokio::select! {
                biased;
                message = tokio::time::timeout(STREAM_TIMEOUT, responses.message()) => message,
                // The first response belongs to the refresh requests that were made before the
                // call.
                _ = requests.changed(), if has_response => return WatchEnd::RefreshRequested,
            };
            let Ok(Ok(Some(response))) = next else { break };
            if response.not_leader {
                self.meta_client.forget_leader(&address);
                self.meta_client.note_leader(&response.meta_leader_address);
                return WatchEnd::LeaderLost;
            }
            self.meta_client.note_leader(&address);
            self.apply(&response);
            self.map_refresh.complete(requested);
            has_response = true;
            if self.meta_client.is_leader() {
                return WatchEnd::LeaderLost;
            }
        }
        self.meta_client.forget_leader(&address);
        WatchEnd::LeaderLost
    }

    fn revision(&self) -> Revision {
        self.map.borrow().revision()
    }

    fn apply(&self, response: &WatchMapResponse) {
        let known = self.revision().0;
        // A response of a former leader may be outdated. Revisions only increase.
        if response.revision < known || (response.revision == known && known > 0 && !response.full) {
            return;
        }
        let current = Arc::clone(&self.map.borrow());
        match current.with_changes(response) {
            Ok(next) => {
                self.map.send_replace(Arc::new(next));
            }
            Err(error) => tracing::error!(%error, "the metadata leader sent an invalid map"),
        }
    }

    /// Creates and destroys replicas when the map changes.
    async fn update_replicas(&self) {
        let mut changes = self.map.subscribe();
        let mut recorded = None;
        loop {
            let map = changes.borrow_and_update().clone();
            if !map.map().nodes.contains_key(&self.node) {
                self.leave_if_forgotten(map.revision());
                // Such a map must not destroy replicas, and cannot create any.
                match changes.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            }
            let replicas: Vec<_> = map.replicas_on(self.node).map(|(_, replica)| replica.id).collect();
            if recorded.as_ref() != Some(&replicas) && self.record_revision(map.revision()).await {
                recorded = Some(replicas);
            }
            if let Err(error) = self.groups.apply_map(&map).await {
                if error.is_damage() {
                    tokio::time::sleep(DAMAGE_RETRY_INTERVAL).await;
                    continue;
                }
                fatal::stop("this node's replicas cannot be adjusted to the map", &error);
            }
            tokio::select! {
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = self.groups.wait_for_work() => {}
            }
        }
    }

    /// The metadata keeps removed nodes too. So if a later map lacks this node, it was set back to before the node
    /// joined.
    fn leave_if_forgotten(&self, without_this_node: Revision) {
        let Ok(Some(identity)) = self.folder.identity() else { return };
        if Revision(0) < identity.map_revision && identity.map_revision <= without_this_node {
            tracing::error!("the metadata was set back to a time before this node joined");
            self.removed.cancel();
        }
    }

    /// Returns whether the revision is stored. A full disk must not prevent that replicas are destroyed.
    async fn record_revision(&self, revision: Revision) -> bool {
        let folder = Arc::clone(&self.folder);
        let raise =
            move |identity: &mut Identity| identity.map_revision = revision.max(identity.map_revision);
        let stored = threads::blocking(move || folder.change_identity(raise)).await;
        stored.inspect_err(|error| tracing::warn!(%error, "cannot store the revision of the map")).is_ok()
    }
}

/// The response to a node that has a revision of the map.
pub fn map_changes(state: &MetaState, known: Revision, leader_address: String) -> WatchMapResponse {
    WatchMapResponse { meta_leader_address: leader_address, ..state.changes_since(known) }
}
