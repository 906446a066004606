//! The hash of all inputs that need a restart. It covers only what the user declared, not what the
//! operator derives from it. So an operator upgrade that builds pods differently restarts none:
//! they get the new template with their next restart.

use std::collections::BTreeMap;

use crds::cluster::{EncryptionKey, PodTemplate};
use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, SecurityContext, VolumeMount};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::super::validate::{Setting, ValidCluster, ValidPool};
use super::ports;

/// All inputs that a running node cannot apply. Empty values are omitted, so that a new field does
/// not change the hash until it is used. Field names are part of the hash: renaming one restarts
/// all nodes.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Inputs<'a> {
    image: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    config: &'a BTreeMap<String, Setting>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    listeners: Vec<&'static str>,
    /// The mode and the certificates of the nodes are no inputs, because nodes change them at runtime.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_certificates: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key: Option<&'a EncryptionKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_credentials: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_account: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
    resources: &'a ResourceRequirements,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    env: &'a [EnvVar],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    volume_mounts: &'a [VolumeMount],
    #[serde(skip_serializing_if = "Option::is_none")]
    security_context: Option<&'a SecurityContext>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_template: Option<&'a PodTemplate>,
}

/// The hash of the declared inputs of a pool's nodes.
pub fn hash(cluster: &ValidCluster, pool: &ValidPool) -> String {
    let spec = &pool.spec;
    hash_of(&Inputs {
        image: &cluster.image,
        config: &cluster.config,
        listeners: ports::optional(&cluster.listeners).map(|port| port.name).collect(),
        user_certificates: cluster.security.certificates.users.as_deref(),
        encryption_key: cluster.security.encryption_key.as_ref(),
        backup_credentials: cluster.backup_credentials.as_deref(),
        service_account: cluster.service_account.name.as_deref(),
        zone: spec.zone.as_deref(),
        resources: &spec.resources,
        env: &spec.env,
        volume_mounts: &spec.volume_mounts,
        security_context: spec.security_context.as_ref(),
        pod_template: Some(&spec.pod_template).filter(|template| **template != PodTemplate::default()),
    })
}

/// The hash of the settings for the start of a pod. It is separate, because a running node has its
/// image and its machine: a change only recreates pods that wait for one of them.
pub fn start_hash(cluster: &ValidCluster) -> String {
    hash_of(&(cluster.image_pull_policy, &cluster.image_pull_secrets, cluster.spread))
}

/// A short hash of the JSON of a value. All maps in the value are sorted.
pub fn hash_of(value: &impl Serialize) -> String {
    // All map keys in these types are strings, so serialization cannot fail.
    let json = serde_json::to_vec(value).unwrap_or_default();
    // Ten hex digits: short enough for names, long enough to avoid collisions.
    let digest = Sha256::digest(&json);
    let number = digest.iter().take(5).fold(0_u64, |number, byte| (number << 8) | u64::from(*byte));
    format!("{number:010x}")
}
