//! Reports: metrics with medians and ratios, and the machine that they were measured on. They are
//! formatted as text, Markdown or JSON.

pub mod machine;
pub mod metric;
pub mod plot;
pub mod table;

use serde::{Deserialize, Serialize};

pub use machine::Machine;
pub use metric::{Goal, Metric, Unit};

/// The result of a comparison.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// The name of the baseline that Trilith is compared with.
    pub baseline: String,
    /// The machine and the programs.
    pub machine: Machine,
    pub metrics: Vec<Metric>,
    /// How the metrics were measured.
    pub notes: Vec<String>,
    /// The errors of measurements that failed.
    pub failures: Vec<String>,
}

impl Report {
    /// Formats the report for a terminal.
    pub fn text(&self) -> String {
        let mut lines = vec![self.machine.to_string(), String::new()];
        lines.extend(table::aligned(&self.cells()));
        lines.push(String::new());
        lines.extend(self.notes.iter().map(|note| format!("- {note}")));
        lines.extend(self.failures.iter().map(|failure| format!("NOT MEASURED: {failure}")));
        lines.join("\n") + "\n"
    }

    /// Formats the report as Markdown, for `docs/internals/benchmarks/`.
    pub fn markdown(&self) -> String {
        let mut lines = vec![format!("# Trilith compared with {}", self.baseline), String::new()];
        lines.extend(self.machine.to_string().lines().map(|line| format!("- {line}")));
        lines.push(String::new());
        lines.extend(table::markdown(&self.cells()));
        lines.push(String::new());
        lines.extend(self.notes.iter().map(|note| format!("- {note}")));
        lines.extend(self.failures.iter().map(|failure| format!("- **Not measured:** {failure}")));
        lines.join("\n") + "\n"
    }

    fn cells(&self) -> Vec<Vec<String>> {
        let baseline = &self.baseline;
        let latencies = format!("p50/p99 {baseline}");
        let header = ["measurement", "Trilith", baseline, "ratio", "p50/p99 Trilith", &latencies];
        let mut rows = vec![header.map(str::to_owned).to_vec()];
        rows.extend(self.metrics.iter().map(Metric::cells));
        if self.metrics.iter().any(|figure| figure.goal.is_some()) {
            let goals =
                std::iter::once("goal".to_owned()).chain(self.metrics.iter().map(Metric::goal_result));
            rows.iter_mut().zip(goals).for_each(|(row, goal)| row.insert(4, goal));
        }
        rows
    }
}

/// The median. `None` without values.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    if sorted.len() % 2 == 1 {
        return Some(upper);
    }
    let lower = *sorted.get((sorted.len() / 2).checked_sub(1)?)?;
    Some(f64::midpoint(lower, upper))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_count_is_the_mean_of_the_middle_two() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0]), Some(3.0));
        assert_eq!(median(&[9.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&[4.0, 1.0, 2.0, 9.0]), Some(3.0));
    }
}
