//! Whether added nodes add capacity. A cluster grows from three to nine nodes under load, without a command.
//!
//! Each node has a processor quota. Nine such nodes still disturb each other on one machine. So the result is
//! compared with what the machine allows: three independent clusters of three nodes under load at the same time.
//! The speed of a machine changes within a minute, so the two take turns.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use trilith_client::{Client, PutOptions, Table};

use crate::cluster::{PodCluster, PodLimits, Server};
use crate::load::measure;
use crate::report::text::{number, table};
use crate::results::Spread;

/// The sizes of the growing cluster, and how long the load lasts with each.
const STAGES: [(usize, u64); 3] = [(3, 20), (6, 32), (9, 44)];
const INDEPENDENT_CLUSTERS: usize = 3;
const TURN_TIME: Duration = Duration::from_secs(3);
const TURNS: usize = 5;
const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const CONCURRENT_FIRST_PUTS: usize = 256;

#[derive(Debug, clap::Parser)]
pub struct Options {
    #[arg(default_values = ["puts", "gets"])]
    loads: Vec<Load>,
    /// The processor quota of each node. Nine nodes and the clients must not need the whole machine.
    #[arg(long, default_value_t = 0.1)]
    cores: f64,
    /// The clients for each node. Each has one operation in flight.
    #[arg(long, default_value_t = 128)]
    clients: usize,
    /// The folder with `trilith` and `trilith-node`. Default: that of this program.
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// The folder for the data of the nodes. It must be on a real disk.
    #[arg(long, value_name = "FOLDER", env = "TRILITH_BENCH_FOLDER", default_value = ".trilith/bench")]
    folder: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Load {
    Puts,
    Gets,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    std::fs::create_dir_all(&options.folder)?;
    let mut lines = Vec::new();
    for load in &options.loads {
        let folder = tempfile::tempdir_in(&options.folder)?;
        lines.push(options.compare(*load, folder.path()).await?);
    }
    let figures = ["3 nodes", "9 nodes", "partitions", "3 × 3 nodes", "ratio"];
    println!("{}", table(&["per second"], &figures, lines));
    Ok(())
}

impl Options {
    async fn compare(&self, load: Load, folder: &Path) -> anyhow::Result<Vec<String>> {
        let mut growing = self.start(&folder.join("growing")).await?;
        let grown = [create_table(&growing, "grown", None).await?];
        let mut rates = Vec::new();
        for (nodes, seconds) in STAGES {
            let traffic = load.rate(&grown, self.clients * nodes, Duration::from_secs(seconds));
            rates.push(tokio::try_join!(traffic, growing.grow_to(nodes))?.0);
        }
        // Without load between its turns, the cluster would merge its partitions again.
        growing.administer("config set rebalance=off").await?;
        let description = growing.administer("table describe grown").await?;
        let partitions = description["partitions"].as_array().context("the table has no partitions")?.len();

        let mut independent = Vec::new();
        for number in 0..INDEPENDENT_CLUSTERS {
            independent.push(self.start(&folder.join(number.to_string())).await?);
        }
        // Writes cost less with fewer partitions, and reads are more even with more. The better layout counts.
        let mut layouts = Vec::new();
        for count in if load == Load::Puts { [2, 3] } else { [3, 6] } {
            let name = format!("with-{count}");
            layouts.push(
                try_join_all(independent.iter().map(|one| create_table(one, &name, Some(count)))).await?,
            );
        }
        let clients = self.clients * growing.grpc_endpoints().len();
        let mut turns = Vec::new();
        for _ in 0..TURNS {
            let mut best: f64 = 0.0;
            for tables in &layouts {
                best = best.max(load.rate(tables, clients, TURN_TIME).await?);
            }
            turns.push((load.rate(&grown, clients, TURN_TIME).await?, best));
        }
        let spread =
            |of: fn(&(f64, f64)) -> f64| Spread::of(turns.iter().map(of)).context("there was no turn");
        let Spread { min, median, max } = spread(|(grown, independent)| grown / independent)?;
        Ok(vec![
            format!("{load:?}").to_lowercase(),
            number(rates[0]),
            number(spread(|turn| turn.0)?.median),
            partitions.to_string(),
            number(spread(|turn| turn.1)?.median),
            format!("{median:.2} ({min:.2} to {max:.2})"),
        ])
    }

    async fn start(&self, folder: &Path) -> anyhow::Result<PodCluster> {
        let server = Server::Trilith(self.programs.clone().map_or_else(Server::own_folder, Ok)?, Vec::new());
        PodCluster::start(server, PodLimits::Processor { cores: self.cores }, folder, STAGES[0].0).await
    }
}

impl Load {
    /// The operations in a second on all tables together. Any failure ends the benchmark.
    async fn rate(self, tables: &[Table], clients: usize, duration: Duration) -> anyhow::Result<f64> {
        let clients = tables.iter().cycle().take(clients).collect();
        let load = measure(clients, duration, 1, async |table| {
            let key = rand::random_range(0..KEYS);
            match self {
                Self::Puts => put(table, key).await?,
                Self::Gets => ensure!(table.get(key.to_string()).await?.is_some(), "a key is missing"),
            }
            Ok(())
        });
        Ok(load.await?.per_second)
    }
}

/// Creates a table with all its keys. The client library sends each request to the leader of its partition.
async fn create_table(cluster: &PodCluster, name: &str, partitions: Option<u32>) -> anyhow::Result<Table> {
    let flags = partitions.map(|count| format!(" --partitions={count} --max-partitions={count}"));
    cluster.administer(&format!("table create {name}{}", flags.unwrap_or_default())).await?;
    let table =
        Client::connect(cluster.grpc_endpoints(), trilith_client::Options::default()).await?.table(name);
    let puts = stream::iter(0..KEYS).map(|key| put(&table, key));
    puts.buffer_unordered(CONCURRENT_FIRST_PUTS).try_collect::<()>().await?;
    Ok(table)
}

async fn put(table: &Table, key: u64) -> anyhow::Result<()> {
    table.put(key.to_string(), vec![0; VALUE_BYTES], PutOptions::default()).await?;
    Ok(())
}
