//! The progress of a node that has not joined yet.

use crds::conditions::Reason;

use super::roster::Roster;
use crate::cluster::observed::{Placement, SCHEDULING_SECONDS, Seat, Volume};
use crate::cluster::plan::{Problem, admission};

pub enum Progress {
    /// The node is expected to join. The text says what it waits for.
    Expected(String),
    /// The node needs a person or an autoscaler. Nothing waits for it.
    Stuck(Problem),
}

pub fn progress(roster: &Roster<'_>, seat: &Seat) -> Progress {
    let Roster { intent, observed, .. } = *roster;
    let name = intent.pod_name(seat);
    let Some(pod) = observed.pod(seat) else {
        return match admission::rejected_pod(intent, observed, &seat.pool) {
            Some(problem) => Progress::Stuck(problem),
            None => Progress::Expected(format!("{name} does not exist yet")),
        };
    };
    if pod.is_unschedulable() && observed.now - pod.created >= SCHEDULING_SECONDS {
        let message = format!("add a machine with room for {name}, because {}", pod.problem);
        return Progress::Stuck(Problem::blocked(message));
    }
    let is_overdue = pod.is_overdue(observed.now, intent.update.timeout);
    let (reason, message) = match (pod.problem.as_str(), &pod.machine) {
        ("", Some(machine)) if is_overdue => (
            Reason::NodesNotReady,
            format!("{name} has not joined: check its logs, or cordon machine {machine}"),
        ),
        ("", _) => (Reason::NodesNotReady, format!("{name} has not joined yet")),
        (problem, _) => (Reason::PodFailing, format!("{name} does not start: {problem}")),
    };
    if is_overdue { Progress::Stuck(Problem { reason, message }) } else { Progress::Expected(message) }
}

/// Whether a candidate is withdrawn, because a new one with this placement has better prospects. A pod that
/// fails on its machine stays and shows the cause: the next one would fail too.
pub fn is_unusable(roster: &Roster<'_>, seat: &Seat, placement: Option<&Placement>) -> bool {
    let Roster { intent, observed, .. } = *roster;
    let claim = observed.claim(seat);
    let pod = observed.pod(seat);
    let has_useless_claim = claim.is_some_and(|claim| match claim.volume {
        Volume::Lost => true,
        Volume::Pending => {
            pod.is_some_and(|pod| observed.is_stranded(pod))
                || intent.pool(&seat.pool).is_some_and(|pool| claim.requested > pool.storage)
        }
        Volume::Bound | Volume::Restoring => observed.is_bound_to_cordoned_machine(seat),
    });
    let Some(set) = observed.sets.get(seat).filter(|_| !has_useless_claim) else { return has_useless_claim };
    if let Some(name) = pod.and_then(|pod| pod.machine.as_ref()) {
        return observed.machines.get(name).is_some_and(|machine| !machine.ready || machine.cordoned);
    }
    // In a quota, it would take the room of a node that restarts.
    let missing = observed.overdue_pod(&seat.pool);
    if missing.is_some_and(|missing| observed.rejection(&missing.seat, &missing.inputs).is_some()) {
        return true;
    }
    // Until the timeout, an autoscaler may still provide the machine that the pod asks for.
    let is_restricted =
        set.placement.as_ref() != placement || claim.is_some_and(|claim| claim.machines.is_some());
    is_restricted && pod.is_some_and(|pod| pod.is_overdue(observed.now, intent.update.timeout))
}
