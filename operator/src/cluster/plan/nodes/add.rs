//! Adds the nodes that pools lack, and withdraws candidates that are no longer needed.
//!
//! The scheduler decides whether there is room. A pod without room stays pending, which is the signal for
//! an autoscaler.

use crds::conditions::Reason;

use super::candidate::{Progress, failed_machine, is_unusable, progress};
use super::defect::failures_in_a_row;
use super::roster::{Member, Roster};
use super::{Changes, clean_up, spread};
use crate::cluster::intent::PoolIntent;
use crate::cluster::observed::{NodeRecord, Placement, Seat};
use crate::cluster::plan::create::start_node;
use crate::cluster::plan::{Operation, Problem, admission};

/// The number of candidates in a pool that may fail on their machines before no further machine is tried.
const MAX_FAILED_CANDIDATES: usize = 2;

/// A request for further nodes in a pool.
struct Request<'a> {
    pool: &'a PoolIntent,
    nodes: usize,
    placement: Option<Placement>,
    operation: Operation,
}

impl Request<'_> {
    /// Keeps the new nodes off the machines on which they could preempt a node.
    fn without_preemption(mut self, roster: &Roster<'_>) -> Self {
        let machines = roster.observed.preemptible_machines(self.pool.priority_class.as_ref());
        if !machines.is_empty() {
            self.placement.get_or_insert_default().excluded_machines = machines;
        }
        self
    }
}

/// What has become of a request.
#[derive(Default)]
struct Response {
    /// The number of nodes that are expected to join.
    expected: usize,
    /// Why the others are not.
    obstacle: Option<Problem>,
}

/// Plans the next step of each new node. Returns whether a node that the cluster lacks is expected to join.
pub fn add_nodes(roster: &Roster<'_>, changes: &mut Changes) -> bool {
    let mut unused: Vec<&Seat> = roster.candidates.iter().collect();
    // The candidates that have come furthest are used first.
    unused.sort_by_key(|seat| roster.observed.pod(seat).is_none_or(|pod| pod.machine.is_none()));
    let expected = match repeated_failures(roster) {
        Some(problem) => {
            changes.problems.push(problem);
            0
        }
        None => add_missing_nodes(roster, &mut unused, changes),
    };
    if expected == 0 {
        add_nodes_for_spread(roster, &mut unused, changes);
    }
    for seat in unused {
        changes.steps.extend(clean_up::delete_objects(roster, seat));
    }
    expected > 0
}

/// Returns the number of nodes that are expected to join.
fn add_missing_nodes(roster: &Roster<'_>, unused: &mut Vec<&Seat>, changes: &mut Changes) -> usize {
    let replaced = roster.members.iter().find(|member| member.is_replaced());
    let operation = if replaced.is_some() { Operation::Repair } else { Operation::ScaleUp };
    let missing = |pool: &PoolIntent| (pool.replicas as usize).saturating_sub(roster.staying_in(&pool.name));
    let mut pools: Vec<&PoolIntent> = roster.intent.pools.iter().filter(|pool| pool.replicas > 0).collect();
    // A pool may have lost its only zone. Other pools then get the nodes that full replication needs.
    let shortfall = shortfall(roster);
    let lacks_machine =
        |pool: &PoolIntent| shortfall > 0 && roster.free_machines(&pool.name).next().is_none();
    pools.sort_by_key(|pool| (lacks_machine(pool), missing(pool) == 0));
    let mut expected = 0;
    let mut needs_quota = false;
    for pool in pools {
        let nodes = match missing(pool) {
            // A pod that would stay pending must not take the quota of one that can run.
            _ if needs_quota && lacks_machine(pool) => 0,
            0 => shortfall.saturating_sub(expected),
            missing => missing,
        };
        if nodes == 0 {
            continue;
        }
        let request = Request { pool, nodes, placement: spread::placement_of_replacement(roster), operation };
        let response = fulfil(roster, request, unused, changes);
        let is_rejected =
            response.obstacle.as_ref().is_some_and(|problem| problem.reason == Reason::ObjectRejected);
        needs_quota |= !lacks_machine(pool) && (is_rejected || response.expected > 0);
        expected += response.expected;
        changes.problems.extend(response.obstacle.map(|problem| with_purpose(problem, replaced)));
    }
    expected
}

/// The number of nodes that full replication lacks, because nodes are lost or a recovery has removed them.
fn shortfall(roster: &Roster<'_>) -> usize {
    // With too few declared nodes, no pool lacks the replacement of a node that still runs.
    let is_lost = |member: &Member<'_>| !member.node.alive || roster.is_declared_too_small();
    let lost = roster.members.iter().filter(|member| !member.stays() && is_lost(member)).count();
    let lacking = roster.needed_nodes().saturating_sub(roster.members.len() - lost);
    let lacks_replicas = roster.view.under_replicated > 0 && !roster.is_declared_too_small();
    if lacks_replicas { lacking } else { lacking.min(lost) }
}

