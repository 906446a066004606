//! Changes the number of nodes. Scaling up creates claims first, then pods, which join by
//! themselves. Scaling down drains the nodes with the highest ordinals, all at once so that no
//! replica is moved twice. `drain` then removes them.

use crds::conditions::Reason;
use placement::NodeState;

use crate::cluster::intent::{Intent, PoolIntent};
use crate::cluster::observed::{Observed, Seat};
use crate::dataplane::{ClusterView, NodeView};

use super::create::missing_claims;
use super::{Decision, DrainReason, Problem, Step, admission};

/// Adds nodes, or starts to drain them.
pub(super) fn decide(intent: &Intent, observed: &Observed) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    let grow = scale_up(intent, observed);
    if !grow.is_empty() {
        return Decision::Act(grow);
    }
    if let Some(step) = intent.pools.iter().find_map(|pool| withdraw_pod(intent, observed, view, pool)) {
        return Decision::Act(vec![step]);
    }
    let overdue = match pending_node(intent, observed, view) {
        PendingNode::Expected(why) => return Decision::Wait(why),
        PendingNode::Overdue(problem) => Some(problem),
        PendingNode::AllJoined => None,
    };
    match scale_down(intent, observed, view) {
        Decision::Nothing => overdue.map_or(Decision::Nothing, Decision::CannotAct),
        turn => turn,
    }
}

/// Adds the declared nodes that do not exist, unless their pods would be rejected.
pub(super) fn scale_up(intent: &Intent, observed: &Observed) -> Vec<Step> {
    let mut steps = missing_claims(intent, observed, intent.seats(), None);
    for pool in &intent.pools {
        let from = observed.sets.get(&pool.name).map(|set| set.replicas);
        if from.is_none_or(|from| from < pool.replicas)
            && observed.missing_pod(&pool.name).is_none()
            && let Ok(switch) = admission::admit_next_pod(intent, observed, pool)
        {
            steps.extend(switch);
            // A `StatefulSet` creates several pods in any order. A quota could admit only a later one, and the
            // gap could not be withdrawn.
            let to = from.map_or(pool.replicas, |from| from + 1);
            steps.push(Step::ScaleStatefulSet { pool: pool.name.clone(), from, to });
        }
    }
    steps
}

/// Takes back the last pod of a pool if it is rejected and has no node. Otherwise it would take the room in
/// a quota as soon as the pod of a node restarts.
fn withdraw_pod(intent: &Intent, observed: &Observed, view: &ClusterView, pool: &PoolIntent) -> Option<Step> {
    let missing = observed.overdue_pod(&pool.name)?;
    observed.rejection(&missing.seat, &missing.inputs)?;
    let from = observed.replicas(&pool.name);
    let last = Seat { pool: pool.name.clone(), ordinal: from.checked_sub(1)? };
    let is_unused = observed.pod(&last).is_none()
        && view.node_named(&intent.pod_name(&last)).is_none()
        && observed.claim(&last).is_none_or(|claim| {
            !claim.temporary && claim.node.is_none_or(|node| view.tombstones.contains(&node))
        });
    is_unused.then_some(Step::ScaleStatefulSet { pool: last.pool, from: Some(from), to: last.ordinal })
}

/// The state of declared nodes that have not joined.
enum PendingNode {
    /// All declared nodes have joined.
    AllJoined,
    /// A node is expected soon.
    Expected(String),
    /// A node has not joined within the timeout, or its machine is lost. Other operations do not wait
    /// for it, because it has no data.
    Overdue(Problem),
}

fn pending_node(intent: &Intent, observed: &Observed, view: &ClusterView) -> PendingNode {
    let mut late = None;
    for seat in intent.seats() {
        let name = intent.pod_name(&seat);
        if view.node_named(&name).is_some() {
            continue;
        }
        let Some(pod) = observed.pod(&seat) else {
            // The plan reports rejected pods. An update may make room for them.
            if seat.ordinal >= observed.replicas(&seat.pool) || observed.overdue_pod(&seat.pool).is_some() {
                continue;
            }
            return PendingNode::Expected(format!("{name} does not exist yet"));
        };
        if let Some(machine) = pod.machine.as_ref().filter(|_| observed.is_on_lost_machine(pod)) {
            let message = format!(
                "{name} cannot join, because its machine {machine} is unreachable: recover that machine, or \
                 delete the pod"
            );
            late.get_or_insert(Problem { reason: Reason::NodesNotReady, message });
            continue;
        }
        // `roll` replaces pods with an outdated template.
        let wrong = intent.pool(&seat.pool).is_none_or(|pool| pool.inputs != pod.inputs);
        if wrong || super::roll::can_retry_pull(intent, pod) {
            continue;
        }
        let (reason, message) = match pod.problem.as_str() {
            "" => (Reason::NodesNotReady, format!("{name} has not joined yet")),
            problem => (Reason::PodFailing, format!("{name} does not start: {problem}")),
        };
        if !pod.is_overdue(observed.now, intent.update.timeout) {
            return PendingNode::Expected(message);
        }
        late.get_or_insert(Problem { reason, message });
    }
    late.map_or(PendingNode::AllJoined, PendingNode::Overdue)
}

fn scale_down(intent: &Intent, observed: &Observed, view: &ClusterView) -> Decision {
    let surplus: Vec<(&NodeView, Seat)> = view
        .nodes
        .values()
        .filter(|node| node.state == NodeState::Serving)
        .filter_map(|node| Some((node, super::drain::seat_of(intent, observed, &node.name)?)))
        .filter(|(_, seat)| !intent.wants(seat))
        .collect();
    if surplus.is_empty() {
        return Decision::Nothing;
    }
    let stay: Vec<&NodeView> = view
        .nodes
        .values()
        .filter(|node| {
            node.state == NodeState::Serving && !surplus.iter().any(|(other, _)| other.id == node.id)
        })
        .collect();
    let needed = view.max_replicas().max(1);
    if (stay.len() as u32) < needed {
        let table = view.tables.iter().find(|table| table.replicas == needed);
        let table = table.map_or_else(String::new, |table| format!(" (table {})", table.name));
        return Decision::CannotAct(Problem {
            reason: Reason::Blocked,
            message: format!(
                "no nodes are drained: {} would remain, but a table has {needed} replicas{table}; \
                 reduce the table's replicas first, or keep more nodes",
                units::counted(stay.len(), "node")
            ),
        });
    }
    if let Some(unreachable) = stay.iter().find(|node| !node.alive) {
        return Decision::CannotAct(Problem {
            reason: Reason::Blocked,
            message: format!(
                "no nodes are drained: {} would have to take over replicas, but is unreachable",
                unreachable.name
            ),
        });
    }
    let mut surplus = surplus;
    surplus.sort_by(|(_, left), (_, right)| right.cmp(left));
    let drain = surplus.into_iter().map(|(node, _)| Step::Drain {
        node: node.id,
        name: node.name.clone(),
        why: DrainReason::ScaleDown,
    });
    Decision::Act(drain.collect())
}
