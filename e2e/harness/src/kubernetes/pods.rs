//! Reads and deletes pods.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, Resource, ResourceExt as _};

use crate::until::until_every;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// UIDs by object name.
pub type Uids = BTreeMap<String, String>;

/// The pods of a cluster's storage nodes.
pub async fn of_cluster(client: &Client, namespace: &str, cluster: &str) -> anyhow::Result<Vec<Pod>> {
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    Ok(api.list(&storage_selector(cluster)).await?.items)
}

/// The volume claims of a cluster.
pub async fn claims(
    client: &Client,
    namespace: &str,
    cluster: &str,
) -> anyhow::Result<Vec<PersistentVolumeClaim>> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let labels = ListParams::default().labels(&format!("app.kubernetes.io/instance={cluster}"));
    Ok(api.list(&labels).await?.items)
}

fn storage_selector(cluster: &str) -> ListParams {
    let labels = format!("app.kubernetes.io/instance={cluster},app.kubernetes.io/component=storage");
    ListParams::default().labels(&labels)
}

/// The name of the only pod of a `StatefulSet`.
pub fn of_stateful_set(set: &str) -> String {
    format!("{set}-0")
}

/// The name of the `StatefulSet` of a storage pod.
pub fn stateful_set(pod: &str) -> anyhow::Result<&str> {
    pod.strip_suffix("-0").with_context(|| format!("{pod} is not the first pod of a StatefulSet"))
}

/// The UIDs of objects. A recreated pod has the same name and another UID.
pub fn uids<K: Resource>(objects: &[K]) -> Uids {
    objects.iter().map(|object| (object.name_any(), object.uid().unwrap_or_default())).collect()
}

/// Whether a pod is ready and not being deleted.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    let ready = conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
    pod.metadata.deletion_timestamp.is_none() && ready.is_some_and(|condition| condition.status == "True")
}

/// The machine that a pod runs on.
pub fn machine(pod: &Pod) -> anyhow::Result<String> {
    let machine = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    machine.with_context(|| format!("{} is not scheduled yet", pod.name_any()))
}

/// The image of a pod.
pub fn image(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.containers.first()?.image.as_deref()
}

/// The IP address of a pod.
pub fn address(pod: &Pod) -> anyhow::Result<String> {
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.clone());
    address.with_context(|| format!("{} has no address yet", pod.name_any()))
}

/// The number of container restarts of a pod.
pub fn restarts(pod: &Pod) -> i32 {
    let statuses = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
    statuses.into_iter().flatten().map(|status| status.restart_count).sum()
}

/// How the containers of a pod ended, as far as Kubernetes still knows.
pub fn terminations(pod: &Pod) -> impl Iterator<Item = &ContainerStateTerminated> {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let states = statuses.flat_map(|status| [&status.state, &status.last_state]);
    states.filter_map(|state| state.as_ref()?.terminated.as_ref())
}

/// Waits until the pod of this name has another UID than `before`, and is ready.
pub async fn await_replacement(
    client: &Client,
    namespace: &str,
    name: &str,
    before: Option<&str>,
) -> anyhow::Result<Pod> {
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    until_every(&format!("the replacement of pod {name} is ready"), POLL_INTERVAL, async || {
        let pod = api.get(name).await?;
        anyhow::ensure!(pod.metadata.uid.as_deref() != before, "the pod has not been replaced");
        let phase = pod.status.as_ref().and_then(|status| status.phase.clone()).unwrap_or_default();
        anyhow::ensure!(is_ready(&pod), "its phase is {phase}");
        Ok(pod)
    })
    .await
}

/// Deletes a pod.
pub async fn delete(client: &Client, namespace: &str, name: &str) -> anyhow::Result<()> {
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    api.delete(name, &DeleteParams::default()).await.with_context(|| format!("cannot delete pod {name}"))?;
    Ok(())
}

/// Kills pods, after they had a second to stop. Without pods nothing happens.
pub async fn kill(client: &Client, namespace: &str, which: &ListParams) -> anyhow::Result<()> {
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let killed = api.delete_collection(&DeleteParams::default().grace_period(1), which).await;
    killed.with_context(|| format!("cannot kill pods in {namespace}"))?;
    Ok(())
}

/// Evicts a pod once, as `kubectl drain` does, so that the disruption budget is checked. Without
/// this configuration the client would retry while the budget rejects the eviction.
pub async fn evict(namespace: &str, name: &str) -> anyhow::Result<()> {
    let mut config = kube::Config::infer().await.context("cannot read the Kubernetes configuration")?;
    config.default_retry = false;
    let api: Api<Pod> = Api::namespaced(Client::try_from(config)?, namespace);
    let evicted = api.evict(name, &kube::api::EvictParams::default()).await;
    evicted.with_context(|| format!("cannot evict pod {name}"))?;
    Ok(())
}
