//! Scripted nodes that fail. The tests of the Rust client in `clients/rust/tests/client` check more details.

use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::driver::Driver;
use e2e::{TIMEOUT, limit, until};
use proto::v1::{Reason, WrongEpoch};
use proto::{MAX_SESSION_RESPONSES, OperationKind, failure};
use scripted::{Cluster, Step};
use serde_json::{Value, json};

use super::languages::{Language, NO_NODE};

const DEADLINE: Duration = Duration::from_millis(1500);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);
/// The time that a call may take after its deadline.
const TOLERANCE: Duration = Duration::from_millis(500);
/// The delay that an overloaded node asks for.
const OVERLOAD_DELAY: Duration = Duration::from_millis(150);

/// Compares the requests of all clients with those of the first one.
pub async fn requests_are_the_same(languages: &[Language]) -> anyhow::Result<()> {
    let mut expected = None;
    for language in languages {
        let requests = requests(language).await?;
        let expected = expected.get_or_insert_with(|| requests.clone());
        for (request, expected) in requests.iter().zip(expected.iter()) {
            ensure!(request == expected, "{} sends {request:?} instead of {expected:?}", language.name);
        }
        ensure!(requests.len() == expected.len(), "{} sends {} requests", language.name, requests.len());
    }
    Ok(())
}

/// The requests that a client sends for calls with all options, without their sequence numbers.
async fn requests(language: &Language) -> anyhow::Result<Vec<OperationKind>> {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[0];
    let driver = language.start(&node.address(), &[])?;
    let operations = json!([
        { "op": "put", "key": "{a}1", "value": { "hex": "ff00" }, "if": { "exists": true } },
        { "op": "get", "key": "{a}1", "stale": true, "paths": ["$.a"], "touch_ms": 6000 },
        { "op": "add", "key": "{a}3", "by": 2, "if": { "exists": true } },
        { "op": "patch", "key": "{a}4", "merge": "{}", "if": { "version": 6 } },
        { "op": "exists", "key": "{a}2" },
        { "op": "delete", "key": "{a}2", "if": { "version": 7 } },
    ]);
    let conditions = json!([
        { "key": "{a}1", "absent": true },
        { "key": "{a}2", "exists": true },
        { "key": "{a}3", "version": 5 },
        { "key": "{a}4", "value": "v" },
        { "key": "{a}5", "version_below": 8 },
        { "key": "{a}6", "matches": "$ >= 10" },
    ]);
    let otherwise = json!([{ "op": "get", "key": "{a}1" }]);
    let calls = [
        json!({ "op": "put", "key": "k", "value": "v", "ttl_ms": 5000, "if": { "version": 3 } }),
        json!({ "op": "put", "key": { "hex": "ff" }, "value": "{}", "content": "json" }),
        json!({ "op": "put", "key": "k", "value": "v", "content": "text", "if": { "absent": true } }),
        json!({ "op": "get", "key": "k" }),
        json!({ "op": "get", "key": "k", "stale": true, "paths": ["$.a", "$.b"] }),
        json!({ "op": "exists", "key": "k" }),
        json!({ "op": "add", "key": "n", "by": -2 }),
        json!({ "op": "add", "key": "n", "by": -2, "ttl_ms": 5000 }),
        json!({ "op": "patch", "key": "k", "merge": "{\"a\":1}" }),
        json!({ "op": "patch", "key": "k", "json_patch": "[]", "if": { "version": 4 } }),
        json!({ "op": "delete", "key": "k", "if": { "exists": true } }),
        json!({ "op": "batch", "operations": operations }),
        json!({ "op": "batch", "operations": operations, "atomic": true }),
        json!({ "op": "txn", "if": conditions, "then": operations, "else": otherwise }),
        json!({ "op": "command", "arguments": ["ZADD", { "hex": "ff00" }, 1.5, "", -2, "ü"] }),
    ];
    for mut call in calls {
        call["table"] = "t".into();
        driver.call(call).await??;
    }
    driver.finish().await?;
    ensure!(node.timeouts().iter().all(Option::is_some), "{}: no timeout", language.name);
    let mut requests = node.received();
    for write in requests
        .iter_mut()
        .filter(|request| !matches!(request, OperationKind::Get(_) | OperationKind::Exists(_)))
    {
        ensure!(write.take_identity().1.is_some(), "{}: a write has no sequence number", language.name);
    }
    Ok(requests)
}

