//! Searches for exceptions to the rule of the planner, in the states that faults and changes produce together.
//!
//! The first fault happens in a healthy cluster, and each further one during or after the recovery. Then:
//!
//! 1. The operator comes to rest, and no step has violated an invariant.
//! 2. If each group has a majority and there is room, the cluster has full replication and spread ([`goals`]).
//! 3. Otherwise the status has an advice, and following only that leads there too ([`advice`]).
//!
//! All sequences of two faults are tried, each with a random moment for the second one. For a longer search:
//!
//! - `PLANNER_FAULTS=3` tries all sequences of three.
//! - `PLANNER_MOMENTS=all` tries each further fault after every plan.
//! - `E2E_SEED` selects other moments.

mod advice;
mod faults;
mod goals;
mod state;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::world::{BrokenDisk, Volumes};
use faults::{FAULTS, Fault};
use state::{Layout, State};

const MAX_SHOWN_FAILURES: usize = 20;

/// Faults, each with the number of rounds before it.
type Sequence = Vec<(usize, Fault)>;

struct Search {
    layout: Layout,
    max_faults: usize,
    tries_all_moments: bool,
    seed: String,
    /// The number of sequences so far.
    checked: usize,
    /// The sequences that have failed. They are not continued.
    failures: Vec<Sequence>,
}

impl Search {
    /// Checks all sequences that continue this one. Each moment is a state after it, with its round.
    fn continue_from(&mut self, sequence: &Sequence, moments: &[(usize, State)]) {
        for fault in FAULTS {
            for (round, state) in self.choose(moments, sequence, fault) {
                let longer = [sequence.as_slice(), &[(*round, fault)]].concat();
                let mut state = state.clone();
                let mut later = Vec::new();
                let is_last = longer.len() == self.max_faults;
                // The world panics if a step violates an invariant.
                let result = catch_unwind(AssertUnwindSafe(|| {
                    if fault.inject(&mut state) {
                        state.rest(|round, state| later.extend((!is_last).then(|| (round, state.clone()))));
                        advice::follow_until_healthy(&mut state);
                        self.checked += 1;
                    }
                }));
                if result.is_err() {
                    self.failures.push(longer);
                } else if !later.is_empty() {
                    self.continue_from(&longer, &later);
                }
            }
        }
    }

    /// The moments at which a fault is tried. The first and the last one are the most common in practice.
    fn choose<'a, T>(&self, moments: &'a [T], sequence: &Sequence, fault: Fault) -> &'a [T] {
        if self.tries_all_moments {
            return moments;
        }
        let mut hasher = DefaultHasher::new();
        (&self.seed, format!("{:?}", self.layout), sequence, fault).hash(&mut hasher);
        let random = hasher.finish() as usize;
        let index = match random % 4 {
            0 => 0,
            1 => moments.len() - 1,
            _ => random / 4 % moments.len(),
        };
        &moments[index..=index]
    }
}

/// The transcript of a sequence that has failed.
fn replay(layout: Layout, sequence: &Sequence) -> String {
    let mut state = State::new(layout);
    state.world.records_plans = true;
    let result = catch_unwind(AssertUnwindSafe(|| {
        for (rounds, fault) in sequence {
            for _ in 0..*rounds {
                state.advance();
            }
            fault.inject(&mut state);
        }
        state.rest(|_, _| {});
        advice::follow_until_healthy(&mut state);
    }));
    let panic = result.expect_err("the same failure");
    let why = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    format!("=== {}: {sequence:?} in {layout:?}\n{}", why.unwrap_or_default(), state.world.transcript)
}

fn search(layout: Layout) {
    let mut search = Search {
        layout,
        max_faults: std::env::var("PLANNER_FAULTS").map_or(2, |faults| faults.parse().unwrap()),
        tries_all_moments: std::env::var("PLANNER_MOMENTS").is_ok_and(|moments| moments == "all"),
        seed: std::env::var("E2E_SEED").unwrap_or_else(|_| "1".to_owned()),
        checked: 0,
        failures: Vec::new(),
    };
    search.continue_from(&Vec::new(), &[(0, State::new(layout))]);
    let Search { checked, failures, .. } = search;
    eprintln!("{checked} sequences of faults have passed in {layout:?}");
    for sequence in failures.iter().step_by(failures.len() / MAX_SHOWN_FAILURES + 1) {
        eprintln!("{}", replay(layout, sequence));
    }
    assert!(failures.is_empty(), "{} sequences have failed", failures.len());
}

