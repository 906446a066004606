//! The raw result of one load on one system in one round. It is one line of the CSV file.

use std::fmt;

use thiserror::Error;

use crate::load::latency::LatencySummary;

/// Above this CPU usage of unrelated processes, a result is not reliable.
pub const MAX_OTHER_CPU_PERCENT: f64 = 10.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationMix {
    /// Only puts.
    Puts,
    /// Only gets.
    Gets,
    /// 95 % gets and 5 % puts.
    Mix,
}

impl OperationMix {
    /// All mixes, in the order of the page.
    pub const ALL: [Self; 3] = [Self::Puts, Self::Gets, Self::Mix];

    pub fn read_share(self) -> f64 {
        match self {
            Self::Puts => 0.0,
            Self::Gets => 1.0,
            Self::Mix => 0.95,
        }
    }
}

impl fmt::Display for OperationMix {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Puts => "puts",
            Self::Gets => "gets",
            Self::Mix => "mix",
        })
    }
}

/// The parameters of a load. Systems are compared in the same scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scenario {
    pub mix: OperationMix,
    /// Bytes of a value.
    pub value_size: usize,
    /// Clients, each with one operation in flight.
    pub clients: usize,
}

/// The result of one load on one system in one round.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    /// The round, from 1.
    pub round: usize,
    /// The name of the system on the page, without commas.
    pub system: String,
    pub scenario: Scenario,
    /// Operations per second.
    pub per_second: f64,
    /// Latencies as measured.
    pub latency: Percentiles,
    /// Latencies corrected for coordinated omission.
    pub corrected: Percentiles,
    /// CPU time of all servers per operation, in microseconds.
    pub cpu_us: f64,
    /// Resident memory of all servers at the end of the load, in MiB.
    pub resident_mib: f64,
    /// Bytes written to disk on all nodes, per byte of the keys and values put.
    pub written_per_byte: Option<f64>,
    /// Log syncs on all nodes per put.
    pub syncs_per_put: Option<f64>,
    /// CPU usage of unrelated processes, in percent of all cores.
    pub other_cpu_percent: f64,
    /// Operations that failed.
    pub failed: u64,
}

/// Latencies in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Percentiles {
    /// The median.
    pub p50: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p999: u64,
}

impl From<LatencySummary> for Percentiles {
    fn from(summary: LatencySummary) -> Self {
        Self { p50: summary.p50_us, p99: summary.p99_us, p999: summary.p999_us }
    }
}

/// A line of the raw results is invalid.
#[derive(Debug, Error)]
#[error("line {line} of the raw results is invalid: start over without --add")]
pub struct InvalidLine {
    /// The number of the line, from 1.
    pub line: usize,
}

const HEADER: &str = "round,system,asked,value_bytes,clients,per_second,p50_us,p99_us,p999_us,\
                    corrected_p50_us,corrected_p99_us,corrected_p999_us,server_cpu_us_per_operation,\
                    resident_mib,disk_bytes_per_byte_put,log_syncs_per_put,others_cpu_percent,failed";

/// Formats records as CSV.
pub fn to_csv(records: &[Record]) -> String {
    let lines = records.iter().map(|record| record.fields().join(","));
    std::iter::once(HEADER.to_owned()).chain(lines).fold(String::new(), |text, line| text + &line + "\n")
}

/// Parses the output of [`to_csv`].
pub fn from_csv(text: &str) -> Result<Vec<Record>, InvalidLine> {
    if text.lines().next() != Some(HEADER) {
        return Err(InvalidLine { line: 1 });
    }
    let lines = text.lines().enumerate().skip(1);
    lines.map(|(number, line)| Record::parse(line).ok_or(InvalidLine { line: number + 1 })).collect()
}

impl Record {
    /// Whether unrelated processes or other virtual machines used too much CPU time during the load.
    pub fn is_disturbed(&self) -> bool {
        self.other_cpu_percent > MAX_OTHER_CPU_PERCENT
    }

    fn fields(&self) -> Vec<String> {
        let Scenario { mix, value_size, clients } = self.scenario;
        let optional = |value: Option<f64>| value.map(|value| format!("{value:.3}")).unwrap_or_default();
        let mut fields = vec![
            self.round.to_string(),
            self.system.clone(),
            mix.to_string(),
            value_size.to_string(),
            clients.to_string(),
            format!("{:.1}", self.per_second),
        ];
        for Percentiles { p50, p99, p999 } in [self.latency, self.corrected] {
            fields.extend([p50, p99, p999].map(|value| value.to_string()));
        }
        fields.extend([
            format!("{:.1}", self.cpu_us),
            format!("{:.1}", self.resident_mib),
            optional(self.written_per_byte),
            optional(self.syncs_per_put),
            format!("{:.1}", self.other_cpu_percent),
            self.failed.to_string(),
        ]);
        fields
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(',');
        let mut next = || fields.next();
        let round = next()?.parse().ok()?;
        let system = next()?.to_owned();
        let mix = next()?;
        let scenario = Scenario {
            mix: OperationMix::ALL.into_iter().find(|known| known.to_string() == mix)?,
            value_size: next()?.parse().ok()?,
            clients: next()?.parse().ok()?,
        };
        let per_second = next()?.parse().ok()?;
        let mut percentiles = || {
            let mut one = || next()?.parse().ok();
            Some(Percentiles { p50: one()?, p99: one()?, p999: one()? })
        };
        let (latency, corrected) = (percentiles()?, percentiles()?);
        let (cpu_us, resident_mib) = (next()?.parse().ok()?, next()?.parse().ok()?);
        // An empty field means that the value is unknown.
        let mut optional = || next().map(|field| field.parse().ok());
        let (written_per_byte, syncs_per_put) = (optional()?, optional()?);
        let (others_percent, failed) = (next()?.parse().ok()?, next()?.parse().ok()?);
        Some(Self {
            round,
            system,
            scenario,
            per_second,
            latency,
            corrected,
            cpu_us,
            resident_mib,
            written_per_byte,
            syncs_per_put,
            other_cpu_percent: others_percent,
            failed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_round_trips() {
        let record = Record {
            round: 2,
            system: "Trilith (stream)".to_owned(),
            scenario: Scenario { mix: OperationMix::Mix, value_size: 1_024, clients: 64 },
            per_second: 1_234.5,
            latency: Percentiles { p50: 1, p99: 2, p999: 3 },
            corrected: Percentiles { p50: 4, p99: 5, p999: 6 },
            cpu_us: 80.5,
            resident_mib: 300.0,
            written_per_byte: Some(3.25),
            syncs_per_put: None,
            other_cpu_percent: 1.5,
            failed: 0,
        };
        let other = Record { system: "etcd".to_owned(), written_per_byte: None, ..record.clone() };
        let records = [record, other];
        assert_eq!(from_csv(&to_csv(&records)).unwrap(), records);
    }

    #[test]
    fn the_error_of_a_truncated_line_has_its_number() {
        let text = format!("{HEADER}\n1,etcd,puts,64\n");
        assert!(from_csv(&text).unwrap_err().to_string().contains("line 2"));
        assert!(from_csv("").is_err());
    }
}
