//! How far the changes of tables are saved. Everything here is pure.

use internal::{BackupIncrement, BucketRun, SaveChangesResponse, SavedHistory};

use super::buckets::{common, without};

/// An increment that collects the responses of the nodes.
#[derive(Debug)]
pub(crate) struct NewIncrement {
    increment: BackupIncrement,
    /// The buckets in the responses.
    added: Vec<BucketRun>,
    /// Whether a node has left changes for the next increment.
    pub has_backlog: bool,
}

impl NewIncrement {
    /// Starts an increment of all these buckets. Some of them may be new.
    pub(crate) fn new(last: &BackupIncrement, started_ms: u64, buckets: &[BucketRun]) -> Self {
        let known: Vec<BucketRun> = last.saved.iter().map(bucket_run).collect();
        let kept = last.saved.iter().flat_map(|run| parts_of(run, common(&[bucket_run(run)], buckets)));
        // A table that the last increment lists had no continuous backup then.
        let is_listed = |run: &BucketRun| last.tables.iter().any(|entry| entry.table == run.table);
        let new = without(buckets, &known).into_iter().map(|run| SavedHistory {
            interrupted_ms: if is_listed(&run) { last.started_ms } else { 0 },
            table: run.table,
            first_bucket: run.first_bucket,
            last_bucket: run.last_bucket,
            ..SavedHistory::default()
        });
        let increment = BackupIncrement {
            number: last.number + 1,
            started_ms: started_ms.max(last.started_ms),
            saved: joined(kept.map(|run| SavedHistory { previous_revision: run.revision, ..run }).chain(new)),
            ..BackupIncrement::default()
        };
        Self { increment, added: Vec::new(), has_backlog: false }
    }

    /// The increment, as far as it is known.
    pub(crate) fn get(&self) -> &BackupIncrement {
        &self.increment
    }

    /// Adds the response of a node. After a split or merge, two leaders may have saved the changes of the
    /// same bucket. Then the second response is left out, and the next increment has its changes.
    pub(crate) fn add(&mut self, response: SaveChangesResponse) {
        let runs: Vec<BucketRun> = response.saved.iter().map(bucket_run).collect();
        if !common(&runs, &self.added).is_empty() {
            return;
        }
        let before = std::mem::take(&mut self.increment.saved);
        let others = before.iter().flat_map(|run| parts_of(run, without(&[bucket_run(run)], &runs)));
        self.increment.saved = joined(others.chain(response.saved));
        self.increment.files.extend(response.files);
        self.added.extend(runs);
        self.has_backlog |= response.has_backlog;
    }

    /// Whether the nodes have responded for all buckets.
    pub(crate) fn is_complete(&self) -> bool {
        let all: Vec<BucketRun> = self.increment.saved.iter().map(bucket_run).collect();
        without(&all, &self.added).is_empty()
    }
}

fn bucket_run(run: &SavedHistory) -> BucketRun {
    BucketRun { table: run.table, first_bucket: run.first_bucket, last_bucket: run.last_bucket }
}

fn parts_of(run: &SavedHistory, parts: Vec<BucketRun>) -> impl Iterator<Item = SavedHistory> + use<> {
    let run = *run;
    parts.into_iter().map(move |part| SavedHistory {
        first_bucket: part.first_bucket,
        last_bucket: part.last_bucket,
        ..run
    })
}

/// Sorts runs, and joins neighbours with the same history.
fn joined(runs: impl Iterator<Item = SavedHistory>) -> Vec<SavedHistory> {
    let mut sorted: Vec<SavedHistory> = runs.collect();
    sorted.sort_unstable_by_key(|run| (run.table, run.first_bucket));
    let mut joined: Vec<SavedHistory> = Vec::new();
    for run in sorted {
        let continues = |last: &SavedHistory| {
            let SavedHistory { first_bucket, last_bucket, .. } = run;
            last.last_bucket + 1 == first_bucket && SavedHistory { first_bucket, last_bucket, ..*last } == run
        };
        match joined.last_mut() {
            Some(last) if continues(last) => last.last_bucket = run.last_bucket,
            _ => joined.push(run),
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use internal::BackupFile;
    use proto::v1::TableEntry;

    use super::*;

    fn saved(first_bucket: u32, last_bucket: u32, revision: u64) -> SavedHistory {
        SavedHistory { table: 1, first_bucket, last_bucket, revision, ..SavedHistory::default() }
    }

    fn response(saved: &[SavedHistory]) -> SaveChangesResponse {
        SaveChangesResponse { saved: saved.to_vec(), files: vec![BackupFile::default()], has_backlog: false }
    }

    #[test]
    fn an_increment_has_each_bucket_once_after_splits_and_merges() {
        let whole = [BucketRun { table: 1, first_bucket: 0, last_bucket: 7 }];
        let first = NewIncrement::new(&BackupIncrement::default(), 5, &whole);
        assert_eq!((first.get().number, first.get().started_ms), (1, 5));
        assert_eq!(first.get().saved, [saved(0, 7, 0)]);

        let mut next = NewIncrement::new(first.get(), 4, &whole);
        next.add(response(&[saved(0, 3, 10)]));
        assert!(!next.is_complete());
        // This leader owned more buckets a moment earlier.
        next.add(response(&[saved(2, 7, 9)]));
        assert_eq!(next.get().saved, [saved(0, 3, 10), saved(4, 7, 0)]);
        next.add(response(&[saved(4, 7, 20)]));
        assert!(next.is_complete());
        assert_eq!((next.get().number, next.get().started_ms, next.get().files.len()), (2, 5, 2));

        // A table was dropped, and another one is new.
        let mut merged = NewIncrement::new(next.get(), 6, &whole);
        merged.add(response(&[saved(0, 3, 30), saved(4, 7, 30)]));
        assert_eq!(merged.get().saved, [saved(0, 7, 30)]);
        let other = [BucketRun { table: 2, first_bucket: 0, last_bucket: 1 }];
        let other = NewIncrement::new(merged.get(), 7, &other);
        assert_eq!(other.get().saved, [SavedHistory { table: 2, ..saved(0, 1, 0) }]);
    }

    #[test]
    fn no_backup_is_continued_over_a_time_without_continuous_backup() {
        let tables = vec![TableEntry { table: 1, ..TableEntry::default() }];
        let off = BackupIncrement { started_ms: 5, tables, ..BackupIncrement::default() };
        let on = NewIncrement::new(&off, 9, &[BucketRun { table: 1, first_bucket: 0, last_bucket: 7 }]);
        assert_eq!(on.get().saved, [SavedHistory { interrupted_ms: 5, ..saved(0, 7, 0) }]);
    }
}
