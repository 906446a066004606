//! Applies the cluster settings on this node.

use std::sync::Arc;

use internal::ChangeSettings;
use meta::MapCache;
use peer_network::throttle::SnapshotThrottle;
use placement::Revision;
use proto::failure;
use proto::v1::{ClusterSettings, Failure, SettingUpdate};
use runtime::config::NodeConfig;
use runtime::config::cluster_settings::{CachedSettings, SECURITY};
use state_machine::access::{AccessPolicy, SecurityMode};
use tokio::sync::watch;

use super::Node;

/// The name of the setting that allows clients without TLS.
const PLAINTEXT_CLIENTS: &str = "plaintext_clients";

impl Node {
    /// The settings of a cluster that this node creates. The security mode of the node becomes that of
    /// the cluster, so it does not depend on how other nodes are started.
    pub(super) fn initial_settings(&self) -> Option<ChangeSettings> {
        let mode = self.config.security;
        (mode != SecurityMode::Open).then(|| ChangeSettings {
            settings: vec![SettingUpdate { name: SECURITY.to_owned(), value: Some(mode.to_string()) }],
            by: self.config.name.clone(),
            at_ms: self.clocks.wall_ms(),
            ..ChangeSettings::default()
        })
    }

    /// Applies and stores the security mode of the cluster that this node joins. Otherwise the peer port
    /// would be open until the first map arrives, also after a restart in between.
    pub(super) fn adopt_security(&self, settings: &ClusterSettings) -> Result<(), Failure> {
        let settings = to_cached(settings);
        let Some(mode) = settings.security() else { return Ok(()) };
        self.access.raise_mode(mode);
        self.folder.write_settings(&settings).map_err(|error| failure::internal(error.to_string()))
    }
}

/// Watches the cluster settings. Stores a copy for the next start, and applies those that need no
/// restart.
pub(crate) async fn apply_changes(
    node: Arc<Node>,
    mut map: watch::Receiver<Arc<MapCache>>,
    throttle: Arc<SnapshotThrottle>,
) {
    let mut current = node.settings.cached_at_start().clone();
    let mut mode = node.config.security;
    let mut plaintext_clients = node.config.plaintext_clients;
    let mut is_first = true;
    loop {
        let received = {
            let map = map.borrow_and_update();
            // Until the first map is received, the stored copy is valid.
            let is_received = map.revision() > Revision(0);
            is_received.then(|| {
                node.access.set_token_issuer(map.token_issuer());
                (to_cached(map.cluster_settings()), Arc::clone(map.users()))
            })
        };
        if let Some((received, users)) = received {
            if received != current {
                match node.settings.update(&node.config, &received) {
                    Ok(next) => {
                        mode = next.security;
                        plaintext_clients = next.plaintext_clients;
                        apply(&node, &next, &throttle);
                    }
                    Err(error) => {
                        mode = received.security().unwrap_or(mode);
                        // A conflict must not keep plaintext allowed after the cluster has forbidden it.
                        plaintext_clients &= received.settings.get(PLAINTEXT_CLIENTS)
                            == current.settings.get(PLAINTEXT_CLIENTS);
                        tracing::error!(%error, "the new cluster settings are ignored: they conflict with this node's own settings");
                    }
                }
                if let Err(error) = node.folder.write_settings(&received) {
                    tracing::warn!(%error, "cannot store the copy of the cluster settings");
                }
                current = received;
            }
            let before = node.access.policy().mode;
            if mode < before {
                tracing::warn!(target: "audit", %before, %mode, "security mode lowered");
            }
            if let Some(own) = node.settings.own_security().filter(|own| is_first && mode < *own) {
                tracing::warn!(target: "audit", %own, %mode, "the cluster has a lower security mode than this node's own setting, which is ignored");
            }
            if std::mem::take(&mut is_first) && mode != SecurityMode::Open && current.security().is_none() {
                tracing::warn!(
                    "only this node has the security mode {mode}, and other nodes may be open: run `trilith \
                     config set security {mode}`"
                );
            }
            if plaintext_clients && !node.access.policy().plaintext_clients {
                tracing::warn!(target: "audit", "clients may authenticate without TLS");
            }
            node.access.update(AccessPolicy { mode, plaintext_clients, users, ..AccessPolicy::default() });
        }
        if map.changed().await.is_err() {
            return;
        }
    }
}

/// Most parts read live settings when they need them. Those on the path of requests keep a copy.
fn apply(node: &Node, next: &NodeConfig, throttle: &SnapshotThrottle) {
    node.slow.set_threshold(next.slow_operation);
    node.disk.set_percent(next.min_free_disk_percent);
    node.settings.set_log_filter(&next.log_level);
    throttle.set(next.snapshot_bytes_per_second);
    node.settings.live.update(next.clone());
    let waiting = node.settings.report().pending_restart;
    tracing::info!(?waiting, "the cluster settings have changed");
}

fn to_cached(settings: &ClusterSettings) -> CachedSettings {
    let texts = settings.settings.iter().map(|set| (set.name.clone(), set.value.clone()));
    CachedSettings { version: settings.version, settings: texts.collect() }
}
