//! Validates a `KVCluster` and converts it to types that cannot hold an invalid cluster.
//!
//! The validation rules of the schema already check most of this. It is checked again, because the
//! installed definition may be older than the operator, and because building objects from the
//! result cannot fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crds::annotations::{APPROVED_PLAN, FENCED, RESTARTED_AT};
use crds::cluster::{
    Certificates, LeaderTransferTimeoutAction, MAX_CLUSTER_AND_POOL_NAME_LEN, MAX_CLUSTER_NAME_LEN,
    MAX_NODES, MaintenanceWindow, NODES_SUFFIX, Pool, Rebalance, RebalanceMode, Repair, Rollout,
    SecurityMode, SettingValue, Unavailability, UpdatePolicy, Weekday,
};
use crds::conditions::{ConditionType, find_condition};
use crds::{ByteQuantity, KVCluster, KVClusterSpec, TimeSpan};
use internal::settings::{Scope, scope_of};
use kube::Resource;
use placement::ClusterId;
use units::ByteSize;

use super::certificates::Purpose;
use super::machines;
use super::objects::names;
use super::windows::{Window, Windows};
use crate::reconciler::is_paused;

mod alternative_names;
mod backup;
mod inherited_metadata;
mod valid_cluster;
mod volume_mounts;

pub use alternative_names::certificate_name;
pub use backup::{BACKUP_NAME, BACKUP_STORE, RestoreChoice, RestoreSources};
pub use inherited_metadata::valid_metadata;
pub use valid_cluster::{Fence, Rebalancing, ServiceMonitoring, Setting, Updates, ValidCluster, ValidPool};

/// An invalid field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct Problem {
    /// The field, such as `spec.pools[1].name`.
    pub field: String,
    /// What is wrong and how to correct it.
    pub message: String,
}

/// All problems of an invalid spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub struct InvalidSpec(pub Vec<Problem>);

/// The setting that lets clients authenticate without TLS.
pub const PLAINTEXT_CLIENTS: &str = "plaintext_clients";
/// Settings that the operator sets itself.
const RESERVED_SETTINGS: [&str; 19] = [
    BACKUP_NAME,
    BACKUP_STORE,
    "backup_credentials",
    "backup_schedule",
    "backup_keep",
    "backup_test_schedule",
    "data",
    "name",
    "zone",
    "host",
    "join",
    "port_offset",
    "exit_with_parent",
    "certificates",
    "encryption_key",
    "security",
    PLAINTEXT_CLIENTS,
    "snapshot_bytes_per_second",
    "rebalance",
];
/// The minimum update timeout. A node needs time to transfer leaders and to catch up.
const MIN_UPDATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Validates a cluster.
///
/// `default_image` is the operator's default. `recorded_image` is the image that was chosen before.
/// It applies if the spec sets none, so that an operator upgrade restarts no nodes.
pub fn validate(
    cluster: &KVCluster,
    default_image: &str,
    recorded_image: Option<&str>,
) -> Result<ValidCluster, InvalidSpec> {
    let mut problems = Problems::default();
    let spec = &cluster.spec;
    let name = cluster.metadata.name.clone().unwrap_or_default();
    problems.cluster_name(&name);
    problems.certificates(&name, spec);
    let pools = problems.pools(&name, cluster);
    let config = problems.settings(&spec.config);
    let config = problems.alternative_names(&spec.listeners.alternative_names, config);
    problems.memory(&config, &spec.pools);
    let namespace = cluster.metadata.namespace.clone().unwrap_or_default();
    let restore = problems.restore(spec, format!("{namespace}/{name}"));
    let (live, config): (BTreeMap<_, _>, BTreeMap<_, _>) = config
        .into_iter()
        .chain(spec.backup.iter().flat_map(backup::settings))
        .partition(|(name, _)| scope_of(name) == Some(Scope::Live));
    let updates = problems.updates(&spec.updates);
    let rebalance = problems.rebalance(&spec.rebalance, annotation(cluster, APPROVED_PLAN));
    let repair_after = problems.repair(&spec.repair);
    let service_monitor = problems.service_monitor(spec);
    let inherited_metadata = problems.inherited_metadata(&spec.inherited_metadata);
    let image = problems.image(spec, default_image, recorded_image);
    let uid = problems.uid(cluster.metadata.uid.as_deref());
    let owner = cluster.controller_owner_ref(&());
    let (Some(uid), Some(owner), []) = (uid, owner, problems.0.as_slice()) else {
        return Err(InvalidSpec(problems.0));
    };
    // It is also declared while it is off, so that it cannot be enabled by hand.
    let plaintext_clients = Setting::Bool(spec.security.plaintext_clients.is_enabled());
    Ok(ValidCluster {
        name,
        namespace,
        uid,
        owner,
        generation: cluster.metadata.generation.unwrap_or_default(),
        image,
        image_pull_policy: spec.image_pull_policy,
        image_pull_secrets: spec.image_pull_secrets.clone(),
        pools,
        scaled_pools: cluster.scaled_pools().map(|pool| pool.name.clone()).collect(),
        spread: spec.spread,
        security: spec.security.clone(),
        starts_secure: spec.security.mode == SecurityMode::Required,
        backup_credentials: backup::credentials(spec).map(str::to_owned),
        restore,
        listeners: spec.listeners.clone(),
        config,
        runtime_settings: live
            .into_iter()
            // Normalized like the values that nodes report. Otherwise the comparison would always
            // find a difference.
            .map(|(name, value)| (name, value.to_string().trim().to_owned()))
            .filter(|(_, value)| !value.is_empty())
            .chain([("snapshot_bytes_per_second".to_owned(), rebalance.bytes_per_second.to_string())])
            .chain([(PLAINTEXT_CLIENTS.to_owned(), plaintext_clients.to_string())])
            // The operator starts the moves, so that none runs during an update or a repair.
            .chain([(
                "rebalance".to_owned(),
                if rebalance.mode == RebalanceMode::Disabled { "off" } else { "manual" }.to_owned(),
            )])
            .collect(),
        disruption_budget: spec.pod_disruption_budget.is_enabled(),
        updates,
        restarted_at: annotation(cluster, RESTARTED_AT).map(str::to_owned),
        fence: Fence::from(annotation(cluster, FENCED).unwrap_or_default()),
        hibernate: spec.hibernate.is_enabled(),
        rebalance,
        repair_after,
        claim_retention: spec.claim_retention,
        service_monitor,
        network_policy: spec.network_policy.clone(),
        service_account: spec.service_account.clone(),
        inherited_metadata,
        paused: is_paused(cluster),
    })
}

