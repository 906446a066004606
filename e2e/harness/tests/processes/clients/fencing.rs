//! Clients of all languages compete for one lock and write under its guard, while holders are paused and
//! Raft leaders are killed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, ensure};
use e2e::{Cluster, Scenario, until};
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use trilith_client::ScanOptions;

use super::apis::Api;
use super::locks::SHORT_TTL_MS;

const LOCK: &str = "{fenced}lock";
/// The guarded resource. Each write adds a key with the token of its lock.
const LOG: &str = "{fenced}log/";
/// Errors that a killed leader may cause.
const TRANSIENT: [&str; 3] = ["Unavailable", "DeadlineExceeded", "OutcomeUnknown"];

/// The tokens that clients have got.
#[derive(Default)]
struct Tokens(Mutex<BTreeSet<u64>>);

/// Each API is the paused holder of one round. In every second round the leader is killed too.
pub async fn run(scenario: &Scenario, cluster: &mut Cluster, apis: &[Api]) -> anyhow::Result<()> {
    let partition = cluster.partition_of("default", LOCK.as_bytes()).await?;
    let tokens = Tokens::default();
    for (round, paused) in apis.iter().enumerate() {
        let (handle, token) = tokens.acquire(paused).await?;
        write(paused, &handle, token).await?;
        paused.driver.pause().await?;
        let is_over = AtomicBool::new(false);
        let rivals = apis.iter().filter(|api| !Arc::ptr_eq(&api.driver, &paused.driver));
        let competition = try_join_all(rivals.map(|api| compete(api, &tokens, &is_over)));
        let faults = async {
            // In turn, the leader dies before the lock expires, and while the lock is passed around.
            if round % 4 == 0 {
                restart_leader(cluster, partition).await?;
            }
            tokens.await_above(token).await?;
            if round % 4 == 2 {
                restart_leader(cluster, partition).await?;
                tokens.await_above(tokens.highest()).await?;
            }
            is_fenced(paused, &handle, token).await?;
            is_over.store(true, Ordering::Release);
            anyhow::Ok(())
        };
        tokio::try_join!(competition, faults)?;
        scenario.log(format_args!("{} was paused, and its guarded write was refused", paused.name));
    }

    let scan = ScanOptions { prefix: LOG.into(), ..ScanOptions::default() };
    let mut writes: Vec<_> = cluster.client()?.table("default").scan(scan).items().try_collect().await?;
    // All versions of a partition come from one counter, so this is the order of the writes.
    writes.sort_by_key(|item| item.version);
    let mut last = 0;
    for item in &writes {
        let token: u64 = std::str::from_utf8(&item.value)?.parse()?;
        ensure!(token >= last, "the resource has seen the token {token} after {last}");
        last = token;
    }
    ensure!(writes.len() >= apis.len(), "only {} guarded writes were applied", writes.len());
    scenario.log(format_args!("the tokens of {} guarded writes only grow", writes.len()));
    Ok(())
}

impl Tokens {
    fn highest(&self) -> u64 {
        self.0.lock().last().copied().unwrap_or_default()
    }

    /// Acquires the lock, and checks that its token is new and above all that were known before.
    async fn acquire(&self, api: &Api) -> anyhow::Result<(String, u64)> {
        let before = self.highest();
        let (handle, token) = api.lock(json!({ "op": "lock", "key": LOCK, "ttl_ms": SHORT_TTL_MS })).await?;
        let is_new = self.0.lock().insert(token);
        ensure!(is_new && token > before, "{} has got the token {token} after {before}", api.name);
        Ok((handle, token))
    }

    async fn await_above(&self, token: u64) -> anyhow::Result<()> {
        until("another client has the lock", async || {
            ensure!(self.highest() > token, "no token is above {token}");
            Ok(())
        })
        .await
    }
}

/// Takes turns with the lock until the round is over, and at least until a write was applied.
async fn compete(api: &Api, tokens: &Tokens, is_over: &AtomicBool) -> anyhow::Result<()> {
    let mut has_written = false;
    while !has_written || !is_over.load(Ordering::Acquire) {
        let (handle, token) = tokens.acquire(api).await?;
        for _ in 0..2 {
            has_written |= write(api, &handle, token).await? == Some(true);
        }
        despite_faults(api, json!({ "op": "release", "handle": handle })).await?;
    }
    Ok(())
}

/// Resumes a holder whose lock another client has taken.
async fn is_fenced(api: &Api, handle: &str, token: u64) -> anyhow::Result<()> {
    // This call is the first thing that the driver reads after the pause.
    let mut held = api.begin(json!({ "op": "held", "handle": handle })).await?;
    api.driver.resume().await?;
    ensure!(held.result().await?? == false, "{} still claims the lock", api.name);
    let attempt = async || write(api, handle, token).await?.context("the write has failed");
    let is_applied = until("the guarded write has a result", attempt).await?;
    ensure!(!is_applied, "{} has written with a lost lock", api.name);
    ensure!(api.on_lock("lost", handle).await?, "{} does not signal the loss", api.name);
    let released = despite_faults(api, json!({ "op": "release", "handle": handle })).await?;
    ensure!(released != Some(Value::Bool(true)), "{} has released the lock of another client", api.name);
    Ok(())
}

/// Whether a guarded write was applied, unless the call has failed.
async fn write(api: &Api, handle: &str, token: u64) -> anyhow::Result<Option<bool>> {
    let key = format!("{LOG}{}", uuid::Uuid::new_v4());
    let put = json!({ "op": "put", "key": key, "value": token.to_string() });
    let txn = json!({ "op": "txn", "if": [{ "guard": handle }], "then": [put] });
    Ok(despite_faults(api, txn).await?.map(|result| result["succeeded"] == true))
}

async fn despite_faults(api: &Api, call: Value) -> anyhow::Result<Option<Value>> {
    match api.outcome(call).await? {
        Err(error) if TRANSIENT.contains(&error.name.as_str()) => Ok(None),
        result => Ok(Some(result.with_context(|| api.name.clone())?)),
    }
}

/// Kills the leader, and starts it again when it has a successor.
async fn restart_leader(cluster: &mut Cluster, partition: u64) -> anyhow::Result<()> {
    let leader = cluster.leader_of(partition).await?;
    cluster.kill9(leader)?;
    cluster.leader_of(partition).await?;
    cluster.start(leader).await?;
    cluster.await_healthy().await
}
