//! Reads changes from the history on disk, for watches that start at an earlier revision or fell
//! behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use placement::{Bucket, PartitionId, TableId};

use super::interest::{Interest, MAX_MATCH_STEPS, match_steps};
use super::resume_token::RangePosition;
use crate::change::ChangeRef;
use crate::change::ChangeSet;
use crate::engine::{StateError, StateIterator, StateResult, StateView};
use crate::keys;
use crate::partition::Progress;
use crate::partition::history::{Floor, floors_of};

/// How many bytes of history are read for one page, even if few of the changes match.
const MAX_SCANNED_BYTES: usize = 4 << 20;
/// A page has more steps than other tasks, because the next one must decode the open records again.
const MAX_PAGE_STEPS: usize = 8 * MAX_MATCH_STEPS;
/// The size of the records that are open at a time. Each bucket has one, and it can have the largest value.
pub const MAX_OPEN_BYTES: usize = 16 << 20;

/// Changes of a partition, ordered by revision.
#[derive(Debug)]
pub struct Page {
    /// The matching changes.
    pub changes: Vec<ChangeRef>,
    /// The page is complete up to this revision.
    pub up_to: u64,
}

/// Why history could not be read.
#[derive(Debug)]
pub enum HistoryError {
    /// The requested changes are no longer available, only those after `oldest`.
    Compacted {
        /// The requested revision.
        wanted: u64,
        /// Changes after this revision are available.
        oldest: u64,
    },
    /// The state could not be read.
    State(StateError),
}

impl From<StateError> for HistoryError {
    fn from(error: StateError) -> Self {
        Self::State(error)
    }
}

/// Reads the changes after the revision of each range, up to about `max_bytes`.
pub fn read(
    view: &dyn StateView,
    group: PartitionId,
    table: TableId,
    positions: &[RangePosition],
    interests: &[&Interest],
    max_bytes: usize,
) -> Result<Page, HistoryError> {
    let progress = Progress::read(view, group)?;
    let floors = floors_of(group, view)?;
    for run in positions {
        let oldest = match interests {
            [Interest::Messages] => progress.messages_from,
            _ => progress.history_from.max(Floor::missing_up_to(&floors, run.buckets)),
        };
        if run.after < oldest {
            return Err(HistoryError::Compacted { wanted: run.after, oldest });
        }
    }
    let mut readers = OpenReaders { by_revision: BTreeMap::new(), bytes: 0, up_to: progress.counter };
    for run in positions {
        for bucket in run.buckets.iter() {
            readers.advance(BucketReader::begin(view, table, bucket, run.after)?, group)?;
        }
    }
    let mut changes = Vec::new();
    let mut bytes = 0;
    let mut scanned_bytes = 0;
    let mut steps = 0;
    let mut last = positions.iter().map(|run| run.after).min().unwrap_or(0);
    while let Some((reader, current)) = readers.pop() {
        // A page always ends at the end of a revision. Clearing several buckets is a single
        // revision.
        let is_full = bytes >= max_bytes || scanned_bytes >= MAX_SCANNED_BYTES || steps >= MAX_PAGE_STEPS;
        if current.revision() > last && is_full {
            return Ok(Page { changes, up_to: last });
        }
        last = current.revision();
        let size = current.change().map_or(0, crate::change::StoredChange::size);
        scanned_bytes += size;
        steps += interests.len()
            * current.change().and_then(|change| change.key()).map_or(1, |key| match_steps(key));
        if current
            .change()
            .is_some_and(|change| interests.iter().any(|interest| interest.selects(&change.kind)))
        {
            bytes += size;
            changes.push(current);
        }
        readers.advance(reader, group)?;
    }
    Ok(Page { changes, up_to: readers.up_to })
}

/// Merges the changes of buckets by revision. Over the memory limit, it closes the readers whose changes
/// come last, and ends before them.
struct OpenReaders<'a> {
    by_revision: BTreeMap<(u64, Bucket), (BucketReader<'a>, ChangeRef)>,
    bytes: usize,
    /// The open readers have all changes up to this revision.
    up_to: u64,
}

impl<'a> OpenReaders<'a> {
    /// Adds the next change of a bucket.
    fn advance(&mut self, mut reader: BucketReader<'a>, group: PartitionId) -> StateResult<()> {
        let Some(change) = reader.take(group)? else { return Ok(()) };
        self.bytes += reader.bytes;
        self.by_revision.insert((change.revision(), reader.bucket), (reader, change));
        let first = self.by_revision.first_key_value().map_or(0, |((revision, _), _)| *revision);
        while self.bytes > MAX_OPEN_BYTES
            && let Some(last) = self.by_revision.last_entry().filter(|last| last.key().0 > first)
        {
            self.up_to = self.up_to.min(last.key().0 - 1);
            self.bytes -= last.remove().0.bytes;
        }
        Ok(())
    }

    fn pop(&mut self) -> Option<(BucketReader<'a>, ChangeRef)> {
        let next = self.by_revision.first_entry().filter(|first| first.key().0 <= self.up_to)?.remove();
        self.bytes -= next.0.bytes;
        Some(next)
    }
}

/// Reads the changes of one bucket in order.
struct BucketReader<'a> {
    bucket: Bucket,
    after: u64,
    records: Box<dyn StateIterator + 'a>,
    set: Option<Arc<ChangeSet>>,
    at: usize,
    /// The memory that the open record counts as.
    bytes: usize,
}

impl<'a> BucketReader<'a> {
    fn begin(view: &'a dyn StateView, table: TableId, bucket: Bucket, after: u64) -> StateResult<Self> {
        let records = view.iterate(&keys::changes_after(table, bucket, after), false)?;
        Ok(Self { bucket, after, records, set: None, at: 0, bytes: 0 })
    }

    fn take(&mut self, group: PartitionId) -> StateResult<Option<ChangeRef>> {
        loop {
            if let Some(set) = &self.set {
                while let Some(change) = ChangeRef::new(self.bucket, Arc::clone(set), self.at) {
                    self.at += 1;
                    if change.revision() > self.after {
                        return Ok(Some(change));
                    }
                }
                self.set = None;
                self.records.advance()?;
            }
            let Some((_, value)) = self.records.current() else { return Ok(None) };
            let set =
                ChangeSet::decode(Bytes::copy_from_slice(value)).map_err(|why| StateError::Damaged {
                    what: format!("the history of partition {group}"),
                    why: why.to_string(),
                })?;
            self.set = Some(Arc::new(set));
            self.at = 0;
            self.bytes = if self.records.exceeds_cache() { MAX_OPEN_BYTES } else { value.len() };
        }
    }
}
