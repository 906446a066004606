//! What the controllers of all kinds share: the pause, the finalizer, and the backoff after failures.

use std::sync::Arc;
use std::time::Duration;

use crds::annotations::{FINALIZER, PAUSED};
use crds::conditions::{ConditionType, Finding, Progress, Reason, find_condition};
use futures::StreamExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::{self, Action, Config, Controller};
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::dataplane::NamespacedName;
use crate::runtime::caches;
use crate::runtime::objects::{self, ManagedObject};

/// The interval between reconciles of an idle resource.
pub const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// The maximum number of parallel reconciles of a kind.
const MAX_CONCURRENT_RECONCILES: u16 = 16;
/// Events of a resource within this time trigger a single reconcile.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// A kind of resource that has a controller.
pub trait ReconciledResource: ManagedObject + Send + Sync {
    /// Whether a paused resource is still reconciled, to update its status.
    const REPORTS_WHILE_PAUSED: bool = false;

    /// The name of the cluster that it belongs to. None: it is a cluster.
    fn cluster_name(&self) -> Option<&str>;

    /// Whether there is something to clean up before it is deleted.
    fn needs_finalizer(&self, pass: &Pass<'_>) -> bool;

    /// Moves towards the spec, or cleans up if the resource is being deleted.
    fn reconcile(&self, pass: &Pass<'_>) -> impl Future<Output = kube::Result<NextReconcile>> + Send;

    /// Removes what the operator remembers of a deleted resource.
    fn forget(_: &Context, _: &NamespacedName) {}
}

/// One reconcile of a resource.
pub struct Pass<'a> {
    pub context: &'a Context,
    pub now: Timestamp,
    /// The resource itself, or the cluster that it belongs to.
    pub cluster: NamespacedName,
    /// Whether the resource or its cluster has the annotation.
    pub is_paused: bool,
    pub is_deleted: bool,
}

/// When a resource is reconciled again. A change of it always triggers a reconcile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextReconcile {
    /// The reconcile has succeeded.
    After(Duration),
    /// It waits for something, which counts neither as a success nor as a failure.
    Retry(Duration),
    /// It has failed. The delay doubles with each failure, from the first to the second duration.
    Backoff(Duration, Duration),
    /// Nothing is left to do. A deleted resource loses its finalizer.
    Done,
}

impl NextReconcile {
    /// The longest delay is short enough for a user who waits after a correction.
    pub const FAILED: Self = Self::Backoff(Duration::from_secs(2), Duration::from_secs(30));
}

/// Runs the controller of a kind until it is stopped.
pub async fn run<K: ReconciledResource>(
    controller: Controller<K>,
    context: &Arc<Context>,
    stop: &CancellationToken,
) {
    let reconcile = |resource: Arc<K>, context: Arc<Context>| async move {
        context.metrics.reconcile(&K::kind(&()));
        reconcile_at(&*resource, &context, Timestamp::now()).await
    };
    let on_error = |resource: Arc<K>, error: &kube::Error, context: Arc<Context>| {
        context.metrics.error(&K::kind(&()));
        tracing::warn!(%error, kind = %K::kind(&()), name = resource.name_any(), "a reconcile has failed");
        schedule::<K>(&context, caches::namespaced_name(&*resource), NextReconcile::FAILED)
    };
    let config = Config::default().concurrency(MAX_CONCURRENT_RECONCILES).debounce(DEBOUNCE);
    let controller = controller.with_config(config).graceful_shutdown_on(stop.clone().cancelled_owned());
    let results = controller.run(reconcile, on_error, Arc::clone(context)).for_each(|result| {
        // A resource without the finalizer is not reconciled when it is deleted.
        if let Err(controller::Error::ObjectNotFound(gone)) = result {
            forget::<K>(
                context,
                NamespacedName { namespace: gone.namespace.unwrap_or_default(), name: gone.name },
            );
        }
        std::future::ready(())
    });
    results.await;
}

pub async fn reconcile_at<K: ReconciledResource>(
    resource: &K,
    context: &Context,
    now: Timestamp,
) -> kube::Result<Action> {
    let key = caches::namespaced_name(resource);
    let is_deleted = resource.meta().deletion_timestamp.is_some();
    if is_deleted && !resource.finalizers().iter().any(|finalizer| finalizer == FINALIZER) {
        return Ok(forget::<K>(context, key));
    }
    let cluster = resource.cluster_name().map(|name| caches::in_namespace_of(resource, name));
    let parent = cluster.as_ref().and_then(|cluster| context.declared_cluster(cluster));
    let is_paused = is_paused(resource) || parent.is_some_and(|cluster| is_paused(&*cluster));
    if is_paused && !K::REPORTS_WHILE_PAUSED {
        return Ok(Action::requeue(RESYNC_INTERVAL));
    }
    let pass = Pass { context, now, cluster: cluster.unwrap_or_else(|| key.clone()), is_paused, is_deleted };
    let mut resource = resource.clone();
    if !is_paused && !is_deleted {
        let is_needed = resource.needs_finalizer(&pass);
        objects::set_finalizer(&context.client, &mut resource, is_needed).await?;
    }
    let next = Box::pin(resource.reconcile(&pass)).await?;
    if is_deleted && next == NextReconcile::Done {
        objects::set_finalizer(&context.client, &mut resource, false).await?;
        return Ok(forget::<K>(context, key));
    }
    Ok(schedule::<K>(context, key, next))
}

