//! Glob patterns for keys, as in Redis: `*`, `?`, `[abc]`, `[^a]`, `[a-z]`, and `\` to escape a
//! character.
//!
//! ```text
//!   user:?? * session * [0-9] * .json
//!   └ head ┘ └─── middle ────┘ └ tail ┘
//! ```
//!
//! Stars divide a pattern into segments. The head and the tail are compared once. Each segment of the middle is
//! searched behind the previous one. So the steps of a match are known, and charged, before it begins.

use std::ops::Range;

use bytes::Bytes;
use memchr::memmem;

use crate::{Error, Result};

const MAX_PATTERN_BYTES: usize = 64 << 10;
/// The longest segment of the middle that is not literal. It is compared at each position of the text.
const MAX_WILDCARD_SEGMENT_BYTES: usize = 256;
/// The steps of a match with an empty pattern. A step takes about as long as reading a byte.
const BASE_STEPS: usize = 16;

/// A pattern within the limits.
#[derive(Debug, Clone)]
pub struct Pattern {
    source: Bytes,
    /// From the first star to the last one. None: there is no star.
    middle: Option<Range<usize>>,
    /// The number of bytes that the tail matches.
    tail_length: usize,
    steps_per_byte: usize,
}

/// A part of a pattern without stars.
#[derive(Clone, Copy)]
struct Segment<'a> {
    source: &'a [u8],
    /// The number of bytes that it matches.
    length: usize,
}

impl Pattern {
    pub fn parse(source: Bytes) -> Result<Self> {
        if source.len() > MAX_PATTERN_BYTES {
            return Err(Error::new(format!("the pattern is longer than {} KiB", MAX_PATTERN_BYTES >> 10)));
        }
        let mut rest = segments(&source);
        let head = rest.next();
        let mut tail = None;
        let searched = rest.filter_map(|segment| tail.replace(segment));
        let steps_per_byte = searched.map(Segment::steps_per_byte).max().unwrap_or(0);
        if steps_per_byte > MAX_WILDCARD_SEGMENT_BYTES {
            return Err(Error::new(format!(
                "the pattern has more than {MAX_WILDCARD_SEGMENT_BYTES} bytes with special characters between two stars"
            )));
        }
        let middle = head.zip(tail).map(|(head, tail)| head.source.len()..source.len() - tail.source.len());
        let tail_length = tail.map_or(0, |tail| tail.length);
        Ok(Self { source, middle, tail_length, steps_per_byte })
    }

    pub fn source(&self) -> &Bytes {
        &self.source
    }

    /// The most steps of a match with a text of this length.
    pub fn steps(&self, text_bytes: usize) -> usize {
        self.steps_per_byte.saturating_mul(text_bytes).saturating_add(BASE_STEPS + self.source.len())
    }

    /// Whether a text matches. `charge` first takes the steps from the budget of the caller.
    pub fn matches<E>(
        &self,
        text: &[u8],
        charge: impl FnOnce(usize) -> std::result::Result<(), E>,
    ) -> std::result::Result<bool, E> {
        charge(self.steps(text.len()))?;
        Ok(self.compare(text).is_some())
    }

    fn compare(&self, text: &[u8]) -> Option<()> {
        let Some(middle) = self.middle.clone() else {
            return strip_segment(&self.source, text)?.is_empty().then_some(());
        };
        let text = strip_segment(self.source.get(..middle.start)?, text)?;
        let (text, end) = text.split_at(text.len().checked_sub(self.tail_length)?);
        strip_segment(self.source.get(middle.end..)?, end)?;
        let mut searched = segments(self.source.get(middle)?).filter(|segment| segment.length > 0);
        searched.try_fold(text, |text, segment| segment.search(text)).map(drop)
    }
}

impl Segment<'_> {
    fn is_literal(self) -> bool {
        literal_prefix(self.source).len() == self.source.len()
    }

    fn steps_per_byte(self) -> usize {
        if self.is_literal() { self.length.min(1) } else { self.source.len() }
    }

    /// The text behind the first match.
    fn search(self, text: &[u8]) -> Option<&[u8]> {
        let last_start = text.len().checked_sub(self.length)?;
        if self.is_literal() {
            return text.get(memmem::find(text, self.source)? + self.length..);
        }
        (0..=last_start).find_map(|start| strip_segment(self.source, text.get(start..)?))
    }
}

