//! Plans the splits and merges that give a table the wanted number of partitions.
//!
//! To get more partitions, bucket ranges are only split. To get fewer, they are only merged. So the
//! result is as even as the existing boundaries allow: each range is split evenly into a number of
//! parts that matches its length, or the two neighbours with the smallest total length are merged.

use placement::{Bucket, BucketRange};

/// A split of a range into two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Split {
    /// The index of the range.
    pub range: usize,
    /// The first bucket of the upper part.
    pub at: Bucket,
}

/// The splits that can be made now, at most one per range. Call this again after them until there
/// are `wanted` ranges. Empty if there are enough ranges, or if none can be split.
pub fn splits(ranges: &[BucketRange], wanted: usize) -> Vec<Split> {
    let parts = part_counts(ranges, wanted);
    let split = |(run, parts): (usize, u32)| {
        let range = ranges.get(run)?;
        let lower = parts / 2;
        (lower > 0).then(|| {
            let offset = u32::from(range.count()) * lower / parts;
            Split { range: run, at: Bucket(range.first.0 + offset as u16) }
        })
    };
    parts.into_iter().enumerate().filter_map(split).collect()
}

/// The number of parts for each range. It repeatedly splits the range whose parts are the longest.
fn part_counts(ranges: &[BucketRange], wanted: usize) -> Vec<u32> {
    let mut pieces = vec![1_u32; ranges.len()];
    for _ in ranges.len()..wanted {
        let divisible = ranges.iter().zip(&pieces).enumerate();
        let divisible = divisible.filter(|(_, (run, pieces))| u32::from(run.count()) > **pieces);
        // Compares the lengths of parts without fractions: a/b > c/d if a·d > c·b.
        let longest = divisible.reduce(|best, next| {
            let best_run = u32::from(best.1.0.count());
            let next_run = u32::from(next.1.0.count());
            if next_run * *best.1.1 > best_run * *next.1.1 { next } else { best }
        });
        let Some((at, _)) = longest else { break };
        if let Some(pieces) = pieces.get_mut(at) {
            *pieces += 1;
        }
    }
    pieces
}

/// The ranges that can be merged with their successor now. Each range takes part in at most one
/// merge. Call this again after them until there are `wanted` ranges. Among pairs of the same
/// length, those with the lowest `distance` come first.
pub fn merges(ranges: &[BucketRange], wanted: usize, distance: impl Fn(usize) -> usize) -> Vec<usize> {
    let pair = |(at, pair): (usize, &[BucketRange])| {
        let together = pair.iter().map(|run| u32::from(run.count())).sum::<u32>();
        (together, distance(at), at)
    };
    let mut pairs: Vec<_> = ranges.windows(2).enumerate().map(pair).collect();
    pairs.sort_unstable();
    let mut merged: Vec<usize> = Vec::new();
    // Longer pairs are left to the next call, when the lengths of the merged ranges are known.
    let shortest = pairs.first().map_or(0, |(together, ..)| *together);
    for (together, _, at) in pairs {
        let free = merged.iter().all(|other| other.abs_diff(at) > 1);
        if free && together == shortest && ranges.len() - merged.len() > wanted.max(1) {
            merged.push(at);
        }
    }
    merged.sort_unstable();
    merged
}

#[cfg(test)]
mod tests {
    use placement::BucketCount;
    use proptest::prelude::*;

    use super::*;

    /// Splits until no split is left.
    fn divide(mut runs: Vec<BucketRange>, wanted: usize) -> Vec<BucketRange> {
        loop {
            let cuts = splits(&runs, wanted);
            if cuts.is_empty() {
                return runs;
            }
            for cut in cuts.iter().rev() {
                let whole = runs[cut.range];
                assert!(whole.first < cut.at && cut.at <= whole.last, "{whole} at {}", cut.at.0);
                runs[cut.range].last = Bucket(cut.at.0 - 1);
                runs.insert(cut.range + 1, BucketRange { first: cut.at, last: whole.last });
            }
        }
    }

    /// Merges until no merge is left.
    fn merge_all(mut runs: Vec<BucketRange>, wanted: usize) -> Vec<BucketRange> {
        loop {
            let pairs = merges(&runs, wanted, |_| 0);
            if pairs.is_empty() {
                return runs;
            }
            for at in pairs.into_iter().rev() {
                let upper = runs.remove(at + 1);
                runs[at].last = upper.last;
            }
        }
    }

