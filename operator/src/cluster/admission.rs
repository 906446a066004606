//! Asks the API server whether it admits the pods that a plan depends on.
//!
//! A dry run passes through all admission plugins, webhooks and policies. The pod is built as its
//! `StatefulSet` would build it. For a new node, its claim and its `StatefulSet` are tried too.
//! [`super::plan`] decides what follows from a rejection.

use std::collections::BTreeSet;

use crds::conditions::Reason;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, Volume};
use kube::api::PostParams;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt};

use super::intent::Intent;
use super::machines;
use super::objects::placement::POD_NAME;
use super::objects::pod::HOST;
use super::objects::preflight::{Surroundings, preflight};
use super::objects::{claim, names};
use super::observe::{ClusterState, events};
use super::observed::{MissingPod, NewPod, POD_CREATION_SECONDS, PreflightScope, Seat, Set};
use super::plan::{Plan, Step, Template, claim_size, declared_volume, new_pods, plan};
use super::stateful_sets::{self, PoolSource};
use super::update::TemplateNote;
use super::validate::ValidCluster;
use crate::context::Context;
use crate::runtime::objects::{self, MANAGER, ManagedObject};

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
    let mut failed_requests = 0;
    loop {
        let mut plan = plan(intent, &found.observed);
        if let Some((scope, why)) = rejected_preflight(context, cluster, found, &plan).await {
            tracing::info!(cluster = cluster.name, why, "a preflight pod is rejected");
            found.observed.rejected_preflights.insert(scope, why);
            continue;
        }
        let known = found.observed.rejections.len();
        for new in new_pods(intent, &found.observed, &plan) {
            if asked.insert(new.clone())
                && let Some(error) = rejection(context, cluster, intent, found, &new).await
            {
                failed_requests += usize::from(!objects::is_rejection(&error));
                found.observed.rejections.insert(new, objects::api_error_message(&error));
            }
        }
        if found.observed.rejections.len() == known {
            // A webhook that restarts stops the same steps as a rejection, but needs no person.
            if known > 0 && failed_requests == known {
                for problem in plan.problems.iter_mut().filter(|one| one.reason == Reason::ObjectRejected) {
                    problem.reason = Reason::Unreachable;
                }
            }
            return plan;
        }
    }
}

/// Why the API server rejects the preflight pod of a plan, for example because a quota has no room for it.
async fn rejected_preflight(
    context: &Context,
    cluster: &ValidCluster,
    found: &ClusterState,
    plan: &Plan,
) -> Option<(PreflightScope, String)> {
    let (seat, scope) = plan.steps.iter().find_map(|step| match step {
        Step::CreatePreflight { seat, scope, .. } => Some((seat, *scope)),
        _ => None,
    })?;
    let pod = preflight_pod(context, cluster, found, seat, scope)?;
    let error = dry_run(context, cluster, &pod).await.err().filter(objects::is_rejection)?;
    Some((scope, objects::api_error_message(&error)))
}

/// The preflight pod for a node. None: its pod or its pool no longer exists.
pub fn preflight_pod(
    context: &Context,
    cluster: &ValidCluster,
    found: &ClusterState,
    seat: &Seat,
    scope: PreflightScope,
) -> Option<Pod> {
    let caches = &context.caches;
    let name = |of: fn(&str, &str, u32) -> String| of(&cluster.name, &seat.pool, seat.ordinal);
    let present = caches.pods.get(&ObjectRef::new(&name(names::pod)).within(&cluster.namespace))?;
    let present = present.spec.as_ref()?;
    let claim = caches.claims.get(&ObjectRef::new(&name(names::claim)).within(&cluster.namespace));
    let machine = present.node_name.as_ref().and_then(|name| caches.machines.get(&ObjectRef::new(name)));
    let pool = cluster.pool(&seat.pool)?;
    let priority_class = pool.spec.pod_template.spec.priority_class_name.as_ref();
    let node = Surroundings {
        seat,
        present,
        host: machine.as_ref().and_then(|machine| machine.labels().get(HOST)).or(present.node_name.as_ref()),
        volume_affinity: claim.and_then(|claim| machines::affinity(&caches.volumes, &claim)),
        preemptible_machines: found.observed.preemptible_machines(priority_class),
        has_zones: found.observed.has_zones(),
    };
    Some(preflight(cluster, pool, scope, &node))
}

