use internal::meta_command::Command;

use super::*;
use crate::testing::{assert_consistent, cluster, must, node, table};

/// The agreement of three voters after ranges with these digests. 0: the node has none.
fn agreement(ranges: &[[u8; 3]]) -> Agreement {
    let mut agreement = Agreement::new(3, (1..=3).map(node).collect());
    for digests in ranges {
        let digests: BTreeMap<NodeId, u8> = (1..=3).map(node).zip(*digests).collect();
        agreement.add(|node| Some(digests[&node]).filter(|digest| *digest != 0));
    }
    agreement
}

fn versions(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn a_majority_must_be_equal_in_all_ranges() {
    let equal = agreement(&[[1, 1, 1], [2, 2, 2]]);
    assert!(equal.is_complete() && !equal.has_difference());

    let one_differs = agreement(&[[1, 9, 1], [2, 2, 2]]);
    assert_eq!(one_differs.minority(), [node(2)]);
    assert_eq!(one_differs.describe(&cluster(3)), "node-1 = node-3 ≠ node-2");

    // Each range has a majority, but a snapshot of any replica would copy something else.
    let two_differ = agreement(&[[1, 9, 1], [9, 2, 2]]);
    assert_eq!((two_differ.majority(), two_differ.minority()), (None, Vec::new()));

    let one_is_missing = agreement(&[[1, 1, 1], [2, 9, 0]]);
    assert!(!one_is_missing.is_complete() && one_is_missing.has_difference());
    assert_eq!(one_is_missing.majority(), None);
}

#[test]
fn nothing_is_repaired_if_a_bug_may_be_the_cause() {
    let one_differs = agreement(&[[1, 9, 1]]);
    let all_differ = agreement(&[[1, 2, 3]]);
    let is_repaired = |scrub: &StoredScrub, at_ms| reason_not_to_repair(scrub, &one_differs, at_ms).is_none();
    let mut scrub = StoredScrub::default();
    start(&mut scrub, Vec::new(), 1);
    record_versions(&mut scrub, &versions(&["1.0"]));
    assert!(is_repaired(&scrub, 1));

    record_comparison(&mut scrub, PartitionId(1), Comparison::Repaired, 1);
    assert!(!is_repaired(&scrub, REPEATED_DIFFERENCE_MS));
    assert!(is_repaired(&scrub, REPEATED_DIFFERENCE_MS + 1));

    record_versions(&mut scrub, &versions(&["1.1"]));
    assert!(!is_repaired(&scrub, REPEATED_DIFFERENCE_MS + 1));
    scrub.force = true;
    assert!(is_repaired(&scrub, 1));
    assert_eq!(reason_not_to_repair(&scrub, &all_differ, 1).as_deref(), Some("no majority is equal"));
}

#[test]
fn old_versions_are_forgotten_after_a_scrub_in_which_all_replicas_were_equal() {
    let mut scrub = StoredScrub::default();
    record_versions(&mut scrub, &versions(&["1.0"]));
    for (result, expected) in [(Comparison::Incomplete, 2), (Comparison::Equal, 1)] {
        start(&mut scrub, Vec::new(), 1);
        record_versions(&mut scrub, &versions(&["1.1"]));
        record_comparison(&mut scrub, PartitionId(1), result, 2);
        end(&mut scrub, 3);
        assert_eq!(scrub.versions.len(), expected);
    }
}

#[test]
fn a_difference_is_stored_until_the_replicas_are_equal() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    let results = [Comparison::Different("a ≠ b".to_owned()), Comparison::Incomplete, Comparison::Equal];
    for (result, expected) in results.into_iter().zip([1, 1, 0]) {
        let mut scrub = state.scrub().cloned().unwrap_or_default();
        start(&mut scrub, state.differences().cloned().collect(), 1);
        record_comparison(&mut scrub, PartitionId(1), result, 2);
        end(&mut scrub, 3);
        must(&mut state, Command::RecordScrub(scrub));
        assert_eq!(state.differences().count(), expected);
        assert_consistent(&state);
    }
}
