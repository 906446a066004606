//! The pod of a node.

use crds::annotations::{FENCED, INPUTS_HASH, START_HASH};
use crds::cluster::{ImagePullPolicy, Spread};
use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction,
    KeyToPath, ObjectFieldSelector, PodSecurityContext, PodSpec, PodTemplateSpec, Probe,
    ProjectedVolumeSource, ResourceFieldSelector, SeccompProfile, SecretProjection, SecretVolumeSource,
    SecurityContext, TopologySpreadConstraint, Volume, VolumeMount, VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::super::certificates::{AUTHORITIES, CERTIFICATE, KEY, Purpose};
use super::super::validate::{ValidCluster, ValidPool};
use super::inheritance::inherit;
use super::ports::{self, GRPC, HTTP, PEER, REDIS_CLUSTER};
use super::{config_map, inputs, labels, names};

/// The name of the node's container.
pub const CONTAINER: &str = "node";
/// The folder of the node's data.
pub const DATA_FOLDER: &str = "/var/lib/trilith";
pub const CERTIFICATES_FOLDER: &str = "/etc/trilith-certificates";
/// The folder of the credentials of backup stores.
pub const BACKUP_CREDENTIALS_FOLDER: &str = "/etc/trilith-backup-credentials";
/// The variable with the security mode of a node, until it gets that of its cluster.
pub const SECURITY_VARIABLE: &str = "TRILITH_SECURITY";
/// Its value in clusters that require security from the start.
pub const REQUIRED: &str = "required";
/// The label of machines and pods with their zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// The label of machines with their host name.
pub const HOST: &str = "kubernetes.io/hostname";
/// The file with the encryption key, in the folder of the certificates.
const ENCRYPTION_KEY: &str = "encryption-key";
/// The name of the volume with the settings.
const CONFIG: &str = "config";
/// The name of the volume with the certificates.
const CERTIFICATES: &str = "trilith-certificates";
/// The name of the volume with the credentials of backup stores.
const BACKUP_CREDENTIALS: &str = "trilith-backup-credentials";
/// The user and group of the image.
const USER: i64 = 10_001;
/// How long a node may take to open its data, in seconds. After a crash with much data this can take
/// hours, and a kill would start it again from the beginning. Nothing in it waits for other nodes, so
/// only a disk that does not respond can stop it, which a restart does not cure.
const START_TIMEOUT_SECONDS: i32 = 86_400;
/// At most 10 s to transfer leaders, the shutdown delay, and 8 s to finish requests. The rest is for
/// flushing data.
const GRACE_SECONDS: i64 = 60;
/// Kubernetes removes a terminating pod from its Services at once, but the machines follow up to
/// seconds later. Until then they send new connections to the pod.
const SHUTDOWN_DELAY: &str = "5s";

/// The pod template of a pool. `has_zones` is false if no machine has a zone.
pub fn template(cluster: &ValidCluster, pool: &ValidPool, has_zones: bool) -> PodTemplateSpec {
    let declared = &pool.spec.pod_template.metadata;
    let mut labels = declared.labels.clone();
    labels.extend(labels::of_pool(&cluster.name, &pool.spec.name));
    let mut annotations = declared.annotations.clone();
    annotations.insert(INPUTS_HASH.to_owned(), inputs::hash(cluster, pool));
    annotations.insert(START_HASH.to_owned(), inputs::start_hash(cluster));
    PodTemplateSpec {
        metadata: Some(inherit(
            &cluster.inherited_metadata,
            ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() },
        )),
        spec: Some(pod(cluster, pool, has_zones)),
    }
}