/// Checks how a client handles failures of its node.
pub async fn check(language: &Language) -> anyhow::Result<()> {
    let environment = [
        ("TRILITH_DRIVER_DEADLINE_MS", DEADLINE.as_millis().to_string()),
        ("TRILITH_DRIVER_ATTEMPT_MS", ATTEMPT_TIMEOUT.as_millis().to_string()),
    ];
    let cluster = Cluster::of(2).await;
    let [node, other] = [0, 1].map(|index: usize| &cluster.nodes[index]);
    // An attempt that timed out on a busy machine would change the number of attempts.
    let without_timeouts = environment.clone().map(|(name, _)| (name, TIMEOUT.as_millis().to_string()));
    let client = Client { name: &language.name, driver: language.start(&node.address(), &without_timeouts)? };
    let lost = [Step::DisconnectAfter, Step::DisconnectAfter];
    client.writes_once("a lost response", &cluster, lost, &[0, 1, 2]).await?;
    client.runs_command_once(&cluster).await?;
    let stale = Step::Reject(failure::wrong_epoch(WrongEpoch::default()));
    client.writes_once("a stale partition map", &cluster, [stale], &[0, 0]).await?;
    let unknown = || Step::Reject(failure::unknown_table("t"));
    client.writes_once("a new table", &cluster, [unknown(), unknown()], &[0, 0, 0]).await?;
    let busy = Step::refuse_for(Reason::RateLimit, OVERLOAD_DELAY);
    let began = Instant::now();
    client.writes_once("an overloaded node", &cluster, [busy], &[0, 0]).await?;
    ensure!(began.elapsed() >= OVERLOAD_DELAY, "{} does not wait as long as the node asks", client.name);
    client.writes_once("a redirect", &cluster, [Step::not_leader(Some(other))], &[0]).await?;
    ensure!(other.sequences().len() == 1, "{} does not follow a redirect", client.name);
    client.driver.finish().await?;

    let client = Client::start(language, &node.address(), &environment).await?;
    for step in [Step::DisconnectBefore, Step::DisconnectAfter, Step::Hang] {
        node.always(step);
        client.fails(&["OutcomeUnknown"], &["DeadlineExceeded", "Unavailable"]).await?;
    }
    client.driver.finish().await?;

    // From here on, only the deadline ends an attempt.
    let only_deadline = [environment[0].clone(), without_timeouts[1].clone()];
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[0];
    let client = Client::start(language, &node.address(), &only_deadline).await?;
    let timeouts = node.timeouts();
    let has_deadline =
        timeouts.iter().all(|timeout| timeout.is_some_and(|time| time <= DEADLINE + TOLERANCE));
    ensure!(has_deadline, "{} does not use its deadline: {timeouts:?}", client.name);
    // A retry just before the deadline could only replace the rejection with an unknown outcome.
    node.script([Step::refuse_for(Reason::NoLeader, DEADLINE * 19 / 20)]);
    node.always(Step::Hang);
    client.fails_with("put", &["Unavailable"]).await?;
    // The deadline of a read can also end during an attempt.
    node.always(Step::not_leader(None));
    client.fails(&["Unavailable"], &["Unavailable", "DeadlineExceeded"]).await?;
    node.always(unknown());
    client.fails(&["UnknownTable"], &["UnknownTable"]).await?;
    // A later rejection does not say whether the first attempt was applied.
    node.script([Step::DisconnectAfter]);
    client.fails_with("put", &["OutcomeUnknown"]).await?;
    node.script([Step::DisconnectAfter]);
    client.fails_with("command", &["OutcomeUnknown"]).await?;
    client.driver.finish().await?;

    let client = Client { name: &language.name, driver: language.start(NO_NODE, &environment)? };
    // The first call loads the code of the client.
    ensure!(client.driver.call(call("get")).await?.is_err(), "{} reads without a node", client.name);
    client.fails(&["Unavailable"], &["Unavailable"]).await?;
    client.driver.finish().await?;
    slow_reads_succeed(language).await?;
    an_atomic_write_takes_one_sequence_number(language, &without_timeouts).await?;
    a_slow_write_keeps_its_response(language, &without_timeouts).await
}

