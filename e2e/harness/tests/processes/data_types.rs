//! The load of the upgrade and of the torture on Kubernetes, with TLS and continuous backup. A graceful
//! restart fails no request, a crash loses no write, and both kinds of restores equal the tables.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use clap::Parser as _;
use e2e::cluster::security::Certificates;
use e2e::kubernetes::memory_check::{MEMORY_LIMIT_MIB, MemoryCheck, SAMPLE_INTERVAL};
use e2e::workload_checker::Settings;
use e2e::workload_checker::checker::Checker;
use e2e::workload_checker::data_types::memory::NodeMemory;
use e2e::workload_checker::data_types::restore::{Comparison, RestorePoint};
use e2e::workload_checker::data_types::{COLLECTIONS, DOCUMENTS, DataTypes, DataTypesReport};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, scenario, until};
use tempfile::TempDir;
use tokio::time::{Instant, interval};

/// Enough for each key to be written and verified.
const WRITES_PER_STEP: u64 = 120;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn all_data_types_survive_restarts_and_are_restored() -> anyhow::Result<()> {
    let scenario = Scenario::start("data-types")?;
    let certificates = Certificates::create().await?;
    let store = tempfile::tempdir()?;
    let (mut cluster, user) = secure_cluster(&certificates, store.path()).await?;
    let load = start_load(&cluster, user.path(), scenario.seed())?;
    await_more_writes(&load).await?;
    let backup = load.back_up().await?;
    sample_memory(&load).await?;

    // The Redis clients use the first node that works.
    cluster.stop(0).await?;
    let report = await_more_writes(&load).await?;
    report.check_no_failures()?;
    ensure!(report.reconnects > 0, "no client has lost its connection");
    cluster.start(0).await?;
    cluster.await_healthy().await?;
    cluster.kill9(1)?;
    await_more_writes(&load).await?;
    cluster.start(1).await?;
    cluster.await_healthy().await?;
    let report = load.stop().await?;
    scenario.log(format_args!("{report:?}"));
    report.check()?;

    let present = load.present_state(&[COLLECTIONS.to_owned(), DOCUMENTS.to_owned()]).await?;
    for point in [&present, &backup] {
        let comparison = restore(&load, point).await?;
        comparison.check()?;
        scenario.log(format_args!("{comparison} are restored"));
    }
    let change = ["-t", "collections-continuous", "command", "RPUSH", "0/list-1/0", "wrong"];
    cluster.trilith_as_owner(&change).await?.success()?;
    ensure!(restore(&load, &present).await?.check().is_err(), "a wrong element was not noticed");
    cluster.finish()
}

/// The torture restarts its nodes too often to show where their memory stops growing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn memory_stops_growing_without_restarts() -> anyhow::Result<()> {
    let scenario = Scenario::start("steady-memory")?;
    let certificates = Certificates::create().await?;
    let store = tempfile::tempdir()?;
    let (cluster, user) = secure_cluster(&certificates, store.path()).await?;
    let create = ["table", "create", "plain", "--partitions", "8", "--history-backup"];
    cluster.trilith_as_owner(&create).await?.success()?;
    let endpoint = cluster.endpoint(0)?;
    let folder = user.path().to_string_lossy();
    let settings = Settings::try_parse_from([
        "",
        "--endpoint",
        &endpoint,
        "--user-folder",
        &folder,
        "--table",
        "plain",
    ])?;
    let checker = Checker::new(&settings)?;
    checker.start(&settings).await;
    let load = start_load(&cluster, user.path(), scenario.seed())?;

    let began = Instant::now();
    let lasts = scenario::duration_or(3_600);
    let mut whole_run = MemoryCheck::default();
    let mut second_half = MemoryCheck::default();
    let mut samples = interval(SAMPLE_INTERVAL);
    while began.elapsed() < lasts {
        samples.tick().await;
        for node in sample_memory(&load).await? {
            scenario.log(format_args!("{node:?}"));
            if began.elapsed() > lasts / 2 {
                second_half.add(began.elapsed().as_secs(), node.clone());
            }
            whole_run.add(began.elapsed().as_secs(), node);
        }
    }
    scenario.log(whole_run.summary());
    let verdict = checker.finish().await;
    let report = load.stop().await?;
    scenario.log(format_args!("{} and {} writes", verdict.report.acknowledged, report.acknowledged));
    ensure!(verdict.is_clean(), "{verdict:?}");
    report.check()?;
    scenario.log(format_args!("whole run: {}", whole_run.verdict()?));
    scenario.log(format_args!("second half: {}", second_half.steady_state_verdict()?));
    cluster.finish()
}

async fn sample_memory(load: &DataTypes) -> anyhow::Result<Vec<NodeMemory>> {
    until("all nodes report their memory", async || {
        let nodes = load.memory().await?;
        ensure!(nodes.len() == 3, "{nodes:?}");
        Ok(nodes)
    })
    .await
}

fn start_load(cluster: &Cluster, user: &Path, seed: u64) -> anyhow::Result<DataTypes> {
    let mut endpoints = Vec::new();
    let mut redis = Vec::new();
    for node in 0..cluster.node_count() {
        endpoints.push(cluster.endpoint(node)?);
        redis.push(cluster.redis_address(node)?.to_string());
    }
    DataTypes::start(endpoints, &redis, user, TIMEOUT, seed)
}

/// A cluster with the tables of the load, and the folder of its user.
async fn secure_cluster(certificates: &Certificates, store: &Path) -> anyhow::Result<(Cluster, TempDir)> {
    let mut arguments = certificates.arguments();
    arguments.push(format!("--memory={MEMORY_LIMIT_MIB}MiB"));
    let options = ClusterOptions { partitions: 0, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    for line in [
        "table create collections --partitions 3 --history-backup",
        "table create documents --partitions 2 --history-backup --values json --index city=$.city:string",
        &format!("backup store file://{}", store.display()),
    ] {
        cluster.trilith_as_owner(&line.split(' ').collect::<Vec<_>>()).await?.success()?;
    }
    let user = cluster.create_user("tester", &["--role", "admin"]).await?;
    cluster.set_security("required").await?;
    cluster.await_healthy().await?;
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("username"), user.name)?;
    fs::write(folder.path().join("password"), user.secret)?;
    fs::copy(certificates.client_ca(), folder.path().join("ca.crt"))?;
    Ok((cluster, folder))
}

/// Waits for more writes, and until each data type was verified again.
async fn await_more_writes(load: &DataTypes) -> anyhow::Result<DataTypesReport> {
    let before = load.report();
    until("the load makes progress", async || {
        let now = load.report();
        let are_verified = before.verified.iter().all(|(kind, count)| now.verified.get(kind) > Some(count));
        ensure!(are_verified && now.acknowledged >= before.acknowledged + WRITES_PER_STEP, "{now:?}");
        now.check()?;
        Ok(now)
    })
    .await
}

async fn restore(load: &DataTypes, point: &RestorePoint) -> anyhow::Result<Comparison> {
    until("the tables are restored", async || load.restore(point).await).await
}
