//! Interests: the keys that a watch selects.

use bytes::Bytes;
use placement::after_prefix;
use proto::failure;
use proto::v1::interest::Which;
use proto::v1::{Failure, Interest as Wire, Limit};

use crate::change::ChangeKind;

/// A selection of keys in a table. Changes are matched once per distinct interest, however many
/// watches have it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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

impl Interest {
    /// Validates an interest of a request.
    pub fn parse(wire: &Wire, max_key_bytes: usize) -> Result<Self, Failure> {
        let check_length = |key: &Bytes| match key.len() > max_key_bytes {
            true => Err(failure::over_limit(Limit::KeyBytes, max_key_bytes as u64, key.len() as u64)),
            false => Ok(()),
        };
        match &wire.which {
            Some(Which::Key(key)) => {
                if key.is_empty() {
                    return Err(failure::invalid("a watched key must not be empty"));
                }
                check_length(key)?;
                Ok(Self::Key(key.clone()))
            }
            Some(Which::Prefix(prefix)) => {
                check_length(prefix)?;
                Ok(Self::Prefix(prefix.clone()))
            }
            Some(Which::Range(range)) => {
                check_length(&range.start)?;
                check_length(&range.end)?;
                if !range.end.is_empty() && range.end <= range.start {
                    return Err(failure::invalid("the end of a watched range must be after its start"));
                }
                Ok(Self::Range(range.start.clone(), range.end.clone()))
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