async fn slow_reads_succeed(language: &Language) -> anyhow::Result<()> {
    const PAGES: usize = 8;
    let environment = [
        ("TRILITH_DRIVER_DEADLINE_MS", TIMEOUT.as_millis().to_string()),
        ("TRILITH_DRIVER_ATTEMPT_MS", ATTEMPT_TIMEOUT.as_millis().to_string()),
    ];
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[0];
    let Client { name, driver } = Client::start(language, &node.address(), &environment).await?;
    driver.call(call("put")).await??;
    // A page of a scripted node has two keys.
    for number in 1..2 * PAGES {
        driver
            .call(json!({ "op": "put", "table": "t", "key": format!("k{number}"), "value": "v" }))
            .await??;
    }
    node.always(Step::RunAfter(ATTEMPT_TIMEOUT * 3 / 2));
    let item = driver.call(call("get")).await??;
    let items = driver.call(json!({ "op": "scan", "table": "t" })).await??;
    ensure!(item["value"] == "v" && items[0]["key"] == "k", "{name} reads {item} and {items}");
    let streams = node.take_stale_flags().len();
    ensure!(streams < PAGES, "{name} opens {streams} streams for {PAGES} slow pages");
    driver.finish().await
}

async fn an_atomic_write_takes_one_sequence_number(
    language: &Language,
    environment: &[(&str, String)],
) -> anyhow::Result<()> {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[0];
    let Client { name, driver } = Client::start(language, &node.address(), environment).await?;
    let operations = ["{a}1", "{a}2"].map(|key| json!({ "op": "put", "key": key, "value": "v" }));
    for write in [
        json!({ "op": "batch", "operations": operations, "atomic": true, "async": true }),
        json!({ "op": "txn", "if": [], "then": operations, "else": [], "async": true }),
        json!({ "op": "batch", "operations": operations, "async": true }),
        json!({ "op": "put", "key": "k", "value": "v", "async": true }),
    ] {
        driver.call(write).await??;
    }
    let sequences: Vec<_> = node.sequences().iter().map(|retry| retry.number).collect();
    ensure!(sequences == [1, 2, 3, 5], "{name} sends the sequence numbers {sequences:?}");
    driver.finish().await
}

/// Batches that overtake a write must not exceed the responses that its session stores.
async fn a_slow_write_keeps_its_response(
    language: &Language,
    environment: &[(&str, String)],
) -> anyhow::Result<()> {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[0];
    let Client { name, driver } = Client::start(language, &node.address(), environment).await?;
    node.script([Step::Hang]);
    // The two APIs of a language may be separate clients, so all calls use the same one.
    let mut slow = driver.begin(json!({ "op": "put", "key": "k", "value": "v", "async": true })).await?;
    until("the slow write arrives", async || {
        ensure!(node.sequences().len() == 1);
        Ok(())
    })
    .await?;
    let put = |number| json!({ "op": "put", "key": format!("{{a}}{number}"), "value": "v" });
    let operations: Vec<_> = (0..MAX_SESSION_RESPONSES / 2).map(put).collect();
    for _ in 0..3 {
        driver.call(json!({ "op": "batch", "operations": operations, "async": true })).await??;
    }
    node.cut();
    slow.result().await??;
    let retries = node.sequences();
    let in_first_session: Vec<_> =
        retries.iter().map(|retry| retry.client_id == retries[0].client_id).collect();
    ensure!(in_first_session == [true, true, false, false, true], "{name} sends {retries:?}");
    ensure!(retries[2].client_id == retries[3].client_id, "{name} begins a session without need");
    ensure!(
        retries.iter().all(|retry| retry.lowest_unacknowledged <= retry.number),
        "{name} sends {retries:?}"
    );
    driver.finish().await
}

