//! Recorded counts, and the comparison with new ones.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};

/// Unrelated changes affect what the compiler inlines. In the history of `counts.txt`, `redis-request`
/// rose by 2.8 % without a change of its code.
const TOLERANCE_PERCENT: f64 = 8.0;
const HEAD: &str =
    "# Instructions per operation, counted by `make counts` and written by `make counts ARGS=record`.\n";
const MADE_WITH: &str = "made with ";

/// The instruction counts of all hot paths.
#[derive(Debug, PartialEq, Eq)]
pub struct RecordedCounts {
    /// The tools. Counts of different tools are not comparable.
    pub made_with: String,
    /// Instructions per operation, by the name of the path.
    pub counts: BTreeMap<String, u64>,
}

/// The comparison of new counts with recorded ones.
#[derive(Debug)]
pub struct Comparison {
    /// The comparison as a table.
    pub text: String,
    /// Whether a count rose by more than the tolerance, or the record lists other paths.
    pub has_failed: bool,
}

impl RecordedCounts {
    /// Reads a file.
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut lines = text.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
        let made_with = lines.next().and_then(|line| line.strip_prefix(MADE_WITH));
        let made_with = made_with.with_context(|| format!("{} does not name its tools", file.display()))?;
        let mut counts = BTreeMap::new();
        for line in lines {
            let count =
                line.split_once(' ').and_then(|(name, count)| Some((name, count.trim().parse().ok()?)));
            let (name, count) =
                count.with_context(|| format!("{}: invalid line {line:?}", file.display()))?;
            ensure!(
                counts.insert(name.to_owned(), count).is_none(),
                "{}: duplicate path {name}",
                file.display()
            );
        }
        Ok(Self { made_with: made_with.to_owned(), counts })
    }

    /// Writes a file.
    pub fn write(&self, file: &Path) -> anyhow::Result<()> {
        let mut text = format!("{HEAD}{MADE_WITH}{}\n\n", self.made_with);
        for (name, count) in &self.counts {
            writeln!(text, "{name:<24} {count:>8}")?;
        }
        fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Compares these counts with recorded ones.
    pub fn beside(&self, before: &Self) -> Comparison {
        let mut text = format!("{:<24} {:>8} {:>8}\n", "instructions", "recorded", "now");
        let mut has_failed = false;
        for (name, now) in &self.counts {
            let Some(was) = before.counts.get(name) else {
                let _ = writeln!(text, "{name:<24} {:>8} {now:>8}   NEW", "");
                has_failed = true;
                continue;
            };
            let percent = (*now as f64 / *was as f64 - 1.0) * 100.0;
            let verdict = match percent {
                _ if percent > TOLERANCE_PERCENT => "MORE",
                _ if percent < -TOLERANCE_PERCENT => "fewer: record it",
                _ => "",
            };
            has_failed |= percent > TOLERANCE_PERCENT;
            text += format!("{name:<24} {was:>8} {now:>8} {percent:>+6.1} % {verdict}").trim_end();
            text.push('\n');
        }
        for removed in before.counts.keys().filter(|name| !self.counts.contains_key(*name)) {
            let _ = writeln!(text, "{removed:<24} is no longer counted");
            has_failed = true;
        }
        if has_failed {
            let _ = write!(
                text,
                "\nA count rose by more than {TOLERANCE_PERCENT} %, or the list of paths changed. Fix an \
                 unintended increase. Record an intended change in the same commit:\nmake counts ARGS=record\n"
            );
        }
        Comparison { text, has_failed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(counts: &[(&str, u64)]) -> RecordedCounts {
        let counts = counts.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        RecordedCounts { made_with: String::new(), counts }
    }

    #[test]
    fn only_a_rise_above_the_tolerance_fails() {
        let before = counts(&[("get", 1000), ("put", 1000)]);
        assert!(!counts(&[("get", 1079), ("put", 1000)]).beside(&before).has_failed);
        assert!(counts(&[("get", 1081), ("put", 500)]).beside(&before).has_failed);
    }

    #[test]
    fn a_large_fall_passes_and_asks_for_a_record() {
        let comparison = counts(&[("get", 500)]).beside(&counts(&[("get", 1000)]));
        assert!(!comparison.has_failed);
        assert!(comparison.text.contains("-50.0 % fewer: record it"), "{}", comparison.text);
    }

    #[test]
    fn the_record_must_list_the_counted_paths() {
        let one = counts(&[("get", 1000)]);
        let two = counts(&[("get", 1000), ("put", 1000)]);
        assert!(two.beside(&one).has_failed);
        assert!(one.beside(&two).has_failed);
    }
}
