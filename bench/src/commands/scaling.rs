//! Whether added nodes add capacity. A cluster grows from 3 to 6 to 9 nodes under load, without a command.
//!
//! Each node has a processor quota. Nine such nodes still disturb each other on one machine. So the result
//! is compared with what the machine allows: three independent clusters of three nodes under load at the same
//! time, and tables with a layout by hand on the same nine nodes. The speed of a machine changes within a
//! minute, so they all take turns every few seconds.

mod by_hand;
mod page;
mod traffic;

use std::{path::PathBuf, time::Duration};

use bench::cluster::{Usage, quotas::QuotaCluster};
use futures::future::try_join_all;
use proto::v1::{ChangeSettingsRequest, SettingUpdate};
use tokio::time::{Instant, sleep, sleep_until};

use self::{
    page::{Growth, Round},
    traffic::{Mix, Traffic},
};
use super::{print, progress, quota_nodes::QuotaNodes, write};

/// The sizes of the growing cluster, and for how many seconds it has each before the next step.
const STEPS: [(usize, usize); 3] = [(3, 25), (6, 40), (9, 55)];
const WARM_UP: Duration = Duration::from_millis(1_000);
const TURN_TIME: Duration = Duration::from_millis(2_500);
/// How often each table has its turn in a round.
const TURNS: usize = 4;

/// Flags of `scaling`.
#[derive(Debug, clap::Args)]
pub struct ScalingArguments {
    #[command(flatten)]
    nodes: QuotaNodes,
    /// The processor quota of each node. Nine nodes and the clients must not need the whole machine.
    #[arg(long, default_value_t = 0.1)]
    cores: f64,
    /// The clients for each node. Each has one operation in flight.
    #[arg(long, default_value_t = 128)]
    clients: usize,
    /// The loads.
    #[arg(long, value_delimiter = ',', default_value = "puts,gets")]
    loads: Vec<Mix>,
    /// Number of times each load is measured.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// For how long the load continues after the cluster has grown. Nothing may move in this time.
    #[arg(long, default_value_t = 30)]
    settled_seconds: usize,
    /// Write the plot to this file as SVG.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

/// Runs `scaling`.
pub async fn run(arguments: ScalingArguments) -> anyhow::Result<()> {
    let mut results: Vec<(Mix, Vec<Round>)> = arguments.loads.iter().map(|mix| (*mix, Vec::new())).collect();
    for number in 0..arguments.rounds {
        for (mix, rounds) in &mut results {
            progress(&format!("round {} of {}: {}", number + 1, arguments.rounds, mix.name()));
            rounds.push(arguments.round(*mix).await?);
        }
    }
    if let Some(file) = &arguments.plot {
        write(file, &page::plot(&results))?;
    }
    print(&page::table(&results))
}

impl ScalingArguments {
    async fn round(&self, mix: Mix) -> anyhow::Result<Round> {
        let mut large = self.nodes.start(0, STEPS[0].0, self.cores, &[]).await?;
        let mut grown = Traffic::prepare(large.cluster.endpoints(), "grown", 0, mix).await?;
        let growth = self.grow(&mut large.cluster, &mut grown).await?;
        // The cluster must keep the layout that it has reached, and those by hand.
        let settings = vec![SettingUpdate { name: "rebalance".to_owned(), value: Some("off".to_owned()) }];
        grown
            .client
            .admin()
            .change_settings(ChangeSettingsRequest { settings, ..Default::default() })
            .await?;
        grown.stop().await?;

        let small = try_join_all(
            (1..=3).map(|number| self.nodes.start(100 * number, 3, self.cores, &["--rebalance=off"])),
        )
        .await?;
        let mut layouts = vec![Layout::new("grown".to_owned(), vec![grown], large.cluster.process_ids())];
        for clusters in [std::slice::from_ref(&large), &small] {
            let processes: Vec<u32> = clusters.iter().flat_map(|one| one.cluster.process_ids()).collect();
            let nodes = processes.len() / clusters.len();
            for partitions in by_hand::partition_counts(mix, nodes) {
                let tables =
                    clusters.iter().map(|one| by_hand::create(one.cluster.endpoints(), partitions, mix));
                let name = format!("{} × {nodes} nodes with {partitions} partitions", clusters.len());
                layouts.push(Layout::new(name, try_join_all(tables).await?, processes.clone()));
            }
        }
        for _ in 0..TURNS {
            for layout in &mut layouts {
                layout.take_turn(self.clients).await?;
            }
        }
        let rates: Vec<f64> = layouts.iter().map(|layout| layout.report(self.cores)).collect();
        Ok(Round {
            growth,
            grown: rates[0],
            by_hand: rates[1].max(rates[2]),
            independent: rates[3].max(rates[4]),
        })
    }

