//! The CustomResourceDefinitions as they are applied: derived by kube, then normalized.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
    ValidationRule,
};
use kube::CustomResourceExt;
use serde_json::json;

use crate::backup::KVBackup;
use crate::cluster::{KVCluster, MAX_CLUSTER_NAME_LEN};
use crate::table::KVTable;
use crate::user::{KVUser, MAX_USER_NAME_LEN};

/// All definitions, in the order in which they are applied.
pub fn all() -> [CustomResourceDefinition; 4] {
    [kvclusters(), kvtables(), kvusers(), kvbackups()]
}

/// The definition of `KVCluster`.
pub fn kvclusters() -> CustomResourceDefinition {
    definition::<KVCluster>(|schema| {
        // The names of all objects of a cluster begin with the name of the cluster.
        let name = JSONSchemaProps {
            type_: Some("string".to_owned()),
            max_length: i64::try_from(MAX_CLUSTER_NAME_LEN).ok(),
            pattern: Some("^[a-z]([-a-z0-9]*[a-z0-9])?$".to_owned()),
            ..JSONSchemaProps::default()
        };
        let metadata = JSONSchemaProps {
            type_: Some("object".to_owned()),
            properties: Some([("name".to_owned(), name)].into()),
            ..JSONSchemaProps::default()
        };
        schema.properties.get_or_insert_default().insert("metadata".to_owned(), metadata);
        schema.x_kubernetes_validations = Some(vec![
            rule(
                "self.spec.pools.all(p, size(self.metadata.name) + size(p.name) <= 45)",
                "the names of the cluster and of each pool must have at most 45 characters together",
            ),
            rule(
                "!self.metadata.name.endsWith('-nodes')",
                "the name of a cluster must not end with -nodes: that suffix is reserved for the Service of its nodes",
            ),
        ]);
    })
}

/// The definition of `KVTable`.
pub fn kvtables() -> CustomResourceDefinition {
    definition::<KVTable>(|_| {})
}

/// The definition of `KVUser`.
pub fn kvusers() -> CustomResourceDefinition {
    definition::<KVUser>(|schema| {
        schema.x_kubernetes_validations = Some(vec![
            rule(
                &format!("size(self.metadata.name) <= {MAX_USER_NAME_LEN}"),
                "the name of a user has at most 128 characters",
            ),
            rule(
                "!has(oldSelf.status) || !has(oldSelf.status.copiedTo) || !has(oldSelf.spec.secret) || \
                 !has(oldSelf.spec.secret.copyTo) || (has(self.spec.secret) && has(self.spec.secret.copyTo) && \
                 self.spec.secret.copyTo == oldSelf.spec.secret.copyTo)",
                "secret.copyTo cannot change, because that namespace would still know the password: delete the KVUser to end its access",
            ),
        ]);
    })
}

/// The definition of `KVBackup`.
pub fn kvbackups() -> CustomResourceDefinition {
    definition::<KVBackup>(|_| {})
}

fn rule(rule: &str, message: &str) -> ValidationRule {
    ValidationRule { rule: rule.to_owned(), message: Some(message.to_owned()), ..ValidationRule::default() }
}

/// The definition of a resource. `add_rules` adds to its schema what types cannot express.
fn definition<K: CustomResourceExt>(add_rules: impl Fn(&mut JSONSchemaProps)) -> CustomResourceDefinition {
    let mut definition = K::crd();
    let schemas = definition.spec.versions.iter_mut().filter_map(|version| version.schema.as_mut());
    for schema in schemas.filter_map(|schema| schema.open_api_v3_schema.as_mut()) {
        normalize_schema(schema);
        set_initial_status(schema);
        add_rules(schema);
    }
    definition
}

/// kstatus takes a resource without a status for ready. This one says that the operator has not seen it yet.
fn set_initial_status(schema: &mut JSONSchemaProps) {
    if let Some(status) = schema.properties.as_mut().and_then(|properties| properties.get_mut("status")) {
        status.default = Some(JSON(json!({ "observedGeneration": -1 })));
    }
}

/// Removes from a schema and all nested schemas:
/// - `nullable`: the API server then drops null values, so that rules such as `has(self.zone)`
///   treat them as absent;
/// - the bounds and formats of Rust's integers, some of which the API server does not know;
/// - the line breaks of doc comments.
///
/// Integers get bounds, because the API server does not enforce their formats. A number that the
/// types cannot hold would hide all resources from the operator.
fn normalize_schema(schema: &mut JSONSchemaProps) {
    schema.nullable = None;
    let bound = match schema.format.as_deref() {
        Some("int32") => Some(f64::from(i32::MAX)),
        // Larger numbers are not exact in JSON.
        Some("int64") => Some((1_i64 << 53) as f64),
        _ => None,
    };
    if let Some(bound) = bound {
        schema.minimum.get_or_insert(-bound);
        schema.maximum.get_or_insert(bound);
    }
    if let Some(format) = &schema.format
        && format.starts_with("uint")
    {
        schema.format = None;
    }
    if let Some(description) = &mut schema.description {
        *description = join_wrapped_lines(description);
    }
    schema.properties.iter_mut().flat_map(|properties| properties.values_mut()).for_each(normalize_schema);
    // The API server allows neither lists of schemas here nor dependencies.
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        normalize_schema(items);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(values)) = &mut schema.additional_properties {
        normalize_schema(values);
    }
}

/// Joins the lines of each paragraph, and keeps the paragraphs.
fn join_wrapped_lines(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(|paragraph| {
        let lines: Vec<&str> = paragraph.lines().map(str::trim).collect();
        lines.join(" ")
    });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}
