//! Snapshots of all objects, and tests of values that must never change.

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use serde_json::{Value, json};

use super::super::observed::{Claim, DeclaredVolume, ObservedCluster, Placement, Seat, Set};
use super::super::validate::{ValidCluster, ValidPool, validate};
use super::stateful_set::{StatefulSetParams, stateful_set};
use super::*;

fn cluster_of(spec: Value) -> ValidCluster {
    let cluster = serde_json::from_value(json!({
        "apiVersion": "kv.trilith.dev/v1beta1",
        "kind": "KVCluster",
        "metadata": {
            "name": "orders",
            "namespace": "shop",
            "uid": "7a1c8f0e-52b4-4d0e-9c6f-2f1f0a3b4c5d",
            "generation": 1,
        },
        "spec": spec,
    }))
    .unwrap();
    validate(&cluster, "registry.example/trilith-node:0.1.0", None).unwrap()
}

fn smallest() -> ValidCluster {
    cluster_of(json!({ "pools": [{ "name": "main" }] }))
}

/// The cluster of the snapshots, in which most fields differ from their defaults.
fn customized() -> ValidCluster {
    cluster_of(json!({
        "image": "registry.example/trilith-node@sha256:00",
        "imagePullPolicy": "Always",
        "imagePullSecrets": [{ "name": "registry" }],
        "pools": [{
            "name": "a",
            "replicas": 2,
            "zone": "zone-1",
            "resources": { "requests": { "cpu": "2", "memory": "4Gi" }, "limits": { "memory": "4Gi" } },
            "storage": { "size": "100Gi", "storageClassName": "fast" },
            "env": [{ "name": "MALLOC_ARENA_MAX", "value": "2" }],
            "volumeMounts": [{ "name": "scratch", "mountPath": "/scratch" }],
            "securityContext": { "capabilities": { "add": ["SYS_PTRACE"] } },
            "podTemplate": {
                "metadata": { "labels": { "team": "shop" }, "annotations": { "note": "mine" } },
                "spec": {
                    "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
                        "nodeSelectorTerms": [{ "matchExpressions": [
                            { "key": "kubernetes.io/arch", "operator": "In", "values": ["amd64"] },
                        ] }],
                    } } },
                    "containers": [{ "name": "log-shipper", "image": "registry.example/log-shipper:1" }],
                    "initContainers": [{ "name": "prepare", "image": "registry.example/prepare:1" }],
                    "nodeSelector": { "disk": "nvme" },
                    "priorityClassName": "high",
                    "securityContext": { "runAsUser": 2000, "fsGroup": 3000 },
                    "tolerations": [{ "key": "storage", "operator": "Exists" }],
                    "topologySpreadConstraints": [
                        { "maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule" },
                    ],
                    "volumes": [{ "name": "scratch", "emptyDir": {} }],
                },
            },
        }],
        "listeners": {
            "redis": "Enabled",
            "redisCluster": "Enabled",
            "text": "Enabled",
            "service": {
                "type": "LoadBalancer",
                "annotations": { "cloud.example/internal": "true" },
                "loadBalancerClass": "cloud.example/l4",
                "ipFamilyPolicy": "SingleStack",
                "loadBalancerSourceRanges": ["10.0.0.0/8"],
                "externalTrafficPolicy": "Local",
            },
        },
        "config": { "block_cache_bytes": "1GiB", "worker_threads": 2, "log_level": "info: \"all\"" },
        "rebalance": { "bytesPerSecond": "50Mi" },
        "monitoring": { "serviceMonitor": "Enabled", "interval": "15s", "labels": { "release": "prometheus" } },
        "networkPolicy": {
            "mode": "Enabled",
            "clients": [{ "podSelector": { "matchLabels": { "uses": "orders" } } }],
        },
        "serviceAccount": { "name": "storage" },
    }))
}

fn pool(cluster: &ValidCluster) -> &ValidPool {
    &cluster.pools[0]
}

fn params(cluster: &ValidCluster) -> StatefulSetParams {
    StatefulSetParams {
        cluster_id: cluster.uid,
        ordinal: 2,
        replicas: 1,
        claim_template: None,
        template: pod::template(cluster, pool(cluster), true),
    }
}

macro_rules! snapshot {
    ($name:literal, $object:expr) => {
        insta::with_settings!({ snapshot_path => "snapshots", prepend_module_to_snapshot => false }, {
            insta::assert_yaml_snapshot!($name, $object);
        });
    };
}

#[test]
fn services() {
    snapshot!("service_nodes", service::nodes(&smallest()));
    snapshot!("service_client", service::client(&smallest()));
    snapshot!("service_client_customized", service::client(&customized()));
}

