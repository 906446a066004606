//! What the operator has to remember about a cluster, and no user needs to read. It is in a `ConfigMap`, so that
//! the status has only its public fields.
//!
//! No data depends on the notes. If they are lost, timers start again, and an invalid spec stops the operator
//! until it is corrected.

use crds::{KVCluster, KVClusterSpec};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use serde::{Deserialize, Serialize};

use super::objects::{names, owned_metadata};
use super::observed::{MissingPod, Timers};
use super::validate::ValidCluster;
use crate::context::Context;
use crate::runtime::caches::Caches;
use crate::runtime::objects::{self, ObjectError};

/// The key of the notes in their `ConfigMap`.
const KEY: &str = "notes.json";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Notes {
    /// The operator continues with it while the spec is invalid.
    pub last_valid_spec: Option<KVClusterSpec>,
    /// The image to return to if `version` and `image` are removed from the spec again.
    pub default_image: Option<DefaultImage>,
    /// The hash of the sources from which the cluster has nothing more to restore.
    pub restore_hash: Option<String>,
    /// The first missing pod of each pool.
    pub missing_pods: Vec<MissingPod>,
    pub timers: Timers,
}

/// An image that all nodes have run while the spec named none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DefaultImage {
    pub image: String,
    /// The image cannot read the data of a later cluster version.
    pub cluster_version: Option<i64>,
}

impl Notes {
    /// The notes of a cluster, from the cache.
    pub fn cached(caches: &Caches, cluster: &KVCluster) -> Self {
        let namespace = cluster.namespace().unwrap_or_default();
        let stored =
            caches.config_maps.get(&ObjectRef::new(&names::notes(&cluster.name_any())).within(&namespace));
        Self::parse(cluster, stored.as_deref())
    }

    /// The same from the API server.
    pub async fn current(context: &Context, cluster: &KVCluster) -> kube::Result<Self> {
        let api: Api<ConfigMap> =
            Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
        Ok(Self::parse(cluster, api.get_opt(&names::notes(&cluster.name_any())).await?.as_ref()))
    }

    /// Writes the notes if they differ from the cached ones. Newer notes stay: their event starts another
    /// reconcile.
    pub async fn store(&self, context: &Context, cluster: &ValidCluster) -> Result<(), ObjectError> {
        let name = names::notes(&cluster.name);
        let present = context.caches.config_maps.get(&ObjectRef::new(&name).within(&cluster.namespace));
        // All keys of maps are strings, so the serialization cannot fail.
        let json = serde_json::to_string(self).unwrap_or_default();
        let declared = ConfigMap {
            metadata: owned_metadata(cluster, name),
            data: Some([(KEY.to_owned(), json)].into()),
            ..ConfigMap::default()
        };
        match objects::apply_if_unmodified(&context.client, present.as_deref(), &declared).await {
            Ok(_) | Err(ObjectError::Stale { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The notes of an earlier `KVCluster` with the same name do not count.
    fn parse(cluster: &KVCluster, stored: Option<&ConfigMap>) -> Self {
        let is_own = |stored: &&ConfigMap| {
            stored.owner_references().iter().any(|owner| Some(&owner.uid) == cluster.metadata.uid.as_ref())
        };
        let json = stored.filter(is_own).and_then(|stored| stored.data.as_ref()?.get(KEY));
        json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}
