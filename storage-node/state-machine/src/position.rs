//! Positions in the log of a group.

/// The position of a log entry. Raft calls it the log id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogPosition {
    /// The term in which the entry was proposed.
    pub term: u64,
    pub index: u64,
}

impl LogPosition {
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term, index }
    }
}