#[test]
fn stateful_sets() {
    let cluster = smallest();
    snapshot!("stateful_set", stateful_set(&cluster, pool(&cluster), &params(&cluster)));
    let cluster = customized();
    snapshot!("stateful_set_customized", stateful_set(&cluster, pool(&cluster), &params(&cluster)));
}

#[test]
fn the_rest() {
    let small = smallest();
    let all = customized();
    let declared = DeclaredVolume { size: 80 << 30, class: None, attributes_class: Some("gold".to_owned()) };
    snapshot!("claim", claim::claim(&all, pool(&all), 10, all.uid, 100 << 30, &declared, true));
    snapshot!("config_map", config_map::config_map(&all));
    let sets = Seat::of_pool("main", 3).map(|seat| (seat, Set::default())).collect();
    let observed = ObservedCluster { sets, ..ObservedCluster::default() };
    let budget = disruption_budget::disruption_budget(&small, &observed);
    snapshot!("disruption_budget", budget.unwrap());
    snapshot!("service_account", service_account::service_account(&small).unwrap());
    snapshot!("network_policy", network_policy::network_policy(&all, "trilith-system").unwrap());
    snapshot!("service_monitor", service_monitor::service_monitor(&all).unwrap());
}

#[test]
fn disabled_objects_are_not_built() {
    let small = smallest();
    assert!(network_policy::network_policy(&small, "trilith-system").is_none());
    assert!(service_monitor::service_monitor(&small).is_none());
    assert!(service_account::service_account(&customized()).is_none());
    let one =
        cluster_of(json!({ "pools": [{ "name": "a", "replicas": 1 }, { "name": "b", "replicas": 0 }] }));
    assert!(disruption_budget::disruption_budget(&one, &ObservedCluster::default()).is_none());
    let sets = Seat::of_pool("main", 3).map(|seat| (seat, Set::default())).collect();
    let observed = ObservedCluster { sets, ..ObservedCluster::default() };
    assert!(disruption_budget::disruption_budget(&one, &observed).is_some(), "the others have not left yet");
    let claims = vec![Claim { is_local: true, ..Claim::default() }];
    let observed = ObservedCluster { claims, ..ObservedCluster::default() };
    assert!(disruption_budget::disruption_budget(&one, &observed).is_some(), "its volume cannot follow it");
    let hibernated = cluster_of(json!({ "pools": [{ "name": "a" }], "hibernate": "Enabled" }));
    assert!(disruption_budget::disruption_budget(&hibernated, &ObservedCluster::default()).is_none());
}

#[test]
fn a_required_spread_leaves_pods_unscheduled_and_restarts_none() {
    let cluster = cluster_of(json!({ "pools": [{ "name": "main" }], "spread": "Required" }));
    assert_eq!(inputs::hash(&cluster, pool(&cluster)), inputs::hash(&smallest(), pool(&smallest())));
    let template = pod::template(&cluster, pool(&cluster), true);
    let constraints = template.spec.unwrap().topology_spread_constraints.unwrap();
    let strict = |one: &TopologySpreadConstraint| {
        one.when_unsatisfiable == "DoNotSchedule" && one.node_taints_policy.as_deref() == Some("Honor")
    };
    assert!(constraints.len() == 2 && constraints.iter().all(strict), "{constraints:?}");
    let exclusive = constraints.iter().filter(|one| one.min_domains == Some(i32::MAX));
    assert_eq!(exclusive.map(|one| one.topology_key.as_str()).collect::<Vec<_>>(), [pod::HOST]);
}

/// The constraints of a node that replaces two others, of which the first is unreachable.
fn constraints_of_replacement(cluster: &ValidCluster) -> Vec<TopologySpreadConstraint> {
    let placement = Placement {
        replaces: ["orders-main-0-0", "orders-main-1-0"].map(str::to_owned).into(),
        avoids: ["orders-main-0-0".to_owned()].into(),
        max_per_machine: Some(1),
        max_per_zone: Some(2),
        ..Placement::default()
    };
    let mut template = pod::template(cluster, pool(cluster), true);
    super::placement::restrict(&mut template, &cluster.name, &placement);
    template.spec.unwrap().topology_spread_constraints.unwrap()
}

#[test]
fn a_placement_becomes_topology_spread_constraints() {
    snapshot!("placement", constraints_of_replacement(&smallest()));
}

/// The API server would reject the pod.
#[test]
fn a_placement_does_not_repeat_a_required_constraint() {
    let cluster = cluster_of(json!({ "pools": [{ "name": "main" }], "spread": "Required" }));
    let constraints = constraints_of_replacement(&cluster);
    assert_eq!(constraints.len(), 2, "{constraints:?}");
    assert!(constraints.iter().all(|one| json!(one.label_selector).to_string().contains("orders-main-1-0")));
}