/// The fields of `spec.security.certificates` that are set, with the names of their Secrets.
pub fn declared_certificates(spec: &KVClusterSpec) -> Vec<(&'static str, &str)> {
    let Certificates { clients, peers, users } = &spec.security.certificates;
    let fields = [("clients", clients), ("peers", peers), ("users", users)];
    fields.into_iter().filter_map(|(field, secret)| Some((field, secret.as_deref()?))).collect()
}

/// How long clients have to load a changed Secret, in whole seconds.
pub fn rotation_grace_period(cluster: &KVCluster) -> Duration {
    let declared = cluster.spec.security.rotation_grace_period.as_ref();
    // The API server has checked the format.
    let declared = declared.and_then(|period| period.duration().ok());
    declared.map_or(Duration::from_hours(1), |period| Duration::from_secs(period.as_secs()))
}

/// Whether a cluster may still have data to restore. It gets no tables and users until then,
/// because they may be in the backup.
pub fn is_being_restored(cluster: &KVCluster) -> bool {
    let status = cluster.status.as_ref();
    let restored = status.and_then(|status| find_condition(&status.conditions, ConditionType::Restored));
    let has_source = cluster.spec.restore.is_some() || cluster.spec.backup.is_some();
    has_source && restored.is_none_or(|restored| restored.status != "True")
}

fn annotation<'a>(cluster: &'a KVCluster, name: &str) -> Option<&'a str> {
    cluster.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Whether a text is a DNS label (RFC 1123).
fn is_dns_label(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=63).contains(&text.len())
        && text.chars().all(inner)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// The problems found so far. Each check returns a value in any case, so that all problems are
/// reported at once.
#[derive(Debug, Default)]
struct Problems(Vec<Problem>);

impl Problems {
    fn add(&mut self, field: impl Into<String>, message: impl Into<String>) {
        self.0.push(Problem { field: field.into(), message: message.into() });
    }

    fn cluster_name(&mut self, name: &str) {
        let field = "metadata.name";
        if !is_dns_label(name) || !name.starts_with(|c: char| c.is_ascii_lowercase()) {
            self.add(
                field,
                format!("{name:?} is not a valid cluster name: use a-z, 0-9 and -, starting with a letter"),
            );
        }
        if name.len() > MAX_CLUSTER_NAME_LEN {
            self.add(field, format!("{name:?} is longer than {MAX_CLUSTER_NAME_LEN} characters"));
        }
        if name.ends_with(NODES_SUFFIX) {
            self.add(field, format!("{name:?} must not end with {NODES_SUFFIX}, which is reserved"));
        }
    }

    fn certificates(&mut self, cluster: &str, spec: &KVClusterSpec) {
        let reserved = Purpose::ALL
            .map(|purpose| [names::certificate(cluster, purpose), names::authority(cluster, purpose)]);
        for (field, secret) in declared_certificates(spec) {
            if reserved.iter().flatten().any(|name| name == secret) {
                self.add(
                    format!("spec.security.certificates.{field}"),
                    format!("the operator needs the name {secret:?}: give your Secret another name"),
                );
            }
        }
    }

