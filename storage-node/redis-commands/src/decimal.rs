//! Decimal numbers as Redis adds them: with 64 bits of precision, as an x86 `long double` has, and
//! printed with up to 17 decimal places.
//!
//! The arithmetic uses integers, so it gives the same digits on any machine.

use num_bigint::{BigInt, BigUint, Sign};

const PRECISION_BITS: u64 = 64;
/// Numbers are less than two to this power.
const MAX_EXPONENT: i64 = 16_384;
/// Numbers closer to zero than two to this power underflow.
const MIN_EXPONENT: i64 = -16_445;
const DECIMAL_PLACES: u32 = 17;
/// A longer text is not a number.
const MAX_TEXT_LEN: usize = 5 * 1024 - 1;

/// A number: `mantissa` times two to the `exponent`, with at most 64 bits of mantissa.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decimal {
    /// A finite number.
    Finite {
        /// The digits, with the sign.
        mantissa: BigInt,
        /// The power of two by which the digits are multiplied.
        exponent: i64,
    },
    /// An infinity.
    Infinite,
}

impl Decimal {
    /// Parses a text that holds a number and nothing else.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > MAX_TEXT_LEN {
            return None;
        }
        let text = std::str::from_utf8(text).ok()?;
        let (negative, digits) = match text.as_bytes().first()? {
            b'-' => (true, text.get(1..)?),
            b'+' => (false, text.get(1..)?),
            _ => (false, text),
        };
        if digits.eq_ignore_ascii_case("inf") || digits.eq_ignore_ascii_case("infinity") {
            return Some(Self::Infinite);
        }
        if let Some(digits) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
            return hexadecimal(digits, negative);
        }
        let (mantissa, power) = match digits.find(['e', 'E']) {
            Some(at) => (digits.get(..at)?, digits.get(at + 1..)?.parse::<i64>().ok()?),
            None => (digits, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all: String = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let number = BigUint::parse_bytes(all.as_bytes(), 10)?;
        if number.bits() == 0 {
            return Some(Self::Finite { mantissa: BigInt::ZERO, exponent: 0 });
        }
        let power = power.checked_sub(i64::try_from(fraction.len()).ok()?)?;
        // With such powers, no digits can bring the number back into range.
        if !(-6_000..=6_000).contains(&power) {
            return None;
        }
        let ten = BigUint::from(10_u8).pow(u32::try_from(power.unsigned_abs()).ok()?);
        let (mantissa, exponent) = if power >= 0 {
            (number * ten, 0)
        } else {
            // Enough bits for correct rounding. The remaining ones only decide ties.
            let shift = ten.bits() + PRECISION_BITS + 2;
            let shifted = number << shift;
            let quotient = &shifted / &ten;
            let sticky = u8::from(&quotient * &ten != shifted);
            ((quotient << 1_u8) | BigUint::from(sticky), -i64::try_from(shift).ok()? - 1)
        };
        let sign = if negative { Sign::Minus } else { Sign::Plus };
        match rounded(BigInt::from_biguint(sign, mantissa), exponent) {
            // A text that overflows is not a number.
            Some(Self::Infinite) | None => None,
            finite => finite,
        }
    }

    /// The sum; `None` if it is not finite.
    pub(crate) fn add(&self, other: &Self) -> Option<Self> {
        let (Self::Finite { mantissa: a, exponent: p }, Self::Finite { mantissa: b, exponent: q }) =
            (self, other)
        else {
            return None;
        };
        let least = *p.min(q);
        let aligned = |mantissa: &BigInt, exponent: i64| mantissa << (exponent - least).unsigned_abs();
        match rounded(aligned(a, *p) + aligned(b, *q), least) {
            Some(Self::Infinite) => None,
            None => Some(Self::Finite { mantissa: BigInt::ZERO, exponent: 0 }),
            sum => sum,
        }
    }

    /// The number in decimal notation.
    pub(crate) fn show(&self) -> String {
        let Self::Finite { mantissa, exponent } = self else { return "inf".to_owned() };
        let scaled = mantissa.magnitude() * BigUint::from(10_u8).pow(DECIMAL_PLACES);
        let units = if *exponent >= 0 {
            scaled << exponent.unsigned_abs()
        } else {
            half_even(&scaled, exponent.unsigned_abs())
        };
        let digits = format!("{:0>width$}", units.to_string(), width = DECIMAL_PLACES as usize + 1);
        let (whole, fraction) = digits.split_at(digits.len() - DECIMAL_PLACES as usize);
        let fraction = fraction.trim_end_matches('0');
        let shown = if fraction.is_empty() { whole.to_owned() } else { format!("{whole}.{fraction}") };
        let negative = mantissa.sign() == Sign::Minus && shown != "0";
        if negative { format!("-{shown}") } else { shown }
    }
}

