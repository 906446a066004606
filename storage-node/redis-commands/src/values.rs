//! The rules for counters, parts of strings and TTLs. Redis commands and native operations share them.
//!
//! A value is `None` if its key does not exist.

use bytes::Bytes;

use crate::Error;
use crate::arguments::parse_integer;
use crate::decimal::Decimal;

/// The work of a decimal sum, whose numbers can have thousands of bits.
pub const DECIMAL_WORK_BYTES: usize = 4096;

/// Why a value cannot be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueError {
    NotAnInteger,
    NotANumber,
    Overflow,
    NotFinite,
    /// The result would have this length.
    TooLong(usize),
}

/// When an item gets a new deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadlineCondition {
    HasNone,
    HasOne,
    Later,
    Earlier,
}

pub fn add_integer(value: Option<&[u8]>, increment: i64) -> Result<i64, ValueError> {
    let number = value.map_or(Some(0), parse_integer).ok_or(ValueError::NotAnInteger)?;
    number.checked_add(increment).ok_or(ValueError::Overflow)
}

pub fn add_decimal(value: Option<&[u8]>, increment: &[u8], max_bytes: usize) -> Result<String, ValueError> {
    let number = Decimal::parse(value.unwrap_or(b"0")).ok_or(ValueError::NotANumber)?;
    let increment = Decimal::parse(increment).ok_or(ValueError::NotANumber)?;
    let sum = number.add(&increment).ok_or(ValueError::NotFinite)?.show();
    check_length(sum.len(), max_bytes).map(|()| sum)
}

pub fn append(value: &[u8], more: &[u8], max_bytes: usize) -> Result<Bytes, ValueError> {
    overwrite(value, value.len(), more, max_bytes)
}

/// Replaces a part. A gap before it is filled with zeros.
pub fn overwrite(value: &[u8], offset: usize, part: &[u8], max_bytes: usize) -> Result<Bytes, ValueError> {
    let end = offset.saturating_add(part.len());
    check_length(end, max_bytes)?;
    let mut changed = Vec::with_capacity(value.len().max(end));
    changed.extend_from_slice(value.get(..offset).unwrap_or(value));
    changed.resize(offset, 0);
    changed.extend_from_slice(part);
    changed.extend_from_slice(value.get(end..).unwrap_or_default());
    Ok(changed.into())
}

pub(crate) fn check_length(length: usize, max_bytes: usize) -> Result<(), ValueError> {
    if length > max_bytes { Err(ValueError::TooLong(length)) } else { Ok(()) }
}

impl DeadlineCondition {
    /// A deadline of 0 stands for none, which is later than any other.
    pub fn holds(self, old_ms: u64, new_ms: u64) -> bool {
        let or_never = |deadline_ms| if deadline_ms == 0 { u64::MAX } else { deadline_ms };
        match self {
            Self::HasNone => old_ms == 0,
            Self::HasOne => old_ms > 0,
            Self::Later => or_never(new_ms) > or_never(old_ms),
            Self::Earlier => or_never(new_ms) < or_never(old_ms),
        }
    }
}

impl From<ValueError> for Error {
    fn from(error: ValueError) -> Self {
        match error {
            ValueError::NotAnInteger => Self::new("value is not an integer or out of range"),
            ValueError::NotANumber => Self::new("value is not a valid float"),
            ValueError::Overflow => Self::new("increment or decrement would overflow"),
            ValueError::NotFinite => Self::new("increment would produce NaN or Infinity"),
            ValueError::TooLong(length) => {
                Self::too_long(length, "string exceeds maximum allowed size (proto-max-bulk-len)")
            }
        }
    }
}