struct Client<'a> {
    name: &'a str,
    driver: Driver,
}

impl<'a> Client<'a> {
    async fn start(
        language: &'a Language,
        address: &str,
        environment: &[(&str, String)],
    ) -> anyhow::Result<Self> {
        let client = Self { name: &language.name, driver: language.start(address, environment)? };
        // The first call also loads the code of the client, so it may take longer than the deadline.
        until(&format!("{} responds", language.name), async || {
            client.driver.call(call("get")).await??;
            Ok(())
        })
        .await?;
        Ok(client)
    }

    /// Checks that a write succeeds although the first node takes these steps, that it is applied once,
    /// and that the requests to that node count these earlier attempts.
    async fn writes_once(
        &self,
        failure: &str,
        cluster: &Cluster,
        steps: impl IntoIterator<Item = Step>,
        attempts: &[u32],
    ) -> anyhow::Result<()> {
        let node = &cluster.nodes[0];
        let sent = node.sequences().len();
        let applied = cluster.store.applied();
        node.script(steps);
        let put = self.driver.call(call("put")).await?;
        ensure!(put.as_ref().is_ok_and(|put| put["applied"] == true), "{}: {failure}: {put:?}", self.name);
        let applied = cluster.store.applied() - applied;
        ensure!(applied == 1, "{}: {failure}: the write was applied {applied} times", self.name);
        let retries = node.sequences().split_off(sent);
        let found: Vec<_> = retries.iter().map(|retry| retry.attempt).collect();
        ensure!(found == attempts, "{}: {failure}: the attempts are {found:?}", self.name);
        Ok(())
    }

    /// Checks that a command is sent again after a lost response, and that it is applied once.
    async fn runs_command_once(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let node = &cluster.nodes[0];
        let sent = node.sequences().len();
        let applied = cluster.store.applied();
        node.script([Step::DisconnectAfter]);
        self.driver.call(call("command")).await??;
        let attempts: Vec<_> = node.sequences().iter().skip(sent).map(|retry| retry.attempt).collect();
        ensure!(attempts == [0, 1], "{}: the attempts at a command are {attempts:?}", self.name);
        let applied = cluster.store.applied() - applied;
        ensure!(applied == 1, "{}: a command was applied {applied} times", self.name);
        Ok(())
    }

    /// Checks that a write and a read fail with one of these errors.
    async fn fails(&self, write: &[&str], read: &[&str]) -> anyhow::Result<()> {
        tokio::try_join!(self.fails_with("put", write), self.fails_with("get", read))?;
        Ok(())
    }

    /// Checks that a call fails with one of these errors, and not long after its deadline.
    async fn fails_with(&self, op: &str, names: &[&str]) -> anyhow::Result<()> {
        let began = Instant::now();
        let result = self.driver.call(call(op)).await?;
        let time = began.elapsed();
        let is_expected = result.as_ref().is_err_and(|error| names.contains(&error.name.as_str()));
        ensure!(is_expected, "{}: the result of {op} is {result:?}, not {names:?}", self.name);
        limit::check(format_args!("{}: {op}", self.name), time, DEADLINE + TOLERANCE)
    }
}

fn call(op: &str) -> Value {
    json!({ "op": op, "table": "t", "key": "k", "value": "v", "arguments": ["LPUSH", "k", "v"] })
}
