//! The simulated Kubernetes: admission, `StatefulSets`, the scheduler, volumes, kubelets, drains and an
//! autoscaler.

use std::collections::BTreeSet;

use placement::NodeId;

use super::{GIB, SECONDS_UNTIL_CRASH, World};
use crate::cluster::objects::disruption_budget::{is_held, min_available};
use crate::cluster::observed::{
    Claim, CurrentRun, DeclaredVolume, Identity, Machine, NewPod, ObservedCluster, Pod, RestartRequests,
    Seat, Volume,
};
use crate::cluster::plan::Plan;

/// Where a volume can be used, after a pod has first used it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volumes {
    Network,
    Zonal,
    Local,
}

/// What happens to a new volume on a broken disk. All pods with a volume there crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BrokenDisk {
    Provisions,
    CannotProvision,
}

/// The problem of such a pod.
pub const DISK_ERROR: &str = "CrashLoopBackOff: input/output error";

/// The problem of a pod for which the scheduler finds no machine.
pub const UNSCHEDULABLE: &str = "it cannot be scheduled";
/// The end of inputs that select the new group of machines.
pub const NEW_GROUP: &str = "@new";

/// The memory of a pod. The end of its inputs names the size.
pub fn memory(inputs: &str) -> u32 {
    match inputs.rsplit('-').next() {
        Some("small") => 2,
        Some("large") => 6,
        _ => 4,
    }
}

impl World {
    /// Replaces the machines by m1, m2 and so on, in three zones.
    pub fn set_machines(&mut self, count: usize) {
        self.observed.machines.clear();
        self.added_machines = 0;
        for index in 0..count {
            self.add_machine(&format!("z{}", index % 3 + 1));
        }
    }

    pub fn add_machine(&mut self, zone: &str) {
        self.added_machines += 1;
        let name = format!("m{}", self.added_machines);
        for claim in &mut self.observed.claims {
            if self.volume_zones.get(&claim.name).is_some_and(|own| own == zone) {
                claim.machines.get_or_insert_default().insert(name.clone());
            }
        }
        self.observed.machines.insert(name, Self::new_machine(zone));
        self.match_machines();
    }

    /// Adds a machine on which the pending pod of a seat can run.
    pub fn add_machine_for(&mut self, seat: &Seat, zone: &str) {
        match self.observed.pod(seat).is_some_and(|pod| pod.inputs.ends_with(NEW_GROUP)) {
            true => self.add_machine_to_new_group(zone),
            false => self.add_machine(zone),
        }
    }

    pub fn add_machine_to_new_group(&mut self, zone: &str) {
        self.new_group.insert(format!("m{}", self.added_machines + 1));
        self.add_machine(zone);
    }

    /// Compares the machines with the spec, as the operator does.
    pub fn match_machines(&mut self) {
        for (name, machine) in self.observed.machines.clone() {
            let selects = |pool: &&str| {
                let inputs = self.intent.pool(pool).map_or("", |pool| &pool.inputs);
                self.selects(&name, &machine, pool, inputs)
            };
            let (selected, others): (Vec<&str>, Vec<&str>) = ["a", "b", "c"].into_iter().partition(selects);
            let machine = self.observed.machines.get_mut(&name).expect("the machine");
            machine.suits = selected.into_iter().filter(|_| !machine.cordoned).map(str::to_owned).collect();
            machine.unselected_by = others.into_iter().map(str::to_owned).collect();
        }
    }

    /// Whether pods with these inputs select a machine. One without a name is about to be added for them.
    pub fn selects(&self, name: &str, machine: &Machine, pool: &str, inputs: &str) -> bool {
        self.pool_zones.get(pool).is_none_or(|zone| *zone == machine.zone)
            && (name.is_empty() || self.new_group.contains(name) == inputs.ends_with(NEW_GROUP))
    }

    /// Whether a machine accepts a new pod, if it has room.
    pub(super) fn accepts(&self, name: &str, machine: &Machine, seat: &Seat, inputs: &str) -> bool {
        machine.ready && !machine.cordoned && self.selects(name, machine, &seat.pool, inputs)
    }

    /// The kubelet of a machine stops, but not its containers.
    pub fn hang_kubelet(&mut self, name: &str) {
        self.lose_machine(name);
        self.hung.insert(name.to_owned());
    }

    /// Deletes a storage class. Its volumes keep working.
    pub fn retire_class(&mut self, class: &str) {
        self.retired_classes.insert(class.to_owned());
        for claim in self.observed.claims.iter_mut().filter(|claim| claim.class.as_deref() == Some(class)) {
            claim.missing_class.clone_from(&claim.class);
        }
    }

