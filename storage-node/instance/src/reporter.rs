//! Sends this node's reports to the metadata leader, and receives the leaders of partitions, the
//! common time and the list of problems.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backup::Restorer;
use control::SUPPORTED_CLUSTER_VERSION;
use control::meta_client::MetaClient;
use control::meta_leader::MetaLeader;
use control::node_clock::NodeClock;
use control::node_settings::SharedSettings;
use internal::{GroupReport, ReportRequest, ReportResponse};
use peer_network::rpc;
use placement::{ClusterId, NodeId, PartitionId, ReplicaId};
use proto::v1::{DamageReport, DamagedReplica, NodeLoad, SecurityReport};
use raft::groups::StopCause;
use raft::{Freshness, Group, Groups};
use raft_log::Log;
use router::Router;
use runtime::observability::metrics::Metrics;
use runtime::observability::metrics::process::{self, ProcessorMeter};
use runtime::observability::recent::RecentOperations;
use runtime::seams::clock;
use runtime::security::access::AccessControl;
use runtime::security::tls::Tls;
use storage::damage::Damage;
use storage::disk::DiskMonitor;
use tokio_util::sync::CancellationToken;

use crate::storage_quotas::QuotaSizes;

/// The interval between reports. A report is sent earlier if this node has become or ceased to be a
/// leader, or if the metadata leader has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A node asks for all leaders with every this many reports, and else for the changes. Responses of other nodes
/// may have replaced a leader by a former one.
const REPORTS_PER_FULL_LIST: u64 = 30;
/// The pause after a report, as a multiple of the time to create it. During many elections, the leaders
/// change all the time, and the reports of a thousand replicas would slow the elections down.
const REPORT_PAUSE_FACTOR: u32 = 10;

/// Sends the reports of a node.
pub(crate) struct Reporter {
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Connections to the metadata leader.
    pub meta_client: Arc<MetaClient>,
    /// This node's state as metadata leader.
    pub meta: Arc<MetaLeader>,
    /// This node's replicas.
    pub groups: Arc<Groups>,
    /// Receives the leaders of partitions.
    pub router: Arc<Router>,
    /// The disk usage.
    pub disk: Arc<DiskMonitor>,
    /// The damaged files.
    pub damage: Arc<Damage>,
    /// The log of all groups.
    pub log: Arc<Log>,
    /// The clock that timestamps log entries.
    pub clocks: NodeClock,
    /// The metrics of this node.
    pub metrics: Arc<Metrics>,
    /// The cluster settings.
    pub settings: Arc<SharedSettings>,
    /// The certificates.
    pub tls: Arc<Tls>,
    /// Knows the insecure clients.
    pub access: Arc<AccessControl>,
    /// Restores partitions on this node.
    pub restorer: Arc<Restorer>,
    pub quota_sizes: Arc<QuotaSizes>,
    /// Cancelled when the cluster has removed this node.
    pub removed: CancellationToken,
}

