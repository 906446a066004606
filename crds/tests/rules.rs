//! The validation rules of the schemas, evaluated as by the API server, and the defaults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use crds::cluster::{EncryptionKey, Pool, RebalanceMode, Retention, Unavailability};
use crds::table::{Index, IndexType, TableRestore};
use crds::table::{ValueConstraint, Values};
use crds::{ByteQuantity, KVCluster, KVClusterSpec, KVTable, KVTableSpec, Switch, TimeSpan, definitions};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use kube_cel::Validator;
use serde_json::{Value, json};

fn schema(definition: CustomResourceDefinition) -> JSONSchemaProps {
    definition.spec.versions[0].schema.clone().unwrap().open_api_v3_schema.unwrap()
}

/// The validation errors for an object, or for its change from `before`.
fn validation_errors(
    definition: CustomResourceDefinition,
    object: &Value,
    before: Option<&Value>,
) -> Vec<String> {
    let schema = serde_json::to_value(schema(definition)).unwrap();
    match Validator::new().validate(&schema, object, before) {
        Ok(()) => Vec::new(),
        Err(errors) => vec![errors.to_string()],
    }
}

fn cluster(name: &str, pools: Vec<Pool>) -> KVCluster {
    KVCluster::new(name, KVClusterSpec::of_pools(pools))
}

fn cluster_errors(cluster: &KVCluster, before: Option<&KVCluster>) -> String {
    let json = |cluster| serde_json::to_value(cluster).unwrap();
    validation_errors(definitions::kvclusters(), &json(cluster), before.map(json).as_ref()).join("\n")
}

fn table_errors(table: &KVTable, before: Option<&KVTable>) -> String {
    let json = |table| serde_json::to_value(table).unwrap();
    validation_errors(definitions::kvtables(), &json(table), before.map(json).as_ref()).join("\n")
}

#[test]
fn a_cluster_with_defaults_is_valid() {
    let good = cluster("orders", vec![Pool::new("a", 3), Pool::new("b", 0)]);
    assert_eq!(cluster_errors(&good, None), "");
    assert_eq!(cluster_errors(&good, Some(&good)), "");
}

#[test]
fn a_namespace_that_has_the_secret_of_a_user_cannot_be_removed() {
    let user = |spec: Value| json!({ "metadata": { "name": "ann" }, "spec": spec });
    let copied = |to: &str| user(json!({ "cluster": "kv", "secret": { "copyTo": to } }));
    let plain = user(json!({ "cluster": "kv" }));
    let labelled = user(json!({ "cluster": "kv", "secret": { "labels": { "a": "b" } } }));
    let errors = |after, before| validation_errors(definitions::kvusers(), after, before).join("\n");
    let team = copied("team");
    let other = copied("other");
    for before in [None, Some(&plain), Some(&labelled), Some(&team)] {
        assert_eq!(errors(&team, before), "");
    }
    let mut received = team.clone();
    received["status"] = json!({ "copiedTo": "team" });
    for after in [&plain, &labelled, &other] {
        assert_eq!(errors(after, Some(&team)), "", "no copy was made");
        assert!(errors(after, Some(&received)).contains("delete the KVUser"), "{after}");
    }
}

#[test]
fn a_cluster_has_1_to_100_nodes() {
    let none = cluster("orders", vec![Pool::new("a", 0)]);
    assert!(cluster_errors(&none, None).contains("between 1 and 100 nodes"));
    let many = cluster("orders", vec![Pool::new("a", 60), Pool::new("b", 41)]);
    assert!(cluster_errors(&many, None).contains("between 1 and 100 nodes"));
}

/// The errors for a change through the scale subresource.
fn scale_errors(before: &KVCluster, replicas: i32) -> String {
    let mut after = before.clone();
    after.spec.replicas = replicas;
    cluster_errors(&after, Some(before))
}