    /// The best of these zones for a new machine on which a pending pod can run.
    pub fn zone_for<'a>(&self, seat: &Seat, zones: impl Iterator<Item = &'a str>) -> Option<String> {
        let claim = self.observed.claim(seat)?;
        let own = self.volume_zones.get(&claim.name).map(String::as_str);
        let usable = zones.filter(|zone| claim.machines.is_none() || own == Some(zone));
        let ranked = usable.filter_map(|zone| Some((self.rank(seat, "", &Self::new_machine(zone))?, zone)));
        ranked.min().map(|(_, zone)| zone.to_owned())
    }

    /// Deletes a machine with its pods and its disks. Their claims stay.
    pub fn delete_machine(&mut self, name: &str) {
        self.observed.machines.remove(name);
        self.observed.pods.retain(|pod| pod.machine.as_deref() != Some(name));
        for machines in self.observed.claims.iter_mut().filter_map(|claim| claim.machines.as_mut()) {
            machines.remove(name);
        }
    }

    pub fn cordon(&mut self, name: &str) {
        self.taint(name, true);
        self.observed.machines.get_mut(name).expect("the machine").is_leaving = true;
    }

    /// Sets or removes a taint that announces no drain.
    pub fn taint(&mut self, name: &str, is_set: bool) {
        let machine = self.observed.machines.get_mut(name).expect("the machine");
        machine.cordoned = is_set || machine.is_leaving;
        self.match_machines();
    }

    /// Does what `kubectl drain` does. The first eviction comes before the operator has seen the cordon.
    pub fn drain_machine(&mut self, name: &str) {
        let plan = self.plan();
        self.cordon(name);
        self.draining.insert(name.to_owned());
        self.evict_drained_pods(&plan);
    }

    /// Recovers and uncordons all machines that still exist.
    pub fn restore_machines(&mut self) {
        let machines = self.observed.machines.iter();
        let restored = machines.map(|(name, machine)| (name.clone(), Self::new_machine(&machine.zone)));
        self.observed.machines = restored.collect();
        self.match_machines();
        self.cut_off.clear();
        self.hung.clear();
        self.draining.clear();
    }

    /// Repairs the broken disks. Their pods start again, and their pending volumes are created.
    pub fn repair_disks(&mut self) {
        self.broken_disks.clear();
        for claim in self.observed.claims.clone() {
            if let Some(machine) = self.observed.selected_machine(&claim.seat).map(str::to_owned) {
                self.provision(&claim.seat, &machine);
            }
        }
        for pod in self.observed.pods.iter_mut().filter(|pod| pod.problem == DISK_ERROR) {
            pod.running = Some(CurrentRun { since: self.observed.now, has_started: true });
            pod.crashed_after = None;
            pod.problem.clear();
        }
    }

    /// Binds the volumes to the machines of their pods.
    pub fn bind_volumes(&mut self) {
        self.volumes = Volumes::Local;
        for pod in self.observed.pods.clone() {
            pod.machine.iter().for_each(|machine| self.provision(&pod.seat, machine));
        }
    }

    /// Deletes a pod. On a lost machine, it does not terminate.
    pub fn delete_pod(&mut self, name: &str) {
        self.pod_mut(name).deleting = true;
        self.terminate_pods();
    }

    /// Deletes a pod and its claim. The `StatefulSet` creates new, empty ones.
    pub fn delete_claim_and_pod(&mut self, name: &str) {
        self.claim_mut(&format!("data-{name}")).deleting = true;
        self.observed.pods.retain(|pod| pod.name != name);
        self.terminate_pods();
    }

    pub fn delete_all_claims_and_pods(&mut self) {
        self.lose_quorum();
        for pod in self.observed.pods.clone() {
            self.delete_claim_and_pod(&pod.name);
        }
    }

    /// The memory of all pods.
    pub fn used_memory(&self) -> u32 {
        self.observed.pods.iter().map(|pod| memory(&pod.inputs)).sum()
    }

    /// Why the API server would reject a pod.
    pub(super) fn dry_run(&self, new: &NewPod) -> Option<String> {
        if self.observed.claim(&new.seat).is_none() && !self.admits_claim() {
            return Some("exceeded quota for claims".to_owned());
        }
        if self.forbidden.contains(&new.inputs) {
            return Some(format!("a policy forbids {}", new.inputs));
        }
        let others = self.used_memory() - self.observed.pod(&new.seat).map_or(0, |pod| memory(&pod.inputs));
        let is_exceeded = others + memory(&new.inputs) > self.quota?;
        is_exceeded.then(|| format!("exceeded quota, requested: {}", memory(&new.inputs)))
    }

    pub(super) fn create_claim(&mut self, seat: &Seat, size: u64, declared: &DeclaredVolume, first: bool) {
        if !self.admits_claim() {
            return;
        }
        self.created += 1;
        self.observed.claims.push(Claim {
            name: self.intent.claim_name(seat),
            uid: format!("claim-{}", self.created),
            seat: seat.clone(),
            cluster: Some(self.intent.uid),
            first,
            requested: size,
            volume: Volume::Pending,
            class: declared.class.clone(),
            missing_class: declared.class.clone().filter(|class| self.retired_classes.contains(class)),
            has_default_class: declared.class.is_none(),
            attributes_class: declared.attributes_class.clone(),
            declared: declared.clone(),
            ..Claim::default()
        });
    }

    /// Evicts the pods that the operator's budget allows. Returns whether there was any.
    pub(super) fn evict_drained_pods(&mut self, plan: &Plan) -> bool {
        let is_ready = |pod: &&Pod| pod.ready && !pod.deleting;
        let is_drained = |pod: &&Pod| pod.machine.as_ref().is_some_and(|name| self.draining.contains(name));
        let drained: Vec<Pod> =
            self.observed.pods.iter().filter(is_ready).filter(is_drained).cloned().collect();
        // The hold of a paused operator expires.
        let is_held = !self.intent.paused && is_held(&self.observed, plan);
        if drained.is_empty() || self.intent.hibernate || is_held {
            return false;
        }
        let ready = self.observed.pods.iter().filter(is_ready).count();
        let allowed = ready.saturating_sub(min_available(&self.observed));
        for pod in drained.iter().take(allowed) {
            self.note(&format!("{} is evicted", pod.name));
            self.delete_pod(&pod.name);
            let runs = |node: &&_| self.runs(**node);
            let has_majority = |voters: &BTreeSet<_>| voters.iter().filter(runs).count() * 2 > voters.len();
            assert!(self.groups().iter().all(has_majority), "an eviction has cost a majority");
        }
        allowed > 0
    }

    pub(super) fn advance_kubernetes(&mut self) {
        let ObservedCluster { sets, templates, .. } = &mut self.observed;
        templates.retain(|pool, _| sets.keys().any(|seat| seat.pool == *pool));
        self.match_machines();
        self.terminate_pods();
        // A pending pod gets the machine of a deleted one before that is created again.
        self.schedule_pods();
        self.create_pods();
        self.schedule_pods();
        for index in 0..self.observed.pods.len() {
            self.run_container(index);
        }
        self.run_preflights();
    }

    /// Whether the process of a node runs and reaches the others.
    pub(super) fn runs(&self, node: NodeId) -> bool {
        self.observed.pods.iter().any(|pod| {
            let is_hung = pod
                .machine
                .as_ref()
                .is_some_and(|name| self.hung.contains(name) && !self.cut_off.contains(name));
            match is_hung && pod.running.is_some() {
                true => self.nodes_by_claim.get(&format!("data-{}", pod.name)) == Some(&node),
                false => {
                    pod.identity == Identity::Node(node)
                        && (pod.ready || self.never_ready.contains(&pod.name))
                }
            }
        })
    }

    fn admits_claim(&self) -> bool {
        self.claim_quota.is_none_or(|quota| self.observed.claims.len() < quota)
    }

    fn new_machine(zone: &str) -> Machine {
        Machine { zone: zone.to_owned(), ready: true, ..Machine::default() }
    }

    /// Ends the deletion of pods, and then that of the claims that no pod uses.
    fn terminate_pods(&mut self) {
        let ObservedCluster { pods, claims, machines, sets, .. } = &mut self.observed;
        pods.retain_mut(|pod| {
            let machine = pod.machine.as_ref().and_then(|name| machines.get(name));
            let is_lost = machine.is_some_and(|machine| !machine.ready);
            pod.deleting |=
                (is_lost && self.evicts) || sets.get(&pod.seat).is_none_or(|set| set.replicas == 0);
            !pod.deleting || is_lost
        });
        for claim in claims.extract_if(.., |claim| {
            claim.deleting && pods.iter().all(|pod| pod.seat != claim.seat || pod.machine.is_none())
        }) {
            self.nodes_by_claim.remove(&claim.name);
            self.volume_zones.remove(&claim.name);
        }
    }

    /// Creates the missing pods that are admitted. Under a quota, those without a node come first, which is
    /// the worst order.
    fn create_pods(&mut self) {
        let pools = self.observed.templates.keys();
        let mut seats: Vec<Seat> = pools.flat_map(|pool| self.observed.empty_seats(pool)).cloned().collect();
        self.backing_off.retain(|seat, _| seats.contains(seat));
        if self.quota.is_some() {
            seats.sort_by_key(|seat| self.nodes_by_claim.contains_key(&self.intent.claim_name(seat)));
        }
        for seat in seats {
            let inputs = self.observed.inputs_at(&seat).expect("a template").clone();
            let attempt = (inputs.clone(), self.observed.templates[&seat.pool].update.retried_at);
            if self.backing_off.get(&seat) == Some(&attempt) {
                continue;
            }
            let is_forbidden = self.forbidden_later.contains(&inputs);
            let rejection = self.dry_run(&NewPod { seat: seat.clone(), inputs });
            match rejection.or(is_forbidden.then(|| "a webhook denied the request".to_owned())) {
                None => self.create_pod(seat),
                error => {
                    self.template_mut(&seat.pool).create_error = error;
                    self.backing_off.insert(seat, attempt);
                }
            }
        }
    }

    fn create_pod(&mut self, seat: Seat) {
        if self.observed.claim(&seat).is_none() {
            let class = self.intent.pool(&seat.pool).and_then(|pool| pool.storage_class.clone());
            self.create_claim(&seat, 10 * GIB, &DeclaredVolume { class, ..DeclaredVolume::default() }, false);
        }
        self.created += 1;
        let name = self.intent.pod_name(&seat);
        let set = &self.observed.sets[&seat];
        let template = &self.observed.templates[&seat.pool];
        self.placements.insert(seat.clone(), set.own.placement.clone().unwrap_or_default());
        let inputs = self.observed.inputs_at(&seat).expect("a template").clone();
        let declared = self.intent.pool(&seat.pool).filter(|pool| pool.inputs == inputs);
        self.observed.pods.push(Pod {
            uid: format!("pod-{}", self.created),
            priority_class: declared.and_then(|pool| pool.priority_class.clone()),
            inputs,
            start: template.start.clone(),
            restarts: RestartRequests {
                cluster: template.restarted_at.clone(),
                kubectl: set.restarted_at.clone(),
            },
            fenced: template.fenced.contains(&name),
            created: self.observed.now,
            never_ran: true,
            seat,
            name,
            ..Pod::default()
        });
        self.observed.pods.sort_by(|one, other| one.seat.cmp(&other.seat));
    }

    fn schedule_pods(&mut self) {
        for index in 0..self.observed.pods.len() {
            if self.observed.pods[index].machine.is_none() {
                self.schedule(index);
            }
        }
    }

    /// Gives a pod the best machine. If there is none, the autoscaler may add one for the next round.
    fn schedule(&mut self, index: usize) {
        let seat = self.observed.pods[index].seat.clone();
        let Some(claim) = self.observed.claim(&seat) else { return };
        if let Some(class) = claim.missing_class.as_ref().filter(|_| claim.volume == Volume::Pending) {
            self.observed.pods[index].problem = format!("there is no storage class {class:?}");
            return;
        }
        let machines = self.observed.machines.iter();
        let usable =
            machines.filter(|(name, _)| claim.machines.as_ref().is_none_or(|all| all.contains(*name)));
        let best = usable.filter_map(|(name, machine)| Some((self.rank(&seat, name, machine)?, name))).min();
        let Some(machine) = best.map(|(_, name)| name.clone()) else {
            if let Some(zone) = self.zone_for(&seat, self.autoscaled_zones.iter().map(String::as_str)) {
                self.add_machine_for(&seat, &zone);
            }
            UNSCHEDULABLE.clone_into(&mut self.observed.pods[index].problem);
            return;
        };
        if claim.volume == Volume::Pending
            && self.broken_disks.get(&machine) == Some(&BrokenDisk::CannotProvision)
        {
            self.claim_mut(&self.intent.claim_name(&seat)).machines = Some([machine].into());
            self.observed.pods[index].problem.clear();
            return;
        }
        if claim.volume == Volume::Pending {
            self.provision(&seat, &machine);
        }
        let pod = &mut self.observed.pods[index];
        pod.machine = Some(machine);
        pod.problem.clear();
        pod.never_ran = self.broken.contains(&pod.inputs);
        pod.running =
            (!pod.never_ran).then_some(CurrentRun { since: self.observed.now, has_started: !pod.fenced });
    }

    /// The numbers of pods in the zone of a machine and on it. Like the scheduler, the world prefers an even
    /// spread, but insists only on a placement. None: the pod cannot run there.
    fn rank(&self, seat: &Seat, name: &str, machine: &Machine) -> Option<(usize, usize)> {
        let own = self.observed.pod(seat)?;
        if !self.accepts(name, machine, seat, &own.inputs) || self.full.contains(name) {
            return None;
        }
        let placement = self.placements.get(seat).filter(|own| !own.excluded_machines.contains(name))?;
        let pods = || self.observed.pods.iter().filter(|pod| !pod.deleting);
        let stays = |pod: &&Pod| !placement.replaces.contains(&pod.name);
        let is_avoided = |pod: &Pod| placement.avoids.contains(&pod.name);
        let counted = pods().filter(|pod| stays(pod) && !is_avoided(pod));
        let in_zone = counted.filter(|pod| self.observed.zone(pod) == machine.zone).count();
        let counted = pods().filter(|pod| stays(pod) || is_avoided(pod));
        let on_machine = counted.filter(|pod| pod.machine.as_deref() == Some(name)).count();
        // An anti-affinity also counts terminating pods, and applies in both directions.
        let repels = |pod: &Pod| {
            let admits =
                self.placements.get(&pod.seat).is_some_and(|other| other.replaces.contains(&own.name));
            self.observed.zone(pod) == machine.zone && stays(&pod) && !is_avoided(pod) && !admits
        };
        let fits = !(self.one_per_zone && self.observed.pods.iter().any(repels))
            && placement.max_per_zone.is_none_or(|max| in_zone < max)
            && placement.max_per_machine.is_none_or(|max| on_machine < max);
        fits.then_some((in_zone, on_machine))
    }

    fn provision(&mut self, seat: &Seat, machine: &str) {
        let name = self.intent.claim_name(seat);
        let zone = &self.observed.machines[machine].zone;
        let machines = match self.volumes {
            Volumes::Network => None,
            Volumes::Local => Some([machine.to_owned()].into()),
            Volumes::Zonal => {
                self.volume_zones.insert(name.clone(), zone.clone());
                let in_zone = self.observed.machines.iter().filter(|(_, other)| other.zone == *zone);
                Some(in_zone.map(|(name, _)| name.clone()).collect())
            }
        };
        let is_local = self.volumes == Volumes::Local;
        let claim = self.claim_mut(&name);
        claim.volume = Volume::Bound;
        claim.machines = machines;
        claim.is_local = is_local;
    }

    fn run_container(&mut self, index: usize) {
        let ObservedCluster { pods, machines, data, now, .. } = &mut self.observed;
        let pod = &mut pods[index];
        let Some(machine) = &pod.machine else { return };
        let is_connected = !self.cut_off.contains(machine);
        let has_kubelet = machines.get(machine).is_some_and(|machine| machine.ready);
        let view = data.known().or(self.offline.as_deref());
        pod.identity = Identity::Unknown;
        if has_kubelet && self.broken.contains(&pod.inputs) {
            pod.never_ran = true;
            pod.lacks_image = true;
            "ImagePullBackOff".clone_into(&mut pod.problem);
            if self.skips_timeouts {
                pod.created = pod.created.max(1_000_000) - 700;
            }
        } else if has_kubelet && self.crashing.contains(&pod.inputs) {
            pod.running = None;
            pod.crashed_after = Some(SECONDS_UNTIL_CRASH);
            "OOMKilled".clone_into(&mut pod.problem);
        } else if has_kubelet && self.broken_disks.contains_key(machine) {
            pod.running = None;
            pod.crashed_after = Some(0);
            DISK_ERROR.clone_into(&mut pod.problem);
        } else if has_kubelet && is_connected && !pod.never_ran && !pod.is_starting() {
            // A removed node starts again with an empty folder.
            let held = self.nodes_by_claim.get(&format!("data-{}", pod.name));
            let member = held.filter(|node| view.is_none_or(|view| !view.tombstones.contains(node)));
            pod.identity = member.map_or(Identity::NoCluster, |node| Identity::Node(*node));
        }
        let is_ready = pod.responds() && !self.never_ready.contains(&pod.name);
        if pod.ready != is_ready {
            pod.ready = is_ready;
            pod.ready_since = if pod.ready { *now } else { 0 };
            pod.unready_since = if pod.ready { 0 } else { *now };
        }
    }
}
