//! Parsers for the words of a command.

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::{Error, Result};

static EMPTY: Bytes = Bytes::new();
/// Enough for a key.
const MAX_QUOTED_BYTES: usize = 4 << 10;

/// A word of a command; empty if it is missing.
pub fn word(words: &[Bytes], index: usize) -> &Bytes {
    words.get(index).unwrap_or(&EMPTY)
}

/// The words from an index on.
pub fn rest(words: &[Bytes], index: usize) -> &[Bytes] {
    words.get(index..).unwrap_or_default()
}

/// The words from an index on, in pairs.
pub(crate) fn pairs(words: &[Bytes], index: usize) -> Result<&[[Bytes; 2]]> {
    match rest(words, index).as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(Error::arity(&String::from_utf8_lossy(word(words, 0)).to_lowercase())),
    }
}

/// The beginning of a word, for an error message. Each invalid byte becomes three.
pub fn quoted(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(word.get(..MAX_QUOTED_BYTES).unwrap_or(word))
}

/// Whether a word equals a name, ignoring case.
pub fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// Parses an integer in its shortest notation. Other notations are rejected.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let is_shortest = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    std::str::from_utf8(text).ok().filter(|_| is_shortest)?.parse().ok()
}

/// Parses a word as an integer.
pub fn integer(word: &[u8]) -> Result<i64> {
    parse_integer(word).ok_or_else(|| Error::new("value is not an integer or out of range"))
}

/// Parses an integer that is at least `min`, with one error message for all invalid words.
pub(crate) fn at_least(word: &[u8], min: u64, message: &str) -> Result<u64> {
    let number = parse_integer(word).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= min).ok_or_else(|| Error::new(message))
}

/// Parses the count of a pop.
pub(crate) fn non_negative(word: &[u8]) -> Result<u64> {
    at_least(word, 0, "value is out of range, must be positive")
}

/// Parses an integer whose negation is one too.
pub(crate) fn negatable(word: &[u8]) -> Result<i64> {
    match integer(word)? {
        i64::MIN => {
            Err(Error::new(format!("value is out of range, value must between -{0} and {0}", i64::MAX)))
        }
        number => Ok(number),
    }
}

/// Parses a floating-point number. NaN is rejected, and so are numbers that are too large or too small.
pub(crate) fn parse_float(text: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range =
        (number.is_infinite() || number == 0.0) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// Parses a word as a floating-point number.
pub(crate) fn float(word: &[u8]) -> Result<f64> {
    parse_float(word).ok_or_else(|| Error::new("value is not a valid float"))
}

/// Parses the timeout of a blocking command, in seconds.
pub(crate) fn timeout_in_seconds(word: &[u8]) -> Result<Option<Duration>> {
    let seconds = parse_float(word).ok_or_else(|| Error::new("timeout is not a float or out of range"))?;
    match (seconds * 1000.0).ceil() {
        ms if ms < 0.0 => Err(Error::new("timeout is negative")),
        ms if ms >= i64::MAX as f64 => Err(Error::new("timeout is out of range")),
        ms => Ok(Some(Duration::from_millis(ms as u64))),
    }
}

/// The timeout of a command that has it as its last word.
pub(crate) fn last_as_timeout(words: &[Bytes]) -> Result<Option<Duration>> {
    timeout_in_seconds(words.last().unwrap_or(&EMPTY))
}

/// The timeout of a command that has it as its second word.
pub(crate) fn first_as_timeout(words: &[Bytes]) -> Result<Option<Duration>> {
    timeout_in_seconds(word(words, 1))
}

/// The ranks from `start` to `stop`, both included, among `length` elements. Negative ones count from the end.
pub(crate) fn rank_range(start: i64, stop: i64, length: u64) -> Range<u64> {
    let absolute = |rank: i64| i128::from(rank) + if rank < 0 { i128::from(length) } else { 0 };
    let clamped = |rank: i128| rank.clamp(0, length.into()) as u64;
    let start = clamped(absolute(start));
    start..clamped(absolute(stop) + 1).max(start)
}