/// The declared fields of a pod, and those of the operator. The schema of `PodTemplate` separates
/// them.
fn pod(cluster: &ValidCluster, pool: &ValidPool, has_zones: bool) -> PodSpec {
    let declared = pool.spec.pod_template.spec.clone();
    let mut node_selector = declared.node_selector.unwrap_or_default();
    node_selector.extend(pool.spec.zone.clone().map(|zone| (ZONE.to_owned(), zone)));
    let account = cluster.service_account.name.clone();
    let further = declared.containers.into_iter().map(further_container);
    let config = Volume {
        name: CONFIG.to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name: config_map::name(cluster),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    };
    PodSpec {
        service_account_name: Some(account.unwrap_or_else(|| names::service_account(&cluster.name))),
        automount_service_account_token: Some(false),
        // The variables that Kubernetes adds for Services could be mistaken for node settings.
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(GRACE_SECONDS),
        image_pull_secrets: non_empty(&cluster.image_pull_secrets),
        node_selector: (!node_selector.is_empty()).then_some(node_selector),
        topology_spread_constraints: match declared.topology_spread_constraints {
            Some(declared) => non_empty(&declared),
            None if has_zones => {
                Some([ZONE, HOST].map(|topology| spread_constraint(cluster, topology)).into())
            }
            // The scheduler ignores machines that lack the label of any constraint.
            None => Some(vec![spread_constraint(cluster, HOST)]),
        },
        security_context: Some(pod_security_context(declared.security_context)),
        // Services find a port by its name, in the first container that has it.
        containers: [container(cluster, pool)].into_iter().chain(further).collect(),
        init_containers: declared.init_containers.map(|all| all.into_iter().map(further_container).collect()),
        volumes: Some(
            [config, certificates(cluster)]
                .into_iter()
                .chain(backup_credentials(cluster))
                .chain(declared.volumes.into_iter().flatten())
                .collect(),
        ),
        ..declared
    }
}

/// The certificates of the nodes, and the encryption key. A node without certificates starts too, and
/// loads them once they exist. The keys of the CAs stay outside.
fn certificates(cluster: &ValidCluster) -> Volume {
    let security = &cluster.security;
    let file = |key: &str, path: String| KeyToPath { key: key.to_owned(), path, ..KeyToPath::default() };
    let source = |name: String, items: Vec<KeyToPath>, is_optional: bool| {
        let secret = SecretProjection { name, items: Some(items), optional: is_optional.then_some(true) };
        VolumeProjection { secret: Some(secret), ..VolumeProjection::default() }
    };
    let own = Purpose::ALL.map(|purpose| {
        let files = [AUTHORITIES, CERTIFICATE, KEY].map(|key| file(key, format!("{purpose}/{key}")));
        source(names::certificate(&cluster.name, purpose), files.into(), true)
    });
    let users =
        security.certificates.users.clone().map(|name| {
            source(name, vec![file(AUTHORITIES, format!("{}/users.crt", Purpose::Clients))], true)
        });
    // The pod waits until the Secret with the key exists.
    let encryption_key = security.encryption_key.as_ref().map(|declared| {
        source(declared.name.clone(), vec![file(&declared.key, ENCRYPTION_KEY.to_owned())], false)
    });
    let sources = Some(own.into_iter().chain(users).chain(encryption_key).collect());
    Volume {
        name: CERTIFICATES.to_owned(),
        projected: Some(ProjectedVolumeSource { default_mode: Some(0o440), sources }),
        ..Volume::default()
    }
}

/// The credentials of backup stores. The pod waits until the Secret exists: without its key, backups would
/// not be encrypted.
fn backup_credentials(cluster: &ValidCluster) -> Option<Volume> {
    let source = SecretVolumeSource {
        secret_name: Some(cluster.backup_credentials.clone()?),
        default_mode: Some(0o440),
        ..SecretVolumeSource::default()
    };
    Some(Volume { name: BACKUP_CREDENTIALS.to_owned(), secret: Some(source), ..Volume::default() })
}

/// A declared container. Without a security context, it must not keep the pod from being created in a
/// restricted namespace.
fn further_container(declared: Container) -> Container {
    let security_context = container_security_context(declared.security_context);
    Container { security_context: Some(security_context), ..declared }
}

/// The declared security context of a container, with defaults that meet the restricted Pod Security
/// Standard.
fn container_security_context(declared: Option<SecurityContext>) -> SecurityContext {
    let mut context = SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
        ..SecurityContext::default()
    };
    context.merge_from(declared.unwrap_or_default());
    context
}

