//! The progress of a node that has not joined yet.

use super::roster::{Member, Roster};
use crate::cluster::observed::{Placement, Pod, SCHEDULING_SECONDS, Seat, Volume};
use crate::cluster::plan::{Problem, admission, claim_size, claims};

/// After this many seconds, the provisioner of a volume is no longer waited for.
const PROVISIONING_SECONDS: i64 = 120;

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
    // A claim that waits for its volume keeps the pod on one machine, so a further machine would not help.
    let needs_machine = pod.is_unschedulable() && failed_machine(roster, seat).is_none();
    if needs_machine && observed.now - pod.created >= SCHEDULING_SECONDS {
        let mut message = format!("{name} is pending, because {}", pod.problem);
        if observed.placement(seat).is_some_and(|placement| !placement.excluded_machines.is_empty()) {
            message += "; it avoids machines whose nodes have another priorityClassName, so that it preempts none: \
                        add a machine, or change only that class first";
        }
        return Progress::Stuck(Problem::pending(intent, observed, pod, message));
    }
    if pod.machine.is_none() && observed.now - pod.created >= PROVISIONING_SECONDS {
        let location = observed.selected_machine(seat).map(|machine| format!(" on machine {machine}"));
        let cause = pod.warning.as_deref().unwrap_or("Kubernetes reports no cause");
        let message = format!("{name} waits for its volume{}: {cause}", location.unwrap_or_default());
        return Progress::Stuck(Problem::pending(intent, observed, pod, message));
    }
    if pod.is_overdue(observed.now, intent.update.timeout) {
        return Progress::Stuck(Problem::failing(pod));
    }
    Progress::Expected(match pod.problem.as_str() {
        "" => format!("{name} has not joined yet"),
        problem => format!("{name} does not start: {problem}"),
    })
}

/// The machine on which a candidate has failed, unless a new template is the likely cause. The disk or the network
/// of that machine may be broken, which Kubernetes does not notice.
pub fn failed_machine<'a>(roster: &Roster<'a>, seat: &Seat) -> Option<&'a str> {
    let Roster { intent, observed, .. } = *roster;
    let pod = observed.pod(seat)?;
    let good = observed.good_inputs(&seat.pool);
    let is_proven = good == Some(&pod.inputs) || observed.works_elsewhere(pod);
    match pod.machine.as_deref() {
        Some(_) if !is_proven && !pod.problem.is_empty() => None,
        Some(machine) => {
            let is_silent = !pod.responds() && !pod.can_join();
            let cannot_join = pod.can_join() && pod.has_run_for(intent.update.timeout, observed.now);
            (cannot_join || (is_silent && pod.is_overdue(observed.now, intent.update.timeout)))
                .then_some(machine)
        }
        None => {
            observed.selected_machine(seat).filter(|_| observed.now - pod.created >= PROVISIONING_SECONDS)
        }
    }
}

/// Whether a candidate is withdrawn, because a new one with this placement has better prospects. One that has
/// failed on its machine stays: it shows the cause, and keeps the next one off that machine.
pub fn is_unusable(roster: &Roster<'_>, seat: &Seat, placement: Option<&Placement>) -> bool {
    let Roster { intent, observed, .. } = *roster;
    let claim = observed.claim(seat);
    let pod = observed.pod(seat);
    let pool = intent.pool(&seat.pool);
    let has_useless_claim = claim.is_some_and(|claim| match claim.volume {
        Volume::Lost => true,
        Volume::Pending | Volume::Bound
            if pool.is_some_and(|pool| claims::is_outdated(pool, observed, claim)) =>
        {
            true
        }
        Volume::Pending => {
            pod.is_some_and(|pod| observed.is_stranded(pod))
                || pool.is_some_and(|pool| claim.requested > claim_size(pool, observed))
        }
        Volume::Bound | Volume::Restoring => observed.is_bound_to_cordoned_machine(seat),
    });
    let Some(set) = observed.sets.get(seat).filter(|_| !has_useless_claim) else { return has_useless_claim };
    let overdue = pod.filter(|pod| pod.is_overdue(observed.now, intent.update.timeout));
    let template = observed.templates.get(&seat.pool);
    if overdue.zip(template).is_some_and(|(pod, template)| pod.inputs != template.inputs) {
        return true;
    }
    if let Some(name) = pod.and_then(|pod| pod.machine.as_ref()) {
        // The scheduler gives it the machine of a node whose pod is just restarting.
        let neighbours = roster.staying().filter(|member| member.machine == name).count();
        let max_pods = set.own.placement.as_ref().and_then(|placement| placement.max_per_machine);
        return max_pods.is_some_and(|max| neighbours >= max)
            || observed.machines.get(name).is_some_and(|machine| !machine.ready || machine.cordoned);
    }
    // In a quota, it would take the room of a node that restarts.
    let missing = observed.overdue_pod(&seat.pool).filter(|missing| roster.waits_for(missing));
    if missing.is_some_and(|missing| observed.rejection(&missing.seat, &missing.inputs).is_some()) {
        return true;
    }
    if has_outdated_exclusions(roster, seat, placement) {
        return true;
    }
    // Until the timeout, an autoscaler may still provide the machine that the pod asks for.
    let is_bound = claim.is_some_and(|claim| claim.volume == Volume::Bound && claim.machines.is_some());
    (is_bound || set.own.placement.as_ref() != placement)
        && overdue.is_some_and(Pod::is_unschedulable)
        && failed_machine(roster, seat).is_none()
}

/// Whether a candidate without a machine could preempt a node, or avoids machines without need.
fn has_outdated_exclusions(roster: &Roster<'_>, seat: &Seat, placement: Option<&Placement>) -> bool {
    let observed = roster.observed;
    let [own, needed] = [observed.placement(seat), placement]
        .map(|placement| placement.map_or_default(|placement| placement.excluded_machines.clone()));
    // A new candidate could take the room of a node that restarts.
    let is_scheduled =
        |member: &Member<'_>| observed.pod(&member.seat).is_some_and(|pod| pod.machine.is_some());
    let is_needless = needed.is_empty() && !own.is_empty() && roster.members.iter().all(is_scheduled);
    !own.is_superset(&needed) || (is_needless && observed.pod(seat).is_some_and(Pod::is_unschedulable))
}
