//! Random faults in a cluster under load, while its resources are changed. After each round, the
//! cluster must recover. At the end, no acknowledged write may be lost, the memory of the nodes must not
//! have grown, and a restore of the continuous backup must equal the cluster.
//!
//! It runs only on request: `make torture-kube`. The seed determines the faults and their order.
//! With an even seed, the volumes are not bound to machines.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::cluster::{Backup, Retention, SecurityMode, SettingValue};
use crds::{KVCluster, KVTable, Switch};
use e2e::kubernetes::conditions::is_settled;
use e2e::kubernetes::fault_plan::{Fault, FaultPlan, Round};
use e2e::kubernetes::memory_check::{MEMORY_LIMIT_MIB, MemoryCheck, SAMPLE_INTERVAL};
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, events, evidence, machines, pods, samples};
use e2e::until::{poll, until_every};
use e2e::{limit, scenario};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Toleration};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use tokio::time::{Instant, sleep, sleep_until};

use crate::application::{Application, TABLES, Verdicts, start_store};
use crate::backup::CREDENTIALS;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the 15 minutes for which frequent restarts of a node are reported as a problem.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(1_000);
/// A drain ends after this time, even if pods are left, as with `kubectl drain --timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let seed = scenario::seed()?;
    let lasts = scenario::duration_or(300);
    stage.record("seed", seed);
    let orders = samples::with_memory(samples::cluster("orders", 3), &format!("{MEMORY_LIMIT_MIB}Mi"));
    let mut orders = samples::with_repair_delay(orders, "20s");
    let pool = orders.spec.pools.first_mut().context("the cluster has no pool")?;
    // Kubernetes would delete the pods of a lost machine only after five minutes.
    pool.pod_template.spec.tolerations = Some(vec![Toleration {
        key: Some("node.kubernetes.io/unreachable".to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        toleration_seconds: Some(10),
        value: None,
    }]);
    if seed % 2 == 0 {
        pool.storage.storage_class_name = stage.kube.network_storage_class().await?;
    }
    stage.ensure_operator().await?;
    let store = start_store(stage).await?;
    orders.spec.security.mode = SecurityMode::Required;
    orders.spec.listeners.redis = Switch::Enabled;
    // Without a schedule, the restore needs all changes of the run.
    orders.spec.backup = Some(Backup {
        store: store.url(),
        credentials: Some(CREDENTIALS.to_owned()),
        schedule: None,
        keep: None,
        test_schedule: None,
    });
    stage.declare(&orders).await?;
    let application = Application::start(stage).await?;
    // A run must not find out at its end that it has no samples.
    until_every("all nodes report their memory", POLL_INTERVAL, async || {
        let nodes = application.data_types.memory().await?;
        ensure!(nodes.len() == 3, "only these do: {nodes:?}");
        Ok(())
    })
    .await?;

    let mut verdicts = Verdicts::default();
    let mut memory = MemoryCheck::default();
    let injector = FaultInjector { stage, orders, tables: 0, events: BTreeMap::new() };
    let faults = tokio::select! {
        faults = injector.run(&application, seed, lasts) => faults,
        never = sample_memory(&application, &mut memory) => match never {},
    };
    verdicts.record(stage, "faults and changes", faults.map(|count| count.to_string()));
    stage.log(memory.summary());
    evidence::write(&evidence::results_folder(), "memory.csv", &memory.csv());
    verdicts.record(stage, "memory", memory.verdict());
    // Faults may fail requests.
    for error in application.stop(stage, &mut verdicts).await {
        stage.log(format_args!("a request failed: {error}"));
    }
    let restored = check_restore(&application).await;
    verdicts.record(stage, "restored", restored);
    verdicts.check()
}