/// Parses hexadecimal digits, with a power of two after a `p`.
fn hexadecimal(digits: &str, negative: bool) -> Option<Decimal> {
    let (mantissa, power) = match digits.find(['p', 'P']) {
        Some(at) => (digits.get(..at)?, digits.get(at + 1..)?.parse::<i64>().ok()?),
        None => (digits, 0),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_hexdigit()) || power.unsigned_abs() > 20_000 {
        return None;
    }
    let number = BigUint::parse_bytes(all.as_bytes(), 16)?;
    let sign = if negative { Sign::Minus } else { Sign::Plus };
    let exponent = power - 4 * i64::try_from(fraction.len()).ok()?;
    match rounded(BigInt::from_biguint(sign, number), exponent) {
        Some(Decimal::Infinite) | None => None,
        finite => finite,
    }
}

/// Rounds to 64 bits. `None`: the number underflows.
fn rounded(mantissa: BigInt, exponent: i64) -> Option<Decimal> {
    let bits = mantissa.bits();
    let (mantissa, exponent) = if bits > PRECISION_BITS {
        let over = bits - PRECISION_BITS;
        let kept = BigInt::from_biguint(mantissa.sign(), half_even(mantissa.magnitude(), over));
        (kept, exponent + i64::try_from(over).ok()?)
    } else {
        (mantissa, exponent)
    };
    let top = exponent + i64::try_from(mantissa.bits()).ok()?;
    if mantissa.sign() == Sign::NoSign {
        return Some(Decimal::Finite { mantissa, exponent: 0 });
    }
    if top > MAX_EXPONENT {
        return Some(Decimal::Infinite);
    }
    (top >= MIN_EXPONENT).then_some(Decimal::Finite { mantissa, exponent })
}

/// Drops the last bits of a number. It rounds to the nearest value, and ties to even.
fn half_even(number: &BigUint, bits: u64) -> BigUint {
    if bits == 0 {
        return number.clone();
    }
    let kept = number >> bits;
    let half_set = number.bit(bits - 1);
    let more = number.trailing_zeros().is_some_and(|zeros| zeros < bits - 1);
    if half_set && (more || kept.bit(0)) { kept + 1_u8 } else { kept }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(one: &str, other: &str) -> String {
        Decimal::parse(one.as_bytes())
            .unwrap()
            .add(&Decimal::parse(other.as_bytes()).unwrap())
            .unwrap()
            .show()
    }

    #[test]
    fn sums_are_those_of_a_long_double() {
        // The results of Redis 7.
        assert_eq!(sum("10.50", "0.1"), "10.6");
        assert_eq!(sum("10.6", "-5"), "5.6");
        assert_eq!(sum("5.0e3", "2.0e2"), "5200");
        assert_eq!(sum("3", "1.1"), "4.1");
        assert_eq!(sum("0", "1e-17"), "0.00000000000000001");
        assert_eq!(sum("0", "1e-18"), "0");
        assert_eq!(sum("-0.1", "0.1"), "0");
        assert_eq!(sum("18446744073709551615", "1"), "18446744073709551616");
        assert_eq!(sum("18446744073709551616", "1"), "18446744073709551616");
        assert_eq!(sum("1e20", "1"), "100000000000000000000");
        assert_eq!(sum("-1.5", "0"), "-1.5");
        assert_eq!(sum("0x10", "+1.5"), "17.5");
        assert_eq!(sum("-0X1.8p1", "0"), "-3");
    }

    #[test]
    fn invalid_numbers_are_rejected() {
        for bad in ["", " 1", "1 ", "abc", "1.2.3", "--1", "1e", "e5", ".", "nan", "1e5000", "1_0"] {
            assert_eq!(Decimal::parse(bad.as_bytes()), None, "{bad:?}");
        }
        for good in ["1", "-1", "+1", ".5", "5.", "1e3", "1E-3", "0"] {
            assert!(Decimal::parse(good.as_bytes()).is_some(), "{good:?}");
        }
        assert_eq!(Decimal::parse(b"-inf"), Some(Decimal::Infinite));
    }

    #[test]
    fn extreme_exponents_are_rejected() {
        for power in [i64::MIN, i64::MIN + 1, -20_001, 20_001, i64::MAX] {
            for begin in ["0x1p", "0x.0001p", "1e", "0.0001e", "0e", "-1e"] {
                let text = format!("{begin}{power}");
                assert_eq!(
                    Decimal::parse(text.as_bytes()).filter(|number| number.show() != "0"),
                    None,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn a_sum_that_overflows_is_none() {
        let large = Decimal::parse(b"1e4932").unwrap();
        let mut sum = large.clone();
        for _ in 0..20 {
            match sum.add(&large) {
                Some(more) => sum = more,
                None => return,
            }
        }
        panic!("{}", sum.show().len());
    }
}
