//! Locks and elections between clients of different languages. `calls.json` has those of one client.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::{Cluster, until};
use futures::future::select_all;
use serde_json::json;
use trilith_client::PutOptions;

use super::apis::Api;

/// The TTL of a lock that must not expire during a test.
const LONG_TTL_MS: u64 = 3_600_000;
/// The TTL of a lock whose expiry or renewal a test waits for.
pub const SHORT_TTL_MS: u64 = 2000;

/// Checks that a lock is held for twice its TTL, with the same token.
pub async fn is_renewed(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default");
    let key = format!("renewed/{}", api.name);
    let timer = format!("timer/{}", api.name);
    // On a busy machine a renewal can be late. Without renewals, no attempt succeeds.
    until("a lock outlives its TTL", async || {
        let (handle, token) = api.lock(json!({ "op": "lock", "key": key, "ttl_ms": SHORT_TTL_MS })).await?;
        let ttl = Some(Duration::from_millis(2 * SHORT_TTL_MS));
        table.put(timer.clone(), "", PutOptions { ttl, ..PutOptions::default() }).await?;
        until("the timer has expired", async || {
            ensure!(!table.exists(timer.clone()).await?);
            Ok(())
        })
        .await?;
        let is_held = api.on_lock("held", &handle).await?;
        let item = table.get(key.clone()).await?;
        let is_released = api.on_lock("release", &handle).await?;
        let is_same = item.as_ref().is_some_and(|item| item.version == token);
        ensure!(is_held && is_same && is_released, "{} has lost the token {token}: {item:?}", api.name);
        Ok(())
    })
    .await
}

/// Checks that the waiter becomes the leader when the holder resigns, and observes each change.
pub async fn is_handed_over(holder: &Api, waiter: &Api) -> anyhow::Result<()> {
    let key = format!("election/{}", holder.name);
    let campaign =
        |api: &Api| json!({ "op": "campaign", "key": key, "value": api.name, "ttl_ms": LONG_TTL_MS });
    let mut observer = waiter.watch(json!({ "op": "observe", "key": key, "events": 5 })).await?;
    let (handle, first) = holder.lock(campaign(holder)).await?;
    let resign = async {
        // Meanwhile the other call begins to wait.
        cancels_wait(holder, waiter).await?;
        ensure!(holder.on_lock("release", &handle).await?, "{} has not resigned", holder.name);
        anyhow::Ok(())
    };
    let ((handle, second), ()) = tokio::try_join!(waiter.lock(campaign(waiter)), resign)?;
    ensure!(second > first, "{} has the token {second} after {first}", waiter.name);
    waiter.on_lock("release", &handle).await?;
    let leaders = observer.result().await??;
    let expected = json!([
        null,
        { "value": holder.name, "token": first },
        null,
        { "value": waiter.name, "token": second },
        null,
    ]);
    ensure!(leaders == expected, "{} observes {leaders} instead of {expected}", waiter.name);
    Ok(())
}

async fn cancels_wait(holder: &Api, waiter: &Api) -> anyhow::Result<()> {
    let key = format!("cancelled/{}", holder.name);
    holder.lock(json!({ "op": "lock", "key": key, "ttl_ms": LONG_TTL_MS })).await?;
    let result =
        waiter.outcome(json!({ "op": "lock", "key": key, "handle": key, "cancel_after_ms": 200 })).await?;
    let errors = ["Cancelled", "OutcomeUnknown"];
    let is_cancelled = result.as_ref().is_err_and(|error| errors.contains(&error.name.as_str()));
    ensure!(is_cancelled, "{}: a cancelled wait returns {result:?}", waiter.name);
    Ok(())
}

/// All clients wait for one lock. Whichever gets it is killed, so all drivers have ended afterwards.
pub async fn outlive_their_holders(apis: &[Api]) -> anyhow::Result<()> {
    let lock = json!({ "op": "lock", "key": "killed", "ttl_ms": SHORT_TTL_MS });
    let mut waiting = Vec::new();
    for api in apis.iter().filter(|api| !api.is_async) {
        let lock = lock.clone();
        waiting.push(Box::pin(async move { (api, api.lock(lock).await) }));
    }
    let mut last = 0;
    while !waiting.is_empty() {
        let ((api, result), _, others) = select_all(waiting).await;
        let (_, token) = result.context("no waiter gets the lock of a killed holder")?;
        ensure!(token != last, "{} shares the token {token}", api.name);
        api.driver.kill().await?;
        last = token;
        waiting = others;
    }
    Ok(())
}