#[test]
fn the_user_of_the_pods_can_be_declared_or_left_to_the_platform() {
    let ids = |context: Value| {
        let spec = json!({ "securityContext": context });
        let cluster = cluster_of(json!({ "pools": [{ "name": "main", "podTemplate": { "spec": spec } }] }));
        let pod = pod::template(&cluster, pool(&cluster), true).spec.unwrap();
        let context = pod.security_context.unwrap();
        assert!(context.run_as_non_root == Some(true) && context.seccomp_profile.is_some(), "{context:?}");
        [context.run_as_user, context.run_as_group, context.fs_group]
    };
    assert_eq!(ids(Value::Null), [Some(10_001); 3]);
    assert_eq!(ids(json!({ "supplementalGroups": [5] })), [Some(10_001); 3]);
    assert_eq!(ids(json!({ "runAsUser": 2000 })), [Some(2000); 3]);
    assert_eq!(ids(json!({ "runAsUser": 2000, "runAsGroup": 0 })), [Some(2000), Some(0), Some(2000)]);
    assert_eq!(ids(json!({})), [None; 3], "OpenShift chooses them");
}

#[test]
fn nodes_get_the_encryption_key_as_a_file() {
    let key = json!({ "name": "orders-key", "key": "current" });
    let security = json!({ "mode": "Required", "encryptionKey": key });
    let cluster = cluster_of(json!({ "pools": [{ "name": "main" }], "security": security }));
    let pod = pod::template(&cluster, pool(&cluster), true).spec.unwrap();
    let environment = pod.containers[0].env.clone().unwrap();
    let variable = environment.into_iter().find(|variable| variable.name == "TRILITH_ENCRYPTION_KEY");
    let file = format!("{}/encryption-key", pod::CERTIFICATES_FOLDER);
    assert_eq!(variable.unwrap().value, Some(file));
    let volumes = pod.volumes.unwrap().into_iter().filter_map(|volume| volume.projected?.sources);
    let secret = volumes.flatten().last().unwrap().secret.unwrap();
    assert_eq!((secret.name.as_str(), secret.optional), ("orders-key", None));
    let item = secret.items.unwrap().remove(0);
    assert_eq!((item.key.as_str(), item.path.as_str()), ("current", "encryption-key"));
}

/// The names that the schema of the pod template reserves are those that the operator uses.
#[test]
fn the_operator_uses_only_reserved_names() {
    let cluster = smallest();
    let pod = pod::template(&cluster, pool(&cluster), true).spec.unwrap();
    assert_eq!(pod.containers.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(), ["node"]);
    let volumes = pod.volumes.unwrap();
    assert_eq!(
        volumes.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(),
        ["config", "trilith-certificates"]
    );
    assert_eq!(names::DATA, "data");
}

#[test]
fn a_network_policy_without_clients_admits_none() {
    let none = cluster_of(
        json!({ "pools": [{ "name": "a" }], "networkPolicy": { "mode": "Enabled", "clients": [] } }),
    );
    let policy = network_policy::network_policy(&none, "trilith-system").unwrap();
    let rules = policy.spec.unwrap().ingress.unwrap();
    assert!(rules.iter().all(|rule| rule.from.as_ref().is_some_and(|from| !from.is_empty())));
    assert_eq!(rules.len(), 2);
}

/// If this fails, the next operator upgrade restarts every storage pod of every user.
#[test]
fn the_hash_of_inputs_never_changes() {
    let small = smallest();
    let all = customized();
    assert_eq!(inputs::hash(&small, pool(&small)), "40b04bd5c6");
    assert_eq!(inputs::hash(&all, pool(&all)), "7cc711134c");
}

#[test]
fn fields_that_need_no_restart_do_not_change_the_hash() {
    let of = |spec| {
        let cluster = cluster_of(spec);
        inputs::hash(&cluster, pool(&cluster))
    };
    let before = of(json!({ "pools": [{ "name": "main" }] }));
    for same in [
        json!({ "pools": [{ "name": "main", "replicas": 5, "storage": { "size": "20Gi" } }, { "name": "b" }] }),
        json!({ "pools": [{ "name": "main" }], "rebalance": { "mode": "Manual", "bytesPerSecond": "1Mi" } }),
        json!({ "pools": [{ "name": "main" }], "listeners": { "service": { "type": "NodePort" } } }),
        json!({ "pools": [{ "name": "main" }], "updates": { "timeout": "1h" }, "repair": { "delay": "1h" } }),
        json!({ "pools": [{ "name": "main" }], "monitoring": { "serviceMonitor": "Enabled" } }),
        json!({ "pools": [{ "name": "main" }], "imagePullPolicy": "Never" }),
        json!({ "pools": [{ "name": "main" }], "imagePullSecrets": [{ "name": "registry" }] }),
    ] {
        assert_eq!(of(same.clone()), before, "{same}");
    }
    for other in [
        json!({ "pools": [{ "name": "main" }], "version": "0.2.0" }),
        json!({ "pools": [{ "name": "main" }], "config": { "worker_threads": 2 } }),
        json!({ "pools": [{ "name": "main" }], "config": { "memory": "256Mi" } }),
        json!({ "pools": [{ "name": "main" }], "config": { "compression": "zstd" } }),
        json!({ "pools": [{ "name": "main" }], "listeners": { "redis": "Enabled" } }),
        json!({ "pools": [{ "name": "main", "resources": { "requests": { "cpu": "2" } } }] }),
        json!({ "pools": [{ "name": "main", "env": [{ "name": "A", "value": "1" }] }] }),
        json!({ "pools": [{ "name": "main", "volumeMounts": [{ "name": "a", "mountPath": "/a" }] }] }),
        json!({ "pools": [{ "name": "main", "securityContext": {} }] }),
        json!({ "pools": [{ "name": "main", "podTemplate": { "spec": { "securityContext": {} } } }] }),
    ] {
        assert_ne!(of(other.clone()), before, "{other}");
    }
}

