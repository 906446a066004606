//! Nodes with `memory: 512MiB` stay within it during the worst requests for each port, and serve another
//! client meanwhile.
//!
//! The attacks run one after another against the same two nodes, whose caches are full. The first node
//! receives all requests, and forwards those for half of the partitions. In [`concurrent`], they all run
//! at once.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::cluster::security::{Certificates, User};
use e2e::curl::curl;
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use proto::v1::modify_request::Change;
use proto::v1::{
    BatchRequest, CreateTableRequest, IndexSettings, IndexType, ModifyRequest, PutRequest, TableOptions,
    ValueSettings, value_settings::Constraint,
};
use tokio::time::{interval, timeout};
use trilith_client::PutOptions;

use self::attacks::{Attack, LARGE_KEYS};
use crate::redis_bad_input::crowds;

mod admin_calls;
mod attacks;
mod concurrent;
mod wire;

const LIMIT_MIB: u64 = 512;
/// An attack ends at this size, before it disturbs the machine.
const ABORT_MIB: u64 = 3 * LIMIT_MIB;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The nodes have done all they can once they use at most `IDLE_TIME` during this many samples.
const IDLE_SAMPLES: usize = 10;
const IDLE_TIME: Duration = Duration::from_millis(20);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn the_worst_requests_stay_within_the_memory_limit() -> anyhow::Result<()> {
    let scenario = Scenario::start("memory limit")?;
    crowds::raise_limit(&scenario)?;
    let mut target = Target::start().await?;
    let mut failed = Vec::new();
    for attack in attacks::all().iter().filter(|attack| attack.is_selected()) {
        let served = target.run_attack(attack).await;
        let peak = target.peak_mib()?;
        scenario.log(format_args!("{peak:5} MiB  {}", attack.name));
        if peak > LIMIT_MIB || served.is_err() {
            failed.push(format!(
                "{}: {peak} MiB, {:?}",
                attack.name,
                served.map_err(|error| format!("{error:#}"))
            ));
            target.cluster.kill9_all()?;
            std::mem::replace(&mut target, Target::start().await?).cluster.finish()?;
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    target.cluster.finish()
}

/// Writes and reads more than the memtables and caches of each node hold.
async fn fill_caches(cluster: &Cluster) -> anyhow::Result<()> {
    // With fewer than three nodes, a partition has only one replica.
    let count = if cluster.node_count() < 3 { 16_000 } else { 3_000 };
    cluster.create_table("filler", cluster.node_count() as u32).await?;
    let table = cluster.client()?.table("filler").with_deadline(TIMEOUT);
    let value = Bytes::from(vec![b'v'; 32 << 10]);
    let keys = || stream::iter(0..count).map(|key| Ok(format!("{key:05}")));
    keys()
        .try_for_each_concurrent(32, |key| table.put(key, value.clone(), PutOptions::default()).map_ok(drop))
        .await?;
    Ok(keys().try_for_each_concurrent(32, |key| table.get(key).map_ok(drop)).await?)
}

/// Creates tables on which small requests read or write much.
async fn create_amplifying_tables(cluster: &Cluster) -> anyhow::Result<()> {
    let client = cluster.client()?;
    let index = |number| IndexSettings {
        name: format!("i{number}"),
        path: "$[*]".to_owned(),
        r#type: IndexType::Number.into(),
        ..Default::default()
    };
    for (name, indexes) in [("indexed", (0..4).map(index).collect()), ("large", Vec::new())] {
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions: 1,
            max_partitions: 1,
            indexes,
            wait: true,
            ..Default::default()
        };
        client.admin().with_deadline(TIMEOUT).create_table(request).await?;
    }
    let table = client.table("large").with_deadline(TIMEOUT);
    // Replication makes these writes slow, and concurrent attacks need not exceed the limit one by one.
    let count = if cluster.node_count() < 3 { 100 } else { LARGE_KEYS };
    for key in 0..count {
        table.put(attacks::large_key(key), vec![1; attacks::VALUE_BYTES], PutOptions::default()).await?;
    }
    Ok(())
}

struct Target {
    cluster: Cluster,
    certificates: Certificates,
    attacker: User,
    bystander: User,
}

impl Target {
    async fn start() -> anyhow::Result<Self> {
        Self::start_with(ClusterOptions { nodes: 2, ..ClusterOptions::default() }, async |_| Ok(())).await
    }

    /// `prepare` runs before the caches are filled and security is required.
    async fn start_with(
        options: ClusterOptions,
        prepare: impl AsyncFnOnce(&Cluster) -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        let certificates = Certificates::create().await?;
        // Each thread needs memory for the request that it works on.
        let arguments = [
            certificates.arguments(),
            options.arguments,
            vec![format!("--memory={LIMIT_MIB}MiB"), "--worker-threads=2".to_owned()],
        ]
        .concat();
        let mut cluster = Cluster::form(ClusterOptions { arguments, ..options }).await?;
        prepare(&cluster).await?;
        let client = cluster.client()?;
        let values = Some(ValueSettings {
            constraint: Constraint::JsonOnly.into(),
            schema: r#"{"type":"array"}"#.into(),
        });
        let checked = CreateTableRequest {
            name: "checked".to_owned(),
            wait: true,
            options: Some(TableOptions { values, ..TableOptions::default() }),
            ..Default::default()
        };
        client.admin().with_deadline(TIMEOUT).create_table(checked).await?;
        fill_caches(&cluster).await?;
        let table = client.table("default").with_deadline(TIMEOUT);
        for key in 0..LARGE_KEYS {
            table.put(attacks::large_key(key), vec![1; attacks::VALUE_BYTES], PutOptions::default()).await?;
        }
        table.put("array", attacks::array_of("0", attacks::VALUE_BYTES), PutOptions::default()).await?;
        create_amplifying_tables(&cluster).await?;
        let attacker = cluster
            .create_user("eve", &["--grant", "*=read,write", "--grant", "checked=read,write,alter"])
            .await?;
        let bystander = cluster.create_user("ann", &["--role", "writer"]).await?;
        client.admin().put_user(attacks::user_with_password()).await?;
        cluster.set_security("required").await?;
        Ok(Self { cluster, certificates, attacker, bystander })
    }

    /// Runs an attack. Another client is served while it begins, and while it holds all that it can.
    async fn run_attack(&self, attack: &Attack) -> anyhow::Result<()> {
        for node in self.cluster.running() {
            // Sets the peak to the current size.
            fs::write(self.process_file(node, "clear_refs")?, "5")?;
        }
        let mut attackers = wire::start(attack, &self.cluster, &self.attacker)?;
        tokio::try_join!(
            self.await_idle(),
            until("another client is served", async || self.serve_bystander().await)
        )?;
        self.serve_bystander().await.context("another client is not served")?;
        while let Some(ended) = attackers.try_join_next() {
            ended?.context("the attack did not reach the node")?;
        }
        attackers.shutdown().await;
        self.await_idle().await
    }

    /// Uses a new connection to each group of ports.
    async fn serve_bystander(&self) -> anyhow::Result<()> {
        let user = &self.bystander;
        let options = user.options(&self.certificates.client_ca());
        let client = trilith_client::Client::connect_lazy(vec![self.cluster.endpoint(0)?], options)?;
        client.table("default").with_deadline(TIMEOUT).put("small", "1", PutOptions::default()).await?;
        let url = format!("http://{}/api/v1/kv/small", self.cluster.http_address(0)?);
        curl(&["-H", &format!("Authorization: {}", user.authorization()), &url]).await?.with_status(200)?;
        let mut redis = Connection::open(self.cluster.redis_address(0)?).await?;
        redis.command(&["AUTH", &user.name, &user.secret]).await?;
        let reply = redis.command(&["STRLEN", "small"]).await?;
        ensure!(reply == Reply::Integer(1), "STRLEN returned {reply}");
        Ok(())
    }

    async fn await_idle(&self) -> anyhow::Result<()> {
        let used = || anyhow::Ok(self.cluster.processor_time_of(0)? + self.cluster.processor_time_of(1)?);
        let idle = async {
            loop {
                let before = used()?;
                let mut samples = interval(SAMPLE_INTERVAL);
                for _ in 0..=IDLE_SAMPLES {
                    samples.tick().await;
                    ensure!(self.peak_mib()? < ABORT_MIB, "the attack was ended early");
                }
                if used()? <= before + IDLE_TIME {
                    return Ok(());
                }
            }
        };
        timeout(TIMEOUT, idle).await.context("the nodes stay busy")?
    }

    /// The highest resident size of a node, as the kernel has recorded it.
    fn peak_mib(&self) -> anyhow::Result<u64> {
        Ok(self.status_mib(0, "VmHWM:")?.max(self.status_mib(1, "VmHWM:")?))
    }

    /// A size in the status of a node's process.
    fn status_mib(&self, node: usize, field: &str) -> anyhow::Result<u64> {
        let status = fs::read_to_string(self.process_file(node, "status")?)?;
        let size = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        Ok(size.context("the node has ended")?.trim().parse::<u64>()? >> 10)
    }

    fn process_file(&self, node: usize, name: &str) -> anyhow::Result<String> {
        Ok(format!("/proc/{}/{name}", self.cluster.process_id(node)?.as_raw_nonzero()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_rewrites_more_than_one_entry_may_is_applied_in_order() -> anyhow::Result<()> {
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let mut operations = Vec::new();
    for key in ["a", "b", "c", "d", "e"] {
        table.put(key, vec![0; 6 << 20], PutOptions::default()).await?;
        let change = Some(Change::Append("x".into()));
        operations.push(ModifyRequest { key: key.into(), change, ..Default::default() }.into());
    }
    operations.push(PutRequest { key: "e".into(), value: "last".into(), ..Default::default() }.into());
    cluster.kv_at(0)?.batch(BatchRequest { operations, ..Default::default() }).await?;
    for (key, length) in [("a", (6 << 20) + 1), ("d", (6 << 20) + 1), ("e", 4)] {
        ensure!(
            table.get(key).await?.map(|item| item.value.len()) == Some(length),
            "{key} has another value"
        );
    }
    cluster.finish()
}