/// The declared security context of a pod, with defaults that meet the same standard.
fn pod_security_context(declared: Option<PodSecurityContext>) -> PodSecurityContext {
    // OpenShift chooses user and groups, and rejects pods that declare others.
    let is_chosen_by_platform = declared == Some(PodSecurityContext::default());
    let declared = declared.unwrap_or_default();
    let user = (!is_chosen_by_platform).then_some(declared.run_as_user.unwrap_or(USER));
    let mut context = PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: user,
        run_as_group: user,
        // Kubernetes gives this group access to all files of the volume at each start. So the user
        // can change.
        fs_group: user,
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            ..SeccompProfile::default()
        }),
        ..PodSecurityContext::default()
    };
    context.merge_from(declared);
    context
}

fn container(cluster: &ValidCluster, pool: &ValidPool) -> Container {
    let mount = |name: &str, path: &str| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        ..VolumeMount::default()
    };
    let port = |port: ports::Port| ContainerPort {
        name: Some(port.name.to_owned()),
        container_port: port.number,
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    let own = [
        mount(names::DATA, DATA_FOLDER),
        VolumeMount { read_only: Some(true), ..mount(CONFIG, config_map::FOLDER) },
        VolumeMount { read_only: Some(true), ..mount(CERTIFICATES, CERTIFICATES_FOLDER) },
    ];
    let backup_credentials = cluster.backup_credentials.as_ref().map(|_| VolumeMount {
        read_only: Some(true),
        ..mount(BACKUP_CREDENTIALS, BACKUP_CREDENTIALS_FOLDER)
    });
    let own = own.into_iter().chain(backup_credentials);
    let security_context = container_security_context(pool.spec.security_context.clone());
    Container {
        name: CONTAINER.to_owned(),
        image: Some(cluster.image.clone()),
        image_pull_policy: Some(pull_policy(cluster.image_pull_policy).to_owned()),
        env: Some(environment(cluster, pool)),
        ports: Some(ports::all(&cluster.listeners).into_iter().map(port).collect()),
        resources: Some(pool.spec.resources.clone()),
        volume_mounts: Some(own.chain(pool.spec.volume_mounts.iter().cloned()).collect()),
        // The HTTP server starts once the node has opened its data.
        startup_probe: Some(probe("/livez", 1, 1, START_TIMEOUT_SECONDS)),
        liveness_probe: Some(probe("/livez", 10, 5, 6)),
        readiness_probe: Some(probe("/readyz", 2, 2, 3)),
        // The operator quotes the last log lines of a crashed container.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        security_context: Some(SecurityContext {
            read_only_root_filesystem: security_context.read_only_root_filesystem.or(Some(true)),
            ..security_context
        }),
        ..Container::default()
    }
}

