//! Reconciles a table: observe, validate, plan, apply, update the status.

use std::time::Duration;

use crds::conditions::{ConditionType, Reason, find_condition};
use crds::{KVTable, KVTableStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;

use super::apply::execute;
use super::observe::{Cluster, observe};
use super::plan::{plan, plan_deletion};
use super::status::{invalid_status, is_building, split_or_merge, status};
use super::validate::{for_deletion, validate};
use crate::context::Context;
use crate::reconciler::{NextReconcile, Pass, RESYNC_INTERVAL, ReconciledResource};
use crate::runtime::objects;

/// The delay while the connection to an available cluster is being opened.
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay until the next reconcile while an operation is in progress.
const OPERATION_REQUEUE_DELAY: Duration = Duration::from_secs(2);
/// The delay until the next reconcile while the cluster is unreachable.
const UNREACHABLE_REQUEUE_DELAY: Duration = Duration::from_secs(30);

/// The shortest and the longest delay before a table is tried again that the nodes had no room for.
/// A change of the cluster, and the deletion of a table, trigger a reconcile at once.
const NO_ROOM: NextReconcile = NextReconcile::Backoff(Duration::from_secs(30), RESYNC_INTERVAL);

/// The reasons with which a table waits for its cluster or for the operator.
const WAITS: [Reason; 5] = [
    Reason::ClusterNotFound,
    Reason::ClusterNotReady,
    Reason::Unreachable,
    Reason::Hibernated,
    Reason::Paused,
];

impl ReconciledResource for KVTable {
    const REPORTS_WHILE_PAUSED: bool = true;

    fn cluster_name(&self) -> Option<&str> {
        Some(&self.spec.cluster)
    }

    /// A missing cluster cannot drop the table.
    fn needs_finalizer(&self, pass: &Pass<'_>) -> bool {
        let cluster = pass.context.declared_cluster(&pass.cluster);
        cluster.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_none())
            && for_deletion(self).is_some_and(|table| table.drop_on_delete)
    }

    async fn reconcile(&self, pass: &Pass<'_>) -> kube::Result<NextReconcile> {
        let context = pass.context;
        let now = pass.now;
        let deleting = pass.is_deleted;
        let before = self.status.clone().unwrap_or_default();
        let generation = self.metadata.generation.unwrap_or_default();
        let table = match if deleting { Ok(for_deletion(self)) } else { validate(self).map(Some) } {
            Ok(Some(table)) => table,
            Ok(None) => return Ok(NextReconcile::Done),
            Err(invalid) => {
                let after = invalid_status(&before, &invalid.to_string(), generation, now);
                if after != before {
                    context
                        .events
                        .publish_warning(&self.object_ref(&()), "Invalid", &invalid.to_string())
                        .await;
                }
                objects::patch_status(&context.client, self, &before, after).await?;
                return Ok(NextReconcile::After(RESYNC_INTERVAL));
            }
        };
        let Some(mut observed) = observe(pass, self).await else {
            return Ok(NextReconcile::Retry(CONNECT_RETRY_DELAY));
        };
        if deleting && table.drop_on_delete && !context.cluster_remains(&pass.cluster).await? {
            observed.cluster = Cluster::Deleting;
        }
        let plan = if deleting {
            plan_deletion(&table, &observed)
        } else {
            plan(&table, &observed, &self.spec.cluster)
        };
        let outcome = execute(context, self, &plan).await;
        if deleting && outcome.blocked.is_none() && plan.problem.is_none() {
            return Ok(NextReconcile::Done);
        }
        let after = status(&before, &table, generation, (&observed, &plan, &outcome), now);
        publish_new_problem(self, context, &before, &after).await;
        objects::patch_status(&context.client, self, &before, after).await?;
        if let Some((_, failure)) = &outcome.blocked {
            return Ok(if failure.reason == Reason::Blocked { NO_ROOM } else { NextReconcile::FAILED });
        }
        let in_progress = observed.restore.is_some()
            || split_or_merge(&observed).is_some()
            || observed.indexes.iter().any(is_building);
        let unhealthy = observed.partitions.iter().any(|partition| !partition.problem.is_empty());
        // While a node is down, all tables are unhealthy, and may be so for hours.
        if unhealthy && !in_progress && plan.steps.is_empty() {
            return Ok(NextReconcile::FAILED);
        }
        Ok(NextReconcile::After(match &observed.cluster {
            _ if !plan.steps.is_empty() => OPERATION_REQUEUE_DELAY,
            // A change of the cluster triggers a reconcile once it responds. This is for a missed
            // event.
            Cluster::Unreachable(_) => UNREACHABLE_REQUEUE_DELAY,
            _ if observed.unavailable.is_some() => UNREACHABLE_REQUEUE_DELAY,
            _ if in_progress => OPERATION_REQUEUE_DELAY,
            _ => RESYNC_INTERVAL,
        }))
    }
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
        // An operation in progress has its own Events.
        let is_waiting =
            |condition: &&Condition| WAITS.iter().any(|reason| reason.as_str() == condition.reason);
        let stalled =
            find_condition(&status.conditions, ConditionType::Stalled).filter(|found| found.status == "True");
        let stuck = stalled
            .or_else(|| find_condition(&status.conditions, ConditionType::Reconciling).filter(is_waiting));
        stuck.map(|condition| (condition.reason.clone(), condition.message.clone()))
    };
    let Some((reason, message)) = stuck(after).filter(|problem| stuck(before).as_ref() != Some(problem))
    else {
        return;
    };
    let waits = [Reason::ClusterNotFound, Reason::ClusterNotReady].iter().any(|one| one.as_str() == reason);
    let reference = resource.object_ref(&());
    match (waits && before.table_id.is_none()) || reason == Reason::Hibernated.as_str() {
        true => context.events.publish_normal(&reference, &reason, &message).await,
        false => context.events.publish_warning(&reference, &reason, &message).await,
    }
}

#[cfg(test)]
mod tests;
