//! Abilities that only show in the requests that a scripted node receives.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::{TIMEOUT, until};
use futures::StreamExt as _;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use proto::OperationKind;
use proto::v1::Reason;
use scripted::{Cluster, Node, Step};
use serde_json::json;

use super::apis::Api;
use super::languages::{self, Language};

/// The calls that a client has in flight to an overloaded node.
const MAX_CALLS_IN_OVERLOAD: usize = 8;
const LOCK_TTL_MS: u64 = 3000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_send_their_options_and_spare_overloaded_nodes() -> anyhow::Result<()> {
    try_join_all(languages::all()?.iter().map(check)).await?;
    Ok(())
}

async fn check(language: &Language) -> anyhow::Result<()> {
    let time = TIMEOUT.as_millis().to_string();
    let environment = [("TRILITH_DRIVER_DEADLINE_MS", time.clone()), ("TRILITH_DRIVER_ATTEMPT_MS", time)];
    for index in 0..=usize::from(language.has_two_apis()) {
        let cluster = Cluster::of(2).await;
        let [node, overloaded] = [&cluster.nodes[0], &cluster.nodes[1]];
        let api = &Api::start(language, &node.address(), &environment)?.swap_remove(index);
        sends_options(api, node).await?;
        waits_for_lock(api, node).await?;
        renews_lock(api, node).await?;
        // Renewals that hang would count as calls in flight.
        let api = &Api::start(language, &overloaded.address(), &environment)?.swap_remove(index);
        throttles(api, overloaded).await?;
    }
    Ok(())
}

async fn sends_options(api: &Api, node: &Node) -> anyhow::Result<()> {
    let deadline = TIMEOUT / 4;
    api.call(json!({ "op": "get", "key": "k", "deadline_ms": deadline.as_millis() as u64 })).await?;
    let timeouts = node.timeouts();
    // Libraries round the time up.
    let has_deadline = matches!(timeouts[..], [Some(time)] if time < 2 * deadline);
    ensure!(has_deadline, "{} ignores the deadline of a call: {timeouts:?}", api.name);
    for op in ["scan", "query", "count"] {
        for stale in [false, true] {
            // Queries are not scripted, so they fail.
            let _ = api.outcome(json!({ "op": op, "index": "i", "stale": stale })).await?;
            let sent = node.take_stale_flags();
            ensure!(sent == [stale], "{}: {op} with stale = {stale} sends {sent:?}", api.name);
        }
    }
    Ok(())
}

async fn waits_for_lock(api: &Api, node: &Node) -> anyhow::Result<()> {
    node.script([overload()]);
    let result = api.outcome(json!({ "op": "lock", "key": "l", "handle": "try", "wait_ms": 0 })).await?;
    let is_returned = result.as_ref().is_err_and(|error| error.name == "Unavailable");
    ensure!(is_returned, "{}: a try returns {result:?}", api.name);

    // An error does not end a wait.
    let lock = json!({ "op": "lock", "key": "l" });
    node.script([overload()]);
    api.on_lock("release", &api.lock(lock.clone()).await?.0).await?;

    let earlier = node.received().len();
    node.script([Step::Reject(proto::failure::condition_not_met(1))]);
    api.on_lock("release", &api.lock(lock).await?.0).await?;
    let requests = node.received().split_off(earlier);
    let waits = matches!(
        &requests[..],
        [OperationKind::Put(put), OperationKind::Exists(exists), OperationKind::Put(_), ..]
            if put.ttl_ms == 10_000 && exists.await_deletion
    );
    ensure!(waits, "{} waits for a lock with {requests:?}", api.name);
    Ok(())
}

/// A lock survives one renewal without a response, and is lost if none has one.
async fn renews_lock(api: &Api, node: &Node) -> anyhow::Result<()> {
    let lock = json!({ "op": "lock", "key": "l", "ttl_ms": LOCK_TTL_MS });
    // On a busy machine the second attempt can be late.
    let handle = until("a renewal is repeated in time", async || {
        let (handle, _) = api.lock(lock.clone()).await?;
        let earlier = node.received().len();
        node.script([Step::Hang]);
        // The third request is only sent if the second one has renewed the lock.
        until("the lock is renewed or lost", async || {
            ensure!(node.received().len() >= earlier + 3 || !api.on_lock("held", &handle).await?);
            Ok(())
        })
        .await?;
        let timeouts = node.timeouts().split_off(earlier);
        let max_timeout = Duration::from_millis(LOCK_TTL_MS / 2);
        let are_short = timeouts.iter().all(|time| time.is_some_and(|time| time < max_timeout));
        ensure!(are_short, "{}: renewals have the timeouts {timeouts:?}", api.name);
        ensure!(api.on_lock("held", &handle).await?, "{} has lost the lock", api.name);
        Ok(handle)
    })
    .await?;
    node.always(Step::Hang);
    ensure!(api.on_lock("lost", &handle).await? && !api.on_lock("held", &handle).await?);
    Ok(())
}

async fn throttles(api: &Api, node: &Node) -> anyhow::Result<()> {
    let put = json!({ "op": "put", "key": "throttled", "value": "v" });
    let sent = || {
        let is_put =
            |kind: &&OperationKind| matches!(kind, OperationKind::Put(put) if put.key == "throttled");
        node.received().iter().filter(is_put).count()
    };
    node.script([overload()]);
    node.always(Step::Hang);
    ensure!(api.outcome(put.clone()).await?.is_err(), "{} ignores a rejection", api.name);
    let mut calls: FuturesUnordered<_> =
        (0..3 * MAX_CALLS_IN_OVERLOAD).map(|_| api.outcome(put.clone())).collect();
    while calls.len() > MAX_CALLS_IN_OVERLOAD {
        let result = calls.next().await.context("there is no call")?;
        let result = result.with_context(|| format!("the overloaded node has received {} calls", sent()))?;
        ensure!(result.as_ref().is_err_and(|error| error.name == "Unavailable"), "{}: {result:?}", api.name);
    }
    until("the other calls arrive", async || {
        ensure!(sent() == 1 + MAX_CALLS_IN_OVERLOAD, "{} has sent {} calls", api.name, sent());
        Ok(())
    })
    .await
}

/// A rejection whose delay is longer than the deadline, so it ends its call.
fn overload() -> Step {
    Step::refuse_for(Reason::Overloaded, Duration::from_hours(1))
}