/// Finds out why `StatefulSets` have not created their overdue pods.
async fn read_create_errors(context: &Context, cluster: &ValidCluster, found: &mut ClusterState) {
    for (seat, set) in &found.sets {
        let missing = found.observed.overdue_pod(&seat.pool).filter(|missing| missing.seat == *seat);
        let Some((missing, observed)) = missing.zip(found.observed.templates.get_mut(&seat.pool)) else {
            continue;
        };
        // While the controller of Kubernetes does not run, a missing pod says nothing about its template.
        let is_seen =
            set.status.as_ref().and_then(|status| status.observed_generation) == set.metadata.generation;
        let has_retried = is_seen && observed.update.retried_at.is_some_and(|at| at >= missing.since);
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
    let fields = format!("involvedObject.uid={},reason=FailedCreate", set.uid()?);
    // The operator notices a missing pod some time after the first failure.
    let since = missing.since - POD_CREATION_SECONDS;
    events::last_message(&context.client, &cluster.namespace, &fields, since).await
}

/// Why the API server would reject a pod. Any error counts, so that no pod is deleted without an answer.
async fn rejection(
    context: &Context,
    cluster: &ValidCluster,
    intent: &Intent,
    found: &ClusterState,
    new: &NewPod,
) -> Option<kube::Error> {
    let seat = &new.seat;
    let present = found.sets.get(seat).map(AsRef::as_ref);
    let Some((pool, declared)) = cluster.pool(&seat.pool).zip(intent.pool(&seat.pool)) else {
        return pod_rejection(context, cluster, present?, seat).await;
    };
    let template = if declared.inputs == new.inputs {
        Template::Declared
    } else if found.observed.templates.get(&seat.pool)?.inputs == new.inputs {
        Template::Current
    } else {
        Template::LastGood
    };
    let first = stateful_sets::first_of(&found.sets, &seat.pool);
    let cluster_id = found.cluster_id;
    let has_zones = found.observed.has_zones();
    let source =
        PoolSource { cluster, pool, cluster_id, has_zones, template, first, note: &TemplateNote::Unchanged };
    let mut set =
        stateful_sets::build(source, seat.ordinal, &Set { replicas: 1, ..Set::default() }, present)?;
    if found.observed.claim(seat).is_none() {
        let size = claim_size(declared, &found.observed);
        let volume = declared_volume(declared, &found.observed);
        let claim = claim::claim(cluster, pool, seat.ordinal, cluster_id, size, &volume, false);
        if let Err(why) = dry_run(context, cluster, &claim).await {
            return Some(why);
        }
    }
    set.metadata.uid = match present {
        Some(present) => present.uid(),
        None => match dry_run(context, cluster, &set).await {
            Ok(uid) => uid,
            Err(why) => return Some(why),
        },
    };
    pod_rejection(context, cluster, &set, seat).await
}

async fn pod_rejection(
    context: &Context,
    cluster: &ValidCluster,
    set: &StatefulSet,
    seat: &Seat,
) -> Option<kube::Error> {
    let pod = pod_of_set(cluster, set, seat);
    let error = dry_run(context, cluster, &pod).await.err()?;
    let message = objects::api_error_message(&error);
    let replaced = context.caches.pods.get(&ObjectRef::new(&pod.name_any()).within(&cluster.namespace));
    let fits = replaced.is_some_and(|replaced| quota::fits_without(&message, &replaced));
    (!fits).then_some(error)
}

/// Tries to create an object. Returns the UID that it would get.
async fn dry_run<K: ManagedObject>(
    context: &Context,
    cluster: &ValidCluster,
    object: &K,
) -> kube::Result<Option<String>> {
    let api: Api<K> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let params = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
    match api.create(&params, object).await {
        Ok(created) => Ok(created.uid()),
        // The API server notices that the name is taken only after admission.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(None),
        Err(error) => Err(error),
    }
}

/// The pod that a `StatefulSet` creates. Policies may ask for its owner or its volumes.
fn pod_of_set(cluster: &ValidCluster, set: &StatefulSet, seat: &Seat) -> Pod {
    let template = set.spec.as_ref().map_or_default(|spec| spec.template.clone());
    let name = names::pod(&cluster.name, &seat.pool, seat.ordinal);
    let mut metadata = template.metadata.unwrap_or_default();
    metadata.name = Some(name.clone());
    // Only clients that may update the finalizers of the owner can block its deletion.
    let mut owner = set.controller_owner_ref(&());
    owner.iter_mut().for_each(|owner| owner.block_owner_deletion = None);
    metadata.owner_references = owner.map(|owner| vec![owner]);
    metadata.labels.get_or_insert_default().extend([
        (POD_NAME.to_owned(), name.clone()),
        ("apps.kubernetes.io/pod-index".to_owned(), "0".to_owned()),
    ]);
    let mut spec = template.spec.unwrap_or_default();
    spec.hostname = Some(name);
    spec.subdomain = Some(names::nodes_service(&cluster.name));
    let claim_name = names::claim(&cluster.name, &seat.pool, seat.ordinal);
    let data = Volume {
        name: names::DATA.to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None }),
        ..Volume::default()
    };
    spec.volumes.get_or_insert_default().insert(0, data);
    Pod { metadata, spec: Some(spec), status: None }
}