#[test]
fn a_cluster_is_scaled_to_between_1_and_100_nodes() {
    let one = cluster("orders", vec![Pool { replicas: None, ..Pool::new("a", 0) }]);
    assert_eq!([1, 100].map(|replicas| scale_errors(&one, replicas)), ["", ""]);
    assert!(scale_errors(&one, 0).contains("set hibernate: Enabled"));

    let mut two = one.clone();
    two.spec.pools.push(Pool::new("b", 40));
    assert_eq!([0, 60].map(|replicas| scale_errors(&two, replicas)), ["", ""]);
    assert!(scale_errors(&two, 61).contains("between 1 and 100 nodes"));
}

#[test]
fn a_scale_without_an_effect_is_rejected() {
    let own = cluster("orders", vec![Pool::new("a", 3)]);
    assert!(scale_errors(&own, 4).contains("kubectl scale have no effect"));
}

/// A resource as the API server stores it.
fn stored(spec: &Value) -> Value {
    let mut object = json!({ "metadata": { "name": "orders" }, "spec": spec });
    fill_defaults(&schema(definitions::kvclusters()), &mut object);
    object
}

#[test]
fn each_change_can_be_reverted() {
    let pool = |field: &str, value: Value| json!({ "pools": [{ "name": "a", field: value }] });
    let top = |field: &str, value: Value| json!({ "pools": [{ "name": "a" }], field: value });
    let specs = [
        json!({ "pools": [{ "name": "a" }] }),
        top("replicas", json!(5)),
        top("security", json!({ "rotationGracePeriod": "10m" })),
        top("security", json!({ "mode": "Open" })),
        top("backup", json!({ "store": "s3://company/backups" })),
        pool("replicas", json!(4)),
        pool("storage", json!({ "size": "120Gi" })),
    ];
    for (before, after) in specs.iter().flat_map(|before| specs.iter().map(move |after| (before, after))) {
        let errors = validation_errors(definitions::kvclusters(), &stored(after), Some(&stored(before)));
        assert_eq!(errors, Vec::<String>::new(), "from {before} to {after}");
    }
    assert_eq!(stored(&specs[2])["spec"]["security"]["mode"], "Required");
}

/// kstatus takes a resource without a status for ready.
#[test]
fn a_new_resource_has_a_status_that_is_older_than_its_spec() {
    for definition in definitions::all() {
        let mut object = json!({});
        fill_defaults(&schema(definition), &mut object);
        assert_eq!(object["status"]["observedGeneration"], -1);
    }
}

#[test]
fn names_leave_room_for_pod_names() {
    let long = cluster(&"c".repeat(40), vec![Pool::new("backup", 3)]);
    assert!(cluster_errors(&long, None).contains("at most 45 characters together"));
    let fits = cluster(&"c".repeat(39), vec![Pool::new("backup", 3)]);
    assert_eq!(cluster_errors(&fits, None), "");
    let taken = cluster("orders-nodes", vec![Pool::new("a", 3)]);
    assert!(cluster_errors(&taken, None).contains("must not end with -nodes"));
}

#[test]
fn a_version_and_an_image_exclude_each_other() {
    let mut both = cluster("orders", vec![Pool::new("a", 3)]);
    both.spec.version = Some("0.2.0".to_owned());
    assert_eq!(cluster_errors(&both, None), "");
    both.spec.image = Some("registry.example/trilith-node:0.2.0".to_owned());
    assert!(cluster_errors(&both, None).contains("not both"));
}

#[test]
fn volumes_grow_up_to_a_larger_size() {
    let mut growing = cluster("orders", vec![Pool::new("a", 3)]);
    growing.spec.pools[0].storage.max_size = Some(ByteQuantity::new("1Ti"));
    assert_eq!(cluster_errors(&growing, None), "");
    growing.spec.pools[0].storage.max_size = Some(ByteQuantity::new("9Gi"));
    assert!(cluster_errors(&growing, None).contains("maxSize must not be smaller than size"));
}

