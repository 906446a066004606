//! The command line of a run, and the rows and systems that it selects.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;

use crate::row::{Row, System};
use crate::table::ROWS;

/// Enough for the longest scan and the longest query.
const QUICK_MAX_KEYS: u64 = 3_000;

#[derive(Debug, PartialEq, clap::Parser)]
pub struct Options {
    /// Names from `trilith-bench list`. `ycsb-` selects all that begin so. Default: all.
    loads: Vec<String>,
    /// Run one short round with few keys. This shows only whether everything works.
    #[arg(long)]
    quick: bool,
    /// Measure only these systems, separated by commas.
    #[arg(long, value_delimiter = ',')]
    systems: Vec<System>,
    /// The number of rounds.
    #[arg(long, default_value = "5", default_value_if("quick", "true", "1"))]
    pub rounds: NonZeroUsize,
    /// The measured time of a system in each round.
    #[arg(long = "seconds", value_name = "SECONDS", value_parser = parse_seconds)]
    #[arg(default_value = "2", default_value_if("quick", "true", "0.4"))]
    pub duration: Duration,
    /// Replace the number of keys of each load.
    #[arg(long)]
    keys: Option<NonZeroU64>,
    /// Replace the size of the values.
    #[arg(long)]
    value_bytes: Option<NonZeroUsize>,
    /// Replace the number of clients.
    #[arg(long)]
    clients: Option<NonZeroUsize>,
    /// The folder with `trilith` and `trilith-node`. Default: that of this program.
    #[arg(long, value_name = "FOLDER")]
    pub programs: Option<PathBuf>,
    /// The same for a second build, which is measured as a further system.
    #[arg(long, value_name = "FOLDER", required_if_eq("systems", "baseline"))]
    pub baseline: Option<PathBuf>,
    /// The program of etcd. Default: the one that bench/etcd.sh builds.
    #[arg(long, value_name = "PATH")]
    pub etcd: Option<PathBuf>,
    /// Overwrite keys in the table `bench` of a running Trilith cluster, and start no servers. Give the
    /// addresses for the protocol of the loads, separated by commas.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', requires = "loads")]
    #[arg(conflicts_with_all = ["systems", "programs", "baseline"])]
    pub endpoints: Vec<String>,
    /// The folder for the report and the data of the servers. It must be on a real disk.
    #[arg(long, value_name = "FOLDER", env = "TRILITH_BENCH_FOLDER", default_value = ".trilith/bench")]
    pub folder: PathBuf,
}

impl Options {
    /// Whether all options have their defaults.
    pub fn is_full_run(&self) -> bool {
        *self == <Self as clap::Parser>::parse_from(["run"])
    }

    pub fn rows(&self) -> anyhow::Result<Vec<Row>> {
        for name in &self.loads {
            let exists = ROWS.iter().any(|row| selects(name, row));
            ensure!(exists, "there is no load {name:?}: `trilith-bench list` shows all");
        }
        let rows = ROWS
            .iter()
            .filter(|row| self.loads.is_empty() || self.loads.iter().any(|name| selects(name, row)))
            .filter(|row| !self.systems(row).is_empty());
        let rows: Vec<Row> = rows.map(|row| self.resize(*row)).collect();
        ensure!(!rows.is_empty(), "none of these loads runs on these systems");
        Ok(rows)
    }

    pub fn systems(&self, row: &Row) -> Vec<System> {
        let mut systems = vec![System::Trilith];
        if self.baseline.is_some() {
            systems.push(System::Baseline);
        }
        if self.endpoints.is_empty() {
            systems.extend(row.others);
        }
        systems.retain(|system| self.systems.is_empty() || self.systems.contains(system));
        systems
    }

    fn resize(&self, mut row: Row) -> Row {
        if self.quick {
            row.data.keys = row.data.keys.min(QUICK_MAX_KEYS);
        }
        row.data.keys = self.keys.map_or(row.data.keys, u64::from);
        row.data.value_bytes = self.value_bytes.map_or(row.data.value_bytes, usize::from);
        row.concurrency.clients = self.clients.map_or(row.concurrency.clients, usize::from);
        row
    }
}

fn selects(name: &str, row: &Row) -> bool {
    if name.ends_with('-') { row.name.starts_with(name) } else { row.name == name }
}

pub fn parse_seconds(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn options(line: &str) -> Options {
        Options::try_parse_from(line.split(' ')).unwrap()
    }

    #[test]
    fn only_a_run_without_options_is_full() {
        assert!(options("run").is_full_run());
        for line in ["run put", "run --quick", "run --rounds 1", "run --systems trilith", "run --baseline b"]
        {
            assert!(!options(line).is_full_run(), "{line}");
        }
    }

    #[test]
    fn loads_are_selected_by_name_or_prefix() {
        let names: Vec<_> = options("run put rest-").rows().unwrap().iter().map(|row| row.name).collect();
        assert_eq!(names, ["put", "rest-put", "rest-get"]);
        assert!(options("run put typo").rows().is_err());
    }
}
