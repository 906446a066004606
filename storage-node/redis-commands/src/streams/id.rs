//! The ids of stream entries, and their notations.

use std::fmt;

use bytes::Bytes;

use crate::{Error, Reply, Result};

const MAX_TEXT_BYTES: usize = 127;

/// A time in milliseconds in the upper half, and a sequence number in the lower one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub u128);

/// The id argument of XADD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestedId {
    /// `*`
    Any,
    /// `ms-*`
    AtTime(u64),
    Exact(Id),
}

impl Id {
    pub(crate) const MIN: Self = Self(0);
    pub(crate) const MAX: Self = Self(u128::MAX);

    fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    /// Parses `ms-sequence` or `ms`.
    pub(crate) fn parse(word: &[u8]) -> Result<Self> {
        Self::parse_with_default(word, 0)
    }

    pub(crate) fn parse_all(words: &[Bytes]) -> Result<Vec<Self>> {
        words.iter().map(|word| Self::parse(word)).collect()
    }

    /// Parses an id, `-` or `+`. A missing sequence number has this default.
    pub(crate) fn parse_bound(word: &[u8], sequence: u64) -> Result<Self> {
        match word {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with_default(word, sequence),
        }
    }

    /// Parses the start of a range. Returns the first id that it includes.
    pub(crate) fn parse_start(word: &[u8]) -> Result<Self> {
        let Some(excluded) = word.strip_prefix(b"(") else { return Self::parse_bound(word, 0) };
        Self::parse(excluded)?.next().ok_or_else(|| Error::new("invalid start ID for the interval"))
    }

    /// Parses the end of a range. Returns the last id that it includes.
    pub(crate) fn parse_end(word: &[u8]) -> Result<Self> {
        let Some(excluded) = word.strip_prefix(b"(") else { return Self::parse_bound(word, u64::MAX) };
        let previous = Self::parse_with_default(excluded, u64::MAX)?.0.checked_sub(1);
        previous.map(Self).ok_or_else(|| Error::new("invalid end ID for the interval"))
    }

    /// The id at the end of a key in a tree.
    pub(crate) fn of_key(key: &[u8]) -> Self {
        Self(u128::from_be_bytes(key.last_chunk().copied().unwrap_or_default()))
    }

    /// The key of this id behind a prefix. Such keys sort like their ids.
    pub(crate) fn key(self, prefix: &[u8]) -> Bytes {
        [prefix, &self.0.to_be_bytes()].concat().into()
    }

    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    pub(crate) fn reply(self) -> Reply {
        Reply::bulk(self.to_string())
    }

    fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    fn parse_with_default(word: &[u8], sequence: u64) -> Result<Self> {
        if word.len() > MAX_TEXT_BYTES {
            return Err(invalid());
        }
        let mut parts = word.splitn(2, |byte| *byte == b'-').map(parse_part);
        Ok(Self::new(parts.next().ok_or_else(invalid)??, parts.next().unwrap_or(Ok(sequence))?))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.ms(), self.0 as u64)
    }
}

impl RequestedId {
    pub(crate) fn parse(word: &[u8]) -> Result<Self> {
        match word {
            b"*" => Ok(Self::Any),
            [ms @ .., b'-', b'*'] => parse_part(ms).map(Self::AtTime),
            _ => Id::parse(word).map(Self::Exact),
        }
    }

    /// The id for the entry that follows `last`.
    pub(crate) fn after(self, last: Id, now_ms: u64) -> Result<Id> {
        let exhausted = "The stream has exhausted the last possible ID, unable to add more items";
        let next = last.next().ok_or_else(|| Error::new(exhausted))?;
        match self {
            Self::Any => Ok(next.max(Id::new(now_ms, 0))),
            Self::AtTime(ms) if ms >= next.ms() => Ok(next.max(Id::new(ms, 0))),
            Self::Exact(id) if id >= next => Ok(id),
            _ => Err(Error::new(
                "The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

/// Parses the time or the sequence number. As in Redis, leading spaces and zeros are accepted.
fn parse_part(part: &[u8]) -> Result<u64> {
    std::str::from_utf8(part.trim_ascii_start()).ok().and_then(|part| part.parse().ok()).ok_or_else(invalid)
}

fn invalid() -> Error {
    Error::new("Invalid stream ID specified as stream command argument")
}
