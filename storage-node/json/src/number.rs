//! Exact comparison of JSON numbers with any number of digits. Nothing is rounded, so every node
//! gets the same result.

use std::borrow::Cow;
use std::cmp::Ordering;

/// A number in normalized form: 0.digits × 10^exponent, without leading or trailing zeros in the
/// digits. Zero has no digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NormalizedNumber<'a> {
    negative: bool,
    whole: Cow<'a, str>,
    fraction: Cow<'a, str>,
    exponent: i64,
}

/// Compares two JSON numbers.
pub(crate) fn compare(left: &str, right: &str) -> Ordering {
    NormalizedNumber::of(left).compare(&NormalizedNumber::of(right))
}

impl<'a> NormalizedNumber<'a> {
    pub(crate) fn of(text: &'a str) -> Self {
        let (negative, text) = match text.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let whole = whole.trim_start_matches('0');
        let mut fraction = fraction.trim_end_matches('0');
        let mut exponent = parse_exponent(power).saturating_add(whole.len() as i64);
        let mut whole = whole;
        if whole.is_empty() {
            let significant = fraction.trim_start_matches('0');
            exponent = exponent.saturating_sub((fraction.len() - significant.len()) as i64);
            fraction = significant;
        }
        if fraction.is_empty() {
            whole = whole.trim_end_matches('0');
        }
        Self { negative, whole: whole.into(), fraction: fraction.into(), exponent }
    }

    pub(crate) fn into_owned(self) -> NormalizedNumber<'static> {
        let Self { negative, whole, fraction, exponent } = self;
        NormalizedNumber {
            negative,
            whole: whole.into_owned().into(),
            fraction: fraction.into_owned().into(),
            exponent,
        }
    }

    /// Reads no more digits than the shorter number has.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        match (self.sign(), other.sign()) {
            (-1, -1) => other.compare_size(self),
            (1, 1) => self.compare_size(other),
            (sign, other) => sign.cmp(&other),
        }
    }

    fn sign(&self) -> i8 {
        match (self.whole.is_empty() && self.fraction.is_empty(), self.negative) {
            (true, _) => 0,
            (false, true) => -1,
            (false, false) => 1,
        }
    }

    fn compare_size(&self, other: &Self) -> Ordering {
        self.exponent.cmp(&other.exponent).then_with(|| self.digits().cmp(other.digits()))
    }

    fn digits(&self) -> impl Iterator<Item = u8> {
        self.whole.bytes().chain(self.fraction.bytes())
    }
}

/// Parses an exponent. It saturates at the range of 64 bits.
fn parse_exponent(text: &str) -> i64 {
    let limit = if text.starts_with('-') { i64::MIN } else { i64::MAX };
    text.strip_prefix('+').unwrap_or(text).parse().unwrap_or(limit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_are_compared_by_their_value() {
        let equal = [
            ("1", "1.0"),
            ("10", "1e1"),
            ("100e-2", "1"),
            ("0", "-0"),
            ("0.000", "0e9"),
            ("0.012", "1.2E-2"),
            ("-1.50", "-15e-1"),
            ("12300", "1.23e+4"),
        ];
        for (left, right) in equal {
            assert_eq!(compare(left, right), Ordering::Equal, "{left} {right}");
        }
        let rising = [
            "-1e999999999999999999999",
            "-1e400",
            "-2",
            "-1.5",
            "-1e-400",
            "0",
            "1e-400",
            "0.1",
            "0.11",
            "0.2",
            "1",
            "9007199254740992",
            "9007199254740993",
            "9007199254740993.1",
            "1e400",
            "1.1e400",
            "1e999999999999999999999",
        ];
        for pair in rising.windows(2) {
            assert_eq!(compare(pair[0], pair[1]), Ordering::Less, "{pair:?}");
            assert_eq!(compare(pair[1], pair[0]), Ordering::Greater, "{pair:?}");
        }
    }

    proptest! {
        #[test]
        fn it_agrees_with_integers_and_floats(left in any::<i64>(), right in any::<i64>(), power in -3_i32..3) {
            prop_assert_eq!(compare(&left.to_string(), &right.to_string()), left.cmp(&right));
            let left = left as i32;
            let right = right as i32;
            let scaled = compare(&format!("{left}e{power}"), &format!("{right}.0e{power}"));
            prop_assert_eq!(scaled, left.cmp(&right));
        }
    }
}
