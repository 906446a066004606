//! The files of a node in a backup, and how far they are.

use placement::{Bucket, BucketRange, TableId};
use proto::v1::{BackupFile, BucketRun, SaveBucketsResponse};

use super::partition::bucket_run;

/// The files of a node in a backup. No bucket is in two of them.
#[derive(Debug, Default)]
pub(super) struct SaveProgress {
    files: Vec<FileProgress>,
    /// The last error, until a file is complete.
    pub problem: String,
}

/// A file, or buckets for which no files are planned yet.
#[derive(Debug)]
struct FileProgress {
    table: TableId,
    buckets: BucketRange,
    total_bytes: u64,
    written_bytes: u64,
    /// The complete file.
    file: Option<BackupFile>,
}

impl FileProgress {
    fn new(table: TableId, buckets: BucketRange, total_bytes: u64) -> Self {
        Self { table, buckets, total_bytes, written_bytes: 0, file: None }
    }

    fn is_pending(&self, table: TableId, buckets: BucketRange) -> bool {
        self.file.is_none() && (self.table, self.buckets) == (table, buckets)
    }

    /// The total size is an estimate, so the written bytes can exceed it.
    fn saved_bytes(&self) -> u64 {
        if self.file.is_some() { self.total_bytes } else { self.written_bytes.min(self.total_bytes) }
    }
}

impl SaveProgress {
    /// Whether the backup lacks some of a partition's buckets, and no file here has them.
    pub fn lacks(&self, table: TableId, buckets: BucketRange, missing: &[BucketRun]) -> bool {
        self.lacking(table, buckets, missing).next().is_some()
    }

    /// Adds all such buckets, and returns them.
    pub fn add(&mut self, table: TableId, buckets: BucketRange, missing: &[BucketRun]) -> Vec<BucketRange> {
        let mut runs: Vec<BucketRange> = Vec::new();
        for bucket in self.lacking(table, buckets, missing) {
            match runs.last_mut() {
                Some(run) if run.last.0 + 1 == bucket.0 => run.last = bucket,
                _ => runs.push(BucketRange { first: bucket, last: bucket }),
            }
        }
        self.files.extend(runs.iter().map(|run| FileProgress::new(table, *run, 0)));
        runs
    }

    fn lacking(
        &self,
        table: TableId,
        buckets: BucketRange,
        missing: &[BucketRun],
    ) -> impl Iterator<Item = Bucket> {
        let has =
            move |bucket| self.files.iter().any(|file| file.table == table && file.buckets.contains(bucket));
        buckets.iter().filter(move |bucket| contains(missing, table, *bucket) && !has(*bucket))
    }

    /// Replaces added buckets by the files that were planned for them. Returns false if they are no
    /// longer needed.
    pub fn plan(&mut self, table: TableId, buckets: BucketRange, files: &[(BucketRange, u64)]) -> bool {
        let Some(added) = self.files.iter().position(|file| file.is_pending(table, buckets)) else {
            return false;
        };
        self.files.swap_remove(added);
        self.files.extend(files.iter().map(|(run, bytes)| FileProgress::new(table, *run, *bytes)));
        true
    }

    /// Records how much of a file is written. Returns false if the file is no longer needed.
    pub fn record_written(&mut self, table: TableId, buckets: BucketRange, bytes: u64) -> bool {
        let file = self.files.iter_mut().find(|file| file.is_pending(table, buckets));
        file.map(|file| file.written_bytes = bytes).is_some()
    }

    /// Records a complete file.
    pub fn complete(&mut self, table: TableId, buckets: BucketRange, complete: BackupFile) {
        self.problem.clear();
        if let Some(file) = self.files.iter_mut().find(|file| file.is_pending(table, buckets)) {
            file.file = Some(complete);
        }
    }

    /// Removes files that the backup cannot use, because it has some of their buckets from another
    /// node. Complete files stay if it lacks none: it probably has them from here.
    pub fn retain_usable(&mut self, missing: &[BucketRun]) {
        self.files.retain(|file| {
            let is_missing = |bucket: &Bucket| contains(missing, file.table, *bucket);
            match file.buckets.iter().filter(is_missing).count() {
                0 => file.file.is_some(),
                count => count == file.buckets.iter().count(),
            }
        });
    }

    /// Removes all files that are not complete.
    pub fn retain_complete(&mut self) {
        self.files.retain(|file| file.file.is_some());
    }

    pub fn response(&self) -> SaveBucketsResponse {
        let pending = self.files.iter().filter(|file| file.file.is_none());
        SaveBucketsResponse {
            files: self.files.iter().filter_map(|file| file.file.clone()).collect(),
            pending: pending.map(|file| bucket_run(file.table, file.buckets)).collect(),
            bytes: self.files.iter().map(FileProgress::saved_bytes).sum(),
            total_bytes: self.files.iter().map(|file| file.total_bytes).sum(),
            problem: self.problem.clone(),
        }
    }
}

fn contains(runs: &[BucketRun], table: TableId, bucket: Bucket) -> bool {
    let bucket = u32::from(bucket.0);
    runs.iter().any(|run| run.table == table.0 && (run.first_bucket..=run.last_bucket).contains(&bucket))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(1);

    fn buckets(first: u16, last: u16) -> BucketRange {
        BucketRange { first: Bucket(first), last: Bucket(last) }
    }

    fn run(first: u16, last: u16) -> BucketRun {
        bucket_run(TABLE, buckets(first, last))
    }

    #[test]
    fn files_are_replaced_if_another_node_has_saved_a_part_of_them() {
        let mut progress = SaveProgress::default();
        assert_eq!(
            progress.add(TABLE, buckets(0, 9), &[run(0, 5), run(8, 20)]),
            [buckets(0, 5), buckets(8, 9)]
        );
        assert_eq!(progress.add(TABLE, buckets(0, 9), &[run(0, 20)]), [buckets(6, 7)]);
        assert!(progress.plan(TABLE, buckets(0, 5), &[(buckets(0, 2), 10), (buckets(3, 5), 20)]));
        progress.complete(TABLE, buckets(0, 2), BackupFile::default());
        progress.complete(TABLE, buckets(8, 9), BackupFile::default());
        assert!(progress.record_written(TABLE, buckets(3, 5), 70));
        let response = progress.response();
        assert_eq!((response.files.len(), response.bytes, response.total_bytes), (2, 30, 30));
        assert_eq!(response.pending, [run(6, 7), run(3, 5)]);

        // The backup has the first file, and bucket 4, 7 and 9 from another node.
        let missing = [run(3, 3), run(5, 6), run(8, 8)];
        progress.retain_usable(&missing);
        assert_eq!(progress.response().files.len(), 1);
        assert!(progress.response().pending.is_empty());
        assert!(!progress.record_written(TABLE, buckets(3, 5), 80));
        assert!(
            progress.lacks(TABLE, buckets(4, 9), &missing) && !progress.lacks(TABLE, buckets(0, 2), &missing)
        );
    }
}
