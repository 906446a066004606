//! Decides whether a change of a template has failed, and restores the last good template.
//!
//! The [record](crate::cluster::update) of the failure stays. [`super::roll`] restarts the pods.

use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Pod, PoolTemplate};
use crate::cluster::update::{FailedChange, FailureCause, GoodTemplate};
use crate::dataplane::NodeView;

use super::Step;
use super::admission::{self, is_correction_rejected};
use super::displaced::has_moved_nodes;
use super::due::{can_retry_start, is_absent, outdated, updated};

/// While another node is down, a change with which a pod fails is rolled back after this many
/// seconds, if the timeout is longer: the partitions may need the node. So is a change with which a pod
/// is rejected, because more time does not help.
const URGENT_ROLLBACK_SECONDS: i64 = 60;

/// Keeps the targets of rollbacks up to date. The template of a pool is good once all its pods are
/// ready; absent pods are ignored. It is no longer good if pods crash with it and the cluster has no
/// majority: a change that may help must not be rolled back then.
pub(super) fn update_good_templates(intent: &Intent, observed: &ObservedCluster) -> Vec<Step> {
    let absent = |pod: &Pod| observed.data.known().is_some_and(|view| is_absent(intent, observed, view, pod));
    let Some(cluster_version) = observed.cluster_version() else { return Vec::new() };
    let steps = observed.templates.iter().filter_map(|(pool, template)| {
        let pods: Vec<&Pod> = observed.started_seats(pool).filter_map(|seat| observed.pod(seat)).collect();
        let crashes =
            |pod: &&Pod| template.update.good_inputs() == Some(&pod.inputs) && pod.is_crashing(observed.now);
        if observed.data.known().is_none() && pods.iter().any(crashes) {
            return Some(Step::ForgetGoodTemplate { pool: pool.clone() });
        }
        let good = |pod: &Pod| pod.ready && !pod.deleting && pod.inputs == template.inputs;
        let record = GoodTemplate { inputs: template.inputs.clone(), cluster_version };
        let is_recorded = template.update.good.as_ref() == Some(&record);
        let is_proven = observed.missing_pod(pool).is_none()
            && pods.iter().any(|pod| good(pod))
            && pods.iter().all(|pod| good(pod) || absent(pod));
        (is_proven && !is_recorded).then(|| Step::RecordGoodTemplate { pool: pool.clone(), good: record })
    });
    steps.collect()
}

/// Restores the last good template if a changed pod has failed or is rejected. This does not wait for
/// other operations, because any pod that is recreated in the meantime would be broken too.
pub(super) fn roll_back(intent: &Intent, observed: &ObservedCluster) -> Vec<Step> {
    let pools = observed.templates.iter().filter(|(_, template)| reads_data(observed, template));
    pools
        .filter_map(|(pool, template)| {
            let back_to = template.update.good_inputs().filter(|good| **good != template.inputs)?.clone();
            let failed = failure(intent, observed, pool, template)?;
            Some(Step::RollBackTemplate { pool: pool.clone(), failed, back_to })
        })
        .collect()
}

/// The pods that are not ready with a change, although their `StatefulSets` have an earlier template again:
/// the change was rolled back, or cannot run where their volumes are.
pub(super) fn rolled_back_pods<'a>(
    intent: &'a Intent,
    observed: &'a ObservedCluster,
) -> impl Iterator<Item = &'a Pod> {
    uncorrected(intent, observed).filter(move |pod| {
        let Some(template) = observed.templates.get(&pod.seat.pool) else { return false };
        let is_rolled_back = template.update.failure_of(&pod.inputs).is_some()
            && template.update.good_inputs() == Some(&template.inputs)
            && reads_data(observed, template);
        !pod.ready
            && !pod.deleting
            && !observed.must_keep_pod(&pod.seat)
            && (is_rolled_back || observed.keeps_template(&pod.seat))
            && observed.inputs_at(&pod.seat) != Some(&pod.inputs)
    })
}

/// Whether the program of the last good template can read the data: the cluster version was not
/// raised since.
fn reads_data(observed: &ObservedCluster, template: &PoolTemplate) -> bool {
    template.update.good.as_ref().map(|good| good.cluster_version) == observed.cluster_version()
}

/// The pods for which the spec has no other template, or only one that would be rejected.
fn uncorrected<'a>(intent: &'a Intent, observed: &'a ObservedCluster) -> impl Iterator<Item = &'a Pod> {
    let rejected = outdated(intent, observed).filter(|pod| is_correction_rejected(intent, observed, pod));
    updated(intent, observed).chain(rejected)
}

