//! Whether the cluster continues what its store has, or was set back. Everything here is pure.

use internal::TimelinePosition;

/// The position of the next increment. `saved` is that of the last one in the store, if there is one. `announced`
/// is from the metadata, and must be read afterwards.
pub(crate) fn next_position(
    saved: Option<TimelinePosition>,
    announced: TimelinePosition,
) -> TimelinePosition {
    let is_foreign = |saved: &TimelinePosition| {
        saved.timeline != announced.timeline || saved.sequence > announced.sequence
    };
    let timeline = match saved.filter(is_foreign) {
        Some(saved) => saved.timeline.max(announced.timeline) + 1,
        None => announced.timeline,
    };
    TimelinePosition { timeline, sequence: announced.sequence + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_increment_that_was_never_announced_begins_a_timeline() {
        let at = |timeline, sequence| TimelinePosition { timeline, sequence };
        for (saved, announced, next, case) in [
            (None, at(2, 7), at(2, 8), "the store is new"),
            (Some(at(2, 7)), at(2, 7), at(2, 8), "the last attempt has succeeded"),
            (Some(at(2, 5)), at(2, 7), at(2, 8), "two attempts have failed"),
            (Some(at(2, 8)), at(2, 7), at(3, 8), "the cluster was set back"),
            (Some(at(2, 8)), at(3, 9), at(4, 10), "the first attempts after that have failed"),
            (Some(at(4, 3)), at(2, 7), at(5, 8), "it was set back again, to a later snapshot"),
        ] {
            assert_eq!(next_position(saved, announced), next, "{case}");
        }
    }
}