    /// Grows a cluster under load. Its table has the default options.
    async fn grow(&self, cluster: &mut QuotaCluster, traffic: &mut Traffic) -> anyhow::Result<Growth> {
        let mut timeline = Timeline { begin: Instant::now(), counted: 0, per_second: Vec::new() };
        for (nodes, seconds) in STEPS {
            traffic.grow_to(self.clients * nodes);
            tokio::join!(cluster.grow_to(nodes), timeline.record(traffic, seconds)).0?;
        }
        let before = traffic.layout().await?;
        timeline.record(traffic, self.settled_seconds).await;
        let after = traffic.layout().await?;
        let buckets: Vec<u32> =
            after.iter().map(|entry| entry.last_bucket + 1 - entry.first_bucket).collect();
        let changed = after.iter().filter(|partition| !before.contains(partition)).count();
        progress(&format!("the partitions have {buckets:?} buckets, and {changed} changed afterwards"));
        Ok(Growth { per_second: timeline.per_second, partitions: after.len(), changed })
    }
}

/// The operations in each second.
struct Timeline {
    begin: Instant,
    counted: u64,
    per_second: Vec<f64>,
}

impl Timeline {
    async fn record(&mut self, traffic: &Traffic, seconds: usize) {
        for _ in 0..seconds {
            sleep_until(self.begin + Duration::from_secs(self.per_second.len() as u64 + 1)).await;
            let before = std::mem::replace(&mut self.counted, traffic.succeeded());
            self.per_second.push((self.counted - before) as f64);
        }
    }
}

/// Tables that are under load together, with the sums of their turns.
struct Layout {
    name: String,
    tables: Vec<Traffic>,
    /// Each node, with its processor time.
    nodes: Vec<(u32, f64)>,
    seconds: f64,
    per_turn: Vec<f64>,
}

impl Layout {
    fn new(name: String, tables: Vec<Traffic>, processes: Vec<u32>) -> Self {
        let nodes = processes.into_iter().map(|id| (id, 0.0)).collect();
        Self { name, tables, nodes, seconds: 0.0, per_turn: Vec::new() }
    }

    async fn take_turn(&mut self, clients_per_node: usize) -> anyhow::Result<()> {
        let clients = clients_per_node * self.nodes.len() / self.tables.len();
        self.tables.iter_mut().for_each(|traffic| traffic.grow_to(clients));
        sleep(WARM_UP).await;
        let (begin, (operations, used)) = (Instant::now(), self.counters()?);
        sleep(TURN_TIME).await;
        let (seconds, (all_operations, all_used)) = (begin.elapsed().as_secs_f64(), self.counters()?);
        self.seconds += seconds;
        self.per_turn.push((all_operations - operations) as f64 / seconds);
        for ((_, sum), (after, before)) in self.nodes.iter_mut().zip(all_used.iter().zip(used)) {
            *sum += after - before;
        }
        try_join_all(self.tables.iter_mut().map(Traffic::stop)).await.map(drop)
    }

    fn counters(&self) -> anyhow::Result<(u64, Vec<f64>)> {
        let used = self.nodes.iter().map(|(id, _)| Ok(Usage::of(&[*id])?.cpu_seconds));
        Ok((self.tables.iter().map(Traffic::succeeded).sum(), used.collect::<anyhow::Result<_>>()?))
    }

    /// Returns the operations per second, and prints them with the use of the quotas.
    fn report(&self, quota: f64) -> f64 {
        let Self { name, per_turn, .. } = self;
        let percents: Vec<f64> =
            self.nodes.iter().map(|(_, used)| 100.0 * used / self.seconds / quota).collect();
        let per_second = per_turn.iter().sum::<f64>() / per_turn.len() as f64;
        progress(&format!("{name}: {per_second:.0}/s {per_turn:.0?}, {percents:.0?} % of the quotas"));
        per_second
    }
}
