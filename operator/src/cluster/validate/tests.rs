use crds::annotations::PAUSED;
use serde_json::json;

use super::*;

const DEFAULT: &str = "registry.example:5000/trilith-node:0.1.0";

fn cluster(spec: serde_json::Value) -> KVCluster {
    serde_json::from_value(json!({
        "apiVersion": "kv.trilith.dev/v1beta1",
        "kind": "KVCluster",
        "metadata": {
            "name": "orders",
            "namespace": "shop",
            "uid": "7a1c8f0e-52b4-4d0e-9c6f-2f1f0a3b4c5d",
            "generation": 4,
        },
        "spec": spec,
    }))
    .unwrap()
}

fn problems(cluster: &KVCluster) -> Vec<String> {
    match validate(cluster, DEFAULT, None) {
        Ok(_) => Vec::new(),
        Err(InvalidSpec(problems)) => problems.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn the_smallest_cluster_is_valid() {
    let valid = validate(&cluster(json!({ "pools": [{ "name": "a" }] })), DEFAULT, None).unwrap();
    assert_eq!((valid.nodes(), valid.image.as_str(), valid.generation), (3, DEFAULT, 4));
    assert_eq!(valid.pool("a").unwrap().storage_bytes, 10 << 30);
    assert_eq!(valid.repair_after, Some(Duration::from_secs(600)));
    assert_eq!(valid.owner.controller, Some(true));
    assert!(!valid.paused && valid.service_monitor.is_none() && valid.disruption_budget);
}

#[test]
fn resources_without_memory_keep_the_default_memory() {
    let effective = |resources: &serde_json::Value| {
        let declared = cluster(json!({ "pools": [{ "name": "a", "resources": resources }] }));
        json!(validate(&declared, DEFAULT, None).unwrap().pools[0].spec.resources)
    };
    let only_cpu = json!({ "requests": { "cpu": "1" } });
    let expected = json!({ "requests": { "cpu": "1", "memory": "512Mi" }, "limits": { "memory": "512Mi" } });
    assert_eq!(effective(&only_cpu), expected);
    // A default beside these would put the request above the limit.
    for own in [json!({ "requests": { "memory": "2Gi" } }), json!({ "limits": { "memory": "300Mi" } })] {
        assert_eq!(effective(&own), own);
    }
    let spec = json!({ "pools": [{ "name": "a", "resources": only_cpu }], "config": { "memory": "1GiB" } });
    assert!(problems(&cluster(spec)).concat().contains("more than the memory limit"));
}

#[test]
fn a_toleration_must_not_override_a_cordon() {
    let with = |toleration: serde_json::Value| {
        let template = json!({ "spec": { "tolerations": [toleration] } });
        problems(&cluster(json!({ "pools": [{ "name": "a", "podTemplate": template }] }))).concat()
    };
    assert!(with(json!({ "operator": "Exists" })).contains("node.kubernetes.io/unschedulable:NoSchedule"));
    assert!(with(json!({ "key": "karpenter.sh/disrupted", "operator": "Exists" })).contains("karpenter"));
    assert_eq!(with(json!({ "key": "database", "operator": "Exists" })), "");
    assert_eq!(with(json!({ "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30 })), "");
}

#[test]
fn alternative_names_are_allowed_hosts() {
    let named = |names: &[&str]| {
        let listeners = json!({ "alternativeNames": names });
        let config = json!({ "allowed_hosts": "own.test" });
        cluster(json!({ "pools": [{ "name": "a" }], "listeners": listeners, "config": config }))
    };
    let hosts = |names| validate(&named(names), DEFAULT, None).unwrap().config["allowed_hosts"].to_string();
    assert_eq!(hosts(&["kv.test", "*.eu.test", "10.0.0.1"]), ".eu.test,kv.test,own.test");
    assert_eq!(hosts(&["10.0.0.1", "fd00::1"]), "own.test", "an address restarts no nodes");
    assert_eq!(problems(&named(&["kv.test:7400", "a..test", "10.0.0.256", ":::", "kv.test."])).len(), 5);
}

#[test]
fn all_problems_are_reported_at_once() {
    let bad = cluster(json!({
        "version": "0.2.0",
        "image": "x",
        "pools": [
            { "name": "a", "replicas": 60, "storage": { "size": "0" } },
            { "name": "a", "replicas": 50, "env": [{ "name": "TRILITH_DATA" }] },
            { "name": "B_", "replicas": -1, "storage": { "size": "lots" } },
        ],
        "config": { "data": "/", "Worker-Threads": 2 },
        "updates": { "timeout": "1s" },
        "rebalance": { "concurrentMoves": 0 },
        "repair": { "delay": "soon" },
    }));
    insta::assert_snapshot!(problems(&bad).join("\n"));
}

#[test]
fn a_cluster_needs_a_node() {
    let none = cluster(json!({ "pools": [{ "name": "a", "replicas": 0 }] }));
    assert!(problems(&none)[0].starts_with("spec.pools: at least one replica is needed"));
}

#[test]
fn names_leave_room_for_pod_names() {
    let mut long = cluster(json!({ "pools": [{ "name": "backup" }] }));
    long.metadata.name = Some("c".repeat(40));
    assert!(problems(&long)[0].contains("together have more than 45"));
    for name in ["", "-a", "1a", "A", "a.b", "orders-nodes"] {
        long.metadata.name = Some(name.to_owned());
        assert!(!problems(&long).is_empty(), "{name}");
    }
}

#[test]
fn the_recorded_image_applies_if_the_spec_sets_none() {
    let unset = cluster(json!({ "pools": [{ "name": "a" }] }));
    let image = |cluster: &KVCluster, recorded| validate(cluster, DEFAULT, recorded).unwrap().image;
    assert_eq!(
        image(&unset, Some("registry.example/trilith-node:0.0.9")),
        "registry.example/trilith-node:0.0.9"
    );
    let version = cluster(json!({ "version": "0.2.0", "pools": [{ "name": "a" }] }));
    assert_eq!(image(&version, Some("other:1")), "registry.example:5000/trilith-node:0.2.0");
    let named = cluster(json!({ "image": "mine@sha256:00", "pools": [{ "name": "a" }] }));
    assert_eq!(image(&named, Some("other:1")), "mine@sha256:00");
}

#[test]
fn the_repository_excludes_tag_and_digest() {
    for (image, name) in
        [("a", "a"), ("a:1", "a"), ("r:5000/a", "r:5000/a"), ("r:5000/a:1@sha256:0", "r:5000/a")]
    {
        assert_eq!(repository(image), name, "{image}");
    }
}

#[test]
fn quoted_settings_are_converted_to_their_types() {
    let given = json!({ "worker_threads": "2", "a": 3, "b": "true", "block_cache_bytes": "1GiB" });
    let valid =
        validate(&cluster(json!({ "pools": [{ "name": "a" }], "config": given })), DEFAULT, None).unwrap();
    let settings: Vec<_> = valid.config.into_values().collect();
    let text = Setting::Text("1GiB".to_owned());
    assert_eq!(settings, [Setting::Number(3), Setting::Bool(true), text, Setting::Number(2)]);
}

#[test]
fn invalid_settings_are_named_and_64_bit_numbers_are_valid() {
    let of = |given: serde_json::Value| cluster(json!({ "pools": [{ "name": "a" }], "config": given }));
    let large = validate(&of(json!({ "block_cache_bytes": 4_294_967_296_i64 })), DEFAULT, None).unwrap();
    assert_eq!(large.config.into_values().collect::<Vec<_>>(), [Setting::Number(4 << 30)]);
    assert_eq!(
        problems(&of(json!({ "a": true, "b": 2 }))),
        ["spec.config[a]: true is neither a 64-bit integer nor a string: put it in quotes"]
    );
}

#[test]
fn runtime_settings_are_separated() {
    let given = json!({
        "worker_threads": 2,
        "slow_operation": "off\n",
        "min_free_disk_percent": 7,
    });
    let spec = json!({ "pools": [{ "name": "a" }], "config": given, "backup": { "store": "file:///b" } });
    let valid = validate(&cluster(spec), DEFAULT, None).unwrap();
    assert_eq!(valid.config.into_keys().collect::<Vec<_>>(), ["worker_threads"]);
    let live: Vec<_> = valid.runtime_settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(
        live,
        [
            "backup_store=file:///b",
            "min_free_disk_percent=7",
            "plaintext_clients=off",
            "rebalance=manual",
            "slow_operation=off",
            "snapshot_bytes_per_second=104857600"
        ]
    );
}

#[test]
fn plaintext_clients_are_off_unless_the_field_enables_them() {
    for (security, value) in [
        (json!({ "mode": "Required" }), "off"),
        (json!({ "mode": "Required", "plaintextClients": "Enabled" }), "on"),
    ] {
        let cluster = cluster(json!({ "pools": [{ "name": "a" }], "security": security }));
        assert_eq!(validate(&cluster, DEFAULT, None).unwrap().runtime_settings[PLAINTEXT_CLIENTS], value);
    }
    assert_eq!(scope_of(PLAINTEXT_CLIENTS), Some(Scope::Live));
    let by_name = cluster(json!({ "pools": [{ "name": "a" }], "config": { "plaintext_clients": "on" } }));
    assert_eq!(
        problems(&by_name),
        ["spec.config[plaintext_clients]: is set by the operator, or by another field of the spec"]
    );
}

#[test]
fn volumes_must_not_hide_files_of_the_node() {
    let of = |path: &str| {
        let mounts = json!([{ "name": "extra", "mountPath": path }]);
        problems(&cluster(json!({ "pools": [{ "name": "a", "volumeMounts": mounts }] })))
    };
    for valid in
        ["/scratch", "/var/lib/trilith-scratch", "/var/lib/other", "/etc/ssl/certs", "/usr/local/bin/tool"]
    {
        assert_eq!(of(valid), Vec::<String>::new(), "{valid}");
    }
    for reserved in [
        "/var/lib/trilith",
        "/var/lib/trilith/state",
        "/var//lib/",
        "var/lib/trilith",
        "/srv/../var/./lib/trilith/",
        "/etc",
        "/usr/local/bin",
        "/",
    ] {
        let found = of(reserved);
        assert!(
            found.len() == 1 && found[0].starts_with("spec.pools[0].volumeMounts: "),
            "{reserved}: {found:?}"
        );
    }
}

#[test]
fn annotations_pause_and_approve() {
    let mut paused = cluster(json!({ "pools": [{ "name": "a" }] }));
    let annotations = [(PAUSED, "true"), (APPROVED_PLAN, "1f2e")];
    paused.metadata.annotations = Some(annotations.map(|(k, v)| (k.to_owned(), v.to_owned())).into());
    let valid = validate(&paused, DEFAULT, None).unwrap();
    assert!(valid.paused);
    assert_eq!(valid.rebalance.approved_plan.as_deref(), Some("1f2e"));
}

#[test]
fn maintenance_windows_open_on_the_declared_days() {
    let with = |window: serde_json::Value| {
        cluster(json!({ "pools": [{ "name": "a" }], "updates": { "windows": [window] } }))
    };
    let windows = |window| validate(&with(window), DEFAULT, None).unwrap().updates.windows.0;
    let weekend = json!({ "days": ["Saturday", "Sunday"], "start": "02:30", "duration": "4h" });
    let expected = [5, 6].map(|day| Window::on(day, 9_000, 14_400));
    assert_eq!(windows(weekend), expected);
    assert_eq!(windows(json!({ "start": "00:00", "duration": "1h" })).len(), 7, "every day");
    for bad in ["24:00", "02:60", "2", "-1:00"] {
        let found = problems(&with(json!({ "start": bad, "duration": "1h" })));
        assert!(found[0].starts_with("spec.updates.windows"), "{bad}: {found:?}");
    }
    assert!(problems(&with(json!({ "start": "02:00", "duration": "0s" })))[0].contains("greater than 0"));
}

#[test]
fn a_fence_names_nodes_or_all() {
    let fence = Fence::from("orders-a-1, orders-a-2,");
    assert!(fence.includes("orders-a-2") && !fence.includes("orders-a-0") && !fence.forced);
    let fence = Fence::from("all,force");
    assert!(fence.includes("orders-a-0") && fence.forced && fence.nodes.is_empty());
    assert_eq!(Fence::from(""), Fence::default());
}

#[test]
fn volumes_do_not_grow_to_a_smaller_size() {
    let pool = |max: &str| json!({ "name": "a", "storage": { "size": "10Gi", "maxSize": max } });
    let of = |max| problems(&cluster(json!({ "pools": [pool(max)] })));
    assert_eq!(of("1Ti"), Vec::<String>::new());
    assert!(of("9Gi")[0].starts_with("spec.pools[0].storage.maxSize: must not be smaller"));
}

#[test]
fn backups_have_one_declaration_and_one_secret() {
    let of = |backup: serde_json::Value, restore: serde_json::Value, config: serde_json::Value| {
        let spec =
            json!({ "pools": [{ "name": "a" }], "backup": backup, "restore": restore, "config": config });
        problems(&cluster(spec)).join("\n")
    };
    let store =
        |credentials: Option<&str>| json!({ "store": "s3://company/backups", "credentials": credentials });
    assert_eq!(of(store(Some("s3")), store(Some("s3")), json!({})), "");
    assert_eq!(of(store(Some("s3")), store(None), json!({})), "");
    assert!(of(store(Some("s3")), store(Some("old")), json!({})).contains("nodes use one Secret"));
    let twice = of(
        store(Some("s3")),
        json!(null),
        json!({ "backup_store": "file:///a", "backup_credentials": "/a" }),
    );
    assert!(twice.contains("spec.config[backup_store]: is set by"), "{twice}");
    assert!(twice.contains("spec.config[backup_credentials]"), "{twice}");
}

#[test]
fn the_store_of_a_restore_can_name_a_cluster() {
    let of = |store: &str| cluster(json!({ "pools": [{ "name": "a" }], "restore": { "store": store } }));
    let named = of("s3://company/backups?region=x#7a1c8f0e-52b4-4d0e-9c6f-2f1f0a3b4c5d");
    let valid = validate(&named, DEFAULT, None).unwrap();
    let source = valid.restore.unwrap().choice.unwrap().request.unwrap().source.unwrap();
    assert_eq!((source.store.as_str(), source.cluster.len()), ("s3://company/backups?region=x", 16));
    // It is the id of the cluster in these tests.
    assert_eq!(source.cluster, valid.uid.to_bytes().to_vec());
    assert!(problems(&of("s3://company/backups#orders"))[0].contains("is not the UUID of a cluster"));
}

#[test]
fn declared_certificates_cannot_have_the_names_of_generated_ones() {
    for field in ["clients", "peers", "users"] {
        let problems_of = |secret: &str| {
            let security = json!({ "mode": "Required", "certificates": { field: secret } });
            problems(&cluster(json!({ "pools": [{ "name": "a" }], "security": security }))).concat()
        };
        assert_eq!(problems_of("orders-tls"), "");
        for secret in ["orders-clients-tls", "orders-clients-ca", "orders-peers-tls", "orders-peers-ca"] {
            assert!(problems_of(secret).starts_with(&format!("spec.security.certificates.{field}: ")));
        }
    }
}
