//! The questions about an observed cluster that span several of its objects.

use std::collections::BTreeSet;

use placement::NodeId;

use super::{
    Claim, Identity, Machine, MissingPod, NewPod, ObservedCluster, POD_CREATION_SECONDS, Placement, Pod,
    RecordedStatus, Seat, Volume,
};
use crate::dataplane::NodeView;

/// The pods of nodes without a majority are no longer ready after this many seconds, also on lost machines.
const CUT_OFF_SECONDS: i64 = 120;

impl ObservedCluster {
    /// Whether the machine of a pod is not ready.
    pub fn is_on_lost_machine(&self, pod: &Pod) -> bool {
        pod.machine.as_ref().and_then(|name| self.machines.get(name)).is_some_and(|machine| !machine.ready)
    }

    /// Whether the volume of a seat is a disk of a cordoned machine. Its pod cannot restart.
    pub fn is_bound_to_cordoned_machine(&self, seat: &Seat) -> bool {
        self.machine_of_disk(seat).is_some_and(|machine| machine.cordoned)
    }

    /// The machine that has the volume of a seat as one of its disks.
    pub fn machine_of_disk(&self, seat: &Seat) -> Option<&Machine> {
        let claim = self.claim(seat).filter(|claim| claim.is_local)?;
        self.machines.get(claim.machines.as_ref()?.first()?)
    }

    /// The machine of the pod at a seat, or else that of its disk.
    pub fn machine_of(&self, seat: &Seat) -> Option<&Machine> {
        let scheduled = self.pod(seat).and_then(|pod| self.machines.get(pod.machine.as_ref()?));
        scheduled.or_else(|| self.machine_of_disk(seat))
    }

    /// Whether a machine without a pod of the cluster can run one of a pool.
    pub fn has_free_machine(&self, pool: &str) -> bool {
        let is_free = |name| self.pods.iter().all(|pod| pod.machine.as_ref() != Some(name));
        self.machines.iter().any(|(name, machine)| machine.can_run(pool) && is_free(name))
    }

    /// The claims that are being deleted although they have the data of a node. Only their pods keep them.
    pub fn deleted_claims_in_use(&self) -> impl Iterator<Item = &Claim> {
        self.claims.iter().filter(|claim| {
            claim.deleting
                && self.sets.contains_key(&claim.seat)
                && self.has_member_data(&claim.seat)
                && self.pod(&claim.seat).is_some_and(|pod| pod.machine.is_some())
        })
    }

    /// Whether the data of a node would be lost if the pod at its seat stopped.
    pub fn must_keep_pod(&self, seat: &Seat) -> bool {
        self.deleted_claims_in_use().any(|claim| claim.seat == *seat)
    }

    /// The hash of the template that the `StatefulSet` at a seat keeps instead of that of its pool.
    pub fn kept_inputs(&self, seat: &Seat) -> Option<&String> {
        self.sets.get(seat)?.own.kept_inputs.as_ref()
    }

    pub fn keeps_template(&self, seat: &Seat) -> bool {
        self.kept_inputs(seat).is_some()
    }

    /// The hash of the template in the `StatefulSet` at a seat.
    pub fn inputs_at(&self, seat: &Seat) -> Option<&String> {
        self.kept_inputs(seat).or_else(|| Some(&self.templates.get(&seat.pool)?.inputs))
    }

    /// Where the pod of a seat may run, in addition to the rules of its pool.
    pub fn placement(&self, seat: &Seat) -> Option<&Placement> {
        self.sets.get(seat)?.own.placement.as_ref()
    }

    /// The machines on which a new pod with this priority class could preempt a node. The scheduler violates the
    /// disruption budget if it finds no other room.
    pub fn preemptible_machines(&self, class: Option<&String>) -> BTreeSet<String> {
        let has_other_class = |pod: &&Pod| class.is_some() && pod.priority_class.as_ref() != class;
        let nodes = self.pods.iter().filter(has_other_class).filter(|pod| self.has_member_data(&pod.seat));
        nodes.filter_map(|pod| pod.machine.clone()).collect()
    }

    /// Whether a pod cannot be scheduled whatever its template is: no machine in service can mount its volume.
    pub fn is_stranded(&self, pod: &Pod) -> bool {
        let is_usable =
            |name| self.machines.get(name).is_some_and(|machine| machine.ready && !machine.cordoned);
        let machines = self.claim(&pod.seat).and_then(|claim| claim.machines.as_ref());
        pod.machine.is_none() && machines.is_some_and(|machines| !machines.iter().any(is_usable))
    }

    /// The machine for which the volume of a seat is being created.
    pub fn selected_machine(&self, seat: &Seat) -> Option<&str> {
        let claim = self.claim(seat).filter(|claim| claim.volume == Volume::Pending)?;
        claim.machines.as_ref()?.first().map(String::as_str)
    }

    /// Whether a pod with the same template is ready.
    pub fn works_elsewhere(&self, pod: &Pod) -> bool {
        self.pods.iter().any(|other| other.ready && other.inputs == pod.inputs)
    }

