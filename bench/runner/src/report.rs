//! Writes the results as Markdown, with a chart.

mod chart;
mod environment;
pub mod text;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::options::Options;
use crate::results::{RowResult, Series, Spread};
use crate::row::{Concurrency, Row, Setup, System};
use text::{integer, number, table};

/// A measurement is disturbed if other programs used more than this part of the machine.
const MAX_OTHER_CPU_PERCENT: f64 = 10.0;

const INTRODUCTION: &str = "\
`make bench` generates this page. [The method](README.md) has the settings of each system.
Figures are medians, with the lowest and the highest round in parentheses. A ratio is Trilith
divided by the system of its line.";

const THROUGHPUT_LEGEND: &str = "\
**Bold** ratios are those in which Trilith is slower. CPU is the time of all servers for one
operation. Memory is the resident size of all servers.";

const FAILOVER_LEGEND: &str =
    "The gap lasts from the kill of the leader until a write succeeds. Lower is better.";

pub struct Report {
    environment: String,
    pub results: Vec<RowResult>,
}

impl Report {
    pub fn new(options: &Options, versions: &[String]) -> anyhow::Result<Self> {
        Ok(Self { environment: environment::describe(options, versions)?, results: Vec::new() })
    }

    /// Returns the path of the Markdown file.
    pub fn write(&self, folder: &Path) -> anyhow::Result<PathBuf> {
        let write = |name: &str, text: String| {
            let path = folder.join(name);
            fs::write(&path, text + "\n").with_context(|| format!("cannot write {}", path.display()))?;
            anyhow::Ok(path)
        };
        let mut blocks = vec![format!("# Benchmark results\n\n{INTRODUCTION}"), self.environment.clone()];
        if let Some(chart) = chart::draw(&self.results) {
            write("results.svg", chart)?;
            blocks.push("![Operations per second of Trilith and other systems](results.svg)".to_owned());
        }
        blocks.push(self.summary());
        blocks.push(format!("## Loads\n\n{}", loads(self.results.iter().map(|result| &result.row))));
        write("results.md", blocks.join("\n\n"))
    }

    /// The failures, the warnings and the tables.
    pub fn summary(&self) -> String {
        let mut throughput = Vec::new();
        let mut failover = Vec::new();
        for (result, series) in self.series() {
            match result.row.setup {
                Setup::Failover => failover.push(comparison(result, series, |ratio| ratio > 1.0)),
                _ => throughput
                    .push([comparison(result, series, |ratio| ratio < 1.0), details(series)].concat()),
            }
        }
        let mut blocks = self.failures();
        blocks.extend(self.disturbance());
        if !throughput.is_empty() {
            let figures = ["operations/s", "ratio", "p50 ms", "p99 ms", "CPU µs", "memory MiB"];
            let table = table(&["load", "system"], &figures, throughput);
            blocks.push(format!("## Throughput\n\n{THROUGHPUT_LEGEND}\n\n{table}"));
        }
        if !failover.is_empty() {
            let table = table(&["load", "system"], &["gap ms", "ratio"], failover);
            blocks.push(format!("## Failover\n\n{FAILOVER_LEGEND}\n\n{table}"));
        }
        blocks.join("\n\n")
    }

    pub fn failures(&self) -> Vec<String> {
        let failures = self.series().filter_map(|(result, series)| {
            let first_line = series.outcome.as_ref().err()?.lines().next().unwrap_or_default();
            Some(format!("**{} failed on {}:** {first_line}", result.row.name, series.system))
        });
        failures.collect()
    }

    pub fn has_failure_of(&self, system: System) -> bool {
        self.series().any(|(_, series)| series.system == system && series.outcome.is_err())
    }

    fn disturbance(&self) -> Option<String> {
        let max_cores = environment::cores() as f64 * MAX_OTHER_CPU_PERCENT / 100.0;
        let costs = || self.series().flat_map(|(_, series)| series.costs());
        let disturbed = costs().filter(|cost| cost.other_cores > max_cores).count();
        let all = costs().count();
        (disturbed > 0).then(|| {
            format!(
                "**Other programs used more than {MAX_OTHER_CPU_PERCENT} % of the machine \
                 in {disturbed} of {all} measurements.**"
            )
        })
    }

    fn series(&self) -> impl Iterator<Item = (&RowResult, &Series)> {
        self.results.iter().flat_map(|result| result.series.iter().map(move |series| (result, series)))
    }
}

/// The definitions of the loads, as a table.
pub fn loads<'a>(rows: impl IntoIterator<Item = &'a Row>) -> String {
    let lines = rows.into_iter().map(|row| {
        let clients = match row.concurrency {
            Concurrency { clients, pipeline: 1 } => clients.to_string(),
            Concurrency { clients, pipeline } => format!("{clients}, pipelines of {pipeline}"),
        };
        vec![
            row.name.to_owned(),
            row.workload.description.to_owned(),
            row.protocol.to_string(),
            row.setup.to_string(),
            integer(row.data.keys),
            if row.workload.has_values() { integer(row.data.value_bytes as u64) } else { String::new() },
            clients,
        ]
    });
    table(&["load", "workload", "protocol", "setup"], &["keys", "value bytes", "clients"], lines.collect())
}

fn comparison(result: &RowResult, series: &Series, is_loss: fn(f64) -> bool) -> Vec<String> {
    let value = match series.value() {
        Some(Spread { min, median, max }) => format!("{} ({}–{})", number(median), number(min), number(max)),
        None => "**failed**".to_owned(),
    };
    let ratio = result.ratio(series).map(|Spread { min, median, max }| {
        let emphasis = if is_loss(median) { "**" } else { "" };
        format!("{emphasis}{median:.2}{emphasis} ({min:.2}–{max:.2})")
    });
    vec![result.row.name.to_owned(), series.system.to_string(), value, ratio.unwrap_or_default()]
}

fn details(series: &Series) -> Vec<String> {
    let spreads = [
        Spread::of(series.samples().map(|sample| sample.p50_ms)),
        Spread::of(series.samples().map(|sample| sample.p99_ms)),
        Spread::of(series.costs().map(|cost| cost.cpu_us)),
        Spread::of(series.costs().map(|cost| cost.memory_mib)),
    ];
    spreads.map(|spread| spread.map_or_default(|spread| number(spread.median))).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ROWS;

    #[test]
    fn a_failure_counts_only_for_its_system() {
        let failed = Series { system: System::Etcd, outcome: Err("no response".to_owned()) };
        let result = RowResult { row: ROWS[0], series: vec![Series::new(System::Trilith), failed] };
        let report = Report { environment: String::new(), results: vec![result] };
        assert!(report.has_failure_of(System::Etcd));
        assert!(!report.has_failure_of(System::Trilith));
    }
}
