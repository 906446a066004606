//! Applies the objects of a cluster that restart no nodes and change no topology. Except for the
//! `PodDisruptionBudget`, their content depends only on the spec.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::json;

use super::intent::Intent;
use super::objects::{
    config_map, disruption_budget, inheritance, network_policy, service, service_account, service_monitor,
};
use super::observe::ClusterState;
use super::observed::ObservedCluster;
use super::plan::{Plan, awaits_restore};
use super::validate::ValidCluster;
use crate::context::Context;
use crate::dataplane::NamespacedName;
use crate::runtime::caches::{Caches, of_cluster};
use crate::runtime::objects::{self, MANAGER, ManagedObject, ObjectError};

/// Applies all objects except pools and claims. A failure does not stop the others, since it may be
/// a quota on one kind. The first error is returned.
pub async fn apply(
    context: &Context,
    cluster: &ValidCluster,
    intent: &Intent,
    observed: &ObservedCluster,
    plan: &Plan,
) -> Result<(), ObjectError> {
    let client = &context.client;
    let caches = &context.caches;
    let mut failed = None;
    let mut note = |result: Result<bool, ObjectError>| {
        if let Err(error) = result {
            failed.get_or_insert(error);
        }
    };
    if let Some(account) = service_account::service_account(cluster) {
        note(objects::apply_if_changed(client, &caches.accounts, &account).await);
    }
    note(objects::apply_if_changed(client, &caches.config_maps, &config_map::config_map(cluster)).await);
    note(objects::apply_if_changed(client, &caches.services, &service::nodes(cluster)).await);
    let for_clients = service::client(cluster);
    let exists = caches.services.get(&ObjectRef::from_obj(&for_clients)).is_some();
    if exists || !awaits_restore(intent, observed) {
        note(objects::apply_if_changed(client, &caches.services, &for_clients).await);
    }
    if let Some(budget) = disruption_budget::disruption_budget(cluster, observed) {
        note(objects::apply_if_changed(client, &caches.budgets, &budget).await);
        note(hold_evictions(context, &budget, observed, plan).await);
    }
    if let Some(policy) = network_policy::network_policy(cluster, &context.operator_namespace) {
        note(objects::apply_if_changed(client, &caches.policies, &policy).await);
    }
    let pods = update_metadata(client, &caches.pods, cluster).await;
    let claims = update_metadata(client, &caches.claims, cluster).await;
    failed.map_or(pods.and(claims), Err)
}

/// Takes, renews or releases the hold on evictions. Returns whether it has written anything.
async fn hold_evictions(
    context: &Context,
    budget: &PodDisruptionBudget,
    observed: &ObservedCluster,
    plan: &Plan,
) -> Result<bool, ObjectError> {
    let Some(present) = context.caches.budgets.get(&ObjectRef::from_obj(budget)) else { return Ok(false) };
    let listed = present.status.iter().flat_map(|status| status.disrupted_pods.iter().flatten());
    let listed = listed.map(|(pod, at)| (pod.clone(), at.0.as_second())).collect();
    let changes = disruption_budget::hold_changes(observed, plan, &listed);
    if changes.is_empty() {
        return Ok(false);
    }
    let time = |second| Timestamp::from_second(second).unwrap_or_default().to_string();
    let pods: BTreeMap<_, _> = changes.into_iter().map(|(pod, at)| (pod, at.map(time))).collect();
    let api: Api<PodDisruptionBudget> =
        Api::namespaced(context.client.clone(), &budget.namespace().unwrap_or_default());
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let name = budget.name_any();
    match api
        .patch_status(&name, &params, &Patch::Merge(json!({ "status": { "disruptedPods": pods } })))
        .await
    {
        Ok(_) => Ok(true),
        Err(error) => {
            let kind = PodDisruptionBudget::kind(&()).into_owned();
            Err(ObjectError::Rejected { kind, name, source: Box::new(error) })
        }
    }
}

/// Updates the inherited labels and annotations of objects that are never applied again.
async fn update_metadata<K: ManagedObject>(
    client: &Client,
    cache: &Store<K>,
    cluster: &ValidCluster,
) -> Result<(), ObjectError> {
    let key = NamespacedName { namespace: cluster.namespace.clone(), name: cluster.name.clone() };
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    for object in of_cluster(cache, &key) {
        let Some(patch) = inheritance::patch(&cluster.inherited_metadata, object.meta()) else { continue };
        let name = object.name_any();
        match objects::merge_patch(&api, &name, &json!({ "metadata": patch })).await {
            Ok(_) => {}
            // The cache is behind. Its update triggers another reconcile.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(error) => {
                let kind = K::kind(&()).into_owned();
                return Err(ObjectError::Rejected { kind, name, source: Box::new(error) });
            }
        }
    }
    Ok(())
}

