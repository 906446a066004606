//! A ratio from 0 to 1.

use std::fmt;
use std::str::FromStr;

const MILLION: u32 = 1_000_000;

/// A ratio from 0 to 1, stored in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ratio {
    millionths: u32,
}

/// An invalid ratio.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a ratio: write a number from 0 to 1, such as 0.01, with at most 6 decimal places")]
pub struct BadRatio(String);

impl Ratio {
    /// Creates a ratio from a percentage.
    #[cfg(test)]
    pub(crate) const fn percent(percent: u32) -> Self {
        Self { millionths: percent * (MILLION / 100) }
    }

    /// Whether an item with this random number is not sampled.
    pub(crate) fn misses(self, random: u64) -> bool {
        random % u64::from(MILLION) >= u64::from(self.millionths)
    }
}

impl FromStr for Ratio {
    type Err = BadRatio;

    fn from_str(text: &str) -> Result<Self, BadRatio> {
        let bad = || BadRatio(text.to_owned());
        let number: f64 = text.trim().parse().map_err(|_| bad())?;
        let millionths = (number * f64::from(MILLION)).round();
        if !(0.0..=1.0).contains(&number) || (number > 0.0 && millionths < 1.0) {
            return Err(bad());
        }
        // The value is between 0 and 1,000,000.
        Ok(Self { millionths: millionths as u32 })
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f64::from(self.millionths) / f64::from(MILLION)).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_between_0_and_1() {
        for text in ["0", "0.000001", "0.01", "0.5", "1"] {
            assert_eq!(text.parse::<Ratio>().unwrap().to_string(), text);
        }
        for text in ["", "-0.1", "1.1", "0.0000001", "NaN", "1%"] {
            assert!(text.parse::<Ratio>().is_err(), "{text}");
        }
    }

    #[test]
    fn sampling_follows_the_ratio() {
        let numbers = || (0..10_000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let hit = |ratio: Ratio| numbers().filter(|number| !ratio.misses(*number)).count();
        assert_eq!(hit(Ratio::percent(0)), 0);
        assert_eq!(hit(Ratio::percent(100)), 10_000);
        assert!((4_500..5_500).contains(&hit(Ratio::percent(50))));
    }
}
