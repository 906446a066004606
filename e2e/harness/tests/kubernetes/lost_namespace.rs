//! Scenario 25. One manifest works on the first day, and after each of two deletions of the namespace under a
//! writer. All writes up to the reported time return, and at most 15 seconds are missing. The application of
//! `examples/user.yaml` connects with the same password.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::{KVTable, KVUser};
use e2e::kubernetes::Stage;
use e2e::limit;
use e2e::until::until_every;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use crate::runbook::Runbook;

const MAX_LOSS: Duration = Duration::from_secs(15);
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Continuous backup saves the writes of this time, so a restore without them would lose too much.
const CONTINUOUS_MS: u64 = 20_000;
const APPLICATION: &str = include_str!("../../../../examples/user.yaml");
const PASSWORD: &str =
    "{apiVersion: v1, kind: Secret, metadata: {name: checkout-password}, stringData: {password: my/own}}";

/// The keys of acknowledged writes, with the times of their responses.
type Writes = Vec<(String, Timestamp)>;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let runbook = Runbook::start(stage).await?;
    let application = APPLICATION
        .replace("cluster: orders", "cluster: shop")
        .replace("default", "orders")
        .replace("# authentication", "authentication")
        .replace("local.test/trilith:dev", &stage.kube.image("trilith", "dev"));
    let manifest =
        format!("{}  deletionPolicy: Delete\n---\n{PASSWORD}\n---\n{application}", runbook.manifest()?);
    let result = runbook.restore(&manifest).await?;
    ensure!(result.contains("has started empty"), "{result}");
    await_application(stage, &runbook).await?;

    let mut earlier = Vec::new();
    for round in 1..=2 {
        let writes = RefCell::default();
        tokio::select! {
            lost = lose_namespace(stage, &runbook, round == 1) => lost?,
            never = write(&runbook, round, &writes) => match never {},
        }
        let result = runbook.restore(&manifest).await?;
        stage.log(&result);
        await_application(stage, &runbook).await?;
        let keys = runbook.keys("orders").await?;
        ensure!(earlier.iter().all(|key| keys.contains(key)), "keys from before the first loss are missing");
        ensure!(
            result.contains(&format!(" {} items of 1 table", keys.len())),
            "{} keys: {result}",
            keys.len()
        );
        let loss = lost_time(&writes.into_inner(), &keys, &result)?;
        stage.record(&format!("missing writes {round}"), format!("{:.1} s", loss.as_secs_f64()));
        limit::check("saving the last writes", loss, MAX_LOSS)?;
        earlier = keys;
    }
    Ok(())
}

async fn await_application(stage: &Stage, runbook: &Runbook) -> anyhow::Result<()> {
    stage.await_condition::<KVTable>("orders", "Ready", "True").await?;
    stage.await_condition::<KVUser>("checkout", "Ready", "True").await?;
    let password = "kubectl get secret checkout-trilith --template '{{.data.password | base64decode}}'";
    ensure!(runbook.run(password).await? == "my/own", "the application has another password");
    until_every("the application reads", POLL_INTERVAL, async || {
        runbook.run("kubectl exec deployment/checkout -- trilith scan -t orders --limit 1").await.map(drop)
    })
    .await
}

async fn write(runbook: &Runbook, round: u32, writes: &RefCell<Writes>) -> Infallible {
    let mut pace = tokio::time::interval(WRITE_INTERVAL);
    loop {
        pace.tick().await;
        let key = format!("{round}-{}", writes.borrow().len());
        let put = format!("kubectl exec deployment/checkout -- trilith put -t orders {key} 1");
        if runbook.run(&put).await.is_ok() {
            writes.borrow_mut().push((key, Timestamp::now()));
        }
    }
}

/// The cluster must start its first backup by itself.
async fn lose_namespace(stage: &Stage, runbook: &Runbook, is_graceful: bool) -> anyhow::Result<()> {
    let until_ms = Timestamp::now().as_millisecond().unsigned_abs() + CONTINUOUS_MS;
    until_every("continuous backup has saved writes", POLL_INTERVAL, async || {
        let backups: Value =
            serde_json::from_str(&runbook.run("kubectl trilith backup list -o json").await?)?;
        ensure!(backups["backups"][0]["restorableUntil"].as_u64() > Some(until_ms), "{backups}");
        Ok(())
    })
    .await?;
    if !is_graceful {
        // Changes are saved every ten seconds, so the nodes are killed with unsaved writes.
        tokio::time::sleep(Duration::from_secs(4)).await;
        return stage.recreate_namespace().await;
    }
    runbook.run(&format!("kubectl delete namespace {}", stage.namespace)).await?;
    stage.create_namespace().await
}

/// The time from the restored one to the last write. No earlier write may be missing.
fn lost_time(writes: &Writes, keys: &[String], result: &str) -> anyhow::Result<Duration> {
    let restored: Timestamp = result.split_once(" as of ").context("the result has no time")?.1.parse()?;
    let ((first, _), (_, last)) = writes.first().zip(writes.last()).context("nothing was written")?;
    ensure!(keys.contains(first), "no write of the lost cluster has returned");
    let missing: Vec<_> =
        writes.iter().filter(|(key, time)| *time <= restored && !keys.contains(key)).collect();
    ensure!(missing.is_empty(), "writes from before {restored} are missing: {missing:?}");
    Ok(last.duration_since(restored).try_into().unwrap_or_default())
}
