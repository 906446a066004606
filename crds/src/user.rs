//! `KVUser`: a user of a cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum length of a user name.
pub const MAX_USER_NAME_LEN: usize = 128;

/// The desired state of a user.
#[derive(Debug, Clone, PartialEq, Eq, CustomResource, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "kv.trilith.dev",
    version = "v1beta1",
    kind = "KVUser",
    namespaced,
    status = "KVUserStatus",
    derive = "PartialEq",
    label("servicebinding.io/provisioned-service", "true"),
    shortname = "kvu",
    category = "all",
    category = "trilith",
    doc = "A user of a KVCluster in the same namespace. Its secret is in the Secret NAME-trilith.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#,
        description = "Whether the cluster accepts the user."
    ),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.binding.name"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KVUserSpec {
    /// The KVCluster, in the same namespace. Cannot change.
    #[schemars(
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"),
        length(min = 1, max = 43),
        extend("x-kubernetes-validations" = [{
            "rule": "self == oldSelf",
            "message": "a user cannot move to another cluster: create another KVUser there",
        }])
    )]
    pub cluster: String,
    /// The rights of the user. They add up. Without any, the user can only read metrics and the state
    /// of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub grants: Vec<Grant>,
    /// The maximum number of operations per second on each node. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_rate: Option<i32>,
    /// How the user authenticates. Default: with a generated password.
    #[serde(default, skip_serializing_if = "Authentication::is_default")]
    pub authentication: Authentication,
    /// The labels and annotations of the Secret NAME-trilith, and its copy in another namespace.
    #[serde(default, skip_serializing_if = "UserSecret::is_default")]
    pub secret: UserSecret,
}

/// The Secret of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserSecret {
    /// Additional labels. Those of the operator have precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
    /// Annotations, for example for a program that replicates Secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
    /// Another namespace that gets the data of the Secret. It must have a Secret NAME-trilith with the
    /// annotation kv.trilith.dev/copy-of: NAMESPACE/NAME of this KVUser. Cannot change once it is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(min = 1, max = 63))]
    pub copy_to: Option<String>,
}

impl UserSecret {
    /// Whether nothing is declared.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How a user authenticates instead of with a generated password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Authentication {
    /// A Secret in the same namespace whose key password has the password. A change applies within five
    /// minutes, and the previous password expires after the rotationGracePeriod of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"), length(min = 1, max = 253))]
    pub password_secret: Option<String>,
    /// ServiceAccounts, as NAME in the same namespace or as NAMESPACE/NAME. Their pods authenticate with
    /// a projected token for the audience trilith/NAMESPACE/CLUSTER, with the namespace of the cluster.
    /// Each belongs to one user of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 4),
        inner(
            length(min = 1, max = 317),
            regex(pattern = r"^([a-z0-9]([-a-z0-9]*[a-z0-9])?/)?[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
        ),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub service_accounts: Vec<String>,
    /// DNS names and URIs in client certificates, whose CAs are in spec.security.certificates.users of
    /// the KVCluster. Each belongs to one user of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4), inner(length(min = 1, max = 384)), extend("x-kubernetes-list-type" = "set"))]
    pub certificates: Vec<String>,
}

impl Authentication {
    /// Whether the user has a generated password.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Rights on a table, or on a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    /// The name of the table for clients. Default: all tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]*$"), length(min = 1, max = 128))]
    pub table: Option<String>,
    /// Only keys that begin with this text. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub prefix: Option<String>,
    /// Read, Write, Alter (create, change and drop the table) or Admin (all rights; for all tables also
    /// nodes, settings and users).
    #[schemars(length(min = 1, max = 4), extend("x-kubernetes-list-type" = "set"))]
    pub rights: Vec<Right>,
}

/// A right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Right {
    /// Read items.
    Read,
    /// Write and delete items.
    Write,
    /// Create, change and drop the table.
    Alter,
    /// All rights.
    Admin,
}

/// The observed state of a user.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KVUserStatus {
    /// The generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions Ready, Reconciling and Stalled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"])
    )]
    pub conditions: Vec<Condition>,
    /// The Secret with the address and the credentials, as in the Service Binding specification. If it is
    /// deleted, a generated password is rotated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<LocalObjectReference>,
    /// The namespace that has received a copy of the Secret. From then on, secret.copyTo cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_to: Option<String>,
    /// When the previous password stops working, also on open connections. Absent: only the current one
    /// is valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_password_expires_at: Option<Time>,
}

impl KVUser {
    /// The name of the Secret with the password.
    pub fn secret_name(&self) -> String {
        format!("{}-trilith", self.name_any())
    }
}
