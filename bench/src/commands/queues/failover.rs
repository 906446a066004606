//! The same job queue on Trilith and on Valkey with Sentinel, while the host of the leader fails.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use bench::{
    cluster::{NODES, Process, TrilithCluster, fresh_folder, process::send_signal, wait_until},
    report::{Unit, median, metric::thousands},
    target::channel,
};
use proto::v1::{DescribeTableRequest, StatusRequest, admin_client::AdminClient};
use rustix::process::Signal;

use super::{
    QueuesArguments, Rows,
    job_queue::{self, Outcome},
    network::{Host, Network},
    valkey::{Valkey, WAIT_FOR_MAJORITY},
};
use crate::commands::progress;

const HEALTH_TIMEOUT: Duration = Duration::from_mins(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const FAULTS: [(&str, Fault); 2] = [("killed", Fault::Kill), ("cut off", Fault::Cut)];
const SYSTEMS: [(&str, System); 3] = [
    ("Trilith", System::Trilith),
    ("Valkey, asynchronous", System::Valkey { syncs: false }),
    ("Valkey, WAITAOF", System::Valkey { syncs: true }),
];

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Cut,
}

#[derive(Debug, Clone, Copy)]
enum System {
    Trilith,
    Valkey { syncs: bool },
}

/// One run, with new servers on a new network.
struct Trial<'a> {
    arguments: &'a QueuesArguments,
    network: Network,
    fault: Fault,
}

pub async fn run(arguments: &QueuesArguments, versions: &mut Vec<String>) -> anyhow::Result<Rows> {
    let mut cases = Vec::new();
    for (fault_name, fault) in FAULTS {
        for (name, system) in SYSTEMS {
            cases.push((format!("{fault_name}: {name}"), fault, system, Vec::<Outcome>::new()));
        }
    }
    for round in 1..=arguments.rounds {
        for (name, fault, system, outcomes) in &mut cases {
            let trial = Trial { arguments, network: Network::create()?, fault: *fault };
            let measured = match *system {
                System::Trilith => Box::pin(trial.trilith()).await,
                System::Valkey { syncs } => Box::pin(trial.valkey(syncs)).await,
            };
            let (outcome, version) = measured.with_context(|| name.clone())?;
            progress(&format!(
                "round {round} of {}: {}",
                arguments.rounds,
                row(name, &[outcome]).join(" | ")
            ));
            outcomes.push(outcome);
            if !versions.contains(&version) {
                versions.push(version);
            }
        }
    }
    let header = ["leader", "acknowledged jobs", "lost", "repeated", "longest pause", "jobs"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    rows.extend(cases.iter().map(|(name, _, _, outcomes)| row(name, outcomes)));
    Ok(rows)
}

/// Losses and pauses are shown for each round, because a median would hide a bad one.
fn row(name: &str, outcomes: &[Outcome]) -> Vec<String> {
    let each = |show: fn(&Outcome) -> String| outcomes.iter().map(show).collect::<Vec<_>>().join(" / ");
    let rates: Vec<f64> = outcomes.iter().map(|outcome| outcome.per_second).collect();
    vec![
        name.to_owned(),
        each(|outcome| thousands(outcome.acknowledged as f64)),
        each(|outcome| thousands(outcome.lost as f64)),
        each(|outcome| thousands(outcome.repeated as f64)),
        each(|outcome| Unit::Seconds.show(outcome.pause.as_secs_f64())),
        Unit::PerSecond.show(median(&rates).unwrap_or_default()),
    ]
}

impl Trial<'_> {
    /// Returns the outcome, and the version of the servers.
    async fn trilith(&self) -> anyhow::Result<(Outcome, String)> {
        let (launcher, hosts) = (&self.arguments.launcher, &self.network.hosts);
        let program = TrilithCluster::program(launcher.trilith.clone())?.with_file_name("trilith-node");
        let folder = fresh_folder(&launcher.work_dir, "trilith-")?;
        let first = format!("{}:7400", hosts.first().context("the network has no host")?.ip);
        let mut nodes = start_nodes(hosts, &program, folder.path(), &first)?;
        let healthy = || wait_until("three healthy replicas", HEALTH_TIMEOUT, || healthy_leader(&first));
        let waited = healthy().await;
        nodes.iter_mut().try_for_each(Process::check)?;
        let (_, version) = waited?;

        let fault = async {
            let (leader, _) = healthy().await?;
            let process = nodes.get(leader).and_then(Process::id).context("the leader has exited")?;
            self.inject(leader, &[process])?;
            anyhow::Ok(None)
        };
        let addresses = hosts.iter().map(|host| format!("{}:6379", host.ip)).collect();
        let outcome = job_queue::run(addresses, None, self.duration(), fault).await?;
        for node in &mut nodes {
            node.kill().await?;
        }
        Ok((outcome, format!("trilith {version}")))
    }

    /// The same for Valkey.
    async fn valkey(&self, syncs: bool) -> anyhow::Result<(Outcome, String)> {
        let mut valkey = Valkey::start(&self.network.hosts, &self.arguments.launcher.work_dir, syncs).await?;
        valkey.start_sentinels(&self.network.hosts).await?;
        let version = valkey.version().await?;
        let fault = async {
            self.inject(0, &valkey.primary_process_ids().await?)?;
            anyhow::Ok(Some(valkey.wait_for_failover().await?))
        };
        let after_write = syncs.then_some(WAIT_FOR_MAJORITY);
        let outcome =
            job_queue::run(vec![valkey.primary.clone()], after_write, self.duration(), fault).await?;
        valkey.stop().await?;
        Ok((outcome, version))
    }

    fn inject(&self, host: usize, processes: &[u32]) -> anyhow::Result<()> {
        match self.fault {
            Fault::Kill => Ok(processes.iter().try_for_each(|&id| send_signal(id, Signal::KILL))?),
            Fault::Cut => self.network.cut(host),
        }
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.arguments.seconds)
    }
}

