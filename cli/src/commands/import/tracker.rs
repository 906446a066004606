//! Tracks which items of a file are acknowledged. Chunks are acknowledged in any order. An import
//! can be resumed at the first item that is not acknowledged.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trilith_client::Error;

use super::source::SourceKind;
use crate::item_file::{Location, Omission, Position, ReadError, show_key};

/// How many examples of left out keys are shown.
const MAX_EXAMPLES: usize = 3;

/// The results so far, shared by the dispatcher and the workers.
#[derive(Debug)]
pub struct Tracker {
    source: SourceKind,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    counts: Counts,
    /// For each open chunk, by its number: the position of its first item that is not acknowledged.
    open: BTreeMap<u64, Position>,
    next_chunk: u64,
    /// Every item before this position is either acknowledged or in an open chunk.
    read_to: Position,
    /// The first error in the order of the file, and its position.
    error: Option<(Position, ImportError)>,
    /// The keys that cannot be imported, by what distinguishes them from others.
    left_out: BTreeMap<Omission, LeftOutKeys>,
    is_read: bool,
}

/// Keys of a Redis that cannot be imported for the same reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeftOutKeys {
    /// Their number.
    pub count: u64,
    /// Some of them.
    pub examples: Vec<String>,
}

/// The number of items by result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Written and acknowledged.
    pub imported: u64,
    /// Not written, because the key already existed.
    pub present: u64,
    /// Invalid and skipped.
    pub skipped: u64,
    /// Sent with an unknown outcome.
    pub unknown: u64,
    /// The bytes of the acknowledged keys and values.
    pub bytes: u64,
}

/// An error that stops an import.
#[derive(Debug)]
pub enum ImportError {
    /// The file is invalid or cannot be read.
    File(ReadError),
    /// The table rejected the item with this name.
    Item(String, Error),
    /// The cluster failed to write an item.
    Cluster(Error),
}

impl Tracker {
    /// Creates a tracker for a source that is read from this position.
    pub fn new(source: SourceKind, from: Position) -> Self {
        let state = State {
            counts: Counts::default(),
            open: BTreeMap::new(),
            next_chunk: 0,
            read_to: from,
            error: None,
            left_out: BTreeMap::new(),
            is_read: false,
        };
        Self { source, state: Mutex::new(state) }
    }

    /// Converts a position to the form shown to users.
    pub fn location(&self, position: Position) -> Location {
        self.source.location(position)
    }

    /// Names an item in messages: by its line, or else also by its key.
    pub fn item_name(&self, position: Position, key: &[u8]) -> String {
        match self.location(position) {
            line @ Location::Line(_) => line.to_string(),
            location => format!("{location}: the key {}", show_key(key)),
        }
    }

    /// Opens a chunk that begins with the item at this position. All items before it must be in
    /// chunks already.
    pub fn open_chunk(&self, position: Position) -> u64 {
        let mut state = self.state();
        let chunk = state.next_chunk;
        state.next_chunk += 1;
        state.read_to = state.read_to.max(position);
        state.open.insert(chunk, position);
        chunk
    }

    /// Records the results of a chunk. If an item was not acknowledged, the chunk stays open at the
    /// first such item, `left`.
    pub fn close_chunk(&self, chunk: u64, counts: Counts, left: Option<Position>) {
        let mut state = self.state();
        state.counts.add(counts);
        match left {
            Some(position) => state.open.insert(chunk, position),
            None => state.open.remove(&chunk),
        };
    }

    /// Counts a skipped item.
    pub fn skip(&self) {
        self.state().counts.skipped += 1;
    }

    /// Counts a key that cannot be imported.
    pub fn leave_out(&self, key: &[u8], why: Omission) {
        let mut state = self.state();
        let keys = state.left_out.entry(why).or_default();
        keys.count += 1;
        if keys.examples.len() < MAX_EXAMPLES {
            keys.examples.push(show_key(key));
        }
    }

    /// The keys that cannot be imported, by what distinguishes them from others.
    pub fn left_out(&self) -> BTreeMap<Omission, LeftOutKeys> {
        self.state().left_out.clone()
    }

