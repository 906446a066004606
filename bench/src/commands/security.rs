//! Puts and gets of clients with TLS and a user, compared with those of clients without, or with those
//! of etcd, which then requires TLS and a user too.
//!
//! Both clusters run all the time, and are measured alternately. The one that is measured first
//! alternates by round.

use std::sync::Arc;
use std::time::Duration;

use bench::{
    cluster::{NODES, TrilithCluster, UnderTest as _, process::wait_until_idle},
    load::{self, Distribution, Keys, Load, LoadResult, Workload},
    report::{Goal, Metric, Unit, metric::Sample},
    target::{
        Etcd, Operation, Outcome, Target, TargetError,
        unary::{Caller, Unary},
    },
};
use trilith_client::{Client, Options, PutOptions, Table};

use super::{Launcher, print_comparison, progress};

/// As in a new table.
const PARTITIONS: u32 = 1;
const KEYS: u64 = 10_000;
const KEY_SIZE: usize = 16;
const VALUE_SIZE: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The ports of the second cluster, after those of the first. With about 1,000, its Redis ports would be
/// the gRPC ports of the first.
const SECOND_PORT_OFFSET: u16 = 100;

/// Flags of `security`.
#[derive(Debug, clap::Args)]
pub struct SecurityArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of rounds.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Measured seconds per load.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Number of clients. Each makes one call at a time.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Compare with etcd, which then requires TLS and a user too.
    #[arg(long)]
    against_etcd: bool,
}

/// Runs `security`.
pub async fn run(arguments: SecurityArguments) -> anyhow::Result<()> {
    let launcher = &arguments.launcher;
    let port_offset = launcher.port_offset.saturating_add(SECOND_PORT_OFFSET);
    let secure = Launcher { port_offset, requires_security: true, ..launcher.clone() };
    let secure = secure.start_trilith(PARTITIONS, false).await?;
    let table = connect(&secure.cluster, secure.cluster.create_user().await?).await?;
    let processes = secure.cluster.process_ids()?;
    if arguments.against_etcd {
        let etcd = launcher.start_etcd(Some(&secure.cluster.certificates())).await?;
        let processes = [processes, etcd.cluster.processes()?].concat();
        let load_etcd = async |load: &Load| {
            let leader = etcd.cluster.load_endpoints().await?;
            let target = Etcd::open(&leader, NODES, &etcd.cluster.access).await?;
            anyhow::Ok(load::run(&Arc::new(target), load).await?)
        };
        let metrics = measure(&arguments, &processes, &table, load_etcd).await?;
        print_comparison(["Trilith", "etcd"], &metrics)?;
        etcd.cluster.shut_down().await?;
    } else {
        let open = launcher.start_trilith(PARTITIONS, false).await?;
        let processes = [processes, open.cluster.process_ids()?].concat();
        let open_table = connect(&open.cluster, Options::default()).await?;
        let load_open = async |load: &Load| anyhow::Ok(load::run(&open_table, load).await?);
        let metrics = measure(&arguments, &processes, &table, load_open).await?;
        let metrics = metrics.map(|metric| metric.with_goal(Goal::AtLeast(0.85)));
        print_comparison(["TLS and users", "without"], &metrics)?;
        open.cluster.stop().await?;
    }
    secure.cluster.stop().await?;
    Ok(())
}

/// Measures puts and gets of a table, and of a baseline.
async fn measure(
    arguments: &SecurityArguments,
    processes: &[u32],
    table: &Arc<ClientTarget>,
    load_baseline: impl AsyncFn(&Load) -> anyhow::Result<LoadResult>,
) -> anyhow::Result<[Metric; 2]> {
    progress("writing every key once");
    let workload = |distribution| {
        Workload::new(Keys::new(KEYS, KEY_SIZE, distribution), (VALUE_SIZE, VALUE_SIZE), 0.0, 1)
    };
    let mut all = Load::closed(arguments.clients, Duration::from_mins(2), workload(Distribution::Sequential));
    all.operations = Some(KEYS);
    load::run(table, &all).await?;
    load_baseline(&all).await?;

    let mut metrics = ["put of 256 bytes", "get of 256 bytes"].map(|name| Metric::new(name, Unit::PerSecond));
    let duration = Duration::from_secs(arguments.seconds.max(1));
    for round in 0..arguments.rounds {
        progress(&format!("round {} of {}", round + 1, arguments.rounds));
        for (metric, read_share) in metrics.iter_mut().zip([0.0, 1.0]) {
            let workload = workload(Distribution::Uniform).with_read_share(read_share);
            let load = Load::closed(arguments.clients, duration, workload).with_warm_up(WARM_UP);
            for turn in 0..2 {
                wait_until_idle(processes, IDLE_TIMEOUT).await?;
                let (measured, samples) = if (turn + round) % 2 == 0 {
                    (load::run(table, &load).await?, &mut metric.trilith)
                } else {
                    (load_baseline(&load).await?, &mut metric.baseline)
                };
                anyhow::ensure!(measured.failed == 0, "operations failed: {:?}", measured.last_failure);
                samples.push(Sample { value: measured.per_second, latency: Some(measured.corrected) });
            }
        }
    }
    Ok(metrics)
}

async fn connect(cluster: &TrilithCluster, options: Options) -> anyhow::Result<Arc<ClientTarget>> {
    let client = Client::connect(cluster.endpoints(), options).await?;
    Ok(Arc::new(ClientTarget(client.table("default"))))
}

/// A table, through the Rust client. All clients of a load share its connections.
#[derive(Clone)]
struct ClientTarget(Table);

impl Target for ClientTarget {
    type Connection = Unary<Self>;

    async fn connect(&self, _client: usize) -> Result<Self::Connection, TargetError> {
        Ok(Unary::new(self.clone()))
    }
}

impl Caller for ClientTarget {
    async fn call(&mut self, operation: Operation) -> Result<Outcome, TargetError> {
        let failed = |error: trilith_client::Error| TargetError::Rejected(error.to_string());
        match operation.into_put_or_get()? {
            (key, Some(value)) => {
                self.0.put(key, value, PutOptions::default()).await.map_err(failed)?;
                Ok(Outcome::Done)
            }
            (key, None) => {
                let found = self.0.get(key).await.map_err(failed)?;
                Ok(if found.is_none() { Outcome::Missing } else { Outcome::Done })
            }
        }
    }
}
