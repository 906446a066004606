//! The connections to all clusters. Each one watches the partition map of its cluster, which also
//! names unreachable nodes. A change triggers a reconcile, so that the operator does not have to
//! poll.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use placement::{ClusterId, NodeId};
use proto::v1::MapResponse;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use trilith_client::Error;

use super::connection::Connection;
use super::peer_tls::PeerTls;

/// The delay before a closed stream is opened again.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// A stream without a message for this long counts as broken. Nodes send one every 5 seconds.
const STREAM_TIMEOUT: Duration = Duration::from_secs(15);

/// The namespace and name of a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamespacedName {
    pub namespace: String,
    pub name: String,
}

/// The connections to all clusters. Clones share them.
#[derive(Debug, Clone)]
pub struct Connections {
    open: Arc<Mutex<BTreeMap<NamespacedName, OpenConnection>>>,
    changed: mpsc::Sender<NamespacedName>,
}

#[derive(Debug)]
struct OpenConnection {
    connection: Connection,
    /// Nodes that are known to be removed. Tombstones are permanent, so one check is enough.
    removed: BTreeSet<NodeId>,
    watcher: Option<JoinHandle<()>>,
}

impl Connections {
    /// Creates an empty set of connections. The receiver gets the name of each changed cluster. If
    /// the channel is full, the name is dropped.
    pub fn new() -> (Self, mpsc::Receiver<NamespacedName>) {
        let (changed, receiver) = mpsc::channel(1024);
        (Self { open: Arc::default(), changed }, receiver)
    }

    /// The connection to the cluster with this id at these addresses.
    pub fn connect(
        &self,
        key: &NamespacedName,
        cluster: ClusterId,
        endpoints: Vec<String>,
        tls: Option<PeerTls>,
    ) -> Result<Connection, Error> {
        let mut open = self.open.lock();
        let same = |known: &&OpenConnection| known.connection.matches(cluster, &endpoints, tls.as_ref());
        if let Some(known) = open.get(key).filter(same) {
            return Ok(known.connection.clone());
        }
        let connection = Connection::new(cluster, endpoints, tls)?;
        let before = open.remove(key);
        let (removed, watched) = before.map_or_else(Default::default, |mut before| {
            (std::mem::take(&mut before.removed), before.watcher.is_some())
        });
        let watcher = watched.then(|| self.spawn(key, &connection));
        open.insert(key.clone(), OpenConnection { connection: connection.clone(), removed, watcher });
        Ok(connection)
    }

    /// The open connection to a cluster.
    pub fn get(&self, key: &NamespacedName) -> Option<Connection> {
        self.open.lock().get(key).map(|open| open.connection.clone())
    }

    /// Watches the partition map of an existing cluster, unless it is already watched.
    pub fn watch(&self, key: &NamespacedName) {
        if let Some(open) = self.open.lock().get_mut(key)
            && open.watcher.as_ref().is_none_or(JoinHandle::is_finished)
        {
            open.watcher = Some(self.spawn(key, &open.connection.clone()));
        }
    }

    /// Returns those of these nodes that were removed from the cluster.
    pub async fn removed(
        &self,
        key: &NamespacedName,
        nodes: BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, Error> {
        let known = self.open.lock().get(key).map(|open| (open.connection.clone(), open.removed.clone()));
        let Some((connection, mut removed)) = known else { return Ok(BTreeSet::new()) };
        removed.retain(|node| nodes.contains(node));
        for node in nodes {
            if !removed.contains(&node) && connection.was_removed(node).await? {
                removed.insert(node);
            }
        }
        if let Some(open) = self.open.lock().get_mut(key) {
            open.removed.extend(&removed);
        }
        Ok(removed)
    }

    /// Closes the connection to a cluster that was deleted or whose addresses may have been
    /// reassigned.
    pub fn forget(&self, key: &NamespacedName) {
        self.open.lock().remove(key);
    }

    fn spawn(&self, key: &NamespacedName, connection: &Connection) -> JoinHandle<()> {
        tokio::spawn(watch_map(key.clone(), connection.clone(), self.changed.clone()))
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        if let Some(watcher) = self.watcher.take() {
            watcher.abort();
        }
    }
}

/// Reports a cluster as changed whenever its partition map changes.
async fn watch_map(key: NamespacedName, connection: Connection, changed: mpsc::Sender<NamespacedName>) {
    let mut last = None;
    loop {
        match connection.admin().watch_map().await {
            Ok(maps) => {
                let mut maps = std::pin::pin!(maps);
                while let Ok(Some(Ok(map))) = tokio::time::timeout(STREAM_TIMEOUT, maps.next()).await {
                    let now = Some(digest(&map));
                    if last.is_some() && last != now {
                        // If the channel is full, many reconciles are already waiting.
                        let _ = changed.try_send(key.clone());
                    }
                    last = now;
                }
                // The node has failed or does not respond, which is a change too.
                let _ = changed.try_send(key.clone());
            }
            Err(error) => tracing::debug!(cluster = %key.name, %error, "cannot watch the partition map"),
        }
        if changed.is_closed() {
            return;
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// A hash of the parts of the map that concern the operator. Leaders are left out, because they
/// change by themselves.
fn digest(map: &MapResponse) -> u64 {
    let mut hasher = DefaultHasher::new();
    map.cluster.hash(&mut hasher);
    map.revision.hash(&mut hasher);
    map.unreachable_nodes.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use proto::v1::PartitionEntry;

    use super::*;

    #[test]
    fn an_unreachable_node_is_a_change_but_a_new_leader_is_not() {
        let quiet = MapResponse { partitions: vec![PartitionEntry::default()], ..MapResponse::default() };
        assert_eq!(digest(&quiet), digest(&MapResponse::default()));
        let silent = MapResponse { unreachable_nodes: vec![vec![1; 16].into()], ..MapResponse::default() };
        assert_ne!(digest(&silent), digest(&MapResponse::default()));
    }
}
