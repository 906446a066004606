//! The steps that must never happen.

use super::World;
use crate::cluster::observed::{NewPod, Volume};
use crate::cluster::plan::{Gate, Step};

impl World {
    /// Fails the test if a step violates an invariant.
    pub(super) fn check_invariants(&self, step: &Step) {
        let stopped = match step {
            Step::RestartPod { pod, .. } | Step::FencePod { pod, .. } => self.intent.seat_of(pod),
            Step::ScaleStatefulSet { seat, to: 0, .. } => Some(seat.clone()),
            _ => None,
        };
        if let Some(claim) =
            stopped.and_then(|seat| self.observed.claim(&seat)).filter(|claim| claim.deleting)
        {
            self.check_unused(&claim.name, step);
        }
        match step {
            Step::DeleteClaim { claim, unchecked: false, .. } => self.check_unused(claim, step),
            Step::DeleteStatefulSet { seat, .. } => self.check_unused(&self.intent.claim_name(seat), step),
            Step::ForceDeletePod { pod, unchecked: false, .. } => {
                self.check_unused(&format!("data-{pod}"), step);
            }
            Step::ScaleStatefulSet { seat, to: 0, .. } if !self.intent.hibernate => {
                self.check_unused(&self.intent.claim_name(seat), step);
            }
            Step::Join { pod } => {
                let held = self.nodes_by_claim.get(&format!("data-{pod}"));
                assert_eq!(held, None, "{step}, but its volume has had a node");
                let seat = self.intent.seat_of(pod).expect("a seat");
                let Some(placement) = self.observed.placement(&seat) else { return };
                let machine = self.observed.pod(&seat).and_then(|pod| pod.machine.as_ref());
                let staying = self
                    .view()
                    .serving_alive()
                    .filter(|node| !node.disk_failing && !placement.replaces.contains(&node.name));
                let neighbours = staying.filter(|node| Some(&node.host) == machine).count();
                assert!(
                    placement.max_per_machine.is_none_or(|max| neighbours < max),
                    "{step}, but it shares a machine"
                );
            }
            Step::Undrain { node, .. } => {
                let is_marked = self.observed.claims.iter().any(|claim| claim.drained_node == Some(*node));
                assert!(!is_marked, "{step}, but its claim is marked as drained");
            }
            Step::Init { .. } => {
                assert!(self.nodes_by_claim.is_empty(), "{step}, over existing data");
                let version = self.observed.recorded.cluster_version;
                assert_eq!(version, None, "{step}, but the cluster existed before");
            }
            Step::DeletePendingClaim { claim, .. } => {
                let claim = self.observed.claims.iter().find(|other| other.name == *claim);
                assert_eq!(claim.expect("such a claim").volume, Volume::Pending, "{step}");
            }
            Step::RestartPod { pod, gate, .. } | Step::FencePod { pod, gate, .. }
                if *gate != Gate::Forced =>
            {
                let pod = self.observed.pods.iter().find(|other| other.name == *pod).expect("such a pod");
                let inputs = self.observed.inputs_at(&pod.seat).expect("a template").clone();
                if pod.ready && pod.inputs != inputs && self.admits_preflights && self.quota.is_none() {
                    assert!(!self.broken.contains(&inputs), "{step}, but its image is missing");
                }
                let disk = self.observed.machine_of_disk(&pod.seat).zip(pod.machine.as_ref());
                let is_selected =
                    disk.is_none_or(|(machine, name)| self.selects(name, machine, &pod.seat.pool, &inputs));
                assert!(
                    !pod.ready || is_selected,
                    "{step}, but it does not select the machine of its volume"
                );
                let rejection = self.dry_run(&NewPod { seat: pod.seat.clone(), inputs });
                assert!(
                    !pod.ready || rejection.is_none(),
                    "{step}, but the pod cannot return: {rejection:?}"
                );
                let is_bound = self.observed.is_bound_to_cordoned_machine(&pod.seat);
                assert!(!pod.ready || !is_bound, "{step}, but its machine is cordoned");
                let runs = pod.ready || !pod.never_ran;
                assert!(!runs || *gate != Gate::NeverRan, "{step}, but it runs and is not checked");
                let crashes = pod.is_crashing(self.observed.now);
                assert!(crashes || *gate != Gate::Crashing, "{step}, but it does not crash");
                let down = self.observed.pods.iter().filter(|other| !other.ready && other.name != pod.name);
                let node = |name: &str| self.observed.data.known().and_then(|view| view.node_named(name));
                let down = down.filter(|other| node(&other.name).is_some());
                assert!(!pod.ready || down.count() == 0, "{step}, but another pod is not ready");
            }
            _ => {}
        }
    }

    fn check_unused(&self, claim: &str, step: &Step) {
        let Some(node) = self.nodes_by_claim.get(claim) else { return };
        assert!(self.view().tombstones.contains(node), "{step}, but its node was not removed");
        assert!(
            self.groups().iter().all(|voters| !voters.contains(node)),
            "{step}, but its node has replicas"
        );
    }
}