    fn lengths(runs: &[BucketRange]) -> Vec<u16> {
        runs.iter().map(|run| run.count()).collect()
    }

    #[test]
    fn ranges_are_split_as_evenly_as_earlier_splits_allow() {
        let of = |buckets: u32, from: u16, wanted| {
            lengths(&divide(BucketCount::new(buckets).unwrap().split(from), wanted))
        };
        assert_eq!(of(64, 2, 16), [4; 16]);
        assert_eq!(of(64, 1, 3), [21, 21, 22]);
        assert_eq!(of(64, 2, 5), [10, 11, 11, 16, 16]);
        assert_eq!(of(4, 2, 4), [1; 4]);
        assert_eq!(of(4, 2, 9), [1; 4], "there are no more buckets");
        assert_eq!(of(64, 8, 8), [8; 8]);
        assert_eq!(of(64, 8, 3), [8; 8], "nothing is split to get fewer ranges");
    }

    #[test]
    fn the_shortest_neighbours_with_the_lowest_distance_are_merged() {
        let of = |from: u16, wanted| lengths(&merge_all(BucketCount::DEFAULT.split(from), wanted));
        assert_eq!(of(16, 4), [16; 4]);
        assert_eq!(of(8, 3), [32, 16, 16]);
        assert_eq!(of(5, 1), [64]);
        assert_eq!(of(4, 0), [64], "a table has at least one partition");
        assert_eq!(of(4, 9), [16; 4]);
        let four = BucketCount::DEFAULT.split(4);
        assert_eq!(merges(&four, 3, |at| usize::from(at != 2)), [2]);
        assert_eq!(
            merges(&four, 2, |at| usize::from(at != 1)),
            [1],
            "a range takes part in only one merge at a time"
        );
        assert_eq!(merges(&four, 1, |_| 0), [0, 2]);
    }

    proptest! {
        #[test]
        fn splits_reach_the_wanted_number_of_similar_ranges(
            power in 0_u32..=10, from in 1_u16..100, wanted in 1_usize..1100,
        ) {
            let buckets = BucketCount::new(1 << power).unwrap();
            let before = buckets.split(from);
            let after = divide(before.clone(), wanted);
            let expected = wanted.min(usize::from(buckets.get())).max(before.len());
            prop_assert_eq!(after.len(), expected);
            let all: Vec<u16> = after.iter().flat_map(|run| run.iter()).map(|bucket| bucket.0).collect();
            prop_assert_eq!(all, (0..buckets.get()).collect::<Vec<_>>());
            let longest = *lengths(&after).iter().max().unwrap();
            let shortest = *lengths(&after).iter().min().unwrap();
            prop_assert!(longest <= 2 * shortest + 1, "{:?}", lengths(&after));
        }

        #[test]
        fn merges_reach_the_wanted_number_and_lose_no_bucket(from in 1_u16..64, wanted in 1_usize..70) {
            let before = BucketCount::DEFAULT.split(from);
            let after = merge_all(before.clone(), wanted);
            prop_assert_eq!(after.len(), wanted.min(before.len()));
            let all: Vec<u16> = after.iter().flat_map(|run| run.iter()).map(|bucket| bucket.0).collect();
            prop_assert_eq!(all, (0..64).collect::<Vec<_>>());
            let longest = lengths(&after).into_iter().max().unwrap();
            let in_vain = lengths(&after).windows(2).any(|pair| pair[0] + pair[1] < longest);
            prop_assert!(!in_vain, "shorter neighbours were not merged: {:?}", lengths(&after));
        }

        #[test]
        fn each_split_is_also_right_by_itself(from in 1_u16..20, wanted in 1_usize..64) {
            let runs = BucketCount::DEFAULT.split(from);
            for cut in splits(&runs, wanted) {
                let mut cut_once = runs.clone();
                let whole = cut_once[cut.range];
                cut_once[cut.range].last = Bucket(cut.at.0 - 1);
                cut_once.insert(cut.range + 1, BucketRange { first: cut.at, last: whole.last });
                prop_assert_eq!(divide(cut_once, wanted).len(), wanted.max(runs.len()));
            }
        }
    }
}
