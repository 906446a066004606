//! Tests watches with existing tools: server-sent events with curl, keyspace notifications with a
//! Redis client, and the command line.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};
use proto::v1::{CreateTableRequest, HistorySettings, TableOptions, history_settings::Keep};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

#[tokio::test(flavor = "multi_thread")]
async fn watches_work_with_every_protocol() -> anyhow::Result<()> {
    let scenario = Scenario::start("watch protocols")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let off = HistorySettings { keep: Keep::Off.into(), ..HistorySettings::default() };
    let request = CreateTableRequest {
        name: "silent".into(),
        wait: true,
        options: Some(TableOptions { history: Some(off), ..TableOptions::default() }),
        ..Default::default()
    };
    cluster.client()?.admin().create_table(request).await?;

    server_sent_events(&cluster).await?;
    scenario.log("server-sent events resume after the last event id");
    invalid_watches_are_rejected(&cluster).await?;
    scenario.log("invalid watches are rejected with the right problem type");
    keyspace_notifications(&cluster).await?;
    scenario.log("Redis clients receive keyspace notifications");
    command_line(&cluster).await?;
    scenario.log("`trilith watch` prints changes, and can be resumed");
    cluster.finish()
}

/// A running `curl` that reads server-sent events.
struct Events {
    _curl: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

#[derive(Debug, PartialEq)]
struct Event {
    name: String,
    id: String,
    data: Value,
}

impl Events {
    fn open(address: &str, last: Option<&str>) -> anyhow::Result<Self> {
        let mut command = Command::new("curl");
        command.args(["--disable", "--silent", "--no-buffer", "--noproxy", "*", "--max-time", "60"]);
        if let Some(last) = last {
            command.args(["-H", &format!("Last-Event-ID: {last}")]);
        }
        let mut curl = command.arg(address).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = BufReader::new(curl.stdout.take().context("curl has no output")?).lines();
        Ok(Self { _curl: curl, lines })
    }

    async fn next(&mut self) -> anyhow::Result<Event> {
        tokio::time::timeout(TIMEOUT, self.read()).await.context("no event arrived")?
    }

    async fn read(&mut self) -> anyhow::Result<Event> {
        let mut name = String::new();
        let mut id = String::new();
        let mut data = String::new();
        loop {
            let line = self.lines.next_line().await?.context("the events have ended")?;
            match line.split_once(": ").or_else(|| line.split_once(':')) {
                Some(("event", value)) => value.clone_into(&mut name),
                Some(("id", value)) => value.clone_into(&mut id),
                Some(("data", value)) => data.push_str(value),
                _ if line.is_empty() => {
                    return Ok(Event { name, id, data: serde_json::from_str(&data).context(data)? });
                }
                _ => {}
            }
        }
    }

    /// The next event about a key.
    async fn change(&mut self) -> anyhow::Result<Event> {
        loop {
            let event = self.next().await?;
            if event.name != "progress" {
                return Ok(event);
            }
        }
    }

