//! Each test checks all observations with up to three replicas.

use super::*;

const MAX_REPLICAS: u64 = 3;
const HEALTHS: [Health; 4] = [Health::Healthy, Health::Suspect, Health::Divergent, Health::Failed];
const OTHERS: [OtherReplicas; 4] =
    [OtherReplicas::None, OtherReplicas::NoSource, OtherReplicas::Source, OtherReplicas::Majority];

/// Each observation with each of the values.
fn vary<T: Copy>(all: &[Observation], values: &[T], set: impl Fn(&mut Observation, T)) -> Vec<Observation> {
    let mut varied = Vec::new();
    for observed in all {
        for value in values {
            let mut observed = observed.clone();
            set(&mut observed, *value);
            varied.push(observed);
        }
    }
    varied
}

fn decisions_with(shortages: &[Option<Shortage>]) -> impl Iterator<Item = (Observation, Decision)> {
    let mut all = vec![Observation::default()];
    let mut longest = all.clone();
    for partition in (1..=MAX_REPLICAS).map(PartitionId) {
        let replicas =
            HEALTHS.map(|health| OTHERS.map(|others| ObservedReplica { partition, health, others }));
        longest =
            vary(&longest, replicas.as_flattened(), |observed, replica| observed.replicas.push(replica));
        all.extend_from_slice(&longest);
    }
    let files = [DamagedFiles::None, DamagedFiles::Removable, DamagedFiles::NotRemovable];
    all = vary(&all, &files, |observed, files| observed.files = files);
    all = vary(&all, &[false, true], |observed, value| observed.has_stopped_replica = value);
    all = vary(&all, &[false, true], |observed, value| observed.has_waited = value);
    all = vary(&all, &[None, Some(false), Some(true)], |observed, value| observed.can_copy_locally = value);
    all.into_iter().flat_map(move |observed| {
        shortages.iter().map(move |shortage| {
            let observed = Observation { shortage: *shortage, ..observed.clone() };
            let decision = decide(&observed);
            (observed, decision)
        })
    })
}

fn all_decisions() -> impl Iterator<Item = (Observation, Decision)> {
    decisions_with(&[None, Some(Shortage::OldState), Some(Shortage::OtherData)])
}

fn has_copy_elsewhere(replica: &ObservedReplica) -> bool {
    matches!(replica.others, OtherReplicas::Source | OtherReplicas::Majority)
}

fn cannot_run(observed: &Observation) -> bool {
    observed.has_stopped_replica || observed.replicas.iter().any(|replica| replica.health == Health::Failed)
}

fn deletes(decision: &Decision) -> bool {
    !matches!(decision, Decision::Keep | Decision::TestLocalCopy)
}

#[test]
fn the_last_readable_copy_stays() {
    for (observed, decision) in all_decisions() {
        match decision {
            Decision::Keep | Decision::TestLocalCopy => {}
            Decision::Discard(partitions) => {
                assert!(partitions.is_subset(&observed.partitions(has_copy_elsewhere)), "{observed:?}");
                assert!(!observed.has_stopped_replica, "its state would be deleted too: {observed:?}");
            }
            // The state stays on the disk, but serves nothing until it is copied.
            Decision::Quarantine(_) | Decision::QuarantineAll => assert!(
                cannot_run(&observed)
                    || observed.replicas.iter().any(has_copy_elsewhere)
                    || observed.can_copy_locally == Some(true),
                "{observed:?}"
            ),
        }
    }
}

#[test]
fn nothing_is_deleted_without_a_reason() {
    for (observed, decision) in all_decisions() {
        let divergent = observed.partitions(|replica| replica.health == Health::Divergent);
        match decision {
            Decision::Keep | Decision::TestLocalCopy => {}
            Decision::Discard(partitions) => {
                let makes_room = observed.shortage == Some(Shortage::OldState);
                assert!(makes_room || partitions.is_subset(&divergent), "{observed:?}");
            }
            Decision::Quarantine(_) => {
                assert!(cannot_run(&observed) || observed.files == DamagedFiles::Removable, "{observed:?}");
            }
            Decision::QuarantineAll => assert_eq!(observed.files, DamagedFiles::NotRemovable),
        }
    }
}

#[test]
fn a_replica_that_a_majority_needs_waits_for_the_other_nodes() {
    let is_needed =
        |replica: &ObservedReplica| matches!(replica.others, OtherReplicas::NoSource | OtherReplicas::Source);
    for (observed, decision) in all_decisions().filter(|(observed, _)| !observed.has_waited) {
        let needed = observed.partitions(is_needed);
        match &decision {
            Decision::Discard(partitions) => assert!(partitions.is_disjoint(&needed), "{observed:?}"),
            _ => assert!(!deletes(&decision) || cannot_run(&observed) || needed.is_empty(), "{observed:?}"),
        }
    }
}

#[test]
fn a_state_makes_room_exactly_if_nothing_is_damaged_and_the_others_are_a_majority() {
    for (observed, decision) in decisions_with(&[Some(Shortage::OldState)]) {
        let all = observed.partitions(|_| true);
        let is_intact = observed.files == DamagedFiles::None
            && !observed.has_stopped_replica
            && observed.partitions(|replica| replica.health == Health::Healthy) == all;
        let has_majorities = observed.partitions(|replica| replica.others == OtherReplicas::Majority) == all;
        let expected = if is_intact && has_majorities { Decision::Discard(all) } else { Decision::Keep };
        assert_eq!(decision, expected, "{observed:?}");
    }
}

#[test]
fn damage_is_repaired_if_the_other_replicas_have_majorities() {
    for (observed, decision) in decisions_with(&[None]) {
        let mut replicas = observed.replicas.iter();
        let differs = replicas.clone().any(|replica| replica.health == Health::Divergent);
        let is_damaged = differs || cannot_run(&observed) || observed.files != DamagedFiles::None;
        if !observed.replicas.is_empty() && replicas.all(|replica| replica.others == OtherReplicas::Majority)
        {
            assert_eq!(deletes(&decision), is_damaged, "{observed:?}");
        }
        assert!(decision != Decision::TestLocalCopy || observed.can_copy_locally.is_none(), "{observed:?}");
    }
}