#[test]
fn the_storage_class_and_the_zone_of_a_pool_can_change() {
    let before = cluster("orders", vec![Pool::new("a", 3)]);
    let mut after = before.clone();
    after.spec.pools[0].storage.storage_class_name = Some("fast".to_owned());
    after.spec.pools[0].storage.volume_attributes_class_name = Some("gold".to_owned());
    after.spec.pools[0].zone = Some("zone-1".to_owned());
    assert_eq!(cluster_errors(&after, Some(&before)), "");
    assert_eq!(cluster_errors(&before, Some(&after)), "");
}

#[test]
fn reserved_settings_are_rejected() {
    let good = cluster("orders", vec![Pool::new("a", 3)]);
    for name in [
        "data",
        "listen_grpc",
        "advertise_peer",
        "snapshot_bytes_per_second",
        "rebalance",
        "plaintext_clients",
        "backup_store",
        "backup_schedule",
    ] {
        let mut bad = good.clone();
        bad.spec.config = serde_json::from_value(json!({ name: "x" })).unwrap();
        assert!(cluster_errors(&bad, None).contains("are set by the operator"), "{name}");
    }
    let mut bad = good.clone();
    bad.spec.pools[0].env =
        serde_json::from_value(json!([{ "name": "TRILITH_DATA", "value": "/" }])).unwrap();
    assert!(cluster_errors(&bad, None).contains("for settings of the node, use config"));
}

#[test]
fn names_in_the_pod_template_must_not_be_those_of_the_operator() {
    let of = |template: Value| {
        let mut cluster = cluster("orders", vec![Pool::new("a", 3)]);
        cluster.spec.pools[0].pod_template = serde_json::from_value(template).unwrap();
        cluster_errors(&cluster, None)
    };
    let sidecar = json!({
        "metadata": { "labels": { "team": "shop" }, "annotations": { "note": "mine" } },
        "spec": {
            "containers": [{ "name": "log-shipper" }],
            "initContainers": [{ "name": "prepare" }],
            "volumes": [{ "name": "logs", "emptyDir": {} }],
        },
    });
    assert_eq!(of(sidecar), "");
    let label = json!({ "metadata": { "labels": { "kv.trilith.dev/pool": "b" } } });
    assert!(of(label).contains("set by the operator"));
    for (list, name) in
        [("containers", "node"), ("initContainers", "node"), ("volumes", "data"), ("volumes", "config")]
    {
        let errors = of(json!({ "spec": { list: [{ "name": "other" }, { "name": name }] } }));
        assert!(errors.contains("reserved for the operator"), "{list} {name}: {errors}");
    }
}