    fn pools(&mut self, cluster: &str, resource: &KVCluster) -> Vec<ValidPool> {
        let mut names = BTreeSet::new();
        let mut valid = Vec::new();
        for (at, pool) in resource.spec.pools.iter().enumerate() {
            let field = |name: &str| format!("spec.pools[{at}].{name}");
            if !is_dns_label(&pool.name) {
                self.add(
                    field("name"),
                    format!("{:?} is not a valid pool name: use a-z, 0-9 and -", pool.name),
                );
            }
            if cluster.len() + pool.name.len() > MAX_CLUSTER_AND_POOL_NAME_LEN {
                let message = format!(
                    "{cluster:?} and {:?} together have more than {MAX_CLUSTER_AND_POOL_NAME_LEN} characters",
                    pool.name
                );
                self.add(field("name"), message);
            }
            if !names.insert(pool.name.as_str()) {
                self.add(field("name"), format!("there are several pools with the name {:?}", pool.name));
            }
            let replicas = resource.replicas_of(pool);
            let replicas = u32::try_from(replicas).unwrap_or_else(|_| {
                self.add(field("replicas"), format!("{replicas} must not be negative"));
                0
            });
            let storage_bytes = self.bytes(field("storage.size"), &pool.storage.size);
            if storage_bytes == Some(0) {
                self.add(field("storage.size"), "the size must be greater than 0");
            }
            let max_storage_bytes = pool.storage.max_size.as_ref().and_then(|size| {
                let bytes = self.bytes(field("storage.maxSize"), size);
                if bytes.is_some() && bytes < storage_bytes {
                    self.add(field("storage.maxSize"), "must not be smaller than storage.size");
                }
                bytes
            });
            for variable in &pool.env {
                if variable.name.starts_with("TRILITH_") || variable.name == "POD_NAME" {
                    let message = format!(
                        "{} is set by the operator: for settings of the node, use spec.config",
                        variable.name
                    );
                    self.add(field("env"), message);
                }
            }
            let tolerations = pool.pod_template.spec.tolerations.iter().flatten();
            for taint in tolerations.filter_map(machines::overridden_taint) {
                let message = format!(
                    "a toleration of {taint}:NoSchedule puts new nodes on machines that are drained or not ready: \
                     tolerate other taints by their keys"
                );
                self.add(field("podTemplate.spec.tolerations"), message);
            }
            self.volume_mounts(&field("volumeMounts"), &pool.volume_mounts);
            let storage_bytes = storage_bytes.unwrap_or_default();
            let spec = Pool { resources: pool.effective_resources(), ..pool.clone() };
            valid.push(ValidPool { replicas, storage_bytes, max_storage_bytes, spec });
        }
        let total = resource.nodes();
        if total < 1 {
            self.add(
                "spec.pools",
                "at least one replica is needed; to stop all pods and keep the data, set hibernate: Enabled",
            );
        } else if total > MAX_NODES {
            self.add("spec.pools", format!("{total} replicas exceed the maximum of {MAX_NODES}"));
        }
        valid
    }

    fn settings(&mut self, given: &BTreeMap<String, SettingValue>) -> BTreeMap<String, Setting> {
        let mut settings = BTreeMap::new();
        for (name, value) in given {
            let field = || format!("spec.config[{name}]");
            let own = RESERVED_SETTINGS.contains(&name.as_str());
            if own || name.starts_with("listen_") || name.starts_with("advertise_") {
                self.add(field(), "is set by the operator, or by another field of the spec");
            }
            let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
            if name.is_empty() || !name.chars().all(plain) {
                self.add(field(), "is not a setting: use the names of the node's flags, with _ instead of -");
            }
            match Setting::try_from(value) {
                Ok(setting) => drop(settings.insert(name.clone(), setting)),
                Err(why) => self.add(field(), why),
            }
        }
        settings
    }

    /// A node checks its other settings itself, but would only log a warning for this one.
    fn memory(&mut self, settings: &BTreeMap<String, Setting>, pools: &[Pool]) {
        let Some(Ok(memory)) = settings.get("memory").map(|given| given.to_string().parse::<ByteSize>())
        else {
            return;
        };
        for pool in pools {
            let limit = pool.effective_resources().limits.and_then(|mut limits| limits.remove("memory"));
            let Some(limit) = limit.map(|limit| ByteQuantity::new(&limit.0)) else { continue };
            if limit.bytes().is_ok_and(|limit| limit < memory.0) {
                let message = format!(
                    "{memory} is more than the memory limit of pool {:?}, {}: its nodes would be killed for using \
                     too much memory",
                    pool.name, limit.0
                );
                self.add("spec.config[memory]", message);
            }
        }
    }

