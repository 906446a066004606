use super::*;
use crate::search::{Exploration, explore};

#[test]
fn no_read_is_stale() {
    let explored = explore(Lease { without: None, restarts: 2 }).unwrap();
    assert_eq!(explored, Exploration { states: 737_883, unreached: Vec::new() });
}

#[test]
fn every_rule_is_necessary() {
    for (rule, restarts) in [
        (Rule::GuardAfterRestart, 1),
        (Rule::OnlyItsLeaderEndsTheGuard, 1),
        (Rule::Margin, 0),
        (Rule::CountedFromSending, 0),
        (Rule::OwnEntryFirst, 0),
        (Rule::TermBeforeReading, 0),
        (Rule::NoLeaseAfterTransfer, 0),
        (Rule::TransferRecordedForTheTermOfTheMessage, 0),
    ] {
        let Err(violation) = explore(Lease { without: Some(rule), restarts }) else {
            panic!("there is no violation without {rule:?}");
        };
        println!("Without {rule:?}, {violation}\n");
        assert_eq!(violation.property, "no read is stale");
    }
}
