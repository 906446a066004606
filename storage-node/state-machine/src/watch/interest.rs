//! Interests: the keys that a watch selects.

use bytes::Bytes;
use placement::after_prefix;
use proto::failure;
use proto::v1::interest::Which;
use proto::v1::{Failure, Interest as Wire, Limit};

use crate::change::ChangeKind;

/// The steps that one task may take to match changes without a pause. They take a few milliseconds.
pub const MAX_MATCH_STEPS: usize = 256 << 10;
/// A comparison of this many bytes is one step.
const BYTES_PER_STEP: usize = 256;

/// A selection of keys in a table. Changes are matched once per distinct interest, however many
/// watches have it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// A single key.
    Key(Bytes),
    /// Keys with a prefix. An empty prefix selects all keys.
    Prefix(Bytes),
    /// Keys from the first (included) to the second (excluded). An empty second key means no end.
    Range(Bytes, Bytes),
    /// No keys, but the messages of scripts and transactions.
    Messages,
}

/// The steps to compare a key with one interest.
pub fn match_steps(key: &[u8]) -> usize {
    1 + key.len() / BYTES_PER_STEP
}

impl Interest {
    /// Validates an interest of a request. It copies the keys, because a queue outlives the request.
    pub fn parse(wire: &Wire, max_key_bytes: usize) -> Result<Self, Failure> {
        let copy = |key: &Bytes| match key.len() > max_key_bytes {
            true => Err(failure::over_limit(Limit::KeyBytes, max_key_bytes as u64, key.len() as u64)),
            false => Ok(Bytes::copy_from_slice(key)),
        };
        match &wire.which {
            Some(Which::Key(key)) => {
                if key.is_empty() {
                    return Err(failure::invalid("a watched key must not be empty"));
                }
                Ok(Self::Key(copy(key)?))
            }
            Some(Which::Prefix(prefix)) => Ok(Self::Prefix(copy(prefix)?)),
            Some(Which::Range(range)) => {
                let start = copy(&range.start)?;
                let end = copy(&range.end)?;
                if !end.is_empty() && end <= start {
                    return Err(failure::invalid("the end of a watched range must be after its start"));
                }
                Ok(Self::Range(start, end))
            }
            None => Ok(Self::Prefix(Bytes::new())),
        }
    }

    /// Whether a key is selected.
    pub fn matches(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(this) => this == key,
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::Range(start, end) => start <= key && (end.is_empty() || key < &end[..]),
            Self::Messages => false,
        }
    }

    /// Whether a change is selected. A clear concerns all keys.
    pub fn selects(&self, change: &ChangeKind) -> bool {
        match change {
            ChangeKind::Put { key, .. } | ChangeKind::Removed { key, .. } => self.matches(key),
            ChangeKind::Cleared => *self != Self::Messages,
            ChangeKind::Message(_) => *self == Self::Messages,
        }
    }

    /// The range of selected keys: start (included) and end (excluded). An empty end means no end.
    pub fn bounds(&self) -> (Bytes, Bytes) {
        match self {
            Self::Key(key) => (key.clone(), [key, &[0][..]].concat().into()),
            Self::Prefix(prefix) => (prefix.clone(), after_prefix(prefix)),
            Self::Range(start, end) => (start.clone(), end.clone()),
            Self::Messages => Default::default(),
        }
    }
}
