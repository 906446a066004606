//! Asks the API server whether it admits the pods that a plan depends on.
//!
//! A dry run passes through all admission plugins, webhooks and policies. The pod is built as its
//! `StatefulSet` would build it. [`super::plan`] decides what follows from a rejection.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume};
use kube::api::{ListParams, PostParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt};

use super::intent::Intent;
use super::objects::{names, pod};
use super::observe::ClusterState;
use super::observed::{MissingPod, NewPod, POD_CREATION_SECONDS, Seat};
use super::plan::{Plan, new_pods, plan};
use super::stateful_sets;
use super::validate::ValidCluster;
use crate::context::Context;
use crate::runtime::objects::{self, MANAGER};

mod quota;

/// The error of a `StatefulSet` that has no Event about it.
const UNKNOWN_ERROR: &str = "a dry run admits it, and its StatefulSet has no Event with the cause: see the log of kube-controller-manager";

/// Plans until the API server was asked about every pod that the plan depends on. Each round asks about
/// another seat or template, so this ends.
pub async fn plan_with_dry_runs(
    context: &Context,
    cluster: &ValidCluster,
    intent: &Intent,
    found: &mut ClusterState,
) -> Plan {
    read_create_errors(context, cluster, found).await;
    let mut asked = BTreeSet::new();
    loop {
        let plan = plan(intent, &found.observed);
        let known = found.observed.rejections.len();
        for new in new_pods(intent, &found.observed, &plan) {
            if asked.insert(new.clone())
                && let Some(why) = rejection(context, cluster, intent, found, &new).await
            {
                found.observed.rejections.insert(new, why);
            }
        }
        if found.observed.rejections.len() == known {
            return plan;
        }
    }
}

/// Finds out why `StatefulSets` have not created their overdue pods.
async fn read_create_errors(context: &Context, cluster: &ValidCluster, found: &mut ClusterState) {
    for (pool, set) in &found.sets {
        let Some(missing) = found.observed.overdue_pod(pool) else { continue };
        let Some(observed) = found.observed.sets.get_mut(pool) else { continue };
        // While the controller of Kubernetes does not run, a missing pod says nothing about its template.
        let is_seen =
            set.status.as_ref().and_then(|status| status.observed_generation) == set.metadata.generation;
        let has_retried = is_seen && observed.retried_at.is_some_and(|at| at >= missing.since);
        let error = error_in_events(context, cluster, set, &missing).await;
        observed.create_error = error.or_else(|| has_retried.then(|| UNKNOWN_ERROR.to_owned()));
    }
}

/// The error in the last Event about a missing pod. Kubernetes drops Events if there are many, so the last
/// one of the `StatefulSet` may be about an earlier problem.
async fn error_in_events(
    context: &Context,
    cluster: &ValidCluster,
    set: &StatefulSet,
    missing: &MissingPod,
) -> Option<String> {
    let api: Api<Event> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let fields = format!("involvedObject.uid={},reason=FailedCreate", set.uid()?);
    let events = api.list(&ListParams::default().fields(&fields)).await;
    let events =
        events.inspect_err(|error| tracing::warn!(%error, "cannot read the Events of a StatefulSet"));
    let name = names::pod(&cluster.name, &missing.seat.pool, missing.seat.ordinal);
    let errors = events.ok()?.items.into_iter().filter_map(|event| {
        let (subject, error) = event.message.as_ref()?.split_once("failed error: ")?;
        let at = event.last_timestamp.as_ref()?.0.as_second();
        // The operator notices a missing pod some time after the first failure.
        let is_current =
            at >= missing.since - POD_CREATION_SECONDS && subject.split(' ').any(|word| word == name);
        is_current.then(|| (at, error.to_owned()))
    });
    errors.max().map(|(_, error)| error)
}

/// Why the API server would reject a pod. Any error counts, so that no pod is deleted without an answer.
async fn rejection(
    context: &Context,
    cluster: &ValidCluster,
    intent: &Intent,
    found: &ClusterState,
    new: &NewPod,
) -> Option<String> {
    let pool = &new.seat.pool;
    let set = found.sets.get(pool)?;
    let template = if intent.pool(pool).is_some_and(|pool| pool.inputs == new.inputs) {
        pod::template(cluster, cluster.pool(pool)?)
    } else if found.observed.sets.get(pool)?.inputs == new.inputs {
        set.spec.as_ref()?.template.clone()
    } else {
        stateful_sets::good_template(set)?
    };
    let pod = pod_of_set(cluster, set, template, &new.seat);
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
    let error = api.create(&params, &pod).await.err()?;
    let message = objects::api_error_message(&error);
    // The API server notices that the name is taken only after admission.
    let is_taken = matches!(error, kube::Error::Api(status) if status.code == 409);
    let replaced = context.caches.pods.get(&ObjectRef::new(&pod.name_any()).within(&cluster.namespace));
    let fits = replaced.is_some_and(|replaced| quota::fits_without(&message, &replaced));
    (!is_taken && !fits).then_some(message)
}

/// The pod that a `StatefulSet` creates from a template. Policies may ask for its owner or its volumes.
fn pod_of_set(cluster: &ValidCluster, set: &StatefulSet, template: PodTemplateSpec, seat: &Seat) -> Pod {
    let name = names::pod(&cluster.name, &seat.pool, seat.ordinal);
    let mut metadata = template.metadata.unwrap_or_default();
    metadata.name = Some(name.clone());
    // Only clients that may update the finalizers of the owner can block its deletion.
    let mut owner = set.controller_owner_ref(&());
    owner.iter_mut().for_each(|owner| owner.block_owner_deletion = None);
    metadata.owner_references = owner.map(|owner| vec![owner]);
    metadata.labels.get_or_insert_default().extend([
        ("statefulset.kubernetes.io/pod-name".to_owned(), name.clone()),
        ("apps.kubernetes.io/pod-index".to_owned(), seat.ordinal.to_string()),
    ]);
    let mut spec = template.spec.unwrap_or_default();
    (spec.hostname, spec.subdomain) = (Some(name), Some(names::nodes_service(&cluster.name)));
    let claim_name = names::claim(&cluster.name, &seat.pool, seat.ordinal);
    let data = Volume {
        name: names::DATA.to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None }),
        ..Volume::default()
    };
    spec.volumes.get_or_insert_default().insert(0, data);
    Pod { metadata, spec: Some(spec), status: None }
}