/// A number that the types cannot hold would hide all resources from the operator.
#[test]
fn every_integer_of_a_spec_has_a_maximum() {
    fn unbounded(schema: &Value, path: &str, found: &mut Vec<String>) {
        if schema["type"] == "integer" && schema["maximum"].is_null() {
            found.push(path.to_owned());
        }
        for (name, inner) in schema.as_object().into_iter().flatten() {
            unbounded(inner, &format!("{path}.{name}"), found);
        }
    }
    let mut found = Vec::new();
    for schema in definitions::all().map(schema) {
        let spec = serde_json::to_value(&schema.properties.unwrap()["spec"]).unwrap();
        unbounded(&spec, "", &mut found);
    }
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn a_table_cannot_have_more_partitions_than_buckets() {
    let mut table = KVTable::new("sessions", KVTableSpec::of_cluster("orders"));
    assert_eq!(table_errors(&table, None), "");
    table.spec.partitions = 65;
    assert!(table_errors(&table, None).contains("cannot have more partitions than buckets"));
    table.spec.buckets = 128;
    assert_eq!(table_errors(&table, None), "");
    table.spec.split.up_to = Some(64);
    assert!(table_errors(&table, None).contains("split.upTo is the maximum number of partitions"));
    table.spec.split.up_to = Some(65);
    assert_eq!(table_errors(&table, None), "");
}

#[test]
fn immutable_fields_of_a_table_are_rejected() {
    let before = KVTable::new("sessions", KVTableSpec::of_cluster("orders"));
    let mut after = before.clone();
    after.spec.cluster = "others".to_owned();
    assert!(table_errors(&after, Some(&before)).contains("cannot move to another cluster"));
    let mut after = before.clone();
    after.spec.name = Some("other".to_owned());
    assert!(table_errors(&after, Some(&before)).contains("the name of a table cannot change"));
    let mut after = before.clone();
    after.spec.buckets = 128;
    assert!(table_errors(&after, Some(&before)).contains("the number of buckets cannot change"));
    let mut after = before.clone();
    after.spec.partitions = 16;
    after.spec.replicas = 5;
    after.spec.default_ttl = Some(TimeSpan::new("1h"));
    assert_eq!(table_errors(&after, Some(&before)), "");
}

#[test]
fn indexes_can_be_added_but_not_changed() {
    let index = |name: &str, path: &str| Index {
        name: name.to_owned(),
        path: path.to_owned(),
        kind: IndexType::String,
        unique: Switch::Disabled,
        sparse: Switch::Enabled,
    };
    let mut before = KVTable::new("people", KVTableSpec::of_cluster("orders"));
    before.spec.indexes = vec![index("city", "$.address.city"), index("age", "$.age")];
    assert_eq!(table_errors(&before, None), "");
    let mut after = before.clone();
    // This validator matches list elements by position, the API server by name.
    after.spec.indexes.push(index("mail", "$.mail"));
    assert_eq!(table_errors(&after, Some(&before)), "");
    after.spec.indexes[0].path = "$.town".to_owned();
    assert!(table_errors(&after, Some(&before)).contains("an index cannot change"));
}

/// Adds the schema's defaults to a value, recursively, as the API server does.
fn fill_defaults(schema: &JSONSchemaProps, value: &mut Value) {
    if let Value::Object(object) = value {
        for (name, property) in schema.properties.iter().flatten() {
            if let Some(default) = &property.default {
                object.entry(name.clone()).or_insert_with(|| default.0.clone());
            }
            if let Some(value) = object.get_mut(name) {
                fill_defaults(property, value);
            }
        }
    }
    if let (Value::Array(values), Some(JSONSchemaPropsOrArray::Schema(items))) = (value, &schema.items) {
        values.iter_mut().for_each(|value| fill_defaults(items, value));
    }
}

#[test]
fn defaults_of_schema_and_types_are_equal() {
    let given = json!({ "spec": { "pools": [{ "name": "main" }] } });
    let mut by_schema = given.clone();
    fill_defaults(&schema(definitions::kvclusters()), &mut by_schema);
    let by_types: KVClusterSpec = serde_json::from_value(given["spec"].clone()).unwrap();
    assert_eq!(by_types, KVClusterSpec::of_pools(vec![Pool { replicas: None, ..Pool::new("main", 0) }]));
    assert_eq!(serde_json::to_value(&by_types).unwrap(), by_schema["spec"]);

    let given = json!({ "spec": { "cluster": "orders" } });
    let mut by_schema = given.clone();
    fill_defaults(&schema(definitions::kvtables()), &mut by_schema);
    let by_types: KVTableSpec = serde_json::from_value(given["spec"].clone()).unwrap();
    assert_eq!(by_types, KVTableSpec::of_cluster("orders"));
    assert_eq!(serde_json::to_value(&by_types).unwrap(), by_schema["spec"]);
}

#[test]
fn defaults_keep_data_and_availability() {
    let spec = KVClusterSpec::of_pools(vec![Pool::new("main", 3)]);
    assert_eq!(spec.claim_retention.when_deleted, Retention::Retain);
    assert_eq!(spec.claim_retention.when_scaled, Retention::Delete);
    assert_eq!(spec.updates.allow_unavailable, Unavailability::None);
    assert_eq!(spec.rebalance.mode, RebalanceMode::Auto);
    assert_eq!((spec.repair.mode, spec.hibernate), (Switch::Enabled, Switch::Disabled));
    assert_eq!(KVTableSpec::of_cluster("orders").deletion_policy, Retention::Retain);
}

/// `kubectl explain` shows a description for every field.
#[test]
fn every_field_of_a_spec_is_described() {
    fn undescribed(schema: &JSONSchemaProps, path: &str, found: &mut Vec<String>) {
        for (name, property) in schema.properties.iter().flatten() {
            let path = format!("{path}.{name}");
            if property.description.as_deref().unwrap_or_default().is_empty()
                && !path.starts_with(".metadata")
            {
                found.push(path.clone());
            }
            assert_eq!(property.nullable, None, "{path}");
            // With the descriptions of Kubernetes, the definition would be too large.
            if path.starts_with(".spec.pools.podTemplate.spec.") {
                continue;
            }
            undescribed(property, &path, found);
            if let Some(JSONSchemaPropsOrArray::Schema(items)) = &property.items {
                undescribed(items, &path, found);
            }
        }
    }
    let mut found = Vec::new();
    definitions::all().map(schema).iter().for_each(|schema| undescribed(schema, "", &mut found));
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn encryption_is_chosen_when_a_cluster_is_created() {
    let cluster = |key: Option<&str>| {
        let mut cluster = KVCluster::new("orders", KVClusterSpec::of_pools(vec![Pool::new("main", 3)]));
        cluster.spec.security.encryption_key =
            key.map(|name| EncryptionKey { name: name.to_owned(), key: "key".to_owned() });
        cluster
    };
    let plain = cluster(None);
    let encrypted = cluster(Some("orders-key"));
    assert_eq!(cluster_errors(&encrypted, None), "");
    assert_eq!(cluster_errors(&cluster(Some("other-key")), Some(&encrypted)), "");
    for (new, old) in [(&plain, &encrypted), (&encrypted, &plain)] {
        assert!(cluster_errors(new, Some(old)).contains("only be set when the cluster is created"));
    }
}

#[test]
fn a_schema_requires_json_values() {
    let table = |constraint, schema: Option<&str>| {
        let mut table = KVTable::new("orders", KVTableSpec::of_cluster("kv"));
        table.spec.values = Values { constraint, schema: schema.map(str::to_owned) };
        table_errors(&table, None)
    };
    assert_eq!(table(ValueConstraint::Any, None), "");
    assert_eq!(table(ValueConstraint::Json, None), "");
    assert_eq!(table(ValueConstraint::Json, Some("{}")), "");
    assert!(table(ValueConstraint::Any, Some("{}")).contains("schema requires constraint: Json"));
}

#[test]
fn a_restore_needs_a_store_and_can_be_corrected() {
    let restore = |backup: &str| json!({ "store": "s3://company/backups", "backup": backup });
    let table = |backup: Option<&str>| {
        let mut table = KVTable::new("orders", KVTableSpec::of_cluster("kv"));
        table.spec.restore =
            backup.map(|backup| TableRestore { backup: Some(backup.to_owned()), ..TableRestore::default() });
        table
    };
    let cluster = |backup: Option<&str>| {
        let mut cluster = cluster("orders", vec![Pool::new("a", 3)]);
        cluster.spec.restore = backup.map(|backup| serde_json::from_value(restore(backup)).unwrap());
        cluster
    };
    for (new, old) in [(None, Some("1")), (Some("1"), None), (Some("2"), Some("1"))] {
        assert_eq!(cluster_errors(&cluster(new), Some(&cluster(old))), "");
        assert_eq!(table_errors(&table(new), Some(&table(old))), "");
    }
    let mut without_store = cluster(Some("1"));
    without_store.spec.restore.as_mut().unwrap().store = None;
    assert!(cluster_errors(&without_store, None).contains("restore needs a store"));
    assert_eq!(cluster_errors(&cluster(Some("1")), None), "");
    assert_eq!(table_errors(&table(Some("1")), None), "");
}
