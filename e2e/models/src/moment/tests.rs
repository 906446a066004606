use super::*;
use crate::search::{Exploration, explore};

#[test]
fn pins_that_count_are_of_one_moment() {
    let explored = explore(Moment { without: None, elections: 2 }).unwrap();
    assert_eq!(explored, Exploration { states: 154_980, unreached: Vec::new() });
}

#[test]
fn every_rule_is_necessary() {
    for (rule, elections) in [
        (Rule::EntryInProgressIsApplied, 0),
        (Rule::HeldOncePerMoment, 0),
        (Rule::PinnedAfterAllAreHeld, 0),
        (Rule::OnlyConfirmedHoldsArePinned, 1),
        (Rule::HeldUntilPinned, 0),
        (Rule::SameTerm, 2),
        (Rule::LeaderConfirmedAfterPinning, 1),
    ] {
        let Err(violation) = explore(Moment { without: Some(rule), elections }) else {
            panic!("there is no violation without {rule:?}");
        };
        println!("Without {rule:?}, {violation}\n");
        assert_eq!(violation.property, "pins that count are of one moment");
    }
}
