//! Explores all reachable states of a model.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::{self, Debug};
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// A model that can be explored.
pub trait Explorable:
    Model<State: Clone + PartialEq + Eq + Hash + Send + Sync + Debug, Action: Clone + PartialEq + Debug>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<M> Explorable for M
where
    M: Model + Clone + Send + Sync + 'static,
    M::State: Clone + PartialEq + Eq + Hash + Send + Sync + Debug,
    M::Action: Clone + PartialEq + Debug,
{
}

/// The result of exploring a model without violations.
#[derive(Debug, PartialEq, Eq)]
pub struct Exploration {
    /// The number of reachable states.
    pub states: usize,
    /// The `sometimes` properties that no state has.
    pub unreached: Vec<&'static str>,
}

/// A violation of an `always` property.
#[derive(Debug)]
pub struct Violation {
    /// The violated property.
    pub property: &'static str,
    /// A minimal sequence of steps from the initial state to the violation.
    pub steps: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\" is violated after\n    {}", self.property, self.steps.join("\n    "))
    }
}

/// Explores all states. Returns an error if one of them violates an `always` property.
pub fn explore<M: Explorable>(model: M) -> Result<Exploration, Violation> {
    let properties = model.properties();
    let always = |expected: &Expectation| matches!(expected, Expectation::Always);
    // Without an `always` property, the checker would stop before it has explored all states.
    assert!(properties.iter().any(|property| always(&property.expectation)), "no `always` property");
    let checker = model.clone().checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let mut never = Vec::new();
    for property in properties {
        match checker.discovery(property.name) {
            Some(path) if always(&property.expectation) => {
                let way = minimized(&model, path.into_actions(), property.condition);
                let way = way.iter().map(|action| format!("{action:?}")).collect();
                return Err(Violation { property: property.name, steps: way });
            }
            None if !always(&property.expectation) => never.push(property.name),
            _ => {}
        }
    }
    Ok(Exploration { states: checker.unique_state_count(), unreached: never })
}

/// Removes steps that are not necessary for the violation.
fn minimized<M: Explorable>(
    model: &M,
    mut way: Vec<M::Action>,
    holds: fn(&M, &M::State) -> bool,
) -> Vec<M::Action> {
    let breaks = |way: &[M::Action]| {
        model.init_states().into_iter().any(|first| {
            let last = way.iter().try_fold(first, |state, step| {
                let mut possible = Vec::new();
                model.actions(&state, &mut possible);
                possible.contains(step).then(|| model.next_state(&state, step.clone())).flatten()
            });
            last.is_some_and(|state| !holds(model, &state))
        })
    };
    let without = |way: &[M::Action], first: usize, last: usize| [&way[..first], &way[last..]].concat();
    let mut first = 0;
    while first < way.len() {
        // Try to remove long sequences first, because some steps can only be removed together.
        let shorter =
            (first + 1..=way.len()).rev().map(|last| without(&way, first, last)).find(|way| breaks(way));
        match shorter {
            Some(shorter) => way = shorter,
            None => first += 1,
        }
    }
    way
}

/// Checks that an end state is reachable from every state, and returns the number of states. The
/// error contains a state from which no end state is reachable, and the number of such states.
///
/// The `eventually` properties of stateright ignore cycles, and nearly all paths have cycles here,
/// because a request can always be sent again. This check finds livelocks: retries must be able to
/// reach the end.
pub fn can_always_end<M: Explorable>(
    model: &M,
    is_end: impl Fn(&M::State) -> bool,
) -> Result<usize, (M::State, usize)> {
    let mut indexes: HashMap<M::State, usize> = HashMap::new();
    let mut states = model.init_states();
    let mut predecessors: Vec<Vec<usize>> = vec![Vec::new(); states.len()];
    indexes.extend(states.iter().cloned().enumerate().map(|(at, state)| (state, at)));
    let mut next = 0;
    while let Some(state) = states.get(next).cloned() {
        for after in model.next_states(&state) {
            let at = match indexes.entry(after) {
                Entry::Occupied(seen) => *seen.get(),
                Entry::Vacant(new) => {
                    states.push(new.key().clone());
                    predecessors.push(Vec::new());
                    *new.insert(states.len() - 1)
                }
            };
            predecessors[at].push(next);
        }
        next += 1;
    }
    let mut can_end: Vec<bool> = states.iter().map(is_end).collect();
    let mut queue: Vec<usize> = (0..states.len()).filter(|at| can_end[*at]).collect();
    while let Some(at) = queue.pop() {
        for before in &predecessors[at] {
            if !std::mem::replace(&mut can_end[*before], true) {
                queue.push(*before);
            }
        }
    }
    let stuck = can_end.iter().filter(|can_end| !**can_end).count();
    match can_end.iter().position(|can_end| !can_end) {
        Some(at) => Err((states.swap_remove(at), stuck)),
        None => Ok(states.len()),
    }
}
