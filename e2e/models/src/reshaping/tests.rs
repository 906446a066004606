use super::*;
use crate::search::{Exploration, can_always_end, explore};

const SERVED: &str = "a key is served by one partition";
const STALE: &str = "no read is stale";
const DURABILITY: &str = "a partition that serves the key has all acknowledged writes";
const THERE: &str = "a command finds the local replica that it requires";

const WRITTEN_AND_CRASHED: Reshaping =
    Reshaping { without: None, writes: 1, crashes: 1, late: 0, attempts: 2 };
const LATE: Reshaping = Reshaping { without: None, writes: 0, crashes: 0, late: 1, attempts: 2 };
const LATE_AND_CRASHED: Reshaping = Reshaping { without: None, writes: 0, crashes: 1, late: 1, attempts: 1 };

#[test]
fn a_key_is_served_by_one_partition_and_keeps_acknowledged_writes() {
    let unreached = vec!["a request is delayed until after the merge"];
    assert_eq!(explore(WRITTEN_AND_CRASHED).unwrap(), Exploration { states: 168_515, unreached });
}

#[test]
fn delayed_requests_are_harmless() {
    let unreached = vec!["the upper group is written while a node has not applied the split"];
    assert_eq!(explore(LATE).unwrap(), Exploration { states: 338_270, unreached });
}

#[test]
fn delayed_requests_and_a_crash_are_harmless() {
    let unreached = vec!["the upper group is written while a node has not applied the split"];
    assert_eq!(explore(LATE_AND_CRASHED).unwrap(), Exploration { states: 224_900, unreached });
}

#[test]
fn a_merge_can_always_end() {
    for (model, states) in
        [(Reshaping { attempts: 1, ..LATE }, 20_406), (Reshaping { writes: 0, ..WRITTEN_AND_CRASHED }, 6_472)]
    {
        assert_eq!(can_always_end(&model, Cluster::is_settled), Ok(states));
    }
}

#[test]
fn every_rule_is_necessary() {
    for (rule, model, broken) in [
        (Rule::OwnershipAtApply, WRITTEN_AND_CRASHED, DURABILITY),
        (Rule::OwnershipBehindTheBarrier, WRITTEN_AND_CRASHED, STALE),
        (Rule::LeaderAppliesFirst, WRITTEN_AND_CRASHED, SERVED),
        (Rule::FlushedBeforeItIsRecorded, WRITTEN_AND_CRASHED, THERE),
        (Rule::EpochsAreNamed, LATE, SERVED),
        (Rule::CompareAndSet, LATE, SERVED),
        (Rule::CompareTheAttempt, LATE, SERVED),
        (Rule::AllAreFrozen, LATE, THERE),
        (Rule::FrozenOnDisk, WRITTEN_AND_CRASHED, THERE),
        (Rule::KeptUntilAbsorbed, LATE, THERE),
        (Rule::FlushedBeforeDestruction, WRITTEN_AND_CRASHED, THERE),
    ] {
        let Err(violation) = explore(Reshaping { without: Some(rule), ..model }) else {
            panic!("there is no violation without {rule:?}");
        };
        println!("Without {rule:?}, {violation}\n");
        assert_eq!(violation.property, broken, "{rule:?}");
    }
}
