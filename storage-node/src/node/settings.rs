//! Applies the cluster settings on this node.

use std::sync::Arc;

use placement::Revision;
use proto::v1::ClusterSettings;
use state_machine::access::AccessPolicy;
use state_machine::meta::MapCache;
use tokio::sync::watch;

use super::Node;
use crate::config::NodeConfig;
use crate::config::cluster_settings::CachedSettings;
use crate::raft::network::throttle::SnapshotThrottle;

/// Watches the cluster settings. Stores a copy for the next start, and applies those that need no
/// restart.
pub async fn apply_changes(
    node: Arc<Node>,
    mut map: watch::Receiver<Arc<MapCache>>,
    throttle: Arc<SnapshotThrottle>,
) {
    let mut current = node.settings.cached_at_start().clone();
    let mut mode = node.config.security;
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
                        apply(&node, &next, &throttle);
                    }
                    Err(error) => {
                        mode = received.security().unwrap_or(mode);
                        tracing::error!(%error, "the new cluster settings are ignored: they conflict with this node's own settings");
                    }
                }
                if let Err(error) = node.folder.write_settings(&received) {
                    tracing::warn!(%error, "cannot store the copy of the cluster settings");
                }
                current = received;
            }
            node.access.update(AccessPolicy { mode, users, ..AccessPolicy::default() });
        }
        if map.changed().await.is_err() {
            return;
        }
    }
}

fn apply(node: &Node, next: &NodeConfig, throttle: &SnapshotThrottle) {
    node.slow.set_threshold(next.observability.slow_operation);
    node.disk.set_percent(next.storage.min_free_disk_percent);
    node.settings.set_log_filter(&next.logging.filter);
    throttle.set(next.storage.snapshot_bytes_per_second);
    *node.settings.scrub_interval.lock() = next.storage.scrub_interval;
    node.stores.set_config(next.backup.clone());
    let waiting = node.settings.report().pending_restart;
    tracing::info!(?waiting, "the cluster settings have changed");
}

fn to_cached(settings: &ClusterSettings) -> CachedSettings {
    let texts = settings.settings.iter().map(|set| (set.name.clone(), set.value.clone()));
    CachedSettings { version: settings.version, settings: texts.collect() }
}
