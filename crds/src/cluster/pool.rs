//! Pools of storage nodes.

use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, SecurityContext, VolumeMount};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pod_template::{PodTemplate, is_default};
use crate::byte_quantity::ByteQuantity;

/// The memory request and limit of a node that declares neither.
const DEFAULT_MEMORY: &str = "512Mi";

/// A pool of storage nodes with the same configuration. A cluster has one pool, or one for each
/// zone or type of machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    /// The name of the pool. Pod names consist of the cluster, the pool and a number. The names of
    /// cluster and pool have at most 45 characters together.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(min = 1, max = 20))]
    pub name: String,
    /// The number of nodes. Default: a part of the cluster's replicas. When it is lowered, nodes are
    /// drained and then removed: first those that have to be replaced anyway or are being drained,
    /// then those that share a machine, then those in the zone with the most nodes, and among equals
    /// the highest ordinal. Raising it again cancels the removal of nodes that are still there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub replicas: Option<i32>,
    /// The zone of all nodes of the pool: the label topology.kubernetes.io/zone of the machines.
    /// After a change, nodes whose volumes cannot follow are replaced. Default: the nodes are spread
    /// over all zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"), length(min = 1, max = 63))]
    pub zone: Option<String>,
    /// Resource requests and limits of a node. The memory limit, or else the request, determines the
    /// sizes of caches and buffers, and the number of replicas that a node can hold. If neither is
    /// set, both are 512Mi.
    #[serde(default = "resources")]
    pub resources: ResourceRequirements,
    /// The volume of a node.
    #[serde(default)]
    pub storage: Storage,

    /// Further environment variables of the node's container. For settings of the node, use the
    /// cluster's config.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        extend(
            "x-kubernetes-list-type" = "map",
            "x-kubernetes-list-map-keys" = ["name"],
            "x-kubernetes-validations" = [{
                "rule": "self.all(e, !e.name.startsWith('TRILITH_') && e.name != 'POD_NAME')",
                "message": "POD_NAME and TRILITH_* are set by the operator: for settings of the node, use config",
            }],
        )
    )]
    pub env: Vec<EnvVar>,
    /// Further volume mounts of the node's container, for volumes of podTemplate. They must not be
    /// at, above or below the data folder /var/lib/trilith or other files of the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["mountPath"]),
    )]
    pub volume_mounts: Vec<VolumeMount>,
    /// The security context of the node's container. Fields that are not set have their defaults:
    /// no privilege escalation, no capabilities, and a read-only root filesystem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<SecurityContext>,
    /// What is added to the pods: labels, scheduling constraints, sidecars, volumes and a security
    /// context.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pod_template: PodTemplate,
}

impl Pool {
    /// A pool with this many nodes and the schema's defaults.
    pub fn new(name: &str, replicas: i32) -> Self {
        Self {
            name: name.to_owned(),
            replicas: Some(replicas),
            zone: None,
            resources: resources(),
            storage: Storage::default(),
            env: Vec::new(),
            volume_mounts: Vec::new(),
            security_context: None,
            pod_template: PodTemplate::default(),
        }
    }

    /// The declared resources, with the default memory if they have none. The default of the schema
    /// only applies if the whole field is missing.
    pub fn effective_resources(&self) -> ResourceRequirements {
        let mut resources = self.resources.clone();
        let mut declared = self.resources.requests.iter().chain(&self.resources.limits);
        if !declared.any(|amounts| amounts.contains_key("memory")) {
            for amounts in [&mut resources.requests, &mut resources.limits] {
                amounts
                    .get_or_insert_default()
                    .insert("memory".to_owned(), Quantity(DEFAULT_MEMORY.to_owned()));
            }
        }
        resources
    }
}

/// The volume of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "!has(self.maxSize) || quantity(self.maxSize).compareTo(quantity(self.size)) >= 0",
        "message": "maxSize must not be smaller than size",
    },
]))]
pub struct Storage {
    /// The size of each volume. Smaller volumes grow if the storage class allows volume expansion.
    /// If it is lowered, and the data of each node takes at most 70% of it, the nodes are replaced by
    /// ones with smaller volumes.
    #[serde(default = "size")]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "quantity(self).isGreaterThan(quantity('0'))",
        "message": "the size must be greater than 0",
    }]))]
    pub size: ByteQuantity,
    /// If a volume of the pool is 70% full, all its volumes grow by a quarter, up to this size. They
    /// also grow before replicas would move off a full disk. The storage class must allow volume
    /// expansion. Default: volumes only grow with size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<ByteQuantity>,
    /// The StorageClass of the volumes. After a change, the nodes are replaced by ones with the new
    /// class. Default: the default class of the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// The VolumeAttributesClass of the volumes, which sets their IOPS or throughput. Existing volumes
    /// are modified in place. If it is removed, their nodes are replaced. It needs Kubernetes 1.34.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub volume_attributes_class_name: Option<String>,
}

impl Default for Storage {
    fn default() -> Self {
        Self { size: size(), max_size: None, storage_class_name: None, volume_attributes_class_name: None }
    }
}

fn size() -> ByteQuantity {
    ByteQuantity::new("10Gi")
}

fn resources() -> ResourceRequirements {
    let amount = |(name, amount): (&str, &str)| (name.to_owned(), Quantity(amount.to_owned()));
    ResourceRequirements {
        requests: Some([("cpu", "100m"), ("memory", DEFAULT_MEMORY)].map(amount).into()),
        limits: Some([("memory", DEFAULT_MEMORY)].map(amount).into()),
        ..ResourceRequirements::default()
    }
}