    /// Records how far the file has been read. All items before this position must be in chunks.
    pub fn read_to(&self, position: Position) {
        self.state().read_to = position;
    }

    /// Records that the whole file has been read.
    pub fn finish_reading(&self) {
        self.state().is_read = true;
    }

    /// Records an error. If there are several, the first in the file is kept. An unknown outcome
    /// takes precedence over all others.
    pub fn fail(&self, position: Position, error: ImportError) {
        let mut state = self.state();
        let rank = |position: Position, error: &ImportError| (!error.is_unknown(), position);
        let takes_precedence = match &state.error {
            Some((recorded_at, recorded)) => rank(position, &error) < rank(*recorded_at, recorded),
            None => true,
        };
        if takes_precedence {
            state.error = Some((position, error));
        }
    }

    /// The position at which the import can be resumed.
    pub fn resume_position(&self) -> Position {
        let state = self.state();
        // All items before the first open position are acknowledged.
        state.open.values().min().copied().unwrap_or(state.read_to)
    }

    /// The number of items by result.
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Whether the whole file has been imported.
    pub fn is_complete(&self) -> bool {
        let state = self.state();
        state.is_read && state.open.is_empty() && state.error.is_none()
    }

    /// Takes the error that stopped the import.
    pub fn take_error(&self) -> Option<ImportError> {
        self.state().error.take().map(|(_, error)| error)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds the lock, and slightly outdated counts are harmless.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counts {
    /// The number of items that are certainly in the table.
    pub fn acknowledged(&self) -> u64 {
        self.imported + self.present
    }

    fn add(&mut self, other: Self) {
        self.imported += other.imported;
        self.present += other.present;
        self.skipped += other.skipped;
        self.unknown += other.unknown;
        self.bytes += other.bytes;
    }
}

impl ImportError {
    /// Whether the outcome of a write is unknown.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Cluster(Error::OutcomeUnknown(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item_file::FileFormat;

    const JSON_LINES: SourceKind = SourceKind::Items(FileFormat::Jsonl);

    fn at(line: u64) -> Position {
        Position { offset: 10 * line, number: line }
    }

    #[test]
    fn the_resume_position_is_before_the_first_unacknowledged_item() {
        let tracker = Tracker::new(JSON_LINES, Position::FIRST);
        let first = tracker.open_chunk(at(1));
        let second = tracker.open_chunk(at(5));
        tracker.read_to(at(9));
        let some = Counts { imported: 4, bytes: 40, ..Counts::default() };
        tracker.close_chunk(second, some, None);
        assert_eq!(tracker.resume_position(), at(1));
        tracker.close_chunk(first, some, None);
        assert_eq!(tracker.resume_position(), at(9));
        assert_eq!(tracker.counts(), Counts { imported: 8, bytes: 80, ..Counts::default() });
        assert!(!tracker.is_complete());
        tracker.finish_reading();
        assert!(tracker.is_complete());
    }

    #[test]
    fn a_failed_item_is_the_resume_position() {
        let tracker = Tracker::new(JSON_LINES, Position::FIRST);
        let first = tracker.open_chunk(at(1));
        let second = tracker.open_chunk(at(2));
        tracker.close_chunk(first, Counts::default(), Some(at(7)));
        assert_eq!(tracker.resume_position(), at(2));
        tracker.close_chunk(second, Counts::default(), None);
        assert_eq!(tracker.resume_position(), at(7));
    }

    #[test]
    fn an_unknown_outcome_takes_precedence_over_a_failure() {
        let tracker = Tracker::new(JSON_LINES, Position::FIRST);
        tracker.fail(at(5), ImportError::Cluster(Error::Unavailable("x".into())));
        tracker.fail(at(9), ImportError::Cluster(Error::OutcomeUnknown("y".into())));
        tracker.fail(at(2), ImportError::Cluster(Error::Unavailable("z".into())));
        assert!(tracker.take_error().is_some_and(|error| error.is_unknown()));
    }
}
