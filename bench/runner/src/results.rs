//! The samples of a run, and their statistics.

use crate::row::{Row, System};

pub struct RowResult {
    pub row: Row,
    pub series: Vec<Series>,
}

/// The rounds of one system.
pub struct Series {
    pub system: System,
    /// A sample for each round, or the first error.
    pub outcome: Result<Vec<Sample>, String>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// Operations per second, or the milliseconds of a failover.
    pub value: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// None for an existing cluster.
    pub cost: Option<Cost>,
}

/// What all servers of a system used together.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// For each operation.
    pub cpu_us: f64,
    /// Resident at the end of the round.
    pub memory_mib: f64,
    /// What other programs used meanwhile.
    pub other_cores: f64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Spread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

impl RowResult {
    /// Trilith divided by another system. Ratios are taken within a round, because the speed of a machine
    /// changes over time.
    pub fn ratio(&self, other: &Series) -> Option<Spread> {
        if other.system == System::Trilith {
            return None;
        }
        let trilith = self.series.iter().find(|series| series.system == System::Trilith)?;
        Spread::of(trilith.samples().zip(other.samples()).map(|(ours, theirs)| ours.value / theirs.value))
    }
}

impl Series {
    pub fn new(system: System) -> Self {
        Self { system, outcome: Ok(Vec::new()) }
    }

    pub fn samples(&self) -> impl Iterator<Item = &Sample> {
        self.outcome.iter().flatten()
    }

    pub fn costs(&self) -> impl Iterator<Item = Cost> {
        self.samples().filter_map(|sample| sample.cost)
    }

    pub fn value(&self) -> Option<Spread> {
        Spread::of(self.samples().map(|sample| sample.value))
    }
}

impl Spread {
    /// None without values.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        let median = values[last / 2].midpoint(values[last.div_ceil(2)]);
        Some(Self { min: values[0], median, max: values[last] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ROWS;

    #[test]
    fn ratios_are_taken_within_a_round() {
        let series = |system, values: [f64; 4]| {
            let samples = values.map(|value| Sample { value, ..Sample::default() });
            Series { system, outcome: Ok(samples.to_vec()) }
        };
        let result =
            RowResult { row: ROWS[0], series: vec![series(System::Trilith, [10.0, 20.0, 30.0, 80.0])] };
        let etcd = series(System::Etcd, [20.0, 5.0, 30.0, 40.0]);
        assert_eq!(result.ratio(&etcd), Some(Spread { min: 0.5, median: 1.5, max: 4.0 }));
    }
}
