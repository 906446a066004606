//! Tests that the metrics of `redis_exporter` match the commands that a node has served.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use e2e::curl::curl;
use e2e::network::free_port;
use e2e::process::Process;
use e2e::redis::{Connection, RedisServer, Reply};
use e2e::{Cluster, ClusterOptions, until};

use crate::redis_clients::scripts::prepare_clients;

/// The database, the command, and how often it runs. `#` is the number of the run.
const WORKLOAD: [(u8, &str, u32); 8] = [
    (0, "SET plain:# text", 30),
    (0, "SET expiring:# text EX 3600", 20),
    (0, "GET plain:#", 37),
    (2, "HSET hash:# field text", 25),
    (2, "EXPIRE hash:# 3600", 15),
    (2, "HGET hash:# field", 29),
    (2, "GET plain:#", 5),
    (2, FAILING_COMMAND, 12),
];
const FAILING_COMMAND: &str = "INCR hash:#";
/// The command, its calls, and its failed calls.
const CALLS: [(&str, u32, u32); 6] =
    [("set", 50, 0), ("get", 42, 0), ("hset", 25, 0), ("expire", 15, 0), ("hget", 29, 0), ("incr", 12, 12)];
const TOTALS: [(&str, u32); 10] = [
    ("redis_up", 1),
    (r#"redis_exporter_last_scrape_error{err=""}"#, 0),
    ("redis_keyspace_hits_total", 30 + 25),
    ("redis_keyspace_misses_total", 7 + 4 + 5),
    (r#"redis_db_keys{db="db0"}"#, 50),
    (r#"redis_db_keys_expiring{db="db0"}"#, 20),
    (r#"redis_db_keys{db="db1"}"#, 0),
    (r#"redis_db_keys_expiring{db="db1"}"#, 0),
    (r#"redis_db_keys{db="db2"}"#, 25),
    (r#"redis_db_keys_expiring{db="db2"}"#, 15),
];

/// A response of the exporter.
struct Scrape(String);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn redis_exporter_shows_commands_latencies_hits_and_keys() -> anyhow::Result<()> {
    let server = RedisServer::start(&[]).await?;
    check_exporter(server.address()).await.context("it fails with a real Redis")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    check_exporter(cluster.redis_address(0)?).await?;
    cluster.finish()
}

async fn check_exporter(server: SocketAddr) -> anyhow::Result<()> {
    let clients = prepare_clients().await?;
    let programs = clients.get("redis-exporter").context("redis_exporter was not prepared")?;
    let address = format!("127.0.0.1:{}", free_port()?);
    let command = [
        format!("{programs}/redis_exporter"),
        format!("--redis.addr=redis://{server}"),
        format!("--web.listen-address={address}"),
    ];
    let folder = tempfile::tempdir()?;
    let exporter = Process::start("redis_exporter", &command, &folder.path().join("log"))?;
    run_workload(server).await?;
    let url = format!("http://{address}/metrics");
    until("the exporter shows the workload", async || {
        Scrape(curl(&[&url]).await?.with_status(200)?.text()).check()
    })
    .await
    .with_context(|| exporter.log_tail())?;
    let log = exporter.log_tail();
    ensure!(!log.contains("level=error"), "the exporter has logged an error\n{log}");
    Ok(())
}

async fn run_workload(server: SocketAddr) -> anyhow::Result<()> {
    for (database, template, runs) in WORKLOAD {
        let mut connection = Connection::open_database(server, database).await?;
        for number in 0..runs {
            let command = template.replace('#', &number.to_string());
            let reply = connection.command(&command.split(' ').collect::<Vec<_>>()).await?;
            let has_failed = matches!(reply, Reply::Error(_));
            ensure!(has_failed == (template == FAILING_COMMAND), "{command} returned {reply}");
        }
    }
    Ok(())
}

impl Scrape {
    fn check(&self) -> anyhow::Result<()> {
        for (series, expected) in TOTALS {
            self.check_count(series, expected)?;
        }
        for (command, calls, failures) in CALLS {
            let label = format!(r#"cmd="{command}""#);
            self.check_count(&format!("redis_commands_total{{{label}}}"), calls)?;
            self.check_count(&format!("redis_commands_failed_calls_total{{{label}}}"), failures)?;
            self.check_latencies(&label, calls)?;
        }
        Ok(())
    }

    fn check_latencies(&self, label: &str, calls: u32) -> anyhow::Result<()> {
        let duration = format!("redis_commands_duration_seconds_total{{{label}}}");
        ensure!(self.value(&duration)?.parse::<f64>()? > 0.0, "{duration} is not positive");

        let mut percentiles = Vec::new();
        for quantile in ["50", "99", "99.9"] {
            let series = format!(r#"redis_latency_percentiles_usec{{{label},quantile="{quantile}"}}"#);
            percentiles.push(self.value(&series)?.parse::<f64>()?);
        }
        let are_positive = percentiles.iter().all(|latency| *latency > 0.0);
        ensure!(are_positive && percentiles.is_sorted(), "{label} has the percentiles {percentiles:?}");

        self.check_count(&format!("redis_commands_latencies_usec_count{{{label}}}"), calls)?;
        let prefix = format!("redis_commands_latencies_usec_bucket{{{label},");
        let buckets = self.0.lines().filter_map(|line| line.strip_prefix(&prefix)?.split_once(' '));
        let counts = buckets.map(|(_, count)| count.parse()).collect::<Result<Vec<u32>, _>>()?;
        // The exporter adds the bucket `+Inf` after the last one of the server.
        ensure!(counts.is_sorted() && counts.ends_with(&[calls; 2]), "{label} has the buckets {counts:?}");
        Ok(())
    }

    fn check_count(&self, series: &str, expected: u32) -> anyhow::Result<()> {
        let actual: u32 = self.value(series)?.parse()?;
        ensure!(actual == expected, "{series} is {actual}, expected {expected}");
        Ok(())
    }

    fn value(&self, series: &str) -> anyhow::Result<&str> {
        let value = self.0.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.with_context(|| format!("{series} is missing"))
    }
}
