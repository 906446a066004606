//! The files of a node in a backup, and how far they are.
//!
//! The files of a partition are reported together. After a crash, another node would otherwise save the
//! rest at a later moment, and the backup would have parts of transactions.

use bytes::Bytes;
use internal::{BackupFile, BucketRun, SaveBucketsResponse};
use placement::{Bucket, BucketRange, TableId};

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
    /// The buckets that were pinned together with these, and their moment.
    source: (BucketRange, Bytes),
    total_bytes: u64,
    written_bytes: u64,
    /// The file, once it is written.
    file: Option<BackupFile>,
    /// Whether all files of the source are written.
    is_complete: bool,
}

impl FileProgress {
    fn new(table: TableId, buckets: BucketRange, source: (BucketRange, Bytes), total_bytes: u64) -> Self {
        Self { table, buckets, source, total_bytes, written_bytes: 0, file: None, is_complete: false }
    }

    fn is_pending(&self, table: TableId, buckets: BucketRange, moment: &Bytes) -> bool {
        self.file.is_none() && (self.table, self.buckets, &self.source.1) == (table, buckets, moment)
    }

    /// The total size is an estimate, so the written bytes can exceed it.
    fn saved_bytes(&self) -> u64 {
        if self.file.is_some() { self.total_bytes } else { self.written_bytes.min(self.total_bytes) }
    }
}

impl SaveProgress {
    /// Whether the backup lacks some of a partition's buckets, and no file here has them.
    pub(crate) fn lacks(&self, table: TableId, buckets: BucketRange, missing: &[BucketRun]) -> bool {
        self.lacking(table, buckets, missing).next().is_some()
    }

    /// Adds all such buckets, and returns them.
    pub(crate) fn add(
        &mut self,
        table: TableId,
        buckets: BucketRange,
        moment: &Bytes,
        missing: &[BucketRun],
    ) -> Vec<BucketRange> {
        let mut runs: Vec<BucketRange> = Vec::new();
        for bucket in self.lacking(table, buckets, missing) {
            match runs.last_mut() {
                Some(run) if run.last.0 + 1 == bucket.0 => run.last = bucket,
                _ => runs.push(BucketRange { first: bucket, last: bucket }),
            }
        }
        self.files.extend(runs.iter().map(|run| FileProgress::new(table, *run, (*run, moment.clone()), 0)));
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
    pub(crate) fn plan(
        &mut self,
        table: TableId,
        buckets: BucketRange,
        moment: &Bytes,
        files: &[(BucketRange, u64)],
    ) -> bool {
        let Some(added) = self.files.iter().position(|file| file.is_pending(table, buckets, moment)) else {
            return false;
        };
        let source = self.files.swap_remove(added).source;
        self.files
            .extend(files.iter().map(|(run, bytes)| FileProgress::new(table, *run, source.clone(), *bytes)));
        true
    }

    /// Records how much of a file is written. Returns false if the file is no longer needed.
    pub(crate) fn record_written(
        &mut self,
        table: TableId,
        buckets: BucketRange,
        moment: &Bytes,
        bytes: u64,
    ) -> bool {
        let file = self.files.iter_mut().find(|file| file.is_pending(table, buckets, moment));
        file.map(|file| file.written_bytes = bytes).is_some()
    }

    /// Records a written file.
    pub(crate) fn complete(&mut self, table: TableId, buckets: BucketRange, complete: BackupFile) {
        self.problem.clear();
        if let Some(file) =
            self.files.iter_mut().find(|file| file.is_pending(table, buckets, &complete.moment))
        {
            file.file = Some(complete);
        }
        self.complete_sources();
    }

    /// Marks the files of each source as complete if all of them are written.
    fn complete_sources(&mut self) {
        let unwritten = self.files.iter().filter(|file| file.file.is_none());
        let unwritten: Vec<_> = unwritten.map(|file| (file.table, file.source.0)).collect();
        for file in self.files.iter_mut().filter(|file| file.file.is_some() && !file.is_complete) {
            file.is_complete = !unwritten.contains(&(file.table, file.source.0));
        }
    }

    /// Removes files that the backup cannot use, because it has some of their buckets from another
    /// node. Complete files stay if it lacks none: it probably has them from here.
    pub(crate) fn retain_usable(&mut self, missing: &[BucketRun]) {
        self.files.retain(|file| {
            let is_missing = |bucket: &Bucket| contains(missing, file.table, *bucket);
            match file.buckets.iter().filter(is_missing).count() {
                0 => file.is_complete,
                count => count == file.buckets.iter().count(),
            }
        });
        self.complete_sources();
    }

    /// Removes all files that are not complete.
    pub(crate) fn retain_complete(&mut self) {
        self.files.retain(|file| file.is_complete);
    }

    pub(crate) fn response(&self) -> SaveBucketsResponse {
        let complete = self.files.iter().filter(|file| file.is_complete);
        let pending = self.files.iter().filter(|file| !file.is_complete);
        SaveBucketsResponse {
            files: complete.filter_map(|file| file.file.clone()).collect(),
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
    static MOMENT: Bytes = Bytes::new();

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
            progress.add(TABLE, buckets(0, 9), &MOMENT, &[run(0, 5), run(8, 20)]),
            [buckets(0, 5), buckets(8, 9)]
        );
        assert_eq!(progress.add(TABLE, buckets(0, 9), &MOMENT, &[run(0, 20)]), [buckets(6, 7)]);
        assert!(progress.plan(TABLE, buckets(0, 5), &MOMENT, &[(buckets(0, 2), 10), (buckets(3, 5), 20)]));
        progress.complete(TABLE, buckets(0, 2), BackupFile::default());
        progress.complete(TABLE, buckets(8, 9), BackupFile::default());
        assert!(progress.record_written(TABLE, buckets(3, 5), &MOMENT, 70));
        let response = progress.response();
        assert_eq!((response.files.len(), response.bytes, response.total_bytes), (1, 30, 30));
        assert_eq!(response.pending, [run(6, 7), run(0, 2), run(3, 5)]);

        // The backup has the buckets 4, 7 and 9 from another node.
        let missing = [run(0, 3), run(5, 6), run(8, 8)];
        progress.retain_usable(&missing);
        assert_eq!(progress.response().files.len(), 1);
        assert!(progress.response().pending.is_empty());
        assert!(!progress.record_written(TABLE, buckets(3, 5), &MOMENT, 80));
        assert!(
            progress.lacks(TABLE, buckets(4, 9), &missing) && !progress.lacks(TABLE, buckets(0, 2), &missing)
        );
    }

    #[test]
    fn the_files_of_a_partition_are_reported_together_and_have_one_moment() {
        let mut progress = SaveProgress::default();
        let file = |moment: &Bytes| BackupFile { moment: moment.clone(), ..BackupFile::default() };
        let later = Bytes::from("later");
        for moment in [&MOMENT, &later] {
            // The earlier state is released, as on a full disk.
            progress.retain_complete();
            assert_eq!(progress.add(TABLE, buckets(0, 5), moment, &[run(0, 5)]), [buckets(0, 5)]);
            assert!(progress.plan(TABLE, buckets(0, 5), moment, &[(buckets(0, 2), 1), (buckets(3, 5), 1)]));
            progress.complete(TABLE, buckets(0, 2), file(moment));
            assert_eq!(progress.response().files, []);
        }
        progress.complete(TABLE, buckets(3, 5), file(&MOMENT));
        assert_eq!(progress.response().pending, [run(0, 2), run(3, 5)]);
        progress.complete(TABLE, buckets(3, 5), file(&later));
        assert_eq!(progress.response().files, [file(&later), file(&later)]);
    }
}