/// Checks faults that each happen once the operator has come to rest. The cluster must recover by itself.
fn recovers_after(layout: Layout, faults: &[Fault]) {
    let mut state = State::new(layout);
    state.world.records_plans = true;
    for fault in faults {
        assert!(fault.inject(&mut state), "{fault:?} is impossible");
        state.rest(|_, _| {});
    }
    let world = &state.world;
    assert!(goals::is_fully_replicated(world), "{}", world.transcript);
    let unmet = goals::unmet(world);
    assert!(unmet.iter().all(|goal| !goal.is_reachable), "{unmet:?}\n{}", world.transcript);
}

/// The state after a sequence that a longer search has found.
fn at_rest_after(layout: Layout, sequence: &[(usize, Fault)]) -> State {
    let mut state = State::new(layout);
    for (rounds, fault) in sequence {
        for _ in 0..*rounds {
            state.advance();
        }
        assert!(fault.inject(&mut state), "{fault:?} is impossible");
    }
    state.rest(|_, _| {});
    state
}

const THREE_NODES: Layout = Layout {
    pools: &[3],
    machines: 3,
    volumes: Volumes::Local,
    has_autoscaler: false,
    keeps_claims: false,
    one_per_zone: false,
};
const FREE_MACHINES: Layout = Layout { machines: 5, keeps_claims: true, ..THREE_NODES };
const FIVE_NODES: Layout = Layout { pools: &[5], machines: 5, ..THREE_NODES };

#[test]
fn the_rule_holds_without_a_free_machine() {
    search(THREE_NODES);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_rule_holds_with_free_machines_and_kept_claims() {
    search(FREE_MACHINES);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_rule_holds_with_five_nodes() {
    search(FIVE_NODES);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_rule_holds_with_network_volumes() {
    search(Layout { machines: 4, volumes: Volumes::Network, ..THREE_NODES });
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_rule_holds_with_zonal_volumes_and_an_autoscaler() {
    search(Layout { volumes: Volumes::Zonal, has_autoscaler: true, ..THREE_NODES });
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_rule_holds_with_a_pool_for_each_zone() {
    search(Layout { pools: &[1, 1, 1], machines: 5, volumes: Volumes::Zonal, ..THREE_NODES });
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_rule_holds_with_an_anti_affinity_by_zone() {
    search(Layout { machines: 6, one_per_zone: true, ..THREE_NODES });
}

#[test]
fn a_kept_claim_on_a_cordoned_machine_prevents_no_repair() {
    recovers_after(
        FREE_MACHINES,
        &[Fault::ScaleUp, Fault::Revert, Fault::Cordon("m4"), Fault::LostMachine("m1")],
    );
}

#[test]
fn machines_with_local_volumes_are_drained_one_after_the_other() {
    recovers_after(FREE_MACHINES, &[Fault::Drain("m1"), Fault::Drain("m2")]);
}

#[test]
fn a_lost_zone_is_repaired_and_prevents_no_growth() {
    recovers_after(FIVE_NODES, &[Fault::LostZone("z1"), Fault::ScaleUp]);
}

#[test]
fn an_invalid_spec_prevents_no_repair() {
    recovers_after(FREE_MACHINES, &[Fault::InvalidSpec, Fault::LostMachine("m1")]);
}

#[test]
fn a_rejected_claim_prevents_neither_other_nodes_nor_an_update() {
    recovers_after(FREE_MACHINES, &[Fault::ClaimQuota, Fault::ScaleUp, Fault::Update]);
}

#[test]
fn a_rejected_correction_does_not_prevent_the_rollback_that_a_replacement_needs() {
    let faults = [(0, Fault::MissingImage), (0, Fault::DeletedMachine("m1")), (7, Fault::ForbiddenUpdate)];
    assert!(goals::is_fully_replicated(&at_rest_after(FREE_MACHINES, &faults).world));
}

#[test]
fn no_further_machine_is_advised_for_a_pod_whose_claim_waits_on_a_broken_one() {
    let broken = Fault::BrokenDisk("m3", BrokenDisk::CannotProvision);
    let faults = [(0, broken), (10, Fault::ScaleUp), (8, Fault::UpdateForbiddenLater)];
    advice::follow_until_healthy(&mut at_rest_after(THREE_NODES, &faults));
}
