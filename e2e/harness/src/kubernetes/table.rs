//! The results of the scenarios as a Markdown table.

use std::fmt;
use std::time::Duration;

/// The result of one scenario.
#[derive(Debug, Clone)]
pub struct ScenarioResult {
    /// Its number and name.
    pub scenario: String,
    pub duration: Duration,
    pub outcome: Outcome,
    pub measurements: Vec<(String, String)>,
}

/// The outcome of a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The scenario passed.
    Passed,
    /// The scenario failed, with the reason.
    Failed(String),
    /// The scenario was skipped, with the reason.
    Skipped(&'static str),
}

/// The results of all scenarios.
#[derive(Debug, Clone, Default)]
pub struct ResultTable {
    /// In the order of execution.
    pub rows: Vec<ScenarioResult>,
}

impl ResultTable {
    /// The number of scenarios with each outcome, in the format of `cargo test`.
    pub fn counts(&self) -> String {
        let count = |word| self.rows.iter().filter(|row| row.outcome.word() == word).count();
        format!("{} passed; {} failed; {} ignored", count("passed"), count("FAILED"), count("skipped"))
    }

    /// Whether at least one scenario ran and none failed.
    pub fn all_passed(&self) -> bool {
        let failed = self.rows.iter().any(|row| matches!(row.outcome, Outcome::Failed(_)));
        !failed && self.rows.iter().any(|row| row.outcome == Outcome::Passed)
    }
}

impl Outcome {
    fn word(&self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed(_) => "FAILED",
            Self::Skipped(_) => "skipped",
        }
    }
}

impl fmt::Display for ResultTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = "scenario";
        let width = self.rows.iter().map(|row| row.scenario.len()).max().unwrap_or_default().max(head.len());
        writeln!(f, "| {head:width$} | seconds | result   | measurements |")?;
        writeln!(f, "|{:-<width$}--|--------:|----------|--------------|", "")?;
        for row in &self.rows {
            let measurements: Vec<String> =
                row.measurements.iter().map(|(name, value)| format!("{name} {value}")).collect();
            let seconds = row.duration.as_secs_f64();
            let word = row.outcome.word();
            writeln!(
                f,
                "| {:width$} | {seconds:7.1} | {word:8} | {} |",
                row.scenario,
                measurements.join(", ")
            )?;
        }
        for row in self.rows.iter().filter(|row| row.outcome != Outcome::Passed) {
            writeln!(f, "\n{} {}", row.scenario.trim_start(), row.outcome)?;
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())?;
        match self {
            Self::Passed => Ok(()),
            Self::Failed(why) => write!(f, ": {why}"),
            Self::Skipped(why) => write!(f, ": {why}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(outcome: Outcome) -> ScenarioResult {
        ScenarioResult {
            scenario: " 1 create".to_owned(),
            duration: Duration::from_secs(2),
            outcome,
            measurements: Vec::new(),
        }
    }

    #[test]
    fn a_run_without_a_passed_scenario_fails() {
        let of = |outcomes: &[Outcome]| ResultTable { rows: outcomes.iter().cloned().map(row).collect() };
        let failed = Outcome::Failed("it rained".to_owned());
        assert!(of(&[Outcome::Passed, Outcome::Skipped("no machines")]).all_passed());
        assert!(!of(&[Outcome::Skipped("no machines")]).all_passed());
        assert!(!of(&[Outcome::Passed, failed.clone()]).all_passed());
        assert!(of(&[failed]).to_string().contains("it rained"));
    }
}