    /// The machine and the zone in which a node runs, or last ran.
    pub fn place_of<'a>(&'a self, node: &'a NodeView) -> (&'a str, &'a str) {
        let pod = self.pods.iter().find(|pod| pod.name == node.name);
        let machine = pod.and_then(|pod| pod.machine.as_ref()).unwrap_or(&node.host);
        (machine, self.machines.get(machine).map_or(&node.zone, |machine| &machine.zone))
    }

    /// Whether a seat has a node of the cluster, according to its claim or the status.
    pub fn has_member_data(&self, seat: &Seat) -> bool {
        let is_recorded = |pod: &Pod| self.recorded.members.values().any(|name| *name == pod.name);
        self.claim(seat).is_some_and(|claim| claim.member().is_some())
            || self.pod(seat).is_some_and(is_recorded)
    }

    /// Whether the node on the claim of a seat was removed from the cluster, and no other one has its name.
    pub fn is_removed(&self, seat: &Seat) -> bool {
        let Some(view) = self.data.known() else { return false };
        self.claim(seat).and_then(|claim| claim.node).is_some_and(|node| view.tombstones.contains(&node))
            && self.pod(seat).is_none_or(|pod| view.node_named(&pod.name).is_none())
    }

    /// The pod at a seat.
    pub fn pod(&self, seat: &Seat) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.seat == *seat)
    }

    /// The claim of a seat.
    pub fn claim(&self, seat: &Seat) -> Option<&Claim> {
        self.claims.iter().find(|claim| claim.seat == *seat)
    }

    /// The seats of a pool whose `StatefulSets` request a pod.
    pub fn started_seats(&self, pool: &str) -> impl Iterator<Item = &Seat> {
        self.sets
            .iter()
            .filter(move |(seat, set)| seat.pool == pool && set.replicas > 0)
            .map(|(seat, _)| seat)
    }

    /// Those of them that have no pod.
    pub fn empty_seats(&self, pool: &str) -> impl Iterator<Item = &Seat> {
        self.started_seats(pool).filter(|seat| self.pod(seat).is_none())
    }

    /// The first pod of a pool that its `StatefulSet` has not created. Those with the template of the pool come first.
    pub fn missing_pod(&self, pool: &str) -> Option<MissingPod> {
        let seat = self.empty_seats(pool).min_by_key(|seat| self.keeps_template(seat))?.clone();
        let inputs = self.inputs_at(&seat)?.clone();
        let mut recorded = self.recorded.missing_pods.iter();
        let recorded = recorded.find(|recorded| recorded.seat == seat && recorded.inputs == inputs);
        Some(MissingPod { seat, inputs, since: recorded.map_or(self.now, |recorded| recorded.since) })
    }

    /// The same, if the `StatefulSet` has had enough time.
    pub fn overdue_pod(&self, pool: &str) -> Option<MissingPod> {
        self.missing_pod(pool).filter(|missing| self.now - missing.since >= POD_CREATION_SECONDS)
    }

    /// Why the API server would reject a pod with these inputs. None: it would not, or it was not asked.
    pub fn rejection(&self, seat: &Seat, inputs: &str) -> Option<&str> {
        self.rejections.get(&NewPod { seat: seat.clone(), inputs: inputs.to_owned() }).map(String::as_str)
    }

    /// The message of the API server about a missing pod. A dry run shows the current cause, but some
    /// rules apply only to the requests of the `StatefulSet`.
    pub fn why_missing(&self, pod: &MissingPod) -> Option<&str> {
        self.rejection(&pod.seat, &pod.inputs)
            .or_else(|| self.templates.get(&pod.seat.pool)?.create_error.as_deref())
    }

    /// The hash of the last template with which all pods of a pool were ready.
    pub fn good_inputs(&self, pool: &str) -> Option<&String> {
        self.templates.get(pool)?.update.good_inputs()
    }

    /// Whether any machine has a zone. That is assumed if the operator may not read them.
    pub fn has_zones(&self) -> bool {
        self.machines.is_empty() || self.machines.values().any(|machine| !machine.zone.is_empty())
    }

    /// The zone of a pod, from its machine.
    pub fn zone(&self, pod: &Pod) -> &str {
        let machine = pod.machine.as_ref().and_then(|name| self.machines.get(name));
        machine.map_or("", |machine| machine.zone.as_str())
    }

    /// Whether the cluster was ever created: it has responded before, a claim has the data of a
    /// node, or a pod runs a node. Such a cluster is never created again, even if all its volumes
    /// are lost.
    pub fn was_created(&self) -> bool {
        self.recorded.cluster_version.is_some()
            || self.claims.iter().any(|claim| claim.node.is_some())
            || self.pods.iter().any(|pod| matches!(pod.identity, Identity::Node(_)))
    }

    /// Whether the pods of all nodes are ready, although none has responded for some time. The nodes then have a
    /// majority, and only the operator cannot reach them.
    pub fn is_operator_cut_off(&self) -> bool {
        let RecordedStatus { members, unavailable_since, .. } = &self.recorded;
        let is_ready = |name: &String| self.pods.iter().any(|pod| pod.name == *name && pod.ready);
        self.data.known().is_none()
            && unavailable_since.is_some_and(|since| self.now - since >= CUT_OFF_SECONDS)
            && !members.is_empty()
            && members.values().all(is_ready)
    }

    /// The cluster version, or the last known one. None: the cluster has never responded.
    pub fn cluster_version(&self) -> Option<u32> {
        self.data.known().map(|view| view.cluster_version).or(self.recorded.cluster_version)
    }

    /// Whether the data of a node is still there: a pod runs the node, or a claim has its volume. A
    /// restored volume may be created only when its pod starts. A node may fail before its claim gets the label.
    pub fn has_data_of(&self, node: NodeId) -> bool {
        let held = |claim: &Claim| {
            let pod = self.pod(&claim.seat);
            let is_unlabelled = claim.node.is_none()
                && claim.volume == Volume::Bound
                && pod.is_some_and(|pod| {
                    pod.identity == Identity::Unknown && self.recorded.members.get(&node) == Some(&pod.name)
                });
            let is_empty = pod.is_some_and(|pod| pod.identity == Identity::NoCluster);
            is_unlabelled || (claim.node == Some(node) && claim.volume != Volume::Lost && !is_empty)
        };
        self.pods.iter().any(|pod| pod.identity == Identity::Node(node)) || self.claims.iter().any(held)
    }
}
