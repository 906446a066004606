//! The raw results of all rounds, with their medians and ratios.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, ensure};
use bench::report::{Machine, Unit, median};
use serde::{Deserialize, Serialize};

use crate::commands::{system::System, write};

/// Above this CPU usage of unrelated processes, a result is not reliable.
pub const MAX_OTHER_CPU_PERCENT: f64 = 10.0;

/// One of the numbers that a load yields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    Throughput,
    P50,
    P99,
    CpuTime,
    Memory,
    WriteAmplification,
    SyncsPerPut,
    Outage,
}

impl Figure {
    pub fn title(self) -> &'static str {
        match self {
            Self::Throughput => "operations per second",
            Self::P50 => "p50 latency",
            Self::P99 => "p99 latency",
            Self::CpuTime => "CPU time of all nodes per operation",
            Self::Memory => "memory of all nodes",
            Self::WriteAmplification => "bytes that a node writes per byte put",
            Self::SyncsPerPut => "log syncs of a node per put",
            Self::Outage => "time without a successful put",
        }
    }

    pub fn show(self, value: f64) -> String {
        match self {
            Self::Throughput => Unit::PerSecond.show(value),
            Self::P50 | Self::P99 | Self::Outage => Unit::Milliseconds.show(value),
            Self::CpuTime => Unit::Microseconds.show(value),
            Self::Memory => format!("{value:.0} MiB"),
            Self::WriteAmplification | Self::SyncsPerPut => format!("{value:.2}"),
        }
    }
}

/// The result of one load on one system in one round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub section: String,
    pub load: String,
    pub system: System,
    pub round: usize,
    pub figures: BTreeMap<Figure, f64>,
    /// The operations that failed.
    pub failed: u64,
    /// CPU usage of unrelated processes and other virtual machines, in percent of all cores.
    pub other_cpu_percent: f64,
}

impl Record {
    pub fn is_disturbed(&self) -> bool {
        self.other_cpu_percent > MAX_OTHER_CPU_PERCENT
    }
}

#[derive(Debug)]
pub struct Results {
    pub machine: Machine,
    pub records: Vec<Record>,
}

/// The values of a figure, by round.
#[derive(Debug, Default)]
pub struct Rounds(pub BTreeMap<usize, f64>);

impl Rounds {
    pub fn median(&self) -> Option<f64> {
        median(&self.0.values().copied().collect::<Vec<_>>())
    }

    /// The median of the ratios within each round. The speed of the machine varies more between rounds than
    /// within one.
    pub fn ratio_to(&self, other: &Self) -> Option<f64> {
        let ratio =
            |(round, value): (&usize, &f64)| Some(value / other.0.get(round).filter(|other| **other > 0.0)?);
        median(&self.0.iter().filter_map(ratio).collect::<Vec<_>>())
    }
}

impl Results {
    pub fn new(machine: Machine) -> Self {
        Self { machine, records: Vec::new() }
    }

    /// Reads earlier results, which must be from this machine.
    pub fn read(folder: &Path, here: &Machine) -> anyhow::Result<Self> {
        let read = |name: &str| {
            let file = folder.join(name);
            fs::read_to_string(&file)
                .with_context(|| format!("cannot read {}: run without --add to start over", file.display()))
        };
        let machine: Machine = serde_json::from_str(&read("machine.json")?)?;
        let is_same = machine.processor == here.processor && machine.cores == here.cores;
        ensure!(is_same, "the existing results are from another machine: run without --add to start over");
        let records = read("results.jsonl")?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        Ok(Self { machine, records })
    }

    pub fn write(&self, folder: &Path) -> anyhow::Result<()> {
        write(&folder.join("machine.json"), &(serde_json::to_string_pretty(&self.machine)? + "\n"))?;
        let lines = self.records.iter().map(|record| Ok(serde_json::to_string(record)? + "\n"));
        write(&folder.join("results.jsonl"), &lines.collect::<anyhow::Result<String>>()?)
    }

    /// Adds a version unless it is already listed.
    pub fn add_version(&mut self, version: String) {
        if !self.machine.versions.contains(&version) {
            self.machine.versions.push(version);
        }
    }

    /// The values of a figure. Of several loads, the highest value of each round counts.
    pub fn rounds(&self, section: &str, loads: &[&str], system: System, figure: Figure) -> Rounds {
        let mut rounds = Rounds::default();
        for record in &self.records {
            if (record.section.as_str(), record.system) == (section, system)
                && loads.contains(&record.load.as_str())
                && let Some(&value) = record.figures.get(&figure)
            {
                rounds
                    .0
                    .entry(record.round)
                    .and_modify(|highest| *highest = value.max(*highest))
                    .or_insert(value);
            }
        }
        rounds
    }
}