impl Reporter {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let began = clock::now();
        let mut last = None::<tokio::time::Instant>;
        // The partitions that this node leads: in the last report, and at the last check.
        let mut reported = BTreeSet::new();
        let mut previous = BTreeSet::new();
        // The address of the metadata leader at the last successful report.
        let mut reported_to = String::new();
        let mut known = 0;
        let mut count = 0;
        let mut recent = RecentOperations::default();
        let mut processor = ProcessorMeter::default();
        loop {
            let due = last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
            // The role of a hibernating replica does not change.
            let leads = self.groups.matching(|group| match !due && group.timers().is_hibernating() {
                true => previous.contains(&group.group),
                false => group.is_leader(),
            });
            let leads: BTreeSet<PartitionId> = leads.iter().map(|group| group.group).collect();
            self.metrics.leaderships_won.inc_by(leads.difference(&previous).count() as u64);
            previous.clone_from(&leads);
            let mut pause = POLL_INTERVAL;
            let meta_leader = self.meta_client.leader_address();
            let has_new_meta_leader = !meta_leader.is_empty() && meta_leader != reported_to;
            if due || leads != reported || has_new_meta_leader {
                let leaders = leads.iter().filter(|group| **group != PartitionId::META).count();
                let started = clock::now();
                count += 1;
                if count % REPORTS_PER_FULL_LIST == 0 {
                    known = 0;
                }
                let report = self.report(began.elapsed(), leaders, known, &mut recent, &mut processor);
                self.meta.record_own_report(&report);
                let sent = clock::now();
                let cost = sent.duration_since(started);
                pause = (cost * REPORT_PAUSE_FACTOR).clamp(POLL_INTERVAL, REPORT_INTERVAL);
                if let Some(mut response) = self.send(report).await {
                    self.meta.record_problems(std::mem::take(&mut response.problems));
                    known = self.apply_response(&response, sent.elapsed()).await;
                    reported = leads;
                    reported_to = meta_leader;
                }
                last = Some(clock::now());
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn report(
        &self,
        uptime: Duration,
        leaders: usize,
        leaders_known: u64,
        recent: &mut RecentOperations,
        processor: &mut ProcessorMeter,
    ) -> ReportRequest {
        let groups = self.groups.all();
        let mut expired_keys = 0;
        let reports = groups.iter().map(|group| {
            let mut report = group.report();
            report.expired_keys = group.expired_keys().unwrap_or_default();
            expired_keys += report.expired_keys;
            for follower in &mut report.followers {
                follower.snapshot_transfer =
                    self.groups.snapshot_progress(group.group, ReplicaId(follower.replica));
            }
            report.approximate_bytes = self.groups.engine().approximate_bytes(&group.applied().ranges());
            report.quota_bytes = self.quota_sizes.counted_bytes(group.replica, report.approximate_bytes);
            report
        });
        let reports: Vec<GroupReport> = reports.collect();
        self.metrics.expired_keys.set(expired_keys);
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (operations, write_queue_full) = recent.update(&self.metrics, clock::now());
        let counted = groups.iter().filter_map(|group| group.operations.take(&group.applied().descriptor()?));
        let sample = processor.measure(counted.collect());
        let (processor_used_ms, processor_free_ms) = processor.totals_ms();
        let load = NodeLoad {
            replicas: groups.iter().filter(|group| group.group != PartitionId::META).count() as u64,
            leaders: leaders as u64,
            disk_free_bytes: self.disk.free_bytes(),
            disk_total_bytes: self.disk.total_bytes(),
            disk_reserved_bytes: self.disk.min_free_bytes(),
            disk_used_bytes: self.disk.used_bytes(),
            memory_bytes: process::resident_bytes().unwrap_or(0),
            disk_nearly_full: self.disk.is_nearly_full(),
            uptime_ms: milliseconds(uptime),
            log_stalled_ms: milliseconds(self.log.metrics().waiting_for_disk()),
            write_queue_full,
            processor_used_ms,
            processor_free_ms,
        };
        let (insecure_connections, insecure_clients) = self.access.insecure_clients();
        let mode = self.access.policy().mode.to_string();
        let security = SecurityReport { mode, insecure_connections, insecure_clients, ..self.tls.report() };
        let broken_links = self.groups.peers().reachability().broken_links();
        let without_space = self.groups.peers().snapshots_without_space().into_keys();
        ReportRequest {
            cluster: self.cluster.to_bytes().to_vec().into(),
            node: self.node.to_bytes().to_vec().into(),
            load: Some(load),
            damage: self.damage_report(&reports),
            groups: reports,
            clock_ms: self.clocks.wall_ms(),
            supports_version: SUPPORTED_CLUSTER_VERSION,
            leaders_known,
            agreed_clock_ms: self.clocks.agreed_ms().unwrap_or(0),
            settings: Some(self.settings.report()),
            security: Some(security),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            restores: self.restorer.reports(),
            operations,
            broken_links: broken_links.into_iter().map(placement::convert::node_bytes).collect(),
            replicas_behind: self.replicas_behind(&groups),
            partitions_without_space: without_space.map(|partition| partition.0).collect(),
            sample: Some(sample),
            quota_demand: self.router.admission().quotas.demand(&self.router.map(), clock::now()),
        }
    }

    fn replicas_behind(&self, running: &[Arc<Group>]) -> Vec<u64> {
        let running = running.iter().filter(|group| group.freshness() == Freshness::Behind);
        let stopped = self.groups.damaged().into_iter().filter(|stopped| stopped.cause == StopCause::NoSpace);
        let behind: Vec<u64> =
            running.map(|group| group.replica.0).chain(stopped.map(|stopped| stopped.replica.0)).collect();
        self.metrics.replicas_behind.set(behind.len() as u64);
        behind
    }

    fn damage_report(&self, running: &[GroupReport]) -> Option<DamageReport> {
        let running =
            running.iter().filter(|group| group.is_damaged).map(|group| (group.partition, group.replica));
        let stopped = self.groups.damaged().into_iter().filter(|stopped| stopped.cause == StopCause::Damage);
        let stopped = stopped.map(|damaged| (damaged.group.0, damaged.replica.0));
        let replicas =
            running.chain(stopped).collect::<BTreeSet<_>>().into_iter().map(|(partition, replica)| {
                DamagedReplica { partition, replica, lacks_source: self.damage.lacks_source(partition) }
            });
        let report = DamageReport { replicas: replicas.collect(), ..self.damage.report() };
        self.metrics.replicas_damaged.set(report.replicas.len() as u64);
        Some(report).filter(|report| *report != DamageReport::default())
    }

    async fn send(&self, report: ReportRequest) -> Option<ReportResponse> {
        if self.meta_client.is_leader() {
            let response = self.meta.record_report(self.node, report);
            return (!response.not_leader).then_some(response);
        }
        let candidates = self.meta_client.candidates();
        let address = candidates.first()?.clone();
        let channel = self.meta_client.channel(&address).await.ok()?;
        let mut request = tonic::Request::new(report);
        request.set_timeout(REPORT_TIMEOUT);
        match rpc::client(channel).report(request).await {
            Ok(response) => {
                let response = response.into_inner();
                if response.not_leader {
                    self.meta_client.forget_leader(&address);
                    self.meta_client.note_leader(&response.meta_leader_address);
                    return None;
                }
                Some(response)
            }
            Err(_) => {
                self.meta_client.forget_leader(&address);
                None
            }
        }
    }

    async fn apply_response(&self, response: &ReportResponse, took: Duration) -> u64 {
        if response.removed {
            self.removed.cancel();
        }
        self.router.admission().quotas.record_usage(&response.quota_usage);
        for hint in &response.leaders {
            if let Some(node) = NodeId::from_bytes(&hint.node) {
                self.router.note_leader(PartitionId(hint.partition), node);
            }
        }
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        if self.clocks.check_skew(response.common_clock_ms, took_ms) {
            self.groups.hand_over_all(&std::collections::HashSet::new(), Duration::from_millis(500)).await;
        }
        response.leaders_known
    }
}
