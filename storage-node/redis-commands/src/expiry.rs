//! Expiry times in the arguments of commands.

use crate::arguments::{integer, is};
use crate::{Context, Error, Result};

/// The unit of an expiry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Seconds from now.
    Seconds,
    /// Milliseconds from now.
    Milliseconds,
    /// Seconds since 1970.
    UnixSeconds,
    /// Milliseconds since 1970.
    UnixMilliseconds,
}

impl Unit {
    /// The unit for the name of an option.
    pub(crate) fn of_option(name: &[u8]) -> Option<Self> {
        let options = [
            ("EX", Self::Seconds),
            ("PX", Self::Milliseconds),
            ("EXAT", Self::UnixSeconds),
            ("PXAT", Self::UnixMilliseconds),
        ];
        options.into_iter().find(|(option, _)| is(name, option)).map(|(_, unit)| unit)
    }

    /// Parses a time, which may be in the past, to milliseconds since 1970.
    pub(crate) fn parse(self, context: &Context<'_>, word: &[u8], command: &[u8]) -> Result<i64> {
        let time = integer(word)?;
        let now_ms = context.store.now_ms() as i64;
        let time_ms = match self {
            Self::Seconds => time.checked_mul(1000).and_then(|ms| ms.checked_add(now_ms)),
            Self::Milliseconds => time.checked_add(now_ms),
            Self::UnixSeconds => time.checked_mul(1000),
            Self::UnixMilliseconds => Some(time),
        };
        time_ms.ok_or_else(|| invalid_time(command))
    }

    /// Like [`Unit::parse`], for the commands on strings, which need a positive number.
    pub(crate) fn parse_positive(self, context: &Context<'_>, word: &[u8], command: &[u8]) -> Result<u64> {
        if integer(word)? <= 0 {
            return Err(invalid_time(command));
        }
        self.parse(context, word, command).map(i64::unsigned_abs)
    }
}

fn invalid_time(command: &[u8]) -> Error {
    let command = String::from_utf8_lossy(command).to_lowercase();
    Error::new(format!("invalid expire time in '{command}' command"))
}
