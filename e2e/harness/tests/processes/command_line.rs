//! Tests `trilith` with pipes, files and a terminal.

use std::process::Output;

use anyhow::ensure;
use e2e::commands::{CommandResult, trilith};
use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, Scenario, programs};
use serde_json::Value;
use tokio::process::Command;

/// Bytes that are neither valid text nor safe to print in a terminal.
const BINARY: &[u8] = b"\0\xff\x1b[31m\r\n\n";

#[tokio::test(flavor = "multi_thread")]
async fn commands_work_with_pipes_files_and_a_terminal() -> anyhow::Result<()> {
    let scenario = Scenario::start("command line")?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let endpoints = cluster.endpoints();

    values_are_read_and_printed_exactly(&endpoints).await?;
    scenario.log("values can be read from standard input and files, and are printed exactly");
    stored_data_cannot_control_a_terminal(&endpoints).await?;
    scenario
        .log("control characters of stored data are escaped in a terminal, and long values are truncated");
    json_is_the_same_as_in_rest(&cluster).await?;
    scenario.log("items have the same JSON in REST and with -o json, and can be imported");
    admin_responses_have_the_json_of_rest(&cluster).await?;
    scenario.log("so do the responses of admin calls");
    prefixes_and_tables_are_consistent(&endpoints).await?;
    scenario.log("scan accepts a prefix like watch, and -t also filters partitions");
    dropping_a_table_requires_its_name(&endpoints).await?;
    scenario.log("dropping a table in a terminal requires its name");
    an_atomic_batch_is_all_or_nothing(&endpoints).await?;
    scenario.log("an atomic batch applies all lines or none");
    keys_are_deleted_by_prefix(&endpoints).await?;
    scenario.log("delete --prefix deletes only the keys with this prefix, also in the shell");
    trilith(&endpoints, &["command", "RPUSH", "list", "a"]).await?.exited_with(0)?;
    trilith(&endpoints, &["get", "list"]).await?.failed_with(1, "trilith command TYPE")?;
    scenario.log("the error for a collection has a hint");
    cluster.finish()
}

async fn keys_are_deleted_by_prefix(endpoints: &str) -> anyhow::Result<()> {
    for key in ["cart", "cart:1", "cart:2", "cart;"] {
        trilith(endpoints, &["put", key, "x"]).await?.exited_with(0)?;
    }
    trilith(endpoints, &["delete", "--prefix", ""]).await?.failed_with(2, "must not be empty")?;
    trilith(endpoints, &["delete", "--prefix", "cart:*"]).await?.failed_with(0, "taken literally")?;
    let printed = trilith(endpoints, &["delete", "--prefix", "cart:"]).await?.success()?;
    ensure!(printed == "deleted 2 keys\n", "{printed}");
    let script = b"scan cart --keys-only\ndel --prefix cart -o json\n";
    let printed = String::from_utf8(run_with_input(endpoints, &["shell"], script).await?.stdout)?;
    ensure!(printed == "cart\ncart;\n{\"count\":2}\n", "{printed}");
    Ok(())
}

