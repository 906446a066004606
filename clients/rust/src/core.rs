//! The state that all handles of one client share.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use proto::v1::admin_client::AdminClient;
use proto::v1::kv_client::KvClient;
use proto::v1::{MapRequest, MapResponse, NotLeader, WrongEpoch};

use crate::channels::{Channels, Connection, MAX_MESSAGE};
use crate::options::Options;
use crate::route::{Address, RouteMap};

/// How long a map refresh may delay a call.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that all handles of one client share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) options: Options,
    pub(crate) channels: Channels,
    endpoints: Vec<Address>,
    map: ArcSwap<RouteMap>,
    refreshing: tokio::sync::Mutex<()>,
}

impl Core {
    pub(crate) fn new(endpoints: Vec<Address>, options: Options) -> Self {
        Self {
            channels: Channels::new(&options),
            options,
            endpoints,
            map: ArcSwap::default(),
            refreshing: tokio::sync::Mutex::default(),
        }
    }

    /// The configured endpoints.
    pub(crate) fn endpoints(&self) -> &[Address] {
        &self.endpoints
    }

    /// The current partition map.
    pub(crate) fn map(&self) -> Arc<RouteMap> {
        self.map.load_full()
    }

    /// The leader of a key. None if it is unknown or suspected to be unreachable.
    pub(crate) fn leader_of(&self, table: &str, key: &[u8]) -> Option<Address> {
        let map = self.map.load();
        map.leader_of(table, key).filter(|address| !self.channels.is_suspect(address)).cloned()
    }

    /// Any node except `avoid`. Nodes that are suspected to be unreachable are the last choice.
    pub(crate) fn any_node(&self, avoid: Option<&Address>) -> Option<Address> {
        let map = self.map.load();
        let mut all: Vec<&Address> = map.addresses().collect();
        if all.iter().all(|address| self.channels.is_suspect(address)) {
            // There is no map yet, or the nodes' own addresses are unreachable from here, unlike the
            // configured endpoints.
            all.extend(&self.endpoints);
        }
        let reachable: Vec<&Address> = all
            .iter()
            .copied()
            .filter(|address| Some(*address) != avoid && !self.channels.is_suspect(address))
            .collect();
        let candidates = if reachable.is_empty() { all } else { reachable };
        let index = rand::random_range(0..candidates.len().max(1));
        candidates.get(index).map(|address| Address::clone(address))
    }

    /// Replaces the map, unless the new one is older or belongs to another cluster.
    pub(crate) fn learn_map(&self, map: &MapResponse) {
        let new = Arc::new(RouteMap::new(map));
        self.map.rcu(
            |current| {
                if current.may_be_replaced_by(map) { Arc::clone(&new) } else { Arc::clone(current) }
            },
        );
    }

    /// Applies a leader hint from a follower.
    pub(crate) fn learn_leader(&self, hint: &NotLeader) {
        self.map.rcu(|current| current.with_leader(hint).map_or_else(|| Arc::clone(current), Arc::new));
    }

    /// Applies partition entries that a node returned because the map was stale.
    pub(crate) fn learn_entries(&self, update: &WrongEpoch) {
        self.map.rcu(|current| current.with_entries(update).map_or_else(|| Arc::clone(current), Arc::new));
    }

    /// Fetches the map once. If a refresh is already running, waits for it instead.
    pub(crate) async fn refresh_map(&self) {
        let Ok(_guard) = self.refreshing.try_lock() else {
            drop(self.refreshing.lock().await);
            return;
        };
        let Some(Ok(channel)) = self.any_node(None).map(|address| self.channels.get(&address)) else {
            return;
        };
        let fetch = async {
            let mut maps = admin_client(channel).map(MapRequest { watch: false }).await?.into_inner();
            maps.message().await
        };
        // If this fails, the call continues with the current map.
        if let Ok(Ok(Some(map))) = tokio::time::timeout(REFRESH_TIMEOUT, fetch).await {
            self.learn_map(&map);
        }
    }
}

/// A client of the data service, with the message limits of the protocol.
pub(crate) fn kv_client(channel: Connection) -> KvClient<Connection> {
    KvClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE)
}

/// A client of the admin service, with the message limits of the protocol.
pub(crate) fn admin_client(channel: Connection) -> AdminClient<Connection> {
    AdminClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE)
}
