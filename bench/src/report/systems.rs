//! A comparison of several systems under the same loads: the raw results, and the page that is
//! generated from them.
//!
//! [`record`] and [`outage`] define the raw results. [`page`] generates the page with its tables,
//! [`summary`] the sentences at its top, and [`plot`] the bar charts.

pub mod outage;
pub mod page;
pub mod plot;
pub mod record;
pub mod summary;

use std::collections::BTreeSet;

pub use outage::Outage;
pub use record::{OperationMix, Record, Scenario};

use super::{Machine, median};

/// The results of all rounds.
#[derive(Debug, Clone)]
pub struct Results {
    /// The machine and the programs.
    pub machine: Machine,
    /// The results of all loads, in the order of measurement.
    pub records: Vec<Record>,
    /// The results of killing processes.
    pub outages: Vec<Outage>,
    /// How each system was set up and measured.
    pub methodology: Vec<String>,
}

impl Results {
    /// Adds a version unless it is already listed.
    pub fn add_version(&mut self, version: String) {
        if !self.machine.versions.contains(&version) {
            self.machine.versions.push(version);
        }
    }

    /// The number of rounds with loads of this value size.
    pub fn rounds_of_loads(&self, value_size: usize) -> usize {
        let records = self.records.iter().filter(|record| record.scenario.value_size == value_size);
        records.map(|record| record.round).max().unwrap_or(0)
    }

    /// The number of rounds with outages.
    pub fn rounds_of_outages(&self) -> usize {
        self.outages.iter().map(|outage| outage.round).max().unwrap_or(0)
    }

    /// The systems, in the order of the first round.
    pub fn systems(&self) -> Vec<&str> {
        let mut systems: Vec<&str> = Vec::new();
        for record in &self.records {
            if !systems.contains(&record.system.as_str()) {
                systems.push(&record.system);
            }
        }
        systems
    }

    /// All scenarios, sorted.
    pub fn scenarios(&self) -> BTreeSet<Scenario> {
        self.records.iter().map(|record| record.scenario).collect()
    }

    /// A value from the records of a system in a scenario, by round.
    pub fn rounds(
        &self,
        system: &str,
        scenario: Scenario,
        select: impl Fn(&Record) -> Option<f64>,
    ) -> Vec<f64> {
        let records =
            self.records.iter().filter(|record| record.system == system && record.scenario == scenario);
        records.filter_map(select).collect()
    }

    /// The median of a value over the rounds of a system in a scenario.
    pub fn median(
        &self,
        system: &str,
        scenario: Scenario,
        select: impl Fn(&Record) -> Option<f64>,
    ) -> Option<f64> {
        median(&self.rounds(system, scenario, select))
    }

    /// The throughput of one system divided by that of another: the median of the ratios within
    /// each round. The speed of the machine varies more between rounds than within one.
    pub fn ratio(&self, system: &str, other: &str, scenario: Scenario) -> Option<f64> {
        let rates = |name: &str| {
            let records = self
                .records
                .iter()
                .filter(move |record| record.system == name && record.scenario == scenario);
            records.map(|record| (record.round, record.per_second)).collect::<Vec<_>>()
        };
        let other_rates = rates(other);
        let ratios: Vec<f64> = rates(system)
            .into_iter()
            .filter_map(|(round, rate)| {
                let (_, other_rate) = other_rates.iter().find(|(other_round, _)| *other_round == round)?;
                (*other_rate > 0.0).then(|| rate / other_rate)
            })
            .collect();
        median(&ratios)
    }

    /// The scenario that represents a mix of operations: values of about 1 KiB, and the median
    /// number of clients.
    pub fn typical_scenario(&self, mix: OperationMix) -> Option<Scenario> {
        let scenarios: Vec<Scenario> =
            self.scenarios().into_iter().filter(|scenario| scenario.mix == mix).collect();
        let value_size =
            scenarios.iter().map(|scenario| scenario.value_size).min_by_key(|size| size.abs_diff(1_024))?;
        let clients: Vec<usize> = scenarios
            .iter()
            .filter(|scenario| scenario.value_size == value_size)
            .map(|scenario| scenario.clients)
            .collect();
        Some(Scenario { mix, value_size, clients: *clients.get(clients.len() / 2)? })
    }
}

/// Formats a size in bytes or KiB.
pub fn size(bytes: usize) -> String {
    if bytes >= 1_024 && bytes.is_multiple_of(1_024) {
        format!("{} KiB", bytes / 1_024)
    } else {
        format!("{bytes} B")
    }
}

/// Formats a number of clients.
pub fn clients(number: usize) -> String {
    if number == 1 { "1 client".to_owned() } else { format!("{number} clients") }
}

#[cfg(test)]
pub mod tests {
    use super::{record::Percentiles, *};

    /// A record with a given rate. All other values are constant.
    pub fn record(round: usize, system: &str, scenario: Scenario, per_second: f64) -> Record {
        let latency = Percentiles { p50: 1_000, p99: 2_000, p999: 3_000 };
        Record {
            round,
            system: system.to_owned(),
            scenario,
            per_second,
            latency,
            corrected: latency,
            cpu_us: 100.0,
            resident_mib: 64.0,
            written_per_byte: Some(4.0),
            syncs_per_put: None,
            other_cpu_percent: 0.0,
            failed: 0,
        }
    }

    /// Two rounds. In the second one the machine is half as fast.
    pub fn results() -> Results {
        let scenario = Scenario { mix: OperationMix::Puts, value_size: 1_024, clients: 64 };
        let records =
            [(1, "Trilith", 6_000.0), (1, "etcd", 3_000.0), (2, "etcd", 1_500.0), (2, "Trilith", 3_000.0)]
                .map(|(round, system, rate)| record(round, system, scenario, rate));
        let machine = Machine::detect(&std::env::temp_dir());
        let outage = |system: &str, leader_killed_ms| Outage {
            round: 1,
            system: system.to_owned(),
            leader_killed_ms,
            all_killed_ms: 1_500.0,
        };
        Results {
            machine,
            records: records.to_vec(),
            outages: vec![outage(summary::TRILITH, Some(700.0)), outage("etcd", None)],
            methodology: vec!["etcd: default settings.".to_owned()],
        }
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        let results = results();
        let scenario = results.typical_scenario(OperationMix::Puts).unwrap();
        assert_eq!(results.ratio("Trilith", "etcd", scenario), Some(2.0));
        assert_eq!(results.ratio("Trilith", "Redis", scenario), None);
    }

    #[test]
    fn the_typical_scenario_has_the_median_number_of_clients() {
        let mut results = results();
        let one = results.records[0].clone();
        for (value_size, clients) in [(64, 64), (1_024, 1), (1_024, 512), (65_536, 64)] {
            let scenario = Scenario { value_size, clients, ..one.scenario };
            results.records.push(Record { scenario, ..one.clone() });
        }
        assert_eq!(results.typical_scenario(OperationMix::Puts), Some(one.scenario));
        assert_eq!(results.typical_scenario(OperationMix::Gets), None);
    }
}