    fn updates(&mut self, given: &UpdatePolicy) -> Updates {
        let timeout = self.time("spec.updates.timeout", &given.timeout);
        if timeout < MIN_UPDATE_TIMEOUT {
            let message = format!(
                "must be at least {} s, because nodes need time to become ready",
                MIN_UPDATE_TIMEOUT.as_secs()
            );
            self.add("spec.updates.timeout", message);
        }
        Updates {
            paused: given.rollout == Rollout::Paused,
            windows: Windows(given.windows.iter().flat_map(|window| self.window(window)).collect()),
            timeout,
            proceed_with_leaders: given.on_leader_transfer_timeout == LeaderTransferTimeoutAction::Proceed,
            allow_single_replica: given.allow_unavailable == Unavailability::SingleReplica,
            cluster_version: given.cluster_version,
        }
    }

    /// One window for each of the days.
    fn window(&mut self, given: &MaintenanceWindow) -> Vec<Window> {
        let number =
            |text: &str, end: i64| text.parse::<i64>().ok().filter(|number| (0..end).contains(number));
        let start = given
            .start
            .split_once(':')
            .and_then(|(hours, minutes)| Some(number(hours, 24)? * 3_600 + number(minutes, 60)? * 60));
        if start.is_none() {
            let message = format!("{:?} is not a time of day: use the form 02:00, in UTC", given.start);
            self.add("spec.updates.windows", message);
        }
        let duration = self.time("spec.updates.windows", &given.duration).as_secs();
        if duration == 0 {
            self.add("spec.updates.windows", "the duration must be greater than 0");
        }
        let duration = i64::try_from(duration).unwrap_or(i64::MAX);
        let days = (0..).zip(Weekday::ALL);
        let opens = days.filter(|(_, day)| given.days.is_empty() || given.days.contains(day));
        opens.map(|(day, _)| Window::on(day, start.unwrap_or_default(), duration)).collect()
    }

    fn rebalance(&mut self, given: &Rebalance, approved: Option<&str>) -> Rebalancing {
        let concurrent = u32::try_from(given.concurrent_moves).unwrap_or_default();
        if concurrent == 0 {
            self.add(
                "spec.rebalance.concurrentMoves",
                "must be at least 1; to turn rebalancing off, set mode: Disabled",
            );
        }
        let bytes = self.bytes("spec.rebalance.bytesPerSecond".to_owned(), &given.bytes_per_second);
        Rebalancing {
            mode: given.mode,
            concurrent_moves: concurrent,
            bytes_per_second: bytes.unwrap_or_default(),
            approved_plan: approved.map(str::to_owned),
        }
    }

    fn repair(&mut self, given: &Repair) -> Option<Duration> {
        let delay = self.time("spec.repair.delay", &given.delay);
        given.mode.is_enabled().then_some(delay)
    }

    fn service_monitor(&mut self, spec: &KVClusterSpec) -> Option<ServiceMonitoring> {
        let given = &spec.monitoring;
        let interval = self.time("spec.monitoring.interval", &given.interval);
        if interval.is_zero() {
            self.add("spec.monitoring.interval", "must be greater than 0");
        }
        given
            .service_monitor
            .is_enabled()
            .then(|| ServiceMonitoring { interval: given.interval.0.clone(), labels: given.labels.clone() })
    }

    fn image(&mut self, spec: &KVClusterSpec, default: &str, recorded: Option<&str>) -> String {
        match (&spec.image, &spec.version) {
            (Some(_), Some(_)) => {
                self.add("spec.image", "set image or version, not both");
                String::new()
            }
            (Some(image), None) => image.clone(),
            (None, Some(version)) => format!("{}:{version}", repository(default)),
            (None, None) => recorded.unwrap_or(default).to_owned(),
        }
    }

    fn uid(&mut self, uid: Option<&str>) -> Option<ClusterId> {
        let parsed = uid.and_then(|uid| uid.parse().ok());
        if parsed.is_none() {
            self.add("metadata.uid", "is not a UUID, but it is needed as the id of the cluster");
        }
        parsed
    }

    fn bytes(&mut self, field: String, given: &ByteQuantity) -> Option<u64> {
        given.bytes().map_err(|error| self.add(field, error.to_string())).ok()
    }

    fn time(&mut self, field: &str, given: &TimeSpan) -> Duration {
        given.duration().unwrap_or_else(|error| {
            self.add(field, error.to_string());
            // A value that passes all later checks, so that the mistake is reported only once.
            Duration::from_secs(3_600)
        })
    }
}

/// An image reference without tag and digest. A colon before the last slash belongs to the port of
/// the registry.
fn repository(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(name, _)| name);
    match image.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => image,
    }
}

#[cfg(test)]
mod tests;
