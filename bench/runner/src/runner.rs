//! Runs the rows one after the other. Within a row, the systems take turns in each round.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::client::{Api, Target};
use crate::cluster::{Cluster, Programs};
use crate::load::{Load, Measurement};
use crate::options::Options;
use crate::report::Report;
use crate::results::{Cost, RowResult, Sample, Series};
use crate::row::{Row, Setup, System};
use crate::table::FLOOD;

/// A full run of an optimised build also writes its report here.
const COMMITTED_FOLDER: &str = "docs/internals/benchmarks";

/// A cluster that has the data of a row.
struct Fixture {
    cluster: Cluster,
    load: Load,
}

/// Fails at the end if any load has failed.
pub async fn run(options: &Options) -> anyhow::Result<()> {
    let rows = options.rows()?;
    let programs = Programs::find(options, &rows)?;
    fs::create_dir_all(&options.folder)
        .with_context(|| format!("cannot create {}", options.folder.display()))?;
    let mut report = Report::new(options, &programs.versions)?;
    for (row, number) in rows.iter().zip(1..) {
        eprintln!("{} ({number} of {})", row.name, rows.len());
        report.results.push(run_row(row, options, &programs).await);
        // An interrupted run keeps its finished rows.
        report.write(&options.folder)?;
    }
    println!("{}", report.summary());

    // A failure of another system does not make the figures of Trilith wrong. The page names it.
    let is_committed =
        options.is_full_run() && !cfg!(debug_assertions) && !report.has_failure_of(System::Trilith);
    let folder = if is_committed { Path::new(COMMITTED_FOLDER) } else { &options.folder };
    eprintln!("The report is in {}.", report.write(folder)?.display());
    ensure!(report.failures().is_empty(), "some loads failed");
    Ok(())
}

/// A system that fails leaves the row, and the others continue.
async fn run_row(row: &Row, options: &Options, programs: &Programs) -> RowResult {
    let mut series: Vec<Series> = options.systems(row).into_iter().map(Series::new).collect();
    let mut turns: Vec<(&mut Series, Option<Fixture>)> = series.iter_mut().map(|one| (one, None)).collect();
    for _ in 0..options.rounds.get() {
        for (Series { system, outcome }, kept) in &mut turns {
            let Ok(samples) = outcome else { continue };
            let turn = async {
                let fixture = match kept.take() {
                    Some(fixture) => fixture,
                    None => Fixture::start(*system, row, options, programs).await?,
                };
                let sample = fixture.measure(row.setup, options.duration).await?;
                // A cluster that has lost its leader is replaced.
                *kept = (row.setup != Setup::Failover).then_some(fixture);
                anyhow::Ok(sample)
            };
            match turn.await {
                Ok(sample) => samples.push(sample),
                Err(error) => {
                    eprintln!("{} failed on {system}: {error:#}", row.name);
                    *outcome = Err(format!("{error:#}"));
                }
            }
        }
        turns.rotate_left(1);
    }
    RowResult { row: *row, series }
}

impl Fixture {
    async fn start(
        system: System,
        row: &Row,
        options: &Options,
        programs: &Programs,
    ) -> anyhow::Result<Self> {
        let cluster = if options.endpoints.is_empty() {
            Cluster::start(system, row, programs, &options.folder)
                .await
                .context("cannot start the cluster")?
        } else {
            Cluster::existing(row, options.endpoints.clone())?
        };
        let load = Load::new(*row);
        load.fill(cluster.target(row.setup).await?).await.context("cannot write the initial data")?;
        cluster.wait_until_idle().await?;
        Ok(Self { cluster, load })
    }

    async fn measure(&self, setup: Setup, duration: Duration) -> anyhow::Result<Sample> {
        let target = self.cluster.target(setup).await?;
        let start = Instant::now();
        let before = self.cluster.usage()?;
        let load = match setup {
            Setup::Flood => self.run_beside_flood(&target, duration).await?,
            _ => self.load.run(&target, duration).await?,
        };
        let cost = before.zip(self.cluster.usage()?).map(|(before, after)| Cost {
            cpu_us: (after.cpu_seconds - before.cpu_seconds) * 1e6 / load.operations as f64,
            memory_mib: after.resident_bytes as f64 / f64::from(1 << 20),
            other_cores: (after.other_cpu_seconds - before.other_cpu_seconds) / start.elapsed().as_secs_f64(),
        });
        let value = if setup == Setup::Failover {
            let (followers, kill_leader) = self.cluster.prepare_failover().await?;
            self.load.recovery_time(&followers, kill_leader).await?.as_secs_f64() * 1e3
        } else {
            self.cluster.wait_until_idle().await?;
            load.per_second
        };
        Ok(Sample { value, p50_ms: load.p50_ms, p99_ms: load.p99_ms, cost })
    }

    async fn run_beside_flood(&self, target: &Target, duration: Duration) -> anyhow::Result<Measurement> {
        let flood = Load::new(FLOOD);
        let mut neighbour = self.cluster.target(FLOOD.setup).await?;
        neighbour.api = Api::Trilith { protocol: FLOOD.protocol, table: "default" };
        let (measurement, _) =
            tokio::try_join!(self.load.run(target, duration), flood.run(&neighbour, duration))?;
        Ok(measurement)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    async fn serve_without_get(socket: TcpStream) -> std::io::Result<()> {
        let (reader, mut writer) = socket.into_split();
        let mut lines = BufReader::new(reader).split(b'\n');
        while let Some(line) = lines.next_segment().await? {
            match line.as_slice() {
                b"SELECT\r" | b"SET\r" => writer.write_all(b"+OK\r\n").await?,
                b"GET\r" => writer.write_all(b"-ERR no reads\r\n").await?,
                _ => {}
            }
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_failed_load_is_reported_and_the_next_one_runs() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve_without_get(socket));
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let line = format!("run redis-get redis-set-pipeline --quick --keys=10 --endpoints={address}");
        let mut options = Options::parse_from(line.split(' '));
        options.folder = folder.path().to_owned();

        assert_eq!(run(&options).await.unwrap_err().to_string(), "some loads failed");
        let report = fs::read_to_string(folder.path().join("results.md")).unwrap();
        assert!(
            report.contains("**redis-get failed on Trilith:** the server replied -ERR no reads"),
            "{report}"
        );
        let next = report.lines().find(|line| line.starts_with("| redis-set-pipeline")).unwrap();
        assert!(!next.contains("failed"), "{report}");
    }
}
