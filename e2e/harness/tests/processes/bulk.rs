//! Tests `trilith export` and `trilith import`: exported items can be imported again, and an
//! operation that was interrupted, or that met invalid input, can be resumed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::{CommandResult, trilith};
use e2e::files::replace_text;
use e2e::process::Process;
use e2e::until::until_every;
use e2e::{Cluster, ClusterOptions, Scenario, key_count, programs, until};
use rand::RngExt as _;
use rustix::process::Signal;
use tokio::process::Command;
use trilith_client::{Client, ContentKind, Item, Operation, OperationResult, PutOptions, ScanOptions};

const FORMATS: [&str; 3] = ["jsonl", "csv", "trilith"];
const TTL: Duration = Duration::from_secs(600);
/// The TTL that an item may lose while it is exported and imported.
const TOLERANCE_MS: u64 = 60_000;
const LINE_COUNT: u64 = 5_000;
const INVALID_LINE: u64 = 3_001;
/// Enough lines to kill a node during the import.
const LARGE_LINE_COUNT: u64 = 200_000;

#[tokio::test(flavor = "multi_thread")]
async fn exported_tables_can_be_imported() -> anyhow::Result<()> {
    let scenario = Scenario::start("bulk")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let folder = tempfile::tempdir()?;

    a_batch_reads_large_values(&cluster).await?;
    scenario.log("a batch can read more than fits into one response");
    all_formats_preserve_items(&scenario, &cluster, folder.path()).await?;
    scenario.log("export and import preserve a table in every format, and through a pipe");
    an_invalid_line_is_reported(&cluster, folder.path()).await?;
    scenario.log("an invalid line is reported, and the import is resumed after it is fixed");
    a_truncated_file_is_rejected(&cluster, folder.path()).await?;
    scenario.log("a truncated binary file is rejected");
    an_export_is_resumed(&cluster, folder.path()).await?;
    scenario.log("an interrupted export was resumed");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-exhaustive"]
async fn a_large_import_survives_failures() -> anyhow::Result<()> {
    let scenario = Scenario::start("large import")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    let folder = tempfile::tempdir()?;
    an_import_survives_a_killed_leader(&scenario, &mut cluster, folder.path()).await?;
    scenario.log("an import survived a killed leader, and an interrupted one was resumed");
    cluster.finish()
}

async fn a_batch_reads_large_values(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.create_table("together", 1).await?;
    let table = cluster.client()?.table("together");
    let value = vec![b'v'; 1 << 20];
    for key in 0..40_u8 {
        table.put(vec![key], value.clone(), PutOptions::default()).await?;
    }
    let results = table.batch((0..40_u8).map(|key| Operation::get(vec![key])).collect()).await;
    for (key, result) in results.into_iter().enumerate() {
        match result {
            Ok(OperationResult::Get(Some(item))) => {
                ensure!(item.value.len() == value.len(), "key {key} is truncated");
            }
            other => anyhow::bail!("key {key}: {other:?}"),
        }
    }
    Ok(())
}

async fn all_formats_preserve_items(
    scenario: &Scenario,
    cluster: &Cluster,
    folder: &Path,
) -> anyhow::Result<()> {
    let client = cluster.client()?;
    let endpoints = cluster.endpoints();
    cluster.create_table("source", 4).await?;
    let mut random = scenario.random(1);
    let mut operations = Vec::new();
    for n in 0..2_000_u32 {
        let mut key = format!("{{{}}}, \"{n}\"\r\n", n % 50).into_bytes();
        let mut value: Vec<u8> = b"[\"quoted\", \"and\",\n\"on two lines\"]".to_vec();
        if n.is_multiple_of(3) {
            key.extend([0xff, 0]);
            value = (0..random.random_range(0..300)).map(|_| random.random()).collect();
        }
        let ttl = n.is_multiple_of(2).then_some(TTL);
        let content = [ContentKind::Bytes, ContentKind::Text, ContentKind::Json][n as usize % 3];
        operations.push(Operation::put(key, value, PutOptions { ttl, content, ..PutOptions::default() }));
    }
    write(&client, "source", operations).await?;
    let source = items_of(&client, "source").await?;

    for format in FORMATS {
        let file = path(folder, &format!("all.{format}"));
        let table = format!("from-{format}");
        cluster.create_table(&table, 3).await?;
        trilith(&endpoints, &["export", &file, "-t", "source"]).await?.failed_with(0, "2,000 exported")?;
        ensure!(!Path::new(&format!("{file}.partial")).exists(), "the partial file was not deleted");
        trilith(&endpoints, &["import", &file, "-t", &table]).await?.failed_with(0, "2,000 imported")?;
        ensure!(!Path::new(&format!("{file}.import")).exists(), "the checkpoint file was not deleted");
        ensure_same(&source, &items_of(&client, &table).await?).context(format)?;
    }

    cluster.create_table("piped", 3).await?;
    let out = trilith(&endpoints, &["export", "-", "--format", "csv", "-t", "source"]).await?.success()?;
    let mut import = Command::new(programs::find("trilith")?);
    import.args(["-e", &endpoints, "import", "-", "--format", "csv", "-t", "piped"]);
    let output = programs::run_to_end("trilith import -", &mut import, out.as_bytes()).await?;
    CommandResult::from_output("trilith import -".to_owned(), &output).exited_with(0)?;
    ensure_same(&source, &items_of(&client, "piped").await?).context("through a pipe")?;
    // A part of the table.
    let part = trilith(&endpoints, &["export", "-", "-t", "source", "--prefix", "{7}"]);
    ensure!(part.await?.success()?.lines().count() == 40, "the prefix has 40 items");
    Ok(())
}

async fn an_invalid_line_is_reported(cluster: &Cluster, folder: &Path) -> anyhow::Result<()> {
    let client = cluster.client()?;
    let endpoints = cluster.endpoints();
    let file = path(folder, "orders.jsonl");
    let import = async |more: &[&str]| {
        let arguments = [&["import", file.as_str(), "-t", "orders"], more].concat();
        trilith(&endpoints, &arguments).await
    };
    cluster.create_table("orders", 4).await?;
    fs::write(&file, lines(LINE_COUNT).replace(&format!("order-{INVALID_LINE:07}\","), "order-?,"))?;
    let stopped = import(&[]).await?;
    stopped.failed_with(1, &format!("line {INVALID_LINE}: not an item"))?;
    stopped.failed_with(1, "3,000 imported")?;
    stopped.failed_with(1, "--resume")?;
    ensure!(
        items_of(&client, "orders").await?.len() as u64 == INVALID_LINE - 1,
        "items before the invalid line are missing"
    );
    import(&["--resume"]).await?.failed_with(1, &format!("line {INVALID_LINE}: not an item"))?;
    replace_text(Path::new(&file), "order-?,", &format!("order-{INVALID_LINE:07}\","))?;
    import(&["--resume"]).await?.failed_with(0, "2,000 imported")?;
    ensure!(items_of(&client, "orders").await?.len() as u64 == LINE_COUNT, "items are missing");
    import(&["--resume"]).await?.failed_with(2, "without --resume")?;

    // Items that the nodes reject are reported too. Other items in the same request are written.
    let long = "k".repeat(5_000);
    fs::write(
        &file,
        format!("{}{{\"key\":\"{long}\",\"value\":\"\"}}\n{{\"key\":\"z\",\"value\":\"z\"}}\n{{", lines(99)),
    )?;
    import(&[]).await?.failed_with(1, "line 100: the length of the key")?;
    let skipped = import(&["--skip-bad"]).await?;
    skipped.failed_with(0, "line 102: not an item")?;
    skipped.failed_with(0, "100 imported, 2 skipped")?;
    import(&["--from-line", "101", "--skip-bad"]).await?.failed_with(0, "1 imported, 1 skipped")?;
    import(&["--if-absent", "--skip-bad"]).await?.failed_with(0, "0 imported, 100 already existed")?;
    import(&["--format", "csv"]).await?.failed_with(1, "line 1")?;
    trilith(&endpoints, &["import", &file, "-t", "nowhere"]).await?.failed_with(1, "no table")?;
    trilith(&endpoints, &["import", "orders"]).await?.failed_with(2, "--format")
}

async fn a_truncated_file_is_rejected(cluster: &Cluster, folder: &Path) -> anyhow::Result<()> {
    let client = cluster.client()?;
    let endpoints = cluster.endpoints();
    let file = path(folder, "short.trilith");
    trilith(&endpoints, &["export", &file, "-t", "orders"]).await?.success()?;
    let whole = fs::read(&file)?;
    let expected = items_of(&client, "orders").await?;
    fs::write(&file, &whole[..whole.len() - 30])?;
    cluster.create_table("short", 2).await?;
    let import = async |more: &[&str]| {
        let arguments = [&["import", file.as_str(), "-t", "short"], more].concat();
        trilith(&endpoints, &arguments).await
    };
    import(&[]).await?.failed_with(1, "truncated")?;
    let mut damaged = whole.clone();
    damaged[whole.len() - 100] ^= 1;
    fs::write(&file, &damaged)?;
    import(&[]).await?.failed_with(1, "checksum")?;
    fs::write(&file, &whole)?;
    import(&["--resume"]).await?.exited_with(0)?;
    ensure_same(&expected, &items_of(&client, "short").await?)
}

async fn an_import_survives_a_killed_leader(
    scenario: &Scenario,
    cluster: &mut Cluster,
    folder: &Path,
) -> anyhow::Result<()> {
    let file = path(folder, "many.jsonl");
    fs::write(&file, lines(LARGE_LINE_COUNT))?;
    let partition = cluster.partition_of("default", b"order-0000001").await?;
    let leader = cluster.leader_of(partition).await?;
    let mut import = start(cluster, folder, &["import", &file])?;
    await_record(&file).await?;
    cluster.kill9(leader)?;
    let status = import.await_end().await?;
    ensure!(status.success(), "the import exited with {status}\n{}", import.log_tail());
    let found = items_of(&cluster.client()?, "default").await?;
    ensure!(found.len() as u64 == LARGE_LINE_COUNT, "found {} items", found.len());
    scenario.log("the import survived a killed leader");
    cluster.start(leader).await?;
    cluster.await_healthy().await?;

    // With one partition, the quick count of its keys is an estimate.
    cluster.create_table("again", 1).await?;
    let mut import = start(cluster, folder, &["import", &file, "-t", "again"])?;
    await_record(&file).await?;
    import.signal(Signal::INT)?;
    let status = import.await_end().await?;
    let output = fs::read_to_string(path(folder, "said"))?;
    ensure!(status.code() == Some(1) && output.contains("interrupted"), "{status}: {output}");
    let before = output.split_once("every item before line ").context("the message names no line")?.1;
    let before: u64 = before.split(' ').next().context("no line number")?.parse()?;
    let client = cluster.client()?;
    let found = items_of(&client, "again").await?;
    ensure!(
        (1..LARGE_LINE_COUNT).contains(&(before - 1)),
        "the import was not interrupted in the middle: {before}"
    );
    ensure!(
        (1..before).all(|line| found.contains_key(&key(line))),
        "an item before line {before} is missing"
    );
    let done = trilith(&cluster.endpoints(), &["import", &file, "-t", "again", "--resume"]).await?;
    done.exited_with(0)?;
    ensure!(
        items_of(&client, "again").await?.len() as u64 == LARGE_LINE_COUNT,
        "items are missing after --resume"
    );
    key_count::check(&client.admin(), "again", LARGE_LINE_COUNT as usize).await?;
    let described = trilith(&cluster.endpoints(), &["table", "describe", "again"]).await?.success()?;
    ensure!(described.contains("keys: about "), "the estimate is not marked:\n{described}");
    Ok(())
}

async fn an_export_is_resumed(cluster: &Cluster, folder: &Path) -> anyhow::Result<()> {
    let client = cluster.client()?;
    let endpoints = cluster.endpoints();
    cluster.create_table("large", 4).await?;
    let value = vec![b'v'; 16 << 10];
    for round in 0..10 {
        let put = |n| Operation::put(format!("{round}-{n}"), value.clone(), PutOptions::default());
        write(&client, "large", (0..500).map(put).collect()).await?;
    }
    let file = path(folder, "large.csv");
    let partial = format!("{file}.partial");
    let mut export = start(cluster, folder, &["export", &file, "-t", "large"])?;
    until_every("the first page is written", Duration::from_millis(2), async || {
        ensure!(fs::metadata(&partial)?.len() > 1 << 20, "the partial file is too small");
        Ok(())
    })
    .await?;
    export.signal(Signal::INT)?;
    let status = export.await_end().await?;
    ensure!(status.code() == Some(1) && !Path::new(&file).exists(), "{status}\n{}", export.log_tail());
    trilith(&endpoints, &["export", &file, "-t", "orders", "--resume"])
        .await?
        .failed_with(2, "another export")?;
    trilith(&endpoints, &["export", &file, "-t", "large", "--resume"])
        .await?
        .failed_with(0, "5,000 exported")?;
    cluster.create_table("large-again", 4).await?;
    trilith(&endpoints, &["import", &file, "-t", "large-again"]).await?.failed_with(0, "5,000 imported")?;
    ensure_same(&items_of(&client, "large").await?, &items_of(&client, "large-again").await?)
}

/// Waits until an import has written a checkpoint.
async fn await_record(file: &str) -> anyhow::Result<()> {
    let record = format!("{file}.import");
    until("the import has written a checkpoint", async || {
        let text = fs::read_to_string(&record)?;
        ensure!(!text.contains("\"offset\":0,"), "the checkpoint is empty: {text}");
        Ok(())
    })
    .await
}

/// Starts `trilith` in the background.
fn start(cluster: &Cluster, folder: &Path, arguments: &[&str]) -> anyhow::Result<Process> {
    let program = programs::find("trilith")?.display().to_string();
    let endpoints = cluster.endpoints();
    let output = folder.join("said");
    if output.exists() {
        fs::remove_file(&output)?;
    }
    let command = [&[program.as_str(), "-e", &endpoints, "--timeout", "4m"], arguments].concat();
    let command: Vec<_> = command.into_iter().map(str::to_owned).collect();
    Process::start("trilith", &command, &output)
}

async fn write(client: &Client, table: &str, operations: Vec<Operation>) -> anyhow::Result<()> {
    for result in client.table(table).batch(operations).await {
        result.with_context(|| format!("cannot write to {table}"))?;
    }
    Ok(())
}

/// All items of a table by their keys.
pub async fn items_of(client: &Client, table: &str) -> anyhow::Result<BTreeMap<Vec<u8>, Item>> {
    let mut found = BTreeMap::new();
    let mut scan = client.table(table).scan(ScanOptions::default());
    while let Some(page) = scan.next_page().await {
        found.extend(page?.items.into_iter().map(|item| (item.key.to_vec(), item)));
    }
    Ok(found)
}

fn ensure_same(source: &BTreeMap<Vec<u8>, Item>, found: &BTreeMap<Vec<u8>, Item>) -> anyhow::Result<()> {
    ensure!(source.keys().eq(found.keys()), "{} items became {}", source.len(), found.len());
    for (one, other) in source.values().zip(found.values()) {
        let passed = match (one.ttl_ms, other.ttl_ms) {
            (Some(before), Some(after)) => before.abs_diff(after) < TOLERANCE_MS,
            (None, None) => true,
            _ => false,
        };
        ensure!(
            passed && one.value == other.value && one.content == other.content,
            "{one:?} became {other:?}"
        );
    }
    Ok(())
}

fn lines(count: u64) -> String {
    let mut text = String::new();
    for line in 1..=count {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{{\"key\":\"order-{line:07}\",\"value\":\"{line:0100}\"}}");
    }
    text
}

fn key(line: u64) -> Vec<u8> {
    format!("order-{line:07}").into_bytes()
}

fn path(folder: &Path, name: &str) -> String {
    folder.join(name).display().to_string()
}
