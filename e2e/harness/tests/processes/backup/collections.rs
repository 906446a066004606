//! Random commands change collections with many tree nodes. Each restore must have all their elements.

use std::collections::BTreeMap;

use anyhow::ensure;
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, Scenario, until};
use k8s_openapi::jiff::Timestamp;
use proto::v1::{BackupSource, RestoreTableRequest};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::continuous::time_now;
use super::{
    BackupStore, admin, await_restorable, await_table, back_up, create_continuous_table, id_of, run_all,
};

const TABLE: &str = "orders";
const TYPES: [&str; 5] = ["hash", "list", "set", "stream", "zset"];
/// The number of keys of each type.
const KEYS: u32 = 3;

/// The elements of each key, and whether it expires.
type Contents = BTreeMap<String, (Vec<Reply>, bool)>;

#[tokio::test(flavor = "multi_thread")]
async fn collections_are_restored_with_all_their_elements() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-collections")?;
    let store = BackupStore::start().await?;
    let mut random = scenario.random(0);
    let cluster = store.cluster(1).await?;
    let admin = admin(&cluster)?;
    create_continuous_table(&admin, TABLE, 2).await?;
    await_restorable(&admin, Timestamp::now()).await?;
    let mut redis = connect(&cluster, TABLE).await?;
    for kind in TYPES {
        add_elements(&mut redis, kind, &key(kind, 0), &mut random).await?;
    }

    // The first state is restored from changes alone, and the later ones from this backup with changes.
    let mut states = vec![(time_now().await, contents(&mut redis).await?)];
    let backup = id_of(&back_up(&admin).await?);
    for _ in 0..3 {
        for _ in 0..40 {
            change(&mut redis, &mut random).await?;
        }
        states.push((time_now().await, contents(&mut redis).await?));
    }
    await_restorable(&admin, Timestamp::now()).await?;

    let whole = RestoreTableRequest { table: TABLE.to_owned(), ..RestoreTableRequest::default() };
    let source = Some(BackupSource { backup: backup.clone(), ..BackupSource::default() });
    let mut restores = vec![(RestoreTableRequest { source, ..whole.clone() }, states[0].1.clone())];
    let mut in_range = contents(&mut redis).await?;
    in_range.retain(|key, _| key.starts_with("{list}") || key.starts_with("{set}"));
    restores.push((RestoreTableRequest { start: "{l".into(), end: "{st".into(), ..whole.clone() }, in_range));
    restores
        .extend(states.into_iter().map(|(to, state)| (RestoreTableRequest { to, ..whole.clone() }, state)));
    for (number, (request, expected)) in restores.into_iter().enumerate() {
        let name = format!("restored-{number}");
        admin.restore_table(RestoreTableRequest { name: name.clone(), ..request }).await?;
        await_table(&admin, &name).await?;
        let found = contents(&mut connect(&cluster, &name).await?).await?;
        let different = found.keys().chain(expected.keys()).find(|key| found.get(*key) != expected.get(*key));
        ensure!(different.is_none(), "the key {different:?} of {name} differs");
    }
    run_all(&cluster, &[&format!("backup test {backup}")]).await?;

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("all.trilith").display().to_string();
    let lines = [format!("export -t {TABLE} {file}"), format!("import {file}")];
    run_all(&cluster, &lines.each_ref().map(String::as_str)).await?;
    let imported = contents(&mut connect(&cluster, "default").await?).await?;
    ensure!(imported == contents(&mut redis).await?, "an export and an import have changed the keys");
    cluster.finish()
}

/// Keys of a type have the same slot, so that they can be renamed.
fn key(kind: &str, number: u32) -> String {
    format!("{{{kind}}}{number}")
}

async fn connect(cluster: &Cluster, table: &str) -> anyhow::Result<Connection> {
    until("the table is selected", async || {
        let mut redis = Connection::open(cluster.redis_address(0)?).await?;
        command(&mut redis, &format!("SELECT {table}")).await?;
        Ok(redis)
    })
    .await
}

/// Runs the words of a line, which must succeed.
async fn command(redis: &mut Connection, line: &str) -> anyhow::Result<Reply> {
    let words: Vec<&str> = line.split(' ').collect();
    let reply = redis.command(&words).await?;
    ensure!(!matches!(reply, Reply::Error(_)), "{} has failed: {reply:?}", words[0]);
    Ok(reply)
}

/// Adds about 20 KiB to a collection. A tree node has 2 KiB.
async fn add_elements(
    redis: &mut Connection,
    kind: &str,
    key: &str,
    random: &mut StdRng,
) -> anyhow::Result<()> {
    for _ in 0..10 {
        let elements = (0..20).map(|_| {
            let number = random.random_range(0..400);
            let text = format!("{:0100}", random.random::<u64>());
            if matches!(kind, "list" | "set") { text } else { format!("{number} {text}") }
        });
        let elements = elements.collect::<Vec<_>>().join(" ");
        let start = match kind {
            "hash" => format!("HSET {key}"),
            "list" => format!("RPUSH {key}"),
            "set" => format!("SADD {key}"),
            "stream" => format!("XADD {key} *"),
            _ => format!("ZADD {key}"),
        };
        command(redis, &format!("{start} {elements}")).await?;
    }
    Ok(())
}

/// Changes a random key.
async fn change(redis: &mut Connection, random: &mut StdRng) -> anyhow::Result<()> {
    let kind = TYPES[random.random_range(0..TYPES.len())];
    let other = key(kind, random.random_range(0..KEYS));
    let key = key(kind, random.random_range(0..KEYS));
    let exists = command(redis, &format!("EXISTS {key}")).await?.integer()? == 1;
    let line = match (random.random_range(0..10), kind) {
        (0, _) => format!("DEL {key}"),
        (1, _) if exists => format!("RENAME {key} {other}"),
        (2, _) => format!("PEXPIRE {key} 3600000"),
        (3..=5, "hash") => {
            let fields: Vec<String> =
                (0..random.random_range(1..400_u32)).map(|field| field.to_string()).collect();
            format!("HDEL {key} {}", fields.join(" "))
        }
        (3..=5, "list") => format!("LPOP {key} 190"),
        (3..=5, "set") => format!("SPOP {key} 190"),
        (3..=5, "stream") => format!("XTRIM {key} MAXLEN 4"),
        (3..=5, _) => format!("ZPOPMIN {key} 190"),
        _ => return add_elements(redis, kind, &key, random).await,
    };
    command(redis, &line).await.map(drop)
}

async fn contents(redis: &mut Connection) -> anyhow::Result<Contents> {
    let mut contents = Contents::new();
    for kind in TYPES {
        for number in 0..KEYS {
            let key = key(kind, number);
            let line = match kind {
                "hash" => format!("HGETALL {key}"),
                "list" => format!("LRANGE {key} 0 -1"),
                "set" => format!("SMEMBERS {key}"),
                "stream" => format!("XRANGE {key} - +"),
                _ => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            };
            let elements = command(redis, &line).await?.array_items()?;
            let expires = command(redis, &format!("PTTL {key}")).await?.integer()? > 0;
            if !elements.is_empty() {
                contents.insert(key, (elements, expires));
            }
        }
    }
    Ok(contents)
}
