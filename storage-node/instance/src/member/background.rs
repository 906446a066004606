//! The background tasks of a member.

use std::sync::Arc;
use std::time::Duration;

use control::identity::{Identity, KnownNode};
use control::map_watcher::MapWatcher;
use control::scheduler::Scheduler;
use control::{SUPPORTED_CLUSTER_VERSION, clock_check, join};
use internal::RegisterRequest;
use peer_network::liveness;
use placement::{NodeState, Revision};
use raft::health::Health;
use repair::replicas::Repair;
use router::MapRefresh;
use runtime::config::MemoryBudget;
use runtime::seams::{clock, fatal, threads};
use storage::StateFiles;
use storage::disk::{DiskMonitor, SpaceDecline};
use tokio::sync::Notify;

use super::Member;
use crate::reporter::Reporter;
use crate::storage_quotas::QuotaMeter;
use crate::{Node, maintenance, rewrites, settings};

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Member {
    pub(super) fn start_control(self: &Arc<Self>, node: &Arc<Node>, map_refresh: Arc<MapRefresh>) {
        let tasks = &self.tasks;
        let map_watcher = MapWatcher {
            cluster: self.cluster,
            node: self.node,
            meta_client: Arc::clone(&self.meta_client),
            groups: Arc::clone(&self.groups),
            map: self.map.clone(),
            map_refresh,
            folder: Arc::clone(&node.folder),
            removed: node.removed.clone(),
        };
        tasks.spawn("map watcher", map_watcher.run());
        let reporter = Reporter {
            cluster: self.cluster,
            node: self.node,
            meta_client: Arc::clone(&self.meta_client),
            meta: Arc::clone(&self.meta),
            groups: Arc::clone(&self.groups),
            router: Arc::clone(&self.router),
            disk: Arc::clone(&node.disk),
            damage: Arc::clone(&node.damage),
            log: Arc::clone(&self.log),
            clocks: node.clocks.clone(),
            metrics: Arc::clone(&node.metrics),
            removed: node.removed.clone(),
            settings: Arc::clone(&node.settings),
            tls: Arc::clone(&node.tls),
            access: Arc::clone(&node.access),
            restorer: Arc::clone(&self.restorer),
            quota_sizes: Arc::clone(&self.quota_sizes),
        };
        tasks.spawn("reporter", reporter.run());
        let this = || Arc::clone(self);
        let meta_client = || Arc::clone(&self.meta_client);
        let meta = Arc::clone(&self.meta);
        let groups = Arc::clone(&self.groups);
        tasks.spawn(
            "scheduler",
            Scheduler::new(
                meta,
                meta_client(),
                groups,
                Arc::clone(&self.node_calls),
                Arc::clone(&self.planner),
            )
            .run(),
        );
        tasks.spawn_finite("clock check", clock_check::confirm_clock(meta_client(), node.clocks.clone()));
        tasks.spawn_finite("catch-up", this().catch_up());
        tasks.spawn("blocked peer port", this().hand_over_while_blocked());
        tasks.spawn("announcement", this().announce(Arc::clone(node)));
        tasks.spawn("removed nodes", this().reject_removed_nodes(Arc::clone(node)));
        tasks.spawn("events", this().record_events(node.config.name.clone()));
        tasks.spawn("last run", this().store_last_run(Arc::clone(&node.folder)));
        tasks.spawn("metrics", this().record_metrics(Arc::clone(node)));
        let map = self.router.watch_map();
        let throttle = Arc::clone(&self.throttle);
        tasks.spawn("settings", settings::apply_changes(Arc::clone(node), map, throttle));
    }

    pub(super) fn start_file_tasks(&self, node: &Arc<Node>, files: Arc<dyn StateFiles>) {
        node.disk.allow_compactions(&files);
        self.tasks
            .spawn("state options", maintenance::tune_state(Arc::clone(&files), Arc::clone(&node.disk)));
        let search =
            maintenance::find_garbage(Arc::clone(&files), Arc::clone(&self.groups), Arc::clone(&node.disk));
        self.tasks.spawn("blob files", search);
        let opener = Arc::clone(node);
        let repair = Repair {
            node: self.node,
            folder: Arc::clone(&node.folder),
            damage: Arc::clone(&node.damage),
            disk: Arc::clone(&node.disk),
            metrics: Arc::clone(&node.metrics),
            groups: Arc::clone(&self.groups),
            router: Arc::clone(&self.router),
            meta_client: Arc::clone(&self.meta_client),
            saver: Arc::clone(&self.saver),
            files,
            open_quarantined: Arc::new(move |path| opener.storage.open_quarantined_state(&opener, path)),
            erased: Notify::new(),
        };
        self.tasks.spawn("repair", repair.run());
    }

    pub(super) fn start_maintenance(&self, node: &Arc<Node>) {
        let tasks = &self.tasks;
        let disk = || Arc::clone(&node.disk);
        let groups = || Arc::clone(&self.groups);
        let router = || Arc::clone(&self.router);
        tasks.spawn("restorer", Arc::clone(&self.restorer).run(self.router.watch_map()));
        tasks.spawn("abandoned backups", Arc::clone(&self.saver).release_abandoned());
        tasks.spawn("expiry", maintenance::expire(groups()));
        let stores = Arc::clone(&node.stores);
        tasks.spawn("table settings", maintenance::apply_table_settings(router(), stores, disk()));
        tasks.spawn("index builds and item moves", rewrites::run(router()));
        tasks.spawn("sessions", maintenance::trim_sessions(router(), MemoryBudget::from(&*node.config)));
        let log = Arc::clone(&self.log);
        let buffer_bytes = node.disk.log_buffer_bytes(node.config.raft_log_buffer_bytes);
        let quota_meter = QuotaMeter {
            router: router(),
            sizes: Arc::clone(&self.quota_sizes),
            buffer_bytes: buffer_bytes as u64,
            compression: node.config.compression,
        };
        tasks.spawn("quotas", quota_meter.run());
        tasks.spawn("log purge", maintenance::purge_logs(groups(), log, disk(), buffer_bytes));
        tasks.spawn("replay limit", maintenance::limit_replay(groups()));
        tasks.spawn("compaction", maintenance::compact_deleted(Arc::clone(self.groups.engine()), disk()));
        tasks.spawn("disk usage", watch_disk(Arc::clone(node)));
        let history = Arc::clone(&self.history);
        let disk = disk();
        tasks.spawn("metrics history", async move { history.write(|| !disk.is_nearly_full()).await });
        let peers = Arc::clone(&self.peers);
        let config = &node.config;
        tasks.spawn(
            "pings",
            liveness::ping_peers(peers, config.heartbeat_interval, config.election_timeout_max),
        );
    }

    /// Registers this node's addresses until the metadata leader has them, and stores the addresses
    /// of the other nodes and the cluster version.
    async fn announce(self: Arc<Self>, node: Arc<Node>) {
        let mut map = self.router.watch_map();
        let mut written = Vec::new();
        let mut announced = false;
        let mut stored_version = 0;
        loop {
            if !announced {
                announced = self.announce_once(&node).await;
            }
            let known = {
                let map = map.borrow_and_update();
                let others = map.map().nodes.values().filter(|other| other.id != self.node);
                let others = others.filter(|other| other.state != NodeState::Removed);
                let known = others.filter_map(|other| {
                    let peer = map.node_details(other.id)?.addresses.peer.clone();
                    Some(KnownNode { node: other.id.0, peer })
                });
                known.collect::<Vec<_>>()
            };
            let version = map.borrow().cluster_version();
            if version > stored_version && store_cluster_version(&node, version) {
                stored_version = version;
            }
            if !known.is_empty() && known != written {
                let changed = node.folder.change_identity(|identity| {
                    identity.known_nodes.clone_from(&known);
                    // Other nodes have joined, so the cluster exists.
                    identity.is_creating_cluster = false;
                });
                match changed {
                    Ok(()) => written = known,
                    Err(error) => tracing::warn!(%error, "cannot store the addresses of the other nodes"),
                }
            }
            if announced {
                if map.changed().await.is_err() {
                    return;
                }
            } else {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Stores which nodes were removed from the cluster, and rejects their messages from then on.
    async fn reject_removed_nodes(self: Arc<Self>, node: Arc<Node>) {
        let mut map = self.router.watch_map();
        loop {
            let (removed, revision) = {
                let map = map.borrow_and_update();
                let removed = map.map().nodes.values().filter(|other| other.state == NodeState::Removed);
                (removed.map(|other| other.id).collect::<Vec<_>>(), map.revision())
            };
            let rejected = self.peers.removed_nodes();
            if removed.iter().any(|other| !rejected.contains(*other)) {
                // After a restart, this node has no map at first.
                let stored = node.folder.change_identity(|identity| identity.lost_nodes.extend(&removed));
                if let Err(error) = stored {
                    tracing::warn!(%error, "cannot store which nodes were removed from the cluster");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            }
            rejected.add_from_map(removed, revision);
            if map.changed().await.is_err() {
                return;
            }
        }
    }

    async fn announce_once(&self, node: &Node) -> bool {
        let Ok(Some(identity)) = node.folder.identity() else { return false };
        let was_listed = identity.map_revision > Revision(0);
        let request =
            RegisterRequest { was_listed, ..join::registration(node.entry(self.node), self.cluster) };
        let result = if self.meta_client.is_leader() {
            self.admin.nodes.register(request).await
        } else {
            let deadline = clock::now() + Duration::from_secs(2);
            join::register(&request, &self.meta_client.candidates(), deadline).await
        };
        match result {
            Ok(response) if response.removed => {
                node.removed.cancel();
                true
            }
            Ok(response) => !response.not_leader,
            Err(error) => {
                tracing::debug!(
                    why = error.message,
                    "the metadata leader does not have this node's addresses yet"
                );
                false
            }
        }
    }
}

/// Stores the active cluster version, so that an older release refuses to start. Returns whether it is
/// stored. This release may itself be too old, if it was installed while the node was down.
fn store_cluster_version(node: &Node, version: u32) -> bool {
    let raise = |identity: &mut Identity| identity.cluster_version = identity.cluster_version.max(version);
    let stored = node.folder.change_identity(raise);
    if version > SUPPORTED_CLUSTER_VERSION {
        let why = format!("the cluster needs cluster version {version}: run a newer release");
        fatal::stop("this release is too old", &why);
    }
    stored.inspect_err(|error| tracing::warn!(%error, "cannot store the cluster version")).is_ok()
}

async fn watch_disk(node: Arc<Node>) {
    let mut round = 0_u64;
    let mut decline = SpaceDecline::default();
    loop {
        if let Err(error) = node.disk.refresh() {
            tracing::warn!(%error, "cannot read the disk usage");
        }
        if round.is_multiple_of(15) {
            let disk = Arc::clone(&node.disk);
            threads::blocking(move || disk.measure_usage()).await;
        }
        let metrics = &node.metrics;
        metrics.disk_usage_bytes.set(node.disk.used_bytes());
        metrics.disk_free_bytes.set(node.disk.free_bytes());
        metrics.disk_size_bytes.set(node.disk.total_bytes());
        metrics.disk_nearly_full.set(node.disk.is_nearly_full().into());
        if let Ok(member) = node.member() {
            // Read snapshots keep what is overwritten. They end before that stops writes.
            if decline.is_critical(node.disk.free_bytes(), node.disk.min_free_bytes()) {
                member.router.read_snapshots().release_all();
            }
            member.router.read_snapshots().release_expired(clock::now());
            let groups = member.groups.all();
            for (group, why) in groups.iter().filter_map(|group| Some((group, group.failure()?))) {
                if !node.damage.has_state_damage() {
                    fatal::stop("a replica has failed", &format!("partition {}: {why}", group.group));
                }
                // Raft could not read the group's records.
                group.applied().health().set(Health::Failed);
            }
            metrics.replicas.set(groups.len() as u64);
            metrics
                .replicas_hibernating
                .set(groups.iter().filter(|group| group.timers().is_hibernating()).count() as u64);
            metrics.leaders.set(groups.iter().filter(|group| group.is_leader()).count() as u64);
            member.update_lag_metrics(&groups, metrics);
            let (health, problems) = member.published_health();
            metrics.publish_health(health);
            metrics.publish_problems(&problems);
            metrics.publish_newest_backup(member.meta.newest_backup_ms());
            metrics.publish_restore_test(member.meta.restore_test_ms());
        }
        node.slow.report_suppressed();
        node.access.report_repeated_refusals();
        node.access.end_expired_logins();
        round += 1;
        wait_for_next_check(&node.disk).await;
    }
}

/// Reads the free space meanwhile, as often as the fastest writes could change the level of the disk.
async fn wait_for_next_check(disk: &DiskMonitor) {
    let next_check = clock::now() + DISK_CHECK_INTERVAL;
    loop {
        let next_refresh = clock::now() + disk.refresh_interval().min(DISK_CHECK_INTERVAL);
        tokio::time::sleep_until(next_refresh.min(next_check)).await;
        if next_refresh >= next_check {
            return;
        }
        // The periodic check reports errors.
        let _ = disk.refresh();
    }
}