    /// Checks the next events: name, key and value. Returns their ids.
    async fn expect_events(
        &mut self,
        expected: &[(&str, &str, Option<&str>)],
    ) -> anyhow::Result<Vec<String>> {
        let mut ids = Vec::new();
        for (name, key, value) in expected {
            let event = self.change().await?;
            let found = event.data.pointer("/item/value").and_then(Value::as_str);
            ensure!(
                event.name == *name && event.data["key"] == *key && found == *value,
                "{event:?} is not the event {name} of {key} with {value:?}"
            );
            ids.push(event.id);
        }
        Ok(ids)
    }
}

async fn server_sent_events(cluster: &Cluster) -> anyhow::Result<()> {
    let at = |node: usize, rest: &str| -> anyhow::Result<String> {
        Ok(format!("http://{}/api/v1/tables/default/watch{rest}", cluster.http_address(node)?))
    };
    let table = cluster.client()?.table("default");
    table.put("sse-0", "there before", trilith_client::PutOptions::default()).await?;

    let mut with_items = Events::open(&at(0, "?prefix=sse-&items=true")?, None)?;
    with_items.expect_events(&[("item", "sse-0", Some("there before"))]).await?;
    let sent = with_items.next().await?;
    ensure!(sent.name == "items-sent" && !sent.id.is_empty(), "{sent:?}");
    let mut first = Events::open(&at(1, "?prefix=sse-")?, Some(&sent.id))?;
    let mut one_key = Events::open(&at(1, "?key=sse-2&keysOnly=true")?, Some(&sent.id))?;

    // Sequential writes arrive in order, also from several partitions.
    let mut ids = Vec::new();
    table.put("elsewhere", "not asked for", trilith_client::PutOptions::default()).await?;
    for (key, value) in [("sse-1", "one"), ("sse-2", "two"), ("sse-1", "one more")] {
        table.put(key, value, trilith_client::PutOptions::default()).await?;
        ids.extend(first.expect_events(&[("put", key, Some(value))]).await?);
        with_items.expect_events(&[("put", key, Some(value))]).await?;
    }
    one_key.expect_events(&[("put", "sse-2", None)]).await?;
    drop(first);
    table.delete("sse-2", None).await?;
    with_items.expect_events(&[("delete", "sse-2", None)]).await?;
    let brief = trilith_client::PutOptions { ttl: Some(Duration::from_millis(50)), ..Default::default() };
    table.put("sse-3", "brief", brief).await?;
    with_items.expect_events(&[("put", "sse-3", Some("brief")), ("expire", "sse-3", None)]).await?;

    // Resuming on another node neither repeats nor misses an event.
    let mut second = Events::open(&at(2, "?prefix=sse-")?, ids.first().map(String::as_str))?;
    let mut found = Vec::new();
    while found.len() < 5 {
        let event = second.change().await?;
        found.push(format!("{} {}", event.name, event.data["key"].as_str().unwrap_or_default()));
    }
    found.sort();
    let expected = ["delete sse-2", "expire sse-3", "put sse-1", "put sse-2", "put sse-3"];
    ensure!(found == expected, "after the first event id there were {found:?}");

    table.put("sse-4", "at last", trilith_client::PutOptions::default()).await?;
    second.expect_events(&[("put", "sse-4", Some("at last"))]).await?;
    one_key.expect_events(&[("delete", "sse-2", None)]).await.map(drop)
}

async fn invalid_watches_are_rejected(cluster: &Cluster) -> anyhow::Result<()> {
    let http = cluster.http_address(0)?;
    let watch = async |table: &str, rest: &str| {
        curl(&[&format!("http://{http}/api/v1/tables/{table}/watch{rest}")]).await
    };
    watch("default", "?key=a&prefix=b").await?.problem(400, "invalid-request")?;
    watch("default", "?token=bm9uc2Vuc2U").await?.problem(400, "bad-token")?;
    watch("default", "?token=%25").await?.problem(400, "invalid-request")?;
    watch("default", "?before=true").await?.problem(409, "failed-precondition")?;
    watch("default", "?prefxi=a").await?.problem(400, "invalid-request")?;
    watch("nowhere", "").await?.problem(404, "no-such-table")?;
    let silent = watch("silent", "").await?.problem(409, "failed-precondition")?;
    ensure!(silent.to_string().contains("history"), "{silent}");
    Ok(())
}

fn words(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(Some(parts)) => parts.iter().flat_map(words).collect(),
        Reply::Bulk(Some(bytes)) => vec![String::from_utf8_lossy(bytes).into_owned()],
        Reply::Integer(number) => vec![number.to_string()],
        other => vec![format!("{other:?}")],
    }
}

async fn expect_message(connection: &mut Connection, expected: &[&str]) -> anyhow::Result<()> {
    let found = words(&connection.reply().await?.0);
    ensure!(found == expected, "received {found:?}, expected {expected:?}");
    Ok(())
}