/// How the template of a pool has failed. None: it has not.
fn failure(
    intent: &Intent,
    observed: &ObservedCluster,
    pool: &str,
    template: &PoolTemplate,
) -> Option<FailedChange> {
    let inputs = template.inputs.clone();
    if has_moved_nodes(observed, pool, &inputs) {
        return None;
    }
    let timeout = intent.update.timeout.min(URGENT_ROLLBACK_SECONDS);
    let rejected =
        admission::failed_pod(intent, observed, pool).filter(|pod| observed.now - pod.since >= timeout);
    if let Some(missing) = rejected {
        let message = observed.why_missing(&missing).unwrap_or_default().to_owned();
        return Some(FailedChange {
            inputs,
            pod: intent.pod_name(&missing.seat),
            cause: FailureCause::Other,
            message,
        });
    }
    let mut changed =
        uncorrected(intent, observed).filter(|pod| pod.seat.pool == pool && pod.inputs == inputs);
    let pod =
        changed.find(|pod| has_failed(intent, observed, pod) || prevents_repair(intent, observed, pod))?;
    let cause = if pod.lacks_image {
        FailureCause::MissingImage { start: pod.start.clone() }
    } else if pod.is_unschedulable()
        && !observed.has_free_machine(pool)
        && !observed.has_member_data(&pod.seat)
    {
        FailureCause::MissingMachine
    } else {
        FailureCause::Other
    };
    Some(FailedChange { inputs: inputs.clone(), pod: pod.name.clone(), cause, message: pod.failure() })
}

/// Whether a lost node waits for a replacement that finds no machine with a change of the scheduling rules.
fn prevents_repair(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> bool {
    let Some(view) = observed.data.known() else { return false };
    let is_lost = |node: &NodeView| !node.alive && node.unreachable_seconds >= intent.repair.delay;
    pod.is_unschedulable()
        && pod.is_overdue(observed.now, intent.update.timeout.min(URGENT_ROLLBACK_SECONDS))
        && view.under_replicated > 0
        && view.nodes.values().any(is_lost)
        && view.node_named(&pod.name).is_none()
        && observed.started_seats(&pod.seat.pool).any(|seat| observed.keeps_template(seat))
}

/// Whether a changed pod did not become ready in time.
fn has_failed(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> bool {
    let now = observed.now;
    let timeout = intent.update.timeout;
    let view = observed.data.known();
    let is_down = |node: &NodeView| !node.alive && node.name != pod.name;
    let lacks_nodes = view.is_none_or(|view| view.nodes.values().any(is_down));
    let works_elsewhere = observed.works_elsewhere(pod);
    let has_node =
        view.map_or(observed.has_member_data(&pod.seat), |view| view.node_named(&pod.name).is_some());
    let container_fails = pod.is_stuck(now) && pod.machine.is_some() && !pod.problem.is_empty();
    // A pod without a node may only have a broken machine. It counts if no node can try the change instead.
    let can_node_try = !lacks_nodes && can_node_try(observed, &pod.seat.pool);
    let is_only_trial = container_fails && !can_node_try && !works_elsewhere;
    // A lost machine is not caused by the change, and neither is a volume that cannot be created.
    let has_other_cause = observed.is_on_lost_machine(pod)
        || observed.is_stranded(pod)
        || observed.keeps_template(&pod.seat)
        || observed.selected_machine(&pod.seat).is_some();
    let is_evidence = (has_node || is_only_trial) && !has_other_cause;
    // A node that opens its data may need hours, and would start from the beginning.
    if pod.deleting || pod.is_starting() || !is_evidence {
        return false;
    }
    // A pod that is recreated with new settings for its start may still be in the cache after its deletion.
    if !intent.update.paused && can_retry_start(intent, pod) {
        return false;
    }
    if pod.is_stuck(now) {
        let is_urgent = container_fails && lacks_nodes;
        let within = if is_urgent { timeout.min(URGENT_ROLLBACK_SECONDS) } else { timeout };
        return now - pod.created >= within;
    }
    // Without a majority, other nodes are the cause. The timeout starts again when they are back.
    let last_return =
        match observed.pods.iter().filter(|other| other.ready).map(|other| other.ready_since).max() {
            Some(ready_since) => ready_since,
            None if lacks_nodes => return false,
            None => observed.pods.iter().filter_map(|other| Some(other.running?.since)).max().unwrap_or(0),
        };
    // The change may be the cause, unless its node is unreachable, or pods without it have the same problem.
    let is_unreachable = view.and_then(|view| view.node_named(&pod.name)).is_some_and(|node| !node.alive);
    let has_outage = is_unreachable || outdated(intent, observed).any(Pod::has_lost_readiness);
    let is_cut_off = (has_outage && pod.has_lost_readiness()) || (is_unreachable && works_elsewhere);
    view.is_some() && !is_cut_off && pod.is_overdue(now, timeout) && now - last_return >= timeout
}

/// Whether an update is about to restart a node of a pool.
fn can_node_try(observed: &ObservedCluster, pool: &str) -> bool {
    let nodes = || observed.pods.iter().filter(|pod| observed.has_member_data(&pod.seat));
    nodes().all(|pod| pod.ready)
        && nodes().any(|pod| pod.seat.pool == pool && !observed.keeps_template(&pod.seat))
        && observed.preflights.iter().all(|preflight| preflight.pod.problem.is_empty())
}