/// The part of a pattern before its first special character.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\')).next().unwrap_or_default()
}

/// There is one more segment than there are stars.
fn segments(pattern: &[u8]) -> impl Iterator<Item = Segment<'_>> {
    let mut rest = Some(pattern);
    std::iter::from_fn(move || {
        let pattern = rest?;
        let mut end = 0;
        let mut length = 0;
        while pattern.get(end).is_some_and(|byte| *byte != b'*') {
            (_, end) = match_element(pattern, end, 0);
            length += 1;
        }
        rest = pattern.get(end + 1..);
        Some(Segment { source: pattern.get(..end)?, length })
    })
}

/// The rest of a text that begins with a match of the segment.
fn strip_segment<'a>(segment: &[u8], mut text: &'a [u8]) -> Option<&'a [u8]> {
    let mut at = 0;
    while at < segment.len() {
        let (byte, rest) = text.split_first()?;
        let (is_match, next) = match_element(segment, at, *byte);
        text = is_match.then_some(rest)?;
        at = next;
    }
    Some(text)
}

/// Whether a byte matches the element at `at`, and the position of the next element.
fn match_element(pattern: &[u8], at: usize, byte: u8) -> (bool, usize) {
    match (pattern.get(at), pattern.get(at + 1)) {
        (Some(b'?'), _) => (true, at + 1),
        (Some(b'['), _) => match_class(pattern, at + 1, byte),
        (Some(b'\\'), Some(escaped)) => (*escaped == byte, at + 2),
        (other, _) => (other == Some(&byte), at + 1),
    }
}

fn match_class(pattern: &[u8], begin: usize, byte: u8) -> (bool, usize) {
    let negated = pattern.get(begin) == Some(&b'^');
    let mut at = begin + usize::from(negated);
    let mut found = false;
    loop {
        match (pattern.get(at), pattern.get(at + 1), pattern.get(at + 2)) {
            // An unclosed class ends at the end of the pattern.
            (None, ..) => break,
            (Some(b']'), ..) => {
                at += 1;
                break;
            }
            (Some(b'\\'), Some(escaped), _) => {
                found |= *escaped == byte;
                at += 2;
            }
            (Some(first), Some(b'-'), Some(last)) => {
                let low = first.min(last);
                let high = first.max(last);
                found |= (*low..=*high).contains(&byte);
                at += 3;
            }
            (Some(other), ..) => {
                found |= *other == byte;
                at += 1;
            }
        }
    }
    (found != negated, at)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        Pattern::parse(Bytes::copy_from_slice(pattern)).unwrap().compare(text).is_some()
    }

    /// The algorithm of Redis.
    fn backtrack(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|start| backtrack(rest, &text[start..])),
            ([], _) | (_, []) => pattern.is_empty() && text.is_empty(),
            (_, [byte, rest @ ..]) => {
                let (is_match, next) = match_element(pattern, 0, *byte);
                is_match && backtrack(&pattern[next..], rest)
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn the_result_is_that_of_backtracking(
            pattern in r"(\*|\*|[ab?]|[ab]|[\[\]\\^-]|\[a\*\]){0,7}",
            text in r"(a|b|[ab*\]\\]){0,6}",
        ) {
            let expected = backtrack(pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected);
        }
    }

    #[test]
    fn long_patterns_are_linear_or_rejected() {
        let parse = |form: &str, length| Pattern::parse(form.replace('Z', &"Z".repeat(length)).into());
        for form in ["*[Z]", "*Z?", "*Z*", "?Z*a*"] {
            assert!(parse(form, 4000).unwrap().steps(4000) < 10_000, "{form}");
        }
        assert!(parse("*[Z]*", 4000).is_err() && parse("*[Z]", 1_000_000).is_err());
    }

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("h?llo", "hello", true),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hbllo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("*:1*:2", "u:1:1:2", true),
            ("*a*b*c", "xaybzc", true),
            ("*a*b*c", "xaybz", false),
            ("[abc", "b", true),
            ("a\\", "a\\", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn patterns_with_many_stars_are_fast() {
        assert!(!matches("a*".repeat(50).as_bytes(), &[b'a'; 49]));
        assert!(matches(&[b'*'; 1000], &[b'a'; 10_000]));
    }
}