async fn keyspace_notifications(cluster: &Cluster) -> anyhow::Result<()> {
    let mut listener = Connection::open(cluster.redis_address(0)?).await?;
    let mut writer = Connection::open(cluster.redis_address(1)?).await?;
    let found = listener.command(&["PSUBSCRIBE", "__keyspace@0__:resp-*"]).await?;
    ensure!(words(&found) == ["psubscribe", "__keyspace@0__:resp-*", "1"], "{found:?}");
    let found = listener.command(&["SUBSCRIBE", "__keyevent@0__:expired"]).await?;
    ensure!(words(&found) == ["subscribe", "__keyevent@0__:expired", "2"], "{found:?}");
    let mut observer = Connection::open(cluster.redis_address(0)?).await?;
    let clients = words(&observer.command(&["CLIENT", "LIST"]).await?).concat();
    ensure!(clients.contains(" sub=1 psub=1 "), "{clients}");

    writer.command(&["SET", "other", "1"]).await?;
    writer.command(&["SET", "resp-1", "1"]).await?;
    let space = |key: &str| format!("__keyspace@0__:{key}");
    expect_message(&mut listener, &["pmessage", &space("resp-*"), &space("resp-1"), "set"]).await?;
    writer.command(&["DEL", "resp-1"]).await?;
    expect_message(&mut listener, &["pmessage", &space("resp-*"), &space("resp-1"), "del"]).await?;
    writer.command(&["SET", "resp-2", "1", "PX", "20"]).await?;
    expect_message(&mut listener, &["pmessage", &space("resp-*"), &space("resp-2"), "set"]).await?;
    expect_message(&mut listener, &["pmessage", &space("resp-*"), &space("resp-2"), "expire"]).await?;
    expect_message(&mut listener, &["pmessage", &space("resp-*"), &space("resp-2"), "expired"]).await?;
    expect_message(&mut listener, &["message", "__keyevent@0__:expired", "resp-2"]).await?;

    let reply = listener.command(&["GET", "other"]).await?;
    ensure!(matches!(&reply, Reply::Error(message) if message.contains("SUBSCRIBE")), "{reply:?}");
    ensure!(words(&listener.command(&["PING", "still there"]).await?) == ["pong", "still there"]);
    ensure!(words(&listener.command(&["PUNSUBSCRIBE"]).await?) == ["punsubscribe", &space("resp-*"), "1"]);
    let found = listener.command(&["UNSUBSCRIBE", "__keyevent@0__:expired"]).await?;
    ensure!(words(&found) == ["unsubscribe", "__keyevent@0__:expired", "0"], "{found:?}");
    let clients = words(&observer.command(&["CLIENT", "LIST"]).await?).concat();
    ensure!(!clients.contains("sub=1"), "{clients}");
    ensure!(listener.command(&["GET", "other"]).await?.bytes()? == b"1");

    // With RESP3 messages are separate from replies, and all commands are available.
    listener.send(b"HELLO 3\r\n").await?;
    listener.stream().readable().await?;
    let mut third = Connection::open(cluster.redis_address(2)?).await?;
    third.command(&["SUBSCRIBE", &space("resp-3")]).await?;
    writer.command(&["SETEX", "resp-3", "100", "x"]).await?;
    expect_message(&mut third, &["message", &space("resp-3"), "set"]).await
}

async fn command_line(cluster: &Cluster) -> anyhow::Result<()> {
    let endpoints = cluster.endpoints();
    let run = async |line: &[&str]| trilith(&endpoints, line).await;
    run(&["put", "cli-1", "one"]).await?.success()?;
    let out = run(&["watch", "cli-", "--items", "-o", "json", "--limit", "1"]).await?.success()?;
    let item: Value = serde_json::from_str(out.lines().next().context("nothing is printed")?)?;
    ensure!(item["event"] == "item" && item["key"] == "cli-1", "{out}");
    let watching = {
        let endpoints = endpoints.clone();
        let line = ["watch", "cli-", "--limit", "1", "-o", "json"];
        tokio::spawn(async move { trilith(&endpoints, &line).await })
    };
    // The watch starts at an unknown time, so keep writing until it has received an event.
    while !watching.is_finished() {
        run(&["put", "cli-2", "again"]).await?.success()?;
    }
    let watched = watching.await??;
    let err = watched.stderr.clone();
    let out = watched.success()?;
    let put: Value = serde_json::from_str(out.lines().next().context("nothing is printed")?)?;
    ensure!(put["event"] == "put", "{out}");
    let token = err.rsplit("--from ").next().map(str::trim).context("no token is printed")?;
    run(&["put", "cli-3", "three"]).await?.success()?;
    let out = run(&["watch", "--key", "cli-3", "--from", token, "--limit", "1"]).await?.success()?;
    ensure!(out == "put\tcli-3\tthree\n", "{out:?}");
    run(&["watch", "--from", "nonsense!"]).await?.failed_with(2, "is not a token")?;
    run(&["watch", "--from", "bm9uc2Vuc2U"]).await?.failed_with(2, "token")?;
    run(&["watch", "-t", "silent"]).await?.failed_with(1, "history")?;
    run(&["watch", "-t", "nowhere"]).await?.failed_with(1, "nowhere")
}
