use super::*;
use crate::search::{Exploration, can_always_end, explore};

const DURABILITY: &str = "committed entries are on the disks of a majority";
const ELECTED: &str = "a replica that can be elected has all committed entries";

#[test]
fn a_move_loses_no_committed_entries() {
    for (orders, late, states) in [(1, 2, 180_993), (2, 1, 597_904)] {
        let explored = explore(Moves { without: None, orders, late }).unwrap();
        assert_eq!(explored, Exploration { states, unreached: Vec::new() });
    }
}

#[test]
fn a_move_can_always_end() {
    let model = Moves { without: None, orders: 1, late: 2 };
    assert_eq!(can_always_end(&model, Cluster::is_settled), Ok(180_993));
}

#[test]
fn every_rule_is_necessary() {
    for (rule, orders, late, broken) in [
        (Rule::NewIds, 2, 0, ELECTED),
        (Rule::JointChange, 1, 0, ELECTED),
        (Rule::CompareAndSet, 1, 1, DURABILITY),
        (Rule::OnlyCommittedVotersAreReported, 1, 0, DURABILITY),
        (Rule::NewestMap, 1, 0, ELECTED),
        (Rule::LeaderIsConfirmed, 1, 0, DURABILITY),
        (Rule::ConfigurationIsNamed, 1, 2, DURABILITY),
    ] {
        let Err(violation) = explore(Moves { without: Some(rule), orders, late }) else {
            panic!("there is no violation without {rule:?}");
        };
        println!("Without {rule:?}, {violation}\n");
        assert_eq!(violation.property, broken, "{rule:?}");
    }
}

#[test]
fn a_single_delayed_request_is_harmless() {
    let model = Moves { without: Some(Rule::ConfigurationIsNamed), orders: 1, late: 1 };
    assert_eq!(explore(model).unwrap().unreached, Vec::<&str>::new());
}