/// Starts a node on each host. Its name is `node-` and the number of the host.
fn start_nodes(hosts: &[Host], program: &Path, folder: &Path, first: &str) -> anyhow::Result<Vec<Process>> {
    let mut nodes = Vec::new();
    for (number, host) in hosts.iter().enumerate() {
        let name = format!("node-{number}");
        let arguments = vec![
            format!("--data={}", folder.join(&name).display()),
            format!("--name={name}"),
            format!("--listen-grpc={}:7400", host.ip),
            format!("--listen-peer={}:7401", host.ip),
            format!("--listen-redis={}:6379", host.ip),
            if number == 0 { "--create".to_owned() } else { format!("--join={first}") },
        ];
        nodes.push(host.start(program, arguments, folder.join(format!("{name}.log")))?);
    }
    Ok(nodes)
}

/// The host of the leader of `default` and the version, if the cluster can lose any node.
async fn healthy_leader(endpoint: &str) -> Option<(usize, String)> {
    let ask = async {
        let mut admin = AdminClient::new(channel::connect(endpoint).await.ok()?);
        let request = DescribeTableRequest { name: "default".to_owned(), ..DescribeTableRequest::default() };
        let table = admin.describe_table(request).await.ok()?.into_inner();
        Some((table, admin.status(StatusRequest::default()).await.ok()?.into_inner()))
    };
    let (table, status) = tokio::time::timeout(STATUS_TIMEOUT, ask).await.ok()??;
    let partition = table.partitions.first()?.entry.as_ref()?;
    let unfinished =
        status.active_moves + status.partitions_under_replicated + status.groups_not_fault_tolerant;
    if partition.replicas.len() < NODES || unfinished > 0 {
        return None;
    }
    let mut entries = status.nodes.iter().filter_map(|node| node.entry.as_ref());
    let leader = entries.find(|entry| entry.node == partition.leader)?;
    Some((leader.name.strip_prefix("node-")?.parse().ok()?, status.version.clone()))
}