/// The environment variables of a node, in addition to the settings file. They contain no cluster
/// to join: the operator creates the cluster on one node and then joins the others, after it has
/// checked their identities. Otherwise a removed node would rejoin by itself after a restart.
fn environment(cluster: &ValidCluster, pool: &ValidPool) -> Vec<EnvVar> {
    let text =
        |name: &str, value: String| EnvVar { name: name.to_owned(), value: Some(value), ..EnvVar::default() };
    let field = |name: &str, path: &str| EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector { field_path: path.to_owned(), api_version: None }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    };
    // Kubernetes replaces $(POD_NAME) with the value of that variable.
    let host = names::pod_host(&cluster.namespace, &cluster.name, "$(POD_NAME)");
    let advertised = |name: &str, port: ports::Port| text(name, format!("{host}:{}", port.number));
    let mut variables = vec![
        field("POD_NAME", "metadata.name"),
        text("TRILITH_NAME", "$(POD_NAME)".to_owned()),
        // It is right also in a copy of the pod, which a backup tool has restored into another namespace.
        field("TRILITH_NAMESPACE", "metadata.namespace"),
        text("TRILITH_DATA", DATA_FOLDER.to_owned()),
        text("TRILITH_CONFIG", format!("{}/{}", config_map::FOLDER, config_map::FILE)),
        field("TRILITH_HOST", "spec.nodeName"),
        // The process of a fenced node only waits.
        field("TRILITH_FENCED", &format!("metadata.annotations['{FENCED}']")),
        // A container cannot read its request by itself. A node without a limit divides this memory.
        EnvVar {
            name: "TRILITH_MEMORY_REQUEST".to_owned(),
            value_from: Some(EnvVarSource {
                resource_field_ref: Some(ResourceFieldSelector {
                    resource: "requests.memory".to_owned(),
                    ..ResourceFieldSelector::default()
                }),
                ..EnvVarSource::default()
            }),
            ..EnvVar::default()
        },
        match &pool.spec.zone {
            Some(zone) => text("TRILITH_ZONE", zone.clone()),
            // Kubernetes 1.35 and later copies the zone of the machine to the pod's labels. In
            // older versions the value is empty, and replicas are not spread over zones.
            None => field("TRILITH_ZONE", &format!("metadata.labels['{ZONE}']")),
        },
    ];
    let listens = |port: ports::Port| text(port.variable, format!("[::]:{}", port.number));
    variables.extend(ports::all(&cluster.listeners).into_iter().map(listens));
    variables.extend(ports::disabled(&cluster.listeners).map(|port| text(port.variable, "off".to_owned())));
    variables.extend([
        advertised("TRILITH_ADVERTISE_GRPC", GRPC),
        advertised("TRILITH_ADVERTISE_PEER", PEER),
        advertised("TRILITH_ADVERTISE_HTTP", HTTP),
        text("TRILITH_CERTIFICATES", CERTIFICATES_FOLDER.to_owned()),
    ]);
    if cluster.security.encryption_key.is_some() {
        variables.push(text("TRILITH_ENCRYPTION_KEY", format!("{CERTIFICATES_FOLDER}/{ENCRYPTION_KEY}")));
    }
    if cluster.backup_credentials.is_some() {
        variables.push(text("TRILITH_BACKUP_CREDENTIALS", BACKUP_CREDENTIALS_FOLDER.to_owned()));
    }
    if cluster.starts_secure {
        variables.push(text(SECURITY_VARIABLE, REQUIRED.to_owned()));
    }
    if cluster.listeners.redis_cluster.is_enabled() {
        // Clients are redirected to this address.
        variables.push(advertised("TRILITH_ADVERTISE_REDIS_CLUSTER", REDIS_CLUSTER));
    }
    // The variable would take precedence over the settings file.
    if !cluster.config.contains_key("shutdown_delay") {
        variables.push(text("TRILITH_SHUTDOWN_DELAY", SHUTDOWN_DELAY.to_owned()));
    }
    variables.extend(pool.spec.env.iter().cloned());
    variables
}

fn probe(path: &str, period: i32, timeout: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String(HTTP.name.to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        timeout_seconds: Some(timeout),
        failure_threshold: Some(failures),
        ..Probe::default()
    }
}

/// Spreads the pods of the whole cluster, not only of one pool. Unless the spread is required, a
/// pod is scheduled even if it is uneven: the cluster places replicas by the actual locations of
/// the nodes. If it is required, nodes never share a machine, and zones differ by at most one node.
fn spread_constraint(cluster: &ValidCluster, topology: &str) -> TopologySpreadConstraint {
    let is_required = cluster.spread == Spread::Required;
    TopologySpreadConstraint {
        max_skew: 1,
        // With fewer machines than this, the scheduler places at most `max_skew` pods on each.
        // Otherwise they could share machines once each has one.
        min_domains: (is_required && topology == HOST).then_some(i32::MAX),
        topology_key: topology.to_owned(),
        when_unsatisfiable: if is_required { "DoNotSchedule" } else { "ScheduleAnyway" }.to_owned(),
        // Otherwise an empty machine that cannot run the pod would count as a better place.
        node_taints_policy: is_required.then(|| "Honor".to_owned()),
        label_selector: Some(labels::selector(labels::pods(&cluster.name))),
        ..TopologySpreadConstraint::default()
    }
}

fn pull_policy(policy: ImagePullPolicy) -> &'static str {
    match policy {
        ImagePullPolicy::Always => "Always",
        ImagePullPolicy::IfNotPresent => "IfNotPresent",
        ImagePullPolicy::Never => "Never",
    }
}

fn non_empty<T: Clone>(list: &[T]) -> Option<Vec<T>> {
    (!list.is_empty()).then(|| list.to_vec())
}
