//! Divides the buckets of a partition into files.

use placement::{Bucket, BucketRange};

/// The usual size of a file. A single bucket is never divided.
const FILE_BYTES: u64 = 1 << 30;

/// Plans files for some buckets. Returns their buckets and sizes, in order. Runs of the previous
/// backup stay as they are unless they have become too large, because unchanged files are not saved
/// again. A single order is one file, because each would read all its items.
pub(super) fn plan(
    buckets: BucketRange,
    is_by_bucket: bool,
    bytes_of: impl Fn(Bucket) -> u64,
    previous: &[BucketRange],
) -> Vec<(BucketRange, u64)> {
    if !is_by_bucket {
        return vec![(buckets, buckets.iter().map(bytes_of).sum())];
    }
    let is_kept = |run: &&BucketRange| {
        let is_inside = buckets.contains(run.first) && buckets.contains(run.last);
        is_inside && run.iter().map(&bytes_of).sum::<u64>() <= 2 * FILE_BYTES
    };
    let kept: Vec<BucketRange> = previous.iter().filter(is_kept).copied().collect();
    let kept_run = |bucket: Bucket| kept.iter().find(|run| run.contains(bucket));
    let mut files: Vec<(BucketRange, u64)> = Vec::new();
    for bucket in buckets.iter() {
        let run = kept_run(bucket);
        let bytes = bytes_of(bucket);
        match files.last_mut() {
            Some((file, size))
                if run == kept_run(file.first) && (run.is_some() || *size + bytes <= FILE_BYTES) =>
            {
                file.last = bucket;
                *size += bytes;
            }
            _ => files.push((BucketRange { first: bucket, last: bucket }, bytes)),
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(first: u16, last: u16) -> BucketRange {
        BucketRange { first: Bucket(first), last: Bucket(last) }
    }

    #[test]
    fn a_single_order_is_one_file_of_any_size() {
        assert_eq!(plan(run(0, 127), false, |_| 1 << 30, &[run(0, 7)]), [(run(0, 127), 128 << 30)]);
    }

    #[test]
    fn files_have_about_one_gibibyte_and_keep_the_runs_of_the_previous_backup() {
        const MIB: u64 = 1 << 20;
        for (mib_per_bucket, previous, planned) in [
            (1, vec![], vec![run(8, 15)]),
            (400, vec![], vec![run(8, 9), run(10, 11), run(12, 13), run(14, 15)]),
            (9_000, vec![], (8..=15).map(|bucket| run(bucket, bucket)).collect()),
            // Two partitions were merged.
            (1, vec![run(8, 11), run(12, 15)], vec![run(8, 11), run(12, 15)]),
            (1, vec![run(10, 12)], vec![run(8, 9), run(10, 12), run(13, 15)]),
            // A partition was split.
            (1, vec![run(0, 15)], vec![run(8, 15)]),
            // A file has grown.
            (400, vec![run(8, 12), run(13, 15)], vec![run(8, 12), run(13, 15)]),
            (500, vec![run(8, 12), run(13, 15)], vec![run(8, 9), run(10, 11), run(12, 12), run(13, 15)]),
        ] {
            let files = plan(run(8, 15), true, |_| mib_per_bucket * MIB, &previous);
            let runs: Vec<_> = files.iter().map(|(run, _)| *run).collect();
            assert_eq!(runs, planned, "{mib_per_bucket} MiB per bucket, previously {previous:?}");
            assert_eq!(files.iter().map(|(_, bytes)| bytes).sum::<u64>(), 8 * mib_per_bucket * MIB);
        }
    }
}