/// Deletes objects that are no longer declared: disabled disruption budgets and network policies,
/// and `ConfigMaps` that no template or pod uses.
pub async fn prune(
    client: &Client,
    caches: &Caches,
    cluster: &ValidCluster,
    found: &ClusterState,
) -> Result<(), kube::Error> {
    let key = NamespacedName { namespace: cluster.namespace.clone(), name: cluster.name.clone() };
    if !disruption_budget::is_wanted(cluster, &found.observed) {
        let api: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), &key.namespace);
        for budget in of_cluster(&caches.budgets, &key) {
            objects::delete(&api, &budget.name_any(), &budget.uid().unwrap_or_default(), false).await?;
        }
    }
    if !cluster.network_policy.mode.is_enabled() {
        let api: Api<NetworkPolicy> = Api::namespaced(client.clone(), &key.namespace);
        for policy in of_cluster(&caches.policies, &key) {
            objects::delete(&api, &policy.name_any(), &policy.uid().unwrap_or_default(), false).await?;
        }
    }
    let used = settings_in_use(caches, cluster, found, &key);
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &key.namespace);
    let prefix = config_map::name_prefix(&cluster.name);
    for settings in of_cluster(&caches.config_maps, &key) {
        let name = settings.name_any();
        if name.starts_with(&prefix) && !used.contains(&name) {
            objects::delete(&api, &name, &settings.uid().unwrap_or_default(), false).await?;
        }
    }
    Ok(())
}

/// Applies the `ServiceMonitor` and its user if it is enabled, or deletes it if it is not. Returns
/// whether the kind `ServiceMonitor` exists.
pub async fn apply_service_monitor(client: &Client, cluster: &ValidCluster) -> Result<bool, ObjectError> {
    if let Some(user) = service_monitor::metrics_user(cluster) {
        let present = objects::get_ours(client, &user).await?;
        objects::apply_if_unmodified(client, present.as_ref(), &user).await?;
    }
    let resource = service_monitor::resource();
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &cluster.namespace, &resource);
    let kind = resource.kind;
    let name = cluster.name.clone();
    let present = match api.get(&name).await {
        Ok(monitor) => Some(monitor),
        // The API server also returns 404 if the kind does not exist.
        Err(kube::Error::Api(status)) if status.code == 404 => None,
        // Without the permission, the operator cannot have created one.
        Err(kube::Error::Api(status)) if status.code == 403 && cluster.service_monitor.is_none() => None,
        Err(error) => return Err(ObjectError::Rejected { kind, name, source: Box::new(error) }),
    };
    let owners = std::slice::from_ref(&cluster.owner);
    let is_ours = |monitor: &DynamicObject| objects::is_ours(monitor, Some(owners));
    let done = match (service_monitor::service_monitor(cluster), present) {
        (Some(_), Some(other)) if !is_ours(&other) => return Err(ObjectError::NameConflict { kind, name }),
        (Some(monitor), _) => apply_monitor(&api, &monitor).await,
        (None, Some(own)) if is_ours(&own) => {
            objects::delete(&api, &name, &own.uid().unwrap_or_default(), false).await.map(|()| true)
        }
        (None, _) => Ok(true),
    };
    done.map_err(|error| ObjectError::Rejected { kind, name, source: Box::new(error) })
}

/// Returns whether the kind exists.
async fn apply_monitor(api: &Api<DynamicObject>, monitor: &DynamicObject) -> Result<bool, kube::Error> {
    let params = PatchParams::apply(MANAGER).force();
    match api.patch(&monitor.name_any(), &params, &Patch::Apply(monitor)).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
        Err(error) => Err(error),
    }
}

fn settings_in_use(
    caches: &Caches,
    cluster: &ValidCluster,
    found: &ClusterState,
    key: &NamespacedName,
) -> BTreeSet<String> {
    let mut used: BTreeSet<String> = [config_map::name(cluster)].into();
    let mut note = |spec: Option<&k8s_openapi::api::core::v1::PodSpec>| {
        let volumes = spec.and_then(|spec| spec.volumes.as_ref()).into_iter().flatten();
        used.extend(volumes.filter_map(|volume| Some(volume.config_map.as_ref()?.name.clone())));
    };
    for pod in of_cluster(&caches.pods, key) {
        note(pod.spec.as_ref());
    }
    for set in found.sets.values() {
        note(set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()));
        if let Some(good) = super::stateful_sets::good_template(set) {
            note(good.spec.as_ref());
        }
    }
    used
}
