use super::*;
use crate::search::{can_always_end, explore};

/// Many cheap operations, and few expensive ones. Some loads are more than one node can serve, and one is
/// more than all nodes can.
fn model(thresholds: Thresholds) -> LoadModel {
    let loads = [(2, 1), (900, 1), (1_500, 1), (2_600, 1), (9_000, 1), (25, 60), (40, 30)];
    let loads = loads.map(|(operations, cost_ms)| Load { operations, cost_ms }).to_vec();
    LoadModel { thresholds, loads, load_changes: 3 }
}

#[test]
fn a_constant_load_causes_no_splits_and_merges_in_turn() {
    let explored = explore(model(Thresholds::default())).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(explored.unreached, Vec::<&str>::new());
    println!("{} states", explored.states);
}

#[test]
fn all_changes_end() {
    let model = model(Thresholds::default());
    let is_stable = |state: &State| model.decisions(state).is_empty();
    if let Err((state, stuck)) = can_always_end(&model, is_stable) {
        panic!("the changes do not end in {stuck} states, such as {state:?}");
    }
}

#[test]
fn thresholds_that_are_too_close_are_detected() {
    let close = Thresholds { quiet_operations: 20, ..Thresholds::default() };
    assert!(explore(model(close)).is_err());
}
