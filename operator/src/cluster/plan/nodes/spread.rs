//! Decides where a new node may run, and whether one is added for a better spread.
//!
//! The scheduler never moves a running pod, and a volume may not be able to follow. So a crowded node is
//! replaced by one that can only start in a better place. Each such replacement lowers the number of pairs
//! of nodes on one machine, or else in one zone. Therefore the replacements end.

use std::collections::BTreeSet;

use crds::cluster::RebalanceMode;

use super::candidate::failed_machine;
use super::roster::{Colocation, Member, Roster};
use crate::cluster::intent::PoolIntent;
use crate::cluster::observed::Placement;
use crate::cluster::plan::DrainReason;

/// A better place for a node.
pub struct Improvement {
    /// What is wrong with its present place.
    pub cause: String,
    pub placement: Placement,
}

/// The placement of a new node while others leave. A replacement shares a machine no more than nodes did
/// before. Otherwise that machine alone could acknowledge writes.
pub fn placement_of_replacement(roster: &Roster<'_>) -> Option<Placement> {
    let members = || roster.members.iter();
    let crowds = members().map(|member| members().filter(|other| other.machine == member.machine).count());
    let max_per_machine = crowds.max().filter(|_| members().any(Member::is_replaced));
    Some(Placement { max_per_machine, ..without_leaving(roster) })
        .filter(|placement| !placement.replaces.is_empty())
}

/// A better place for the most crowded node of a pool. None: there is none, or the pool is changing.
pub fn improvement(roster: &Roster<'_>, pool: &PoolIntent) -> Option<Improvement> {
    let members = || roster.members.iter().filter(|member| member.seat.pool == pool.name);
    let is_settled =
        members().count() == pool.replicas as usize && members().all(|member| member.leaves.is_none());
    if !pool.is_spread || !is_settled || roster.is_declared_too_small() {
        return None;
    }
    let member = members().max_by_key(|member| roster.colocation(member))?;
    let Colocation { on_machine, in_zone } = roster.colocation(member);
    let machines = &roster.observed.machines;
    let occupied: BTreeSet<&str> = roster.staying().map(|member| member.machine).collect();
    let mut free = roster.free_machines(&pool.name);
    let improvement = |location: String, max_per_zone| Improvement {
        cause: format!("{} shares {location} with another node", member.node.name),
        placement: Placement { max_per_machine: Some(1), max_per_zone, ..without_leaving(roster) },
    };
    if on_machine > 1 {
        // Kubernetes on a single machine is for development, and has no autoscaler.
        let needs_machine = occupied.len() < roster.needed_nodes() && machines.len() > 1;
        let is_wanted = needs_machine || free.next().is_some();
        return is_wanted.then(|| improvement(format!("machine {}", member.machine), None));
    }
    let is_emptier = |zone: &str| roster.staying().filter(|other| other.zone == zone).count() + 1 < in_zone;
    let is_wanted =
        !member.zone.is_empty() && free.any(|machine| !machine.zone.is_empty() && is_emptier(&machine.zone));
    is_wanted.then(|| improvement(format!("zone {}", member.zone), Some(in_zone - 1)))
}

/// What in the spec prevents an improvement.
pub fn obstacle(roster: &Roster<'_>) -> Option<String> {
    (roster.intent.rebalance.mode != RebalanceMode::Auto).then(|| "set rebalance.mode to Auto".to_owned())
}

/// The placement that only takes the leaving nodes into account.
fn without_leaving(roster: &Roster<'_>) -> Placement {
    let leaving = || roster.members.iter().filter(|member| !member.stays());
    let name = |member: &Member<'_>| member.node.name.clone();
    Placement {
        replaces: leaving().map(name).collect(),
        avoids: leaving().filter(|member| is_machine_suspect(roster, member)).map(name).collect(),
        ..Placement::default()
    }
}

/// Whether the machine of a leaving node is a bad place for its replacement, although Kubernetes may consider
/// it ready.
fn is_machine_suspect(roster: &Roster<'_>, member: &Member<'_>) -> bool {
    let observed = roster.observed;
    let has_other_cause =
        observed.pod(&member.seat).is_some_and(|pod| pod.crashed_after.is_some() || pod.never_ran);
    let is_silent = (!member.node.alive || member.leaves == Some(DrainReason::NotReady)) && !has_other_cause;
    let has_failed_again =
        roster.candidates.iter().any(|seat| failed_machine(roster, seat) == Some(member.machine));
    // From another zone, the node would move back for a better spread.
    let can_leave_disk = member.node.disk_failing
        && observed.claim(&member.seat).is_some_and(|claim| claim.is_local)
        && roster.free_machines(&member.seat.pool).any(|machine| machine.zone == member.zone);
    is_silent || has_failed_again || can_leave_disk
}
