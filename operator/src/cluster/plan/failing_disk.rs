//! Replaces the pod and the volume of a node whose disk is failing.
//!
//! ```text
//!   a temporary node, if the others are too few ─▶ drain ─▶ delete the claim ─▶ delete the pod
//! ```
//!
//! The new pod starts with an empty volume. From there on, [`heal`](super::heal) treats it as a lost claim,
//! and removes the drained node. That comes last, because a removed node would join again with its old volume.

use placement::NodeState;

use super::drain::seat_of;
use super::{Decision, DrainReason, Gate, Step, temporary};
use crate::cluster::intent::Intent;
use crate::cluster::observed::Observed;
use crate::dataplane::{ClusterView, NodeView};

/// The next step for a failing disk. None: there is none, or its volume is replaced. If several nodes report
/// errors, the disks are probably not the cause.
pub(super) fn decide(intent: &Intent, observed: &Observed, view: &ClusterView) -> Option<Decision> {
    let mut failing = view.nodes.values().filter(|node| node.disk_failing);
    let node = failing.next().filter(|_| intent.repair.enabled && failing.next().is_none())?;
    let seat = seat_of(intent, observed, &node.name).filter(|seat| intent.wants(seat))?;
    let claim = observed.claim(&seat).filter(|claim| claim.node == Some(node.id))?;
    if observed.pod(&seat).is_some_and(|pod| observed.is_on_lost_machine(pod)) {
        return None;
    }
    Some(match node.state {
        NodeState::Serving | NodeState::Draining if !fits_on_others(view, node) => {
            temporary::replace(intent, observed, view, node)
        }
        NodeState::Serving => Decision::Act(vec![Step::Drain {
            node: node.id,
            name: node.name.clone(),
            why: DrainReason::DiskFailing,
        }]),
        NodeState::Draining => {
            Decision::Wait(format!("the replicas of {} are moved off its failing disk", node.name))
        }
        NodeState::Drained if !claim.deleting => Decision::Act(vec![Step::DeleteFailingClaim {
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
            node: node.id,
        }]),
        // Kubernetes deletes a claim only after its pod.
        NodeState::Drained => {
            match observed.pod(&seat).filter(|pod| !pod.deleting && pod.machine.is_some()) {
                Some(pod) => {
                    let gate = Gate::Drained { node: node.id };
                    Decision::Act(vec![Step::RestartPod {
                        pod: pod.name.clone(),
                        uid: pod.uid.clone(),
                        gate,
                    }])
                }
                None => Decision::Wait(format!("the failing volume of {} is being deleted", node.name)),
            }
        }
        NodeState::Removed => return None,
    })
}

/// Whether the other nodes are enough for the replicas of a node, and have room for them.
fn fits_on_others(view: &ClusterView, node: &NodeView) -> bool {
    let others = || view.serving_alive().filter(|other| other.id != node.id);
    let room = others().try_fold(0, |room, other| Some(room + other.disk_room?));
    others().count() as u32 >= view.max_replicas() && room.is_none_or(|room| room >= node.disk_used)
}
