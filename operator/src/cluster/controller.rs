//! Reconciles a cluster: observe, validate, plan, apply, update the status.

use std::time::Duration;

use crds::cluster::Retention;
use crds::conditions::{Reason, merge_conditions};
use crds::{KVCluster, KVClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::Resource;
use proto::v1::ClusterEvent;
use proto::v1::problem::Kind as ProblemKind;

use super::admission;
use super::apply::{BlockCause, Executor, Outcome};
use super::certificates;
use super::intent::Intent;
use super::last_valid;
use super::notes::{DefaultImage, Notes};
use super::observe::{self, ClusterState};
use super::owned_objects;
use super::plan::{Plan, Problem, Restore, Step, plan_deletion, restore_state, timers};
use super::stateful_sets;
use super::status::{Facts, Report, deletion_report, invalid_report, metrics_refresh_in, status, tag};
use super::validate::{InvalidSpec, ValidCluster, validate};
use crate::context::{Context, MonitorUpdate};
use crate::dataplane::NamespacedName;
use crate::reconciler::{NextReconcile, Pass, RESYNC_INTERVAL, ReconciledResource};
use crate::runtime::caches;
use crate::runtime::objects::{self, ObjectError};

/// The delay before a step is retried that the data plane does not allow yet.
const SAFETY_RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay before a new plan is made because the observed state was outdated. A watch event
/// usually triggers it earlier.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest time between two looks at a cluster that responds. Problems end, and loads call for moves, without
/// a change of any object.
const POLL_SECONDS: u64 = 30;
/// How often the operator checks whether the kind `ServiceMonitor` exists, in seconds.
const KIND_CHECK_INTERVAL_SECONDS: i64 = 600;

impl ReconciledResource for KVCluster {
    const REPORTS_WHILE_PAUSED: bool = true;

    fn cluster_name(&self) -> Option<&str> {
        None
    }

    fn needs_finalizer(&self, _: &Pass<'_>) -> bool {
        self.spec.claim_retention.when_deleted == Retention::Delete
    }

    async fn reconcile(&self, pass: &Pass<'_>) -> kube::Result<NextReconcile> {
        let (effective, invalid) = last_valid::effective(pass.context, self).await?;
        let found = observe::objects(&pass.context.caches, &effective, pass.now.as_second());
        if pass.is_deleted {
            return Box::pin(reconcile_deletion(self, pass, &found)).await;
        }
        Box::pin(reconcile_spec(&effective, invalid.as_ref(), pass, found)).await
    }

    fn forget(context: &Context, key: &NamespacedName) {
        context.forget(key);
    }
}

/// If the spec is `invalid`, the resource has the last valid one, unless there never was any.
async fn reconcile_spec(
    resource: &KVCluster,
    invalid: Option<&InvalidSpec>,
    pass: &Pass<'_>,
    mut found: ClusterState,
) -> kube::Result<NextReconcile> {
    let context = pass.context;
    let key = &pass.cluster;
    let now = pass.now;
    let tls = certificates::observe(pass, resource).await.tls;
    observe::query_data_plane(&context.connections, key, (tls, resource.spec.security.mode), &mut found)
        .await;
    // Certificates have a plan of their own. Otherwise a mistake in the spec would stop the cluster once they
    // expire.
    let certified = certificates::reconcile(pass, resource, found.observed.data.known()).await;
    let recorded = recorded_image(resource, &found);
    let cluster = match validate(resource, &context.node_image, recorded.as_deref()) {
        Ok(cluster) => ValidCluster {
            starts_secure: cluster.starts_secure && !found.is_open(),
            hibernate: cluster.hibernate && found.observed.deleted_claims_in_use().next().is_none(),
            ..cluster
        },
        Err(error) => {
            report_invalid(resource, context, invalid.unwrap_or(&error), now).await?;
            return Ok(next_reconcile(certified.requeue, &Outcome::default(), false));
        }
    };
    observe::find_missing_secret(&context.client, &cluster, &mut found).await;
    observe::events::read_warnings(&context.client, &cluster.namespace, &mut found.observed).await;
    if let Some(view) = found.observed.data.known() {
        context.queue_outdated_tables(key, &view.tables);
    }
    let intent = Intent::from(&cluster);
    if let Some(Restore::Searching(own)) = restore_state(&intent, &found.observed) {
        found.observed.predecessor =
            Box::pin(observe::find_predecessor(&context.connections, key, &own)).await;
    }
    let plan = Box::pin(admission::plan_with_dry_runs(context, &cluster, &intent, &mut found)).await;
    let (outcome, refused) = Box::pin(execute(resource, context, &cluster, &intent, &found, &plan)).await;
    let refused = refused.or_else(|| Some((Reason::CertificatesMissing, certified.problem?)));

    let facts = Facts {
        cluster: &cluster,
        intent: &intent,
        found: &found,
        plan: &plan,
        outcome: &outcome,
        invalid,
        api_error: refused.as_ref().map(|(reason, why)| (*reason, why.as_str())),
    };
    let before = resource.status.clone().unwrap_or_default();
    let after = KVClusterStatus { ca_rotation: certified.rotation, ..status(&before, facts, now) };
    if let Some(invalid) = invalid.filter(|_| before.observed_generation != after.observed_generation) {
        context.events.publish_warning(&resource.object_ref(&()), "Invalid", &invalid.to_string()).await;
    }
    publish_new_problems(resource, context, &plan, (&before, &after)).await;
    if let Some(view) = found.observed.data.known() {
        publish_past_problems(resource, context, key, &view.events).await;
    }
    let stale = metrics_refresh_in(&after, &found, now);
    let poll = found.observed.data.known().map(|_| POLL_SECONDS);
    update_status(context, resource, &before, after).await?;
    let planned = plan.requeue.into_iter().chain(stale).chain(poll).chain(certified.requeue).min();
    Ok(next_reconcile(planned, &outcome, refused.is_some()))
}

/// The notes after this reconcile.
fn notes(resource: &KVCluster, cluster: &ValidCluster, intent: &Intent, found: &ClusterState) -> Notes {
    let observed = &found.observed;
    let is_restored =
        matches!(restore_state(intent, observed), Some(Restore::Complete(_) | Restore::Recorded));
    let names_image = resource.spec.image.is_some() || resource.spec.version.is_some();
    let proven =
        resource.status.as_ref().filter(|status| status.current_image.as_ref() == Some(&cluster.image));
    let default_image = proven
        .filter(|_| !names_image)
        .map(|status| DefaultImage { image: cluster.image.clone(), cluster_version: status.cluster_version });
    Notes {
        last_valid_spec: Some(resource.spec.clone()),
        default_image: default_image.or_else(|| found.notes.default_image.clone()),
        restore_hash: intent.restore.as_ref().filter(|_| is_restored).map(|sources| sources.hash.clone()),
        missing_pods: observed.templates.keys().filter_map(|pool| observed.missing_pod(pool)).collect(),
        timers: timers(intent, observed),
    }
}

async fn execute(
    resource: &KVCluster,
    context: &Context,
    cluster: &ValidCluster,
    intent: &Intent,
    found: &ClusterState,
    plan: &Plan,
) -> (Outcome, Option<(Reason, String)>) {
    if cluster.paused {
        return (Outcome::default(), None);
    }
    let mut refused = None;
    let mut note = |result: Result<(), (Reason, String)>| {
        if let Err(why) = result {
            refused.get_or_insert(why);
        }
    };
    let object = |error: ObjectError| (error.reason(), error.to_string());
    let api_server = |error: kube::Error| (objects::reason_of(&error), objects::api_error_message(&error));
    note(notes(resource, cluster, intent, found).store(context, cluster).await.map_err(object));
    note(owned_objects::apply(context, cluster, intent, &found.observed, plan).await.map_err(object));
    let executor = Executor::new(context, resource, Some(cluster), found, plan);
    let outcome = executor.execute().await;
    // The plan may name a template whose step was blocked.
    if plan.steps.is_empty() {
        note(executor.apply_stateful_sets().await);
        note(
            owned_objects::prune(&context.client, &context.caches, cluster, found).await.map_err(api_server),
        );
        let now = Timestamp::from_second(found.observed.now).unwrap_or_default();
        note(apply_service_monitor(context, cluster, now).await.map_err(object));
    }
    if let Some((reason, why)) = refused.as_ref().filter(|(_, why)| !executor.is_in_status(why)) {
        context.events.publish_warning(&resource.object_ref(&()), reason.as_str(), why).await;
    }
    (outcome, refused)
}

/// Applies the `ServiceMonitor` once for each generation, and again later if its kind did not
/// exist.
async fn apply_service_monitor(
    context: &Context,
    cluster: &ValidCluster,
    now: Timestamp,
) -> Result<(), ObjectError> {
    let key = NamespacedName { namespace: cluster.namespace.clone(), name: cluster.name.clone() };
    let wanted = cluster.service_monitor.is_some();
    let last = context.monitored.lock().get(&key).copied();
    let done = last.is_some_and(|seen| {
        seen.generation == cluster.generation
            && (!wanted
                || seen.kind_exists
                || now.as_second() - seen.at.as_second() < KIND_CHECK_INTERVAL_SECONDS)
    });
    // A `ServiceMonitor` that was never enabled does not exist. After an operator restart this is
    // unknown for later generations, so the next check deletes it if needed.
    if done || (last.is_none() && !wanted && cluster.generation == 1) {
        return Ok(());
    }
    let kind_exists = owned_objects::apply_service_monitor(&context.client, cluster).await?;
    if !kind_exists {
        tracing::info!(cluster = cluster.name, "the kind ServiceMonitor does not exist, so none is created");
    }
    let seen = MonitorUpdate { generation: cluster.generation, kind_exists, at: now };
    context.monitored.lock().insert(key, seen);
    Ok(())
}

async fn reconcile_deletion(
    resource: &KVCluster,
    pass: &Pass<'_>,
    found: &ClusterState,
) -> kube::Result<NextReconcile> {
    // The current policy counts: if it was changed to Retain, the data is kept.
    let retains = !resource.needs_finalizer(pass);
    let delete = found.is_data_deleted_with(resource);
    // The Secrets of the CAs must lose their owner before it is gone.
    if retains && certificates::reconcile(pass, resource, None).await.changes_owner() {
        return Ok(NextReconcile::FAILED);
    }
    let plan = if pass.is_paused {
        Plan::default()
    } else {
        plan_deletion(&pass.cluster.name, &found.observed, delete)
    };
    let outcome = Executor::new(pass.context, resource, None, found, &plan).execute().await;
    if outcome.done.contains(&Step::ConfirmDeletion) {
        return Ok(NextReconcile::Done);
    }
    let before = resource.status.clone().unwrap_or_default();
    let generation = resource.metadata.generation.unwrap_or_default();
    let after = with_report(&before, deletion_report(&plan, &outcome, pass.is_paused), generation, pass.now);
    update_status(pass.context, resource, &before, after).await?;
    Ok(next_reconcile(plan.requeue, &outcome, false))
}

async fn report_invalid(
    resource: &KVCluster,
    context: &Context,
    invalid: &InvalidSpec,
    now: Timestamp,
) -> kube::Result<()> {
    let report = invalid_report(invalid);
    let before = resource.status.clone().unwrap_or_default();
    let generation = resource.metadata.generation.unwrap_or_default();
    let after = with_report(&before, report, generation, now);
    if after != before {
        context.events.publish_warning(&resource.object_ref(&()), "Invalid", &invalid.to_string()).await;
    }
    update_status(context, resource, &before, after).await
}

/// Updates the status and the metrics of a cluster.
async fn update_status(
    context: &Context,
    resource: &KVCluster,
    before: &KVClusterStatus,
    after: KVClusterStatus,
) -> Result<(), kube::Error> {
    context.metrics.cluster(&caches::namespaced_name(resource), &after);
    objects::patch_status(&context.client, resource, before, after).await
}

/// The previous status with new conditions and a new summary.
fn with_report(before: &KVClusterStatus, report: Report, generation: i64, now: Timestamp) -> KVClusterStatus {
    KVClusterStatus {
        observed_generation: Some(generation),
        conditions: merge_conditions(&before.conditions, &report.findings, generation, now),
        summary: Some(report.summary),
        ..before.clone()
    }
}

/// Publishes a Warning Event for each problem that is new in the status. The messages of problems
/// that the operator did not plan for change while they last, so their reasons count.
async fn publish_new_problems(
    resource: &KVCluster,
    context: &Context,
    plan: &Plan,
    (before, after): (&KVClusterStatus, &KVClusterStatus),
) {
    let shown = |status: &KVClusterStatus, problem: &Problem| {
        status.conditions.iter().any(|condition| condition.message == problem.message)
    };
    for problem in &plan.problems {
        if shown(after, problem) && !shown(before, problem) {
            let reason = problem.reason.to_string();
            context.events.publish_warning(&resource.object_ref(&()), &reason, &problem.message).await;
        }
    }
    let is_problem = |condition: &&Condition| match condition.type_.as_str() {
        "Degraded" => condition.status == "True",
        "BackedUp" => condition.status == "False" && condition.reason != Reason::NoBackups.as_str(),
        _ => false,
    };
    for found in after.conditions.iter().filter(is_problem) {
        let mut known = before.conditions.iter().filter(is_problem);
        let is_known = known.any(|known| known.type_ == found.type_ && known.reason == found.reason);
        let is_planned = plan.problems.iter().any(|problem| problem.message == found.message);
        if !is_known && !is_planned {
            context.events.publish_warning(&resource.object_ref(&()), &found.reason, &found.message).await;
        }
    }
}

/// Publishes an Event for each problem of the cluster that has ended since the last reconcile. Many are
/// shorter than the interval between reconciles, so no condition has shown them. After a start of the
/// operator, it is unknown which ones were published, so only later ones are.
async fn publish_past_problems(
    resource: &KVCluster,
    context: &Context,
    key: &NamespacedName,
    events: &[ClusterEvent],
) {
    let is_past = |event: &&ClusterEvent| event.ended_ms > 0 && event.problem() != ProblemKind::Unknown;
    let newest = events.iter().filter(is_past).map(|event| event.ended_ms).max().unwrap_or_default();
    let known = {
        let mut published = context.published_until_ms.lock();
        let known = published.get(key).copied();
        published.insert(key.clone(), newest.max(known.unwrap_or_default()));
        known
    };
    let Some(known) = known else { return };
    for event in events.iter().rev().filter(is_past).filter(|event| event.ended_ms > known) {
        let seconds = event.ended_ms.saturating_sub(event.began_ms).div_ceil(1_000);
        let note = format!("{} (ended after {seconds} s)", event.message);
        context.events.publish_normal(&resource.object_ref(&()), "ProblemEnded", &note).await;
    }
}

/// The image if the spec sets none: the one that the cluster last had with such a spec, so that a revert
/// reverts it, or else the last one that was healthy. None if no image was healthy yet; then the operator's
/// default applies.
///
/// The image is chosen once for each change of the spec. If the operator is upgraded during an
/// update or during the first deployment, the operation continues with the same image.
fn recorded_image(resource: &KVCluster, found: &ClusterState) -> Option<String> {
    let status = resource.status.as_ref();
    let decided = status.filter(|status| status.observed_generation == resource.metadata.generation);
    if let Some(image) = decided.and_then(|status| status.image.clone()) {
        return Some(image);
    }
    let cluster_version = status.and_then(|status| status.cluster_version);
    let earlier = found.notes.default_image.as_ref();
    if let Some(earlier) = earlier.filter(|earlier| earlier.cluster_version == cluster_version) {
        return Some(earlier.image.clone());
    }
    if !found.observed.was_created() {
        return None;
    }
    // Pools without nodes prove nothing, and their template may be very old.
    let pools = resource.spec.pools.iter().filter(|pool| resource.replicas_of(pool) > 0);
    let templates = pools
        .filter_map(|pool| stateful_sets::good_template(stateful_sets::first_of(&found.sets, &pool.name)?));
    let good: Vec<String> =
        templates.filter_map(|template| stateful_sets::image(&template).map(str::to_owned)).collect();
    // During an update, the new image is good in some pools only. Then the previous image of all
    // nodes counts. Otherwise a rollback would continue the update.
    let version = status.and_then(|status| status.version.as_ref());
    let whole = good.iter().find(|image| Some(&tag(image)) == version);
    if let Some(image) = whole.or(good.first()) {
        return Some(image.clone());
    }
    let Some(recorded) = status.and_then(|status| status.image.clone()) else {
        return found.image().map(str::to_owned);
    };
    // The status names the last declared image, even if it was never healthy. It counts only if the
    // cluster was healthy before: the pools that proved the image may have been removed from the
    // spec.
    let ran_well =
        version.is_some() || found.sets.values().any(|set| stateful_sets::good_template(set).is_some());
    ran_well.then_some(recorded)
}

fn next_reconcile(planned: Option<u64>, outcome: &Outcome, refused: bool) -> NextReconcile {
    match outcome.blocked.as_ref().map(|held| held.by) {
        Some(BlockCause::Conflict) if !refused => NextReconcile::Retry(CONFLICT_RETRY_DELAY),
        Some(BlockCause::SafetyCheck) if !refused => NextReconcile::Retry(SAFETY_RETRY_DELAY),
        None if !refused => NextReconcile::After(planned.map_or(RESYNC_INTERVAL, Duration::from_secs)),
        _ => NextReconcile::FAILED,
    }
}

#[cfg(test)]
mod tests;