async fn sample_memory(application: &Application, memory: &mut MemoryCheck) -> Infallible {
    let began = Instant::now();
    loop {
        // Without a metadata leader there are no samples.
        for node in application.data_types.memory().await.unwrap_or_default() {
            memory.add(began.elapsed().as_secs(), node);
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}

async fn check_restore(application: &Application) -> anyhow::Result<String> {
    let present = application.data_types.present_state(&TABLES).await?;
    Ok(application.data_types.check_restore(&present).await?.to_string())
}

struct FaultInjector<'a> {
    stage: &'a Stage,
    /// The cluster as declared.
    orders: KVCluster,
    /// The number of additional tables.
    tables: usize,
    /// How often each Event about the cluster was published before this round.
    events: BTreeMap<String, i32>,
}

impl FaultInjector<'_> {
    /// Injects the rounds of a seed for this time. Returns the number of faults and changes.
    async fn run(mut self, application: &Application, seed: u64, lasts: Duration) -> anyhow::Result<usize> {
        let began = Instant::now();
        let mut count = 0;
        for round in FaultPlan::new(seed).take_while(|_| began.elapsed() < lasts) {
            self.inject_all(&round).await?;
            self.await_recovery(&application.checker).await?;
            self.check_nodes(&round).await?;
            self.stage.log("the cluster has recovered");
            application.await_more_writes(self.stage).await?;
            count += round.len();
        }
        Ok(count)
    }

    async fn inject_all(&mut self, round: &Round) -> anyhow::Result<()> {
        let start = Instant::now();
        for (at, fault) in round {
            sleep_until(start + *at).await;
            // The logs of the pods have this time too.
            self.stage.log(format_args!("{:.0} {fault}", Timestamp::now()));
            self.inject(fault).await.with_context(|| fault.to_string())?;
        }
        Ok(())
    }

    async fn inject(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let kube = &self.stage.kube;
        match fault {
            Fault::PodKilled(pod) => self.kill_pod(&self.pod(*pod).await?).await?,
            Fault::ClaimLost(pod) => self.replace_volume(&self.pod(*pod).await?).await?,
            Fault::MachineKilled(machine) => {
                machines::kill(self.machine(*machine)?).await?;
            }
            Fault::MachineDisconnected(machine) => {
                machines::disconnect(self.machine(*machine)?).await?;
            }
            Fault::MachineDrained(machine) => self.drain(self.machine(*machine)?).await?,
            Fault::MachineRestored(machine) => {
                let machine = self.machine(*machine)?;
                kube.restore_machine(machine).await?;
                kube.await_machine(machine, true).await?;
            }
            Fault::OperatorKilled => kube.kill_operator().await?,
            Fault::Scaled(nodes) => {
                let pool = self.orders.spec.pools.first_mut().context("the cluster has no pool")?;
                pool.replicas = Some(*nodes);
            }
            Fault::Updated(tag) => self.orders.spec.image = Some(kube.image("trilith-node", tag)),
            Fault::Configured(value) => {
                let value = SettingValue::Number(*value);
                self.orders.spec.config.insert("max_connections".to_owned(), value);
            }
            Fault::TablesDeclared(tables) => self.declare_tables(*tables).await?,
        }
        // This changes nothing unless the spec has changed.
        self.stage.declare(&self.orders).await
    }

    fn machine(&self, number: usize) -> anyhow::Result<&str> {
        let machine = self.stage.kube.machines.get(number - 1);
        machine.map(String::as_str).with_context(|| format!("there is no machine {number}"))
    }

    /// The name of a pod. It is derived from its `StatefulSet`, because the pod may be missing during a restart.
    async fn pod(&self, number: i32) -> anyhow::Result<String> {
        let sets = self.stage.stateful_sets("orders").await?;
        let set = sets.get(usize::try_from(number)?).with_context(|| format!("there are only {sets:?}"))?;
        Ok(pods::of_stateful_set(set))
    }

    async fn kill_pod(&self, name: &str) -> anyhow::Result<()> {
        let which = ListParams::default().fields(&format!("metadata.name={name}"));
        pods::kill(&self.stage.kube.client, &self.stage.namespace, &which).await
    }

    /// Deletes a pod with its claim. The new pod gets an empty volume.
    async fn replace_volume(&self, pod: &str) -> anyhow::Result<()> {
        self.stage.delete::<PersistentVolumeClaim>(&format!("data-{pod}")).await?;
        self.kill_pod(pod).await
    }

    async fn drain(&self, machine: &str) -> anyhow::Result<()> {
        let machines: Api<Node> = Api::all(self.stage.kube.client.clone());
        machines.cordon(machine).await?;
        let drained = poll("all pods are evicted", DRAIN_TIMEOUT, POLL_INTERVAL, async || {
            let mut left = self.stage.pods("orders").await?;
            left.retain(|pod| pods::machine(pod).is_ok_and(|other| other == machine));
            for pod in &left {
                pods::evict(&self.stage.namespace, &pod.name_any()).await?;
            }
            ensure!(left.is_empty(), "{} pods are left", left.len());
            Ok(())
        })
        .await;
        // Evictions are rejected while another node restarts.
        if let Err(error) = drained {
            self.stage.log(format_args!("{error:#}"));
        }
        Ok(())
    }

    async fn declare_tables(&mut self, tables: usize) -> anyhow::Result<()> {
        let name = |number: usize| format!("additional-{number:03}");
        for number in self.tables..tables {
            let mut table = samples::table(&name(number), "orders");
            table.spec.partitions = 1;
            table.spec.deletion_policy = Retention::Delete;
            self.stage.declare(&table).await?;
        }
        for number in tables..self.tables {
            self.stage.delete::<KVTable>(&name(number)).await?;
        }
        self.tables = tables;
        Ok(())
    }

    /// Waits until the cluster and all tables match their specs. The status may be older than the last
    /// fault, so the nodes are asked too.
    async fn await_recovery(&self, checker: &WorkloadChecker) -> anyhow::Result<()> {
        let clusters = self.stage.api::<KVCluster>();
        limit::until_every("the cluster recovers", MAX_RECOVERY_TIME, POLL_INTERVAL, async || {
            is_settled(&clusters.get("orders").await?)?;
            let pods = self.stage.pods("orders").await?;
            let declared = self.orders.nodes();
            ensure!(
                pods.len() as i32 == declared && pods.iter().all(pods::is_ready),
                "not all pods are ready"
            );
            let report = checker.cluster().await?;
            let is_lost = report.nodes.iter().any(|node| !node.alive && node.state != "REMOVED");
            ensure!(!is_lost && report.under_replicated == 0, "the nodes are {:?}", report.nodes);
            Ok(())
        })
        .await?;
        limit::until("the tables recover", MAX_RECOVERY_TIME, async || self.stage.await_tables().await).await
    }

    /// Checks that no node ran out of memory, and that the operator did nothing twice: a change
    /// restarts a running node at most once, and a node is removed once.
    async fn check_nodes(&mut self, round: &Round) -> anyhow::Result<()> {
        for pod in self.stage.pods("orders").await? {
            let is_killed = pods::terminations(&pod).any(|end| end.reason.as_deref() == Some("OOMKilled"));
            ensure!(!is_killed, "{} ran out of memory", pod.name_any());
        }
        let restarts = |fault: &Fault| matches!(fault, Fault::Updated(_) | Fault::Configured(_));
        let changes = round.iter().filter(|(_, fault)| restarts(fault)).count() as i32;
        let events = events::counts(&self.stage.kube.client, &self.stage.namespace, "orders").await?;
        for (event, count) in &events {
            ensure!(!event.contains("OOMKilled"), "a node ran out of memory: {event}");
            let allowed = if event.starts_with("Normal Remove:") {
                1
            } else if event.starts_with("Normal RestartPod:") && event.ends_with("a restart is safe") {
                changes
            } else {
                continue;
            };
            let count = count - self.events.get(event).unwrap_or(&0);
            ensure!(count <= allowed, "this step was executed {count} times, not {allowed}: {event}");
        }
        self.events = events;
        Ok(())
    }
}
