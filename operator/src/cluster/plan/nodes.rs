//! Adds and removes nodes, until each pool has the declared number of nodes without a defect.
//!
//! ```text
//!   roster ───────────▶ add ──────────────▶ drain ────────────────▶ clean_up
//!   which nodes stay    a claim, a          the replicas move,      the StatefulSet, the
//!   and which leave     StatefulSet, join   the node is removed     pod and the claim
//! ```
//!
//! A replacement has no procedure of its own. A node with a [`defect`] does not count, so its pool lacks
//! one. For a better [`spread`], a pool gets one node too many, and then the most crowded one leaves.
//!
//! Each node takes its next step in every plan, so an obstacle of one node stops no other.

mod add;
mod candidate;
mod clean_up;
mod defect;
mod drain;
mod roster;
mod spread;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{NodeRecord, ObservedCluster};

use super::create::start_node;
use super::{Operation, Problem, Step};
use roster::Roster;

/// The next steps for the nodes of a cluster.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub steps: Vec<Step>,
    /// The pods that join the cluster.
    pub joins: Vec<String>,
    /// The operation in progress, and what it waits for. Updates and moves for the balance wait for it.
    pub operation: Option<(Operation, Option<String>)>,
    /// What is left of a node that was removed. Nothing waits for it.
    pub leftover: Option<String>,
    pub problems: Vec<Problem>,
    /// Why the nodes are not spread better.
    pub spread_obstacle: Option<String>,
    /// Whether replicas are leaving a cordoned machine, or are about to.
    pub empties_machine: bool,
}

/// Plans the next step of each node. Without a view of the data plane there is none.
pub(super) fn plan(intent: &Intent, observed: &ObservedCluster) -> Changes {
    let mut changes = Changes::default();
    let Some(view) = observed.data.known() else { return changes };
    let roster = Roster::new(intent, observed, view);
    maintain_members(&roster, &mut changes);
    changes.problems.extend(drain::lost_majority(&roster));
    let is_adding = add::add_nodes(&roster, &mut changes);
    drain::drain_nodes(&roster, is_adding, &mut changes);
    clean_up::clean_up(&roster, &mut changes);
    changes.problems.extend(defect::unrepaired(&roster));
    changes
}

/// Takes the pods of dead nodes out of the Service. Kubernetes needs about a minute to notice a lost machine.
/// A kubelet that still runs overrules this.
pub(super) fn mark_dead_pods(observed: &ObservedCluster) -> Vec<Step> {
    let Some(view) = observed.data.known() else { return Vec::new() };
    // If most nodes are silent although the meta group works, they are probably only slow. The others must not
    // get all their clients.
    if view.nodes.values().filter(|node| !node.alive).count() * 2 > view.nodes.len() {
        return Vec::new();
    }
    let silent = observed.pods.iter().filter(|pod| pod.ready && !pod.deleting && !pod.responds());
    silent
        .filter(|pod| view.node_named(&pod.name).is_some_and(defect::is_down))
        .map(|pod| Step::MarkUnready { pod: pod.name.clone(), uid: pod.uid.clone() })
        .collect()
}

/// Gives each member a pod that may run anywhere. Another client may have scaled or deleted its `StatefulSet`.
fn maintain_members(roster: &Roster<'_>, changes: &mut Changes) {
    let Roster { intent, observed, .. } = *roster;
    for member in &roster.members {
        let seat = &member.seat;
        changes.steps.extend(start_node(intent, observed, seat, NodeRecord::default()));
        // Until the replaced pods are gone, they would keep this one from restarting.
        let is_leaving = |name: &String| {
            let other = roster.members.iter().find(|other| other.node.name == *name);
            other.map_or_else(|| observed.pods.iter().any(|pod| pod.name == *name), |other| !other.stays())
        };
        let is_done =
            observed.placement(seat).is_some_and(|placement| !placement.replaces.iter().any(is_leaving));
        if is_done && intent.pool(&seat.pool).is_some() {
            changes.steps.push(Step::ClearPlacement { seat: seat.clone(), name: intent.set_name(seat) });
        }
        // The data plane gives the name of a node to a new one, once the old one is leaving.
        if member.is_rejoining() && member.node.is_leaving() {
            let empty = observed.pod(seat).filter(|pod| pod.can_join());
            if let Some(pod) = empty {
                changes.joins.push(pod.name.clone());
                changes.act(Operation::Repair, []);
            }
        }
    }
}

impl Changes {
    fn act(&mut self, operation: Operation, steps: impl IntoIterator<Item = Step>) {
        self.steps.extend(steps);
        self.operation.get_or_insert((operation, None));
    }

    fn wait(&mut self, operation: Operation, why: String) {
        self.operation.get_or_insert((operation, Some(why)));
    }
}
