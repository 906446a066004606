//! Reconciles a table: observe, validate, plan, apply, update the status.

use std::sync::Arc;
use std::time::Duration;

use crds::annotations::FINALIZER;
use crds::conditions::{ConditionType, Reason, find_condition};
use crds::{KVTable, KVTableStatus};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};

use super::apply::execute;
use super::observe::{Cluster, observe};
use super::plan::{Plan, Step, plan, plan_deletion};
use super::status::{invalid_status, is_building, split_or_merge, status};
use super::validate::{for_deletion, validate};
use crate::cluster::context::Context;
use crate::cluster::controller::{Error, RESYNC_INTERVAL};
use crate::runtime::{caches, objects};

/// The delay while the connection to an available cluster is being opened.
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay until the next reconcile while an operation is in progress.
const OPERATION_REQUEUE_DELAY: Duration = Duration::from_secs(2);
/// The delay until the next reconcile while the cluster is unreachable.
const UNREACHABLE_REQUEUE_DELAY: Duration = Duration::from_secs(30);

/// The shortest and the longest delay before a table is tried again that the nodes had no room for.
/// A change of the cluster, and the deletion of a table, trigger a reconcile at once.
const NO_ROOM_DELAYS: (Duration, Duration) = (Duration::from_secs(30), RESYNC_INTERVAL);

/// Reconciles a table.
pub async fn reconcile(resource: Arc<KVTable>, context: Arc<Context>) -> Result<Action, Error> {
    context.metrics.reconcile("KVTable");
    reconcile_at(&resource, &context, Timestamp::now()).await
}

async fn reconcile_at(resource: &KVTable, context: &Context, now: Timestamp) -> Result<Action, Error> {
    let before = resource.status.clone().unwrap_or_default();
    let generation = resource.metadata.generation.unwrap_or_default();
    let has_finalizer = resource.finalizers().iter().any(|finalizer| finalizer == FINALIZER);
    let deleting = resource.metadata.deletion_timestamp.is_some();
    if deleting && !has_finalizer {
        return Ok(Action::await_change());
    }
    let table = match if deleting { Ok(for_deletion(resource)) } else { validate(resource).map(Some) } {
        Ok(table) => table,
        Err(invalid) => {
            let after = invalid_status(&before, &invalid.to_string(), generation, now);
            if after != before {
                context
                    .events
                    .publish_warning(&resource.object_ref(&()), "Invalid", &invalid.to_string())
                    .await;
            }
            objects::patch_status(&context.client, resource, &before, after).await?;
            return Ok(Action::requeue(RESYNC_INTERVAL));
        }
    };
    let Some(mut observed) = observe(context, resource, now).await else {
        return Ok(Action::requeue(CONNECT_RETRY_DELAY));
    };
    let drops = deleting && table.as_ref().is_some_and(|table| table.drop_on_delete);
    if drops && !context.cluster_remains(&caches::in_namespace_of(resource, &resource.spec.cluster)).await? {
        observed.cluster = Cluster::Deleting;
    }
    let plan = match &table {
        Some(table) if deleting => plan_deletion(table, &observed),
        Some(table) => plan(table, &observed, &resource.spec.cluster, has_finalizer),
        None => Plan { steps: vec![Step::RemoveFinalizer], problem: None },
    };
    let outcome = execute(context, resource, &plan).await;
    let key = caches::namespaced_name(resource);
    if deleting && outcome.blocked.is_none() && plan.problem.is_none() {
        context.failing_tables.forget(&key);
        return Ok(Action::await_change());
    }
    if let Some(table) = &table {
        let after = status(&before, table, generation, (&observed, &plan, &outcome), now);
        publish_new_problem(resource, context, &before, &after).await;
        objects::patch_status(&context.client, resource, &before, after).await?;
    }
    if let Some((_, failure)) = &outcome.blocked {
        return Ok(Action::requeue(match failure.reason {
            Reason::Blocked => context.failing_tables.failed_with_delays(key, NO_ROOM_DELAYS),
            _ => context.failing_tables.failed(key),
        }));
    }
    let in_progress = observed.restore.is_some()
        || split_or_merge(&observed).is_some()
        || observed.indexes.iter().any(is_building);
    let unhealthy = observed.partitions.iter().any(|partition| !partition.problem.is_empty());
    // While a node is down, all tables are unhealthy, and may be so for hours.
    if unhealthy && !in_progress && plan.steps.is_empty() {
        return Ok(Action::requeue(context.failing_tables.failed(key)));
    }
    context.failing_tables.forget(&key);
    Ok(Action::requeue(match &observed.cluster {
        _ if !plan.steps.is_empty() => OPERATION_REQUEUE_DELAY,
        // A change of the cluster triggers a reconcile once it responds. This is for a missed
        // event.
        Cluster::Unreachable(_) => UNREACHABLE_REQUEUE_DELAY,
        _ if observed.unavailable.is_some() => UNREACHABLE_REQUEUE_DELAY,
        _ if in_progress => OPERATION_REQUEUE_DELAY,
        _ => RESYNC_INTERVAL,
    }))
}

/// Handles a failed reconcile.
pub fn on_error(resource: Arc<KVTable>, error: &Error, context: Arc<Context>) -> Action {
    context.metrics.error("KVTable");
    tracing::warn!(%error, table = resource.name_any(), "reconciling a table failed");
    Action::requeue(context.failing_tables.failed(caches::namespaced_name(&*resource)))
}

/// Publishes an Event for a problem that is new in the status. A new table that waits for its
/// cluster is no reason for a warning: they are often declared together.
async fn publish_new_problem(
    resource: &KVTable,
    context: &Context,
    before: &KVTableStatus,
    after: &KVTableStatus,
) {
    let stuck = |status: &KVTableStatus| {
        let progressing = find_condition(&status.conditions, ConditionType::Progressing);
        let stuck = progressing.filter(|condition| condition.status == "False" && condition.reason != "Idle");
        stuck.map(|condition| (condition.reason.clone(), condition.message.clone()))
    };
    let Some((reason, message)) = stuck(after).filter(|problem| stuck(before).as_ref() != Some(problem))
    else {
        return;
    };
    let waits = [Reason::ClusterNotFound, Reason::ClusterNotReady].iter().any(|one| one.as_str() == reason);
    let reference = resource.object_ref(&());
    match waits && before.table_id.is_none() {
        true => context.events.publish_normal(&reference, &reason, &message).await,
        false => context.events.publish_warning(&reference, &reason, &message).await,
    }
}

#[cfg(test)]
mod tests;