#[test]
fn a_rollback_of_the_template_restores_its_settings() {
    let before = cluster_of(json!({ "pools": [{ "name": "main" }], "config": { "worker_threads": 2 } }));
    let after = cluster_of(json!({ "pools": [{ "name": "main" }], "config": { "worker_threads": 4 } }));
    assert_ne!(config_map::name(&before), config_map::name(&after));
    let good = stateful_set(&before, pool(&before), &params(&before)).spec.unwrap().template;
    let rollback = StatefulSetParams { template: good.clone(), ..params(&after) };
    let set = stateful_set(&after, pool(&after), &rollback).spec.unwrap();
    assert_eq!(set.template, good);
    let volume = &set.template.spec.unwrap().volumes.unwrap()[0];
    assert_eq!(volume.config_map.as_ref().unwrap().name, config_map::name(&before));
}

#[test]
fn immutable_fields_do_not_follow_the_spec() {
    let before = smallest();
    let set = stateful_set(&before, pool(&before), &params(&before)).spec.unwrap();
    let claim_template = set.volume_claim_templates.as_ref().and_then(|templates| templates.first().cloned());
    let mut changed = before.clone();
    changed.pools[0].spec.storage.size = crds::ByteQuantity::new("1Ti");
    // Without any claims, the id of the cluster is that of the new `KVCluster`.
    let cluster_id = ::placement::ClusterId::default();
    let existing = StatefulSetParams { cluster_id, claim_template, ..params(&changed) };
    let after = stateful_set(&changed, pool(&changed), &existing).spec.unwrap();
    assert_eq!(after.volume_claim_templates, set.volume_claim_templates);
    assert_eq!(after.selector, set.selector);
}

/// Kubernetes accepts the labels and host names for the longest names.
#[test]
fn the_longest_names_fit() {
    let cluster = "c".repeat(25);
    let pool = "p".repeat(20);
    // A StatefulSet appends a hash of up to ten characters to its name, as a label.
    assert!(names::stateful_set(&cluster, &pool, 99_999).len() + 1 + 10 <= 63);
    assert!(names::pod(&cluster, &pool, 99_999).len() <= 63);
    let longest = "c".repeat(crds::cluster::MAX_CLUSTER_NAME_LEN);
    assert!(names::nodes_service(&longest).len() <= 63);
}

#[test]
fn nodes_get_the_credentials_of_backup_stores_as_files() {
    let of = |backup: Value| cluster_of(json!({ "pools": [{ "name": "main" }], "backup": backup }));
    let cluster =
        of(json!({ "store": "s3://company/backups", "credentials": "s3", "schedule": "0 3 * * *" }));
    assert_eq!(cluster.runtime_settings["backup_store"], "s3://company/backups");
    assert_eq!(cluster.runtime_settings["backup_schedule"], "0 3 * * *");
    let pod = pod::template(&cluster, pool(&cluster), true).spec.unwrap();
    let secrets = pod.volumes.unwrap().into_iter().filter_map(|volume| volume.secret?.secret_name);
    assert_eq!(secrets.collect::<Vec<_>>(), ["s3"]);
    let environment = pod.containers[0].env.clone().unwrap();
    let variable = environment.into_iter().find(|variable| variable.name == "TRILITH_BACKUP_CREDENTIALS");
    let folder = variable.unwrap().value.unwrap();
    let mounts = pod.containers[0].volume_mounts.clone().unwrap();
    assert!(mounts.iter().any(|mount| mount.mount_path == folder && mount.read_only == Some(true)));

    let identity = of(json!({ "store": "s3://company/backups" }));
    assert_eq!(inputs::hash(&identity, pool(&identity)), inputs::hash(&smallest(), pool(&smallest())));
    assert_ne!(inputs::hash(&cluster, pool(&cluster)), inputs::hash(&smallest(), pool(&smallest())));
}