fn add_nodes_for_spread(roster: &Roster<'_>, unused: &mut Vec<&Seat>, changes: &mut Changes) {
    for pool in &roster.intent.pools {
        let Some(improvement) = spread::improvement(roster, pool) else { continue };
        let obstacle = spread::obstacle(roster).or_else(|| {
            // The scheduler does not count the pod of a node while it restarts.
            let may_begin = roster.members.iter().all(|member| member.node.alive);
            let nodes = usize::from(may_begin || unused.iter().any(|seat| seat.pool == pool.name));
            let placement = Some(improvement.placement);
            let request = Request { pool, nodes, placement, operation: Operation::Rebalance };
            Some(fulfil(roster, request, unused, changes).obstacle?.message)
        });
        if let Some(obstacle) = obstacle {
            changes.spread_obstacle.get_or_insert(format!("{}: {obstacle}", improvement.cause));
        }
    }
}

/// Sets aside the candidates that have failed on their machines, so that others are tried on free machines.
fn fulfil(
    roster: &Roster<'_>,
    request: Request<'_>,
    unused: &mut Vec<&Seat>,
    changes: &mut Changes,
) -> Response {
    let request = request.without_preemption(roster);
    let has_failed = |seat: &mut &Seat| {
        seat.pool == request.pool.name
            && request.nodes > 0
            && failed_machine(roster, seat).is_some()
            && !is_unusable(roster, seat, request.placement.as_ref())
    };
    let failed: Vec<&Seat> = unused.extract_if(.., has_failed).take(MAX_FAILED_CANDIDATES).collect();
    if failed.is_empty() {
        return advance_candidates(roster, &request, unused, changes);
    }
    // One that responds may join after all. If it does, no further machine is needed.
    let empty = failed.iter().filter_map(|seat| roster.observed.pod(seat)).filter(|pod| pod.can_join());
    changes.joins.extend(empty.map(|pod| pod.name.clone()));
    let mut placement = request.placement.unwrap_or_default();
    placement.max_per_machine = Some(1);
    placement.avoids.extend(failed.into_iter().map(|seat| roster.intent.pod_name(seat)));
    advance_candidates(roster, &Request { placement: Some(placement), ..request }, unused, changes)
}

/// Takes candidates from the unused ones, and starts at most one further node. Its dry runs must see the
/// previous one in the quotas.
fn advance_candidates(
    roster: &Roster<'_>,
    request: &Request<'_>,
    unused: &mut Vec<&Seat>,
    changes: &mut Changes,
) -> Response {
    let Roster { intent, observed, .. } = *roster;
    let pool = &request.pool.name;
    let is_usable =
        |seat: &mut &Seat| seat.pool == *pool && !is_unusable(roster, seat, request.placement.as_ref());
    let taken = unused.extract_if(.., is_usable).take(request.nodes);
    let (started, unstarted): (Vec<&Seat>, Vec<&Seat>) =
        taken.partition(|seat| observed.sets.contains_key(seat));
    let mut response = Response::default();
    for seat in &started {
        changes.steps.extend(start_node(intent, observed, seat, NodeRecord::default()));
        let empty = observed.pod(seat).filter(|pod| pod.can_join());
        changes.joins.extend(empty.map(|pod| pod.name.clone()));
        match progress(roster, seat) {
            Progress::Expected(why) => {
                response.expected += 1;
                changes.wait(request.operation, why);
            }
            Progress::Stuck(problem) => response.obstacle = response.obstacle.or(Some(problem)),
        }
    }
    if started.len() < request.nodes {
        let seat = unstarted.first().map_or_else(|| roster.next_seat(pool), |seat| (*seat).clone());
        match start(roster, request, &seat, changes) {
            Ok(()) => response.expected += request.nodes - started.len(),
            Err(problem) => response.obstacle = response.obstacle.or(Some(problem)),
        }
    }
    response
}

fn start(
    roster: &Roster<'_>,
    request: &Request<'_>,
    seat: &Seat,
    changes: &mut Changes,
) -> Result<(), Problem> {
    let Roster { intent, observed, .. } = *roster;
    if let Some(missing) = observed.missing_pod(&seat.pool).filter(|missing| roster.waits_for(missing)) {
        if let Some(problem) = admission::rejected_pod(intent, observed, &seat.pool) {
            return Err(problem);
        }
        changes.wait(request.operation, format!("{} does not exist yet", intent.pod_name(&missing.seat)));
        return Ok(());
    }
    let switch = admission::admit_node(intent, observed, request.pool, seat)?;
    let failures = roster.members.iter().map(|member| failures_in_a_row(observed, member));
    let own = NodeRecord {
        placement: request.placement.clone(),
        failed_predecessors: failures.max().unwrap_or(0),
        ..NodeRecord::default()
    };
    let steps = start_node(intent, observed, seat, own);
    changes.act(request.operation, switch.into_iter().chain(steps));
    Ok(())
}

/// Bounds the number of nodes if replacements fail as well.
fn repeated_failures(roster: &Roster<'_>) -> Option<Problem> {
    let failed = roster.members.iter().filter(|member| member.is_replaced()).count();
    let limit = 2 * roster.needed_nodes().max(roster.intent.nodes() as usize);
    (failed > limit).then(|| {
        Problem::blocked(format!(
            "{failed} nodes wait for their replacement, so no more are added: recover some of them"
        ))
    })
}

fn with_purpose(problem: Problem, replaced: Option<&Member<'_>>) -> Problem {
    let Some(Member { node, leaves: Some(why), .. }) = replaced else { return problem };
    let message = format!("{} must be replaced, because {why}; {}", node.name, problem.message);
    Problem { message, ..problem }
}