async fn an_atomic_batch_is_all_or_nothing(endpoints: &str) -> anyhow::Result<()> {
    for (second, status, message) in [
        (r#"{"op":"put","key":"{t}b","value":"1","if":"exists"}"#, 3, "line 2"),
        (r#"{"op":"put","key":"{t}b","value":"1","tll":"5s"}"#, 1, "line 2"),
        (r#"{"op":"put","key":"{t}b","value":"1"}"#, 0, "2 done"),
    ] {
        let input = [r#"{"op":"put","key":"{t}a","value":"1"}"#, second].join("\n");
        let output = run_with_input(endpoints, &["batch", "--atomic"], input.as_bytes()).await?;
        CommandResult::from_output(input, &output).failed_with(status, message)?;
        trilith(endpoints, &["get", "{t}a"]).await?.exited_with(if status == 0 { 0 } else { 3 })?;
    }
    Ok(())
}

async fn values_are_read_and_printed_exactly(endpoints: &str) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("value");
    std::fs::write(&file, BINARY)?;
    let file = file.display().to_string();
    for arguments in [vec!["put", "k"], vec!["put", "k", "-"], vec!["put", "k", "--file", &file]] {
        run_with_input(endpoints, &["delete", "k"], b"").await?;
        let input = if arguments.contains(&"--file") { &b"something else"[..] } else { BINARY };
        ensure!(run_with_input(endpoints, &arguments, input).await?.status.success(), "{arguments:?} failed");
        let printed = run_with_input(endpoints, &["get", "k", "--raw"], b"").await?.stdout;
        ensure!(printed == BINARY, "after {arguments:?} the value is {printed:?}");
    }
    ensure!(
        run_with_input(endpoints, &["put", "doc"], br#"{"a":1,"b":2}"#).await?.status.success(),
        "put failed"
    );
    ensure!(
        run_with_input(endpoints, &["patch", "doc"], br#"{"b":null}"#).await?.status.success(),
        "patch failed"
    );
    let printed = trilith(endpoints, &["get", "doc"]).await?.success()?;
    ensure!(printed == "{\"a\":1}\n", "{printed}");
    Ok(())
}

async fn stored_data_cannot_control_a_terminal(endpoints: &str) -> anyhow::Result<()> {
    let key = "evil\u{1b}[2J";
    let value = "red\u{1b}[31m\u{7}\u{9b}m\nnext";
    trilith(endpoints, &["put", key, value]).await?.exited_with(0)?;
    let long = vec![b'v'; 3 << 20];
    ensure!(run_with_input(endpoints, &["put", "evil-long"], &long).await?.status.success(), "put failed");
    for (line, expected) in [
        ("scan --prefix evil", "evil\\u001b[2J\tred\\u001b[31m\\u0007\\u009bm\\nnext\r\n"),
        ("scan --prefix evil", "vvv… 3.0 MiB\r\n"),
        ("watch evil --items --limit 2", "item\tevil\\u001b[2J\t"),
        ("get $'evil\\e[2J'", "red\\u001b[31m\\u0007\\u009bm\r\nnext\r\n"),
        ("get $'evil\\e[2J' -o json", "red\\u001b[31m\\u0007\\u009bm\\nnext"),
        ("table describe $'evil\\e[2J'", "evil"),
    ] {
        let shown = run_in_terminal(endpoints, line, "").await?;
        ensure!(shown.contains(expected), "`trilith {line}` shows {shown:?}");
        ensure!(!shown.contains(['\u{1b}', '\u{7}', '\u{9b}']), "`trilith {line}` shows {shown:?}");
    }
    let piped = trilith(endpoints, &["get", key]).await?.success()?;
    ensure!(piped == format!("{value}\n"), "a pipe gets {piped:?}");
    Ok(())
}

async fn admin_responses_have_the_json_of_rest(cluster: &Cluster) -> anyhow::Result<()> {
    /// Sizes and ages change between two calls.
    fn without_numbers(value: Value) -> Value {
        match value {
            Value::Number(_) => 0.into(),
            Value::Array(list) => list.into_iter().map(without_numbers).collect(),
            Value::Object(members) => {
                members.into_iter().map(|(name, value)| (name, without_numbers(value))).collect()
            }
            other => other,
        }
    }
    let endpoint = cluster.endpoint(0)?;
    let address = cluster.http_address(0)?;
    for (command, path) in [
        ("cluster nodes", "cluster/nodes"),
        ("cluster leader", "cluster/leader"),
        ("cluster partitions", "cluster/partitions"),
        ("cluster events", "cluster/events"),
        ("config list", "cluster/settings"),
        ("rebalance", "cluster/rebalance"),
        ("table list", "tables"),
        ("table describe default", "tables/default/kv/stats"),
    ] {
        let arguments: Vec<_> = command.split(' ').chain(["-o", "json"]).collect();
        e2e::until(command, async || {
            let printed =
                without_numbers(serde_json::from_str(&trilith(&endpoint, &arguments).await?.success()?)?);
            let served =
                without_numbers(curl(&[&format!("http://{address}/api/v1/{path}")]).await?.json(200)?);
            ensure!(printed == served, "REST returns {served}, but the command prints {printed}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn json_is_the_same_as_in_rest(cluster: &Cluster) -> anyhow::Result<()> {
    let endpoints = cluster.endpoints();
    let address = format!("http://{}/api/v1/kv", cluster.http_address(0)?);
    let by_rest = async |key: &str, body: &str| {
        curl(&["-X", "PUT", &format!("{address}/{key}"), "-d", body]).await?.json(200)
    };
    by_rest("json-1", r#"{"value":{"price": 1.10,"id":12345678901234567890123}}"#).await?;
    by_rest("json-2", r#"{"value":"paid","encoding":"json"}"#).await?;
    by_rest("json-3", r#"{"value":"paid"}"#).await?;
    trilith(&endpoints, &["put", "json-4", r#"{"name":"Ann"}"#]).await?.exited_with(0)?;
    trilith(&endpoints, &["put", "json-5", "7"]).await?.exited_with(0)?;
    ensure!(run_with_input(&endpoints, &["put", "json-6"], BINARY).await?.status.success(), "put failed");

    let scanned = trilith(&endpoints, &["scan", "json-", "-o", "json"]).await?.success()?;
    for (number, line) in (1..=6).zip(scanned.lines()) {
        let key = format!("json-{number}");
        let shown = trilith(&endpoints, &["get", &key, "-o", "json"]).await?.success()?;
        let in_rest = curl(&[&format!("{address}/{key}")]).await?.text();
        ensure!(shown.trim_end() == in_rest.trim_end(), "REST returns {in_rest}, expected {shown}");
        ensure!(shown.trim_end() == line, "a scan prints {line}, expected {shown}");
    }
    let name: Value = serde_json::from_str(scanned.lines().nth(3).unwrap_or_default())?;
    ensure!(name["value"]["name"] == "Ann", "{name}");

    trilith(&endpoints, &["table", "create", "copy", "--partitions", "1"]).await?.exited_with(0)?;
    let import = ["import", "-", "-t", "copy"];
    ensure!(run_with_input(&endpoints, &import, scanned.as_bytes()).await?.status.success(), "import failed");
    let values = async |table: &str| trilith(&endpoints, &["scan", "json-", "-t", table]).await?.success();
    ensure!(values("copy").await? == values("default").await?, "the imported values differ");
    Ok(())
}

async fn prefixes_and_tables_are_consistent(endpoints: &str) -> anyhow::Result<()> {
    for key in ["user:1", "user:2", "visit:1"] {
        trilith(endpoints, &["put", key, "x"]).await?.exited_with(0)?;
    }
    let keys = async |arguments: &[&str]| {
        trilith(endpoints, &[&["scan", "--keys-only"], arguments].concat()).await?.success()
    };
    ensure!(keys(&["user:"]).await? == "user:1\nuser:2\n", "a prefix");
    ensure!(keys(&["--start", "user:2", "--end", "visit:2"]).await? == "user:2\nvisit:1\n", "a range");
    trilith(endpoints, &["scan", "user:*"]).await?.failed_with(0, "taken literally")?;

    trilith(endpoints, &["table", "create", "bulk", "--partitions", "2"]).await?.exited_with(0)?;
    let partitions = async |arguments: &[&str]| {
        let arguments = [&["cluster", "partitions", "-o", "json"], arguments].concat();
        let listed = trilith(endpoints, &arguments).await?.success()?;
        let listed: Vec<Value> =
            serde_json::from_value(serde_json::from_str::<Value>(&listed)?["partitions"].take())?;
        anyhow::Ok(
            listed.iter().filter_map(|entry| entry["table"].as_str().map(str::to_owned)).collect::<Vec<_>>(),
        )
    };
    ensure!(
        partitions(&["-t", "bulk"]).await? == ["bulk", "bulk"],
        "expected only the partitions of the table"
    );
    ensure!(partitions(&[]).await?.contains(&"default".to_owned()), "expected the partitions of all tables");
    Ok(())
}

async fn dropping_a_table_requires_its_name(endpoints: &str) -> anyhow::Result<()> {
    trilith(endpoints, &["table", "create", "old", "--partitions", "1"]).await?.exited_with(0)?;
    trilith(endpoints, &["table", "create", "old"]).await?.failed_with(1, "--if-missing")?;
    trilith(endpoints, &["table", "drop", "old"]).await?.failed_with(2, "--yes")?;
    let drop = async |typed: &str| run_in_terminal(endpoints, "table drop old", typed).await;
    let output = drop("default\r").await?;
    ensure!(output.contains("was not dropped"), "{output}");
    trilith(endpoints, &["table", "describe", "old"]).await?.exited_with(0)?;
    let output = drop("old\r").await?;
    ensure!(output.contains("dropped old"), "{output}");
    trilith(endpoints, &["table", "describe", "old"]).await?.exited_with(1)
}

/// Runs `trilith` in a terminal, created by `script` of util-linux, and returns its output.
async fn run_in_terminal(endpoints: &str, line: &str, typed: &str) -> anyhow::Result<String> {
    let line = format!("{} {line}", programs::find("trilith")?.display());
    let mut command = Command::new("script");
    command.args(["--quiet", "--command", &line, "/dev/null"]).env("SHELL", "/bin/bash");
    command.env("TRILITH_ENDPOINT", endpoints).env("TERM", "xterm").env_remove("NO_COLOR");
    let shown = programs::run_to_end(&line, &mut command, typed.as_bytes()).await?.stdout;
    Ok(String::from_utf8_lossy(&shown).into_owned())
}

/// Runs `trilith` with this standard input.
async fn run_with_input(endpoints: &str, arguments: &[&str], input: &[u8]) -> anyhow::Result<Output> {
    let mut command = Command::new(programs::find("trilith")?);
    command.args(arguments).env("TRILITH_ENDPOINT", endpoints);
    programs::run_to_end(&format!("trilith {}", arguments.join(" ")), &mut command, input).await
}
