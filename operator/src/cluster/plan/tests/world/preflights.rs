//! The simulated preflight pods.

use super::{UNSCHEDULABLE, World};
use crate::cluster::observed::{Pod, Preflight, PreflightScope, Seat};

impl World {
    pub(super) fn create_preflight(&mut self, seat: &Seat, name: &str, scope: PreflightScope) {
        assert!(self.observed.preflights.iter().all(|other| other.pod.name != name), "{name} exists");
        let pod = Pod {
            name: name.to_owned(),
            seat: seat.clone(),
            inputs: self.intent.pool(&seat.pool).expect("a pool").inputs.clone(),
            start: self.intent.start.clone(),
            created: self.observed.now,
            never_ran: true,
            ..Pod::default()
        };
        self.observed.preflights.push(Preflight { pod, scope, ..Preflight::default() });
    }

    pub(super) fn run_preflights(&mut self) {
        for index in 0..self.observed.preflights.len() {
            let machine = self.machine_for(&self.observed.preflights[index]);
            let Preflight { pod, has_passed, .. } = &mut self.observed.preflights[index];
            pod.machine = pod.machine.take().or(machine);
            let problem = match pod.machine {
                None => UNSCHEDULABLE,
                Some(_) if self.broken.contains(&pod.inputs) => "ImagePullBackOff",
                Some(_) => "",
            };
            problem.clone_into(&mut pod.problem);
            *has_passed = problem.is_empty();
        }
    }

    fn machine_for(&self, preflight: &Preflight) -> Option<String> {
        let Preflight { pod, scope, .. } = preflight;
        let present = self.observed.pod(&pod.seat)?.machine.as_ref()?;
        let reachable = self.observed.claim(&pod.seat)?.machines.as_ref();
        let fits = |name: &String| match scope {
            PreflightScope::SameMachine => name == present,
            PreflightScope::AnyMachine => reachable.is_none_or(|all| all.contains(name)),
        };
        let mut machines = self.observed.machines.iter().filter(|(name, _)| !self.full.contains(*name));
        let found = machines
            .find(|(name, machine)| fits(name) && self.accepts(name, machine, &pod.seat, &pod.inputs));
        found.map(|(name, _)| name.clone())
    }
}
