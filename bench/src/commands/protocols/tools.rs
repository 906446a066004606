//! Runs redis-benchmark and wrk, and parses their output.

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use bench::{cluster::find_program, load::latency::LatencySummary, report::metric::Sample};
use tokio::{process::Command, time::timeout};

const VALUE_SIZE: usize = 256;
const CONNECTIONS: usize = 64;
/// Much longer than any measurement.
const RUN_TIMEOUT: Duration = Duration::from_mins(5);

/// A load of redis-benchmark.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// `SET` or `GET`.
    pub test: &'static str,
    /// Connections, each with one pipeline in flight.
    pub clients: usize,
    /// Commands in each pipeline.
    pub pipeline: usize,
    /// Number of different keys.
    pub keys: u64,
}

impl Load {
    /// The number of commands for a short first run that estimates the throughput.
    pub fn short_run_requests(&self) -> u64 {
        (self.clients * self.pipeline * 50).max(500) as u64
    }

    /// Sends `requests` commands to `HOST:PORT`, and measures them.
    pub async fn run(&self, address: &str, requests: u64) -> anyhow::Result<Sample> {
        let (host, port) = address.split_once(':').context("the address must be HOST:PORT")?;
        let mut command = Command::new("redis-benchmark");
        command.args(["-h", host, "-p", port, "-t", &self.test.to_lowercase(), "--csv"]);
        let numbers = [
            ("-c", self.clients as u64),
            ("-P", self.pipeline as u64),
            ("-n", requests),
            ("-r", self.keys),
            ("-d", VALUE_SIZE as u64),
        ];
        for (flag, number) in numbers {
            command.args([flag, &number.to_string()]);
        }
        let out = output(command).await?;
        parse_redis_benchmark(&out, self.test)
            .with_context(|| format!("cannot parse the output of redis-benchmark:\n{out}"))
    }
}

/// The program wrk.
#[derive(Debug)]
pub struct Wrk {
    program: PathBuf,
}

impl Wrk {
    /// Finds wrk. Returns `None` if it is not installed.
    pub fn find() -> Option<Self> {
        let program = find_program("wrk", None, None, "").ok()?;
        Some(Self { program })
    }

    /// Measures REST reads of the keys that redis-benchmark has written.
    pub async fn get(&self, address: &str, keys: u64, seconds: u64) -> anyhow::Result<Sample> {
        let folder = tempfile::tempdir()?;
        let script = folder.path().join("random-keys.lua");
        let path = "/api/v1/kv/key:%012d";
        let text = format!(
            "request = function()\n  return wrk.format(\"GET\", string.format(\"{path}\", math.random(0, {})))\nend\n",
            keys - 1
        );
        std::fs::write(&script, text)?;
        let mut command = Command::new(&self.program);
        command.args(["-t", "1", "-c", &CONNECTIONS.to_string(), "-d", &format!("{seconds}s"), "--latency"]);
        command.arg("-s").arg(&script).arg(format!("http://{address}/"));
        let out = output(command).await?;
        ensure!(!out.contains("Non-2xx"), "some reads returned an error:\n{out}");
        parse_wrk(&out).with_context(|| format!("cannot parse the output of wrk:\n{out}"))
    }
}

async fn output(mut command: Command) -> anyhow::Result<String> {
    let command_line = format!("{:?}", command.as_std());
    command.stdin(Stdio::null()).kill_on_drop(true);
    let result =
        timeout(RUN_TIMEOUT, command.output()).await.with_context(|| format!("{command_line} timed out"))?;
    let output =
        result.with_context(|| format!("cannot run {command_line}: `make bench-protocols` installs it"))?;
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{command_line} exited with {}: {errors}", output.status);
    // redis-benchmark prints error replies of the server there, and still exits with success.
    ensure!(!errors.contains("Error"), "{command_line}: {errors}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Parses the CSV line of a test: its throughput, and latencies in milliseconds.
fn parse_redis_benchmark(csv: &str, test: &str) -> Option<Sample> {
    let line = csv.lines().find_map(|line| line.strip_prefix(&format!("\"{test}\",")))?;
    let cells: Vec<f64> = line.split(',').filter_map(|cell| cell.trim_matches('"').parse().ok()).collect();
    let [rate, _mean, _min, p50, _p95, p99, max] = cells[..] else { return None };
    let microseconds = |milliseconds: f64| (milliseconds * 1_000.0).round() as u64;
    let latency = LatencySummary {
        p50_us: microseconds(p50),
        p99_us: microseconds(p99),
        max_us: microseconds(max),
        ..LatencySummary::default()
    };
    Some(Sample { value: rate, latency: Some(latency) })
}

/// Parses the throughput and two latencies. The unit of a latency depends on its value.
fn parse_wrk(out: &str) -> Option<Sample> {
    let after = |name: &str| out.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim);
    let latency = LatencySummary {
        p50_us: microseconds(after("50%")?)?,
        p99_us: microseconds(after("99%")?)?,
        ..LatencySummary::default()
    };
    Some(Sample { value: after("Requests/sec:")?.parse().ok()?, latency: Some(latency) })
}

fn microseconds(text: &str) -> Option<u64> {
    let (number, scale) = [("us", 1.0), ("ms", 1e3), ("s", 1e6)]
        .into_iter()
        .find_map(|(unit, scale)| Some((text.strip_suffix(unit)?, scale)))?;
    Some((number.parse::<f64>().ok()? * scale).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_redis_benchmark_is_parsed() {
        let csv = "Cluster has 3 master nodes:\n\n\"test\",\"rps\",\"avg_latency_ms\"\n\
                   \"SET\",\"77821.02\",\"0.726\",\"0.064\",\"0.351\",\"3.759\",\"5.207\",\"15.119\"\n";
        let sample = parse_redis_benchmark(csv, "SET").unwrap();
        let latency = sample.latency.unwrap();
        assert_eq!((sample.value, latency.p50_us, latency.p99_us), (77_821.02, 351, 5_207));
        assert_eq!(parse_redis_benchmark(csv, "GET"), None);
        assert_eq!(parse_redis_benchmark("\"SET\",\"fast\"\n", "SET"), None);
    }

    #[test]
    fn the_output_of_wrk_is_parsed() {
        let out = "  Latency Distribution\n     50%  815.00us\n     75%    1.20ms\n     99%    0.02s \n\
                   Requests/sec:  25012.50\nTransfer/sec:      7.00MB\n";
        let sample = parse_wrk(out).unwrap();
        let latency = sample.latency.unwrap();
        assert_eq!((sample.value, latency.p50_us, latency.p99_us), (25_012.5, 815, 20_000));
        assert_eq!(parse_wrk("unable to connect"), None);
    }
}
