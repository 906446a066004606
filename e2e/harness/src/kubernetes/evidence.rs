//! Saves the resources and Events of a failed scenario. The logs of its pods are saved by
//! [`super::logs`].

use std::fs;
use std::path::{Path, PathBuf};

use crds::{KVBackup, KVCluster, KVTable, KVUser};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{events, repository};

/// The folder for all results: `TRILITH_E2E_LOGS`, or `target/e2e`.
pub fn results_folder() -> PathBuf {
    let configured = std::env::var_os("TRILITH_E2E_LOGS").map(PathBuf::from);
    configured.unwrap_or_else(|| repository().join("target/e2e"))
}

/// The folder for the results of a scenario.
pub fn scenario_folder(scenario: &str) -> PathBuf {
    results_folder().join(scenario)
}

/// Deletes a folder if it exists.
pub fn delete_folder(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        eprintln!("cannot delete {}: {error}", folder.display());
    }
}

/// Saves all resources of a namespace. Errors are ignored, so that they do not hide the original
/// failure.
pub async fn save(client: &Client, namespace: &str, folder: &Path) {
    resources::<KVCluster>(client, namespace, folder, "kvclusters").await;
    resources::<KVTable>(client, namespace, folder, "kvtables").await;
    resources::<KVUser>(client, namespace, folder, "kvusers").await;
    resources::<KVBackup>(client, namespace, folder, "kvbackups").await;
    resources::<StatefulSet>(client, namespace, folder, "statefulsets").await;
    resources::<PersistentVolumeClaim>(client, namespace, folder, "claims").await;
    resources::<Pod>(client, namespace, folder, "pods").await;
    if let Ok(lines) = events::all(client, namespace).await {
        write(folder, "events.txt", &lines.join("\n"));
    }
}

async fn resources<K>(client: &Client, namespace: &str, folder: &Path, name: &str)
where
    K: Resource<Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + DeserializeOwned
        + Serialize
        + std::fmt::Debug,
    K::DynamicType: Default,
{
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    if let Ok(list) = api.list(&ListParams::default()).await
        && let Ok(text) = serde_yaml::to_string(&list.items)
    {
        write(folder, &format!("{name}.yaml"), &text);
    }
}

/// Writes a text file into a folder.
pub fn write(folder: &Path, name: &str, text: &str) {
    if let Err(error) = fs::create_dir_all(folder).and_then(|()| fs::write(folder.join(name), text)) {
        eprintln!("cannot write {}: {error}", folder.join(name).display());
    }
}