/// The progress of a table, a user or a backup whose spec is not applied, for this reason. They are often declared
/// together with their cluster, so its absence is no failure.
pub fn progress(reason: Reason, message: String) -> Progress {
    match reason {
        Reason::Paused | Reason::Hibernated => Progress::Suspended(reason, message),
        Reason::ClusterNotFound
        | Reason::ClusterNotReady
        | Reason::Unreachable
        | Reason::SecretMissing
        | Reason::CopyNotAccepted
        | Reason::Creating
        | Reason::Altering
        | Reason::Restoring
        | Reason::BackingUp
        | Reason::Deleting => Progress::Reconciling(reason, message),
        _ => Progress::Stalled(reason, message),
    }
}

/// The conditions `Ready`, `Reconciling` and `Stalled` of a table or a user. If its spec was applied, it stays ready
/// while its cluster hibernates, as the cluster does. Otherwise Helm would roll the hibernation back.
pub fn conditions(
    progress: &Progress,
    health: Finding,
    before: &[Condition],
    generation: i64,
) -> [Finding; 3] {
    let had = |type_, reason: Reason| {
        find_condition(before, type_)
            .is_some_and(|old| old.reason == reason.as_str() && old.observed_generation == Some(generation))
    };
    let was_applied =
        had(ConditionType::Reconciling, Reason::Idle) && had(ConditionType::Stalled, Reason::AsDeclared);
    match progress {
        Progress::Suspended(Reason::Hibernated, message) if was_applied => {
            Progress::Done.conditions(Finding::ready(true, Reason::Hibernated, message))
        }
        _ => progress.conditions(health),
    }
}

/// Whether a resource has the annotation that pauses the operator.
pub fn is_paused(resource: &impl ResourceExt) -> bool {
    resource.annotations().get(PAUSED).is_some_and(|value| value != "false")
}

fn forget<K: ReconciledResource>(context: &Context, key: NamespacedName) -> Action {
    K::forget(context, &key);
    schedule::<K>(context, key, NextReconcile::Done)
}

fn schedule<K: ReconciledResource>(context: &Context, key: NamespacedName, next: NextReconcile) -> Action {
    let key = (K::kind(&()).into_owned(), key);
    let mut failures = context.failures.lock();
    if matches!(next, NextReconcile::After(_) | NextReconcile::Done) {
        failures.remove(&key);
    }
    match next {
        NextReconcile::After(delay) | NextReconcile::Retry(delay) => {
            Action::requeue(delay.min(RESYNC_INTERVAL))
        }
        NextReconcile::Backoff(first, max) => {
            let earlier =
                failures.entry(key).and_modify(|earlier| *earlier = (*earlier + 1).min(16)).or_default();
            Action::requeue(first.saturating_mul(1 << *earlier).min(max))
        }
        NextReconcile::Done => Action::await_change(),
    }
}

#[cfg(test)]
mod tests {
    use crds::{KVTable, KVUser};

    use super::*;
    use crate::fixtures::{ApiServer, caches, context};

    #[tokio::test]
    async fn the_backoff_of_a_resource_grows_until_it_succeeds() {
        let server = ApiServer::default();
        let context = context(&server, caches(&server));
        let key = || NamespacedName { namespace: "shop".to_owned(), name: "orders".to_owned() };
        let after = |seconds| Action::requeue(Duration::from_secs(seconds));
        let second = Duration::from_secs(1);
        for seconds in [2, 4, 8, 16].into_iter().chain([30; 40]) {
            assert_eq!(schedule::<KVTable>(&context, key(), NextReconcile::FAILED), after(seconds));
            assert_eq!(schedule::<KVTable>(&context, key(), NextReconcile::Retry(second)), after(1));
        }
        assert_eq!(
            schedule::<KVUser>(&context, key(), NextReconcile::FAILED),
            after(2),
            "another kind with this name"
        );
        schedule::<KVTable>(&context, key(), NextReconcile::After(second));
        assert_eq!(schedule::<KVTable>(&context, key(), NextReconcile::FAILED), after(2));
    }
}
