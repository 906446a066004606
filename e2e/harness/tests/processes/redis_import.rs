//! Moves the keys of a real Redis to Trilith with `trilith import`, from the running server and from an RDB
//! file, and from there to other tables with `trilith export`.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::{shell, trilith};
use e2e::redis::{Connection, RedisServer, Reply, encode};
use e2e::{Cluster, ClusterOptions, Scenario};
use rand::RngExt as _;

use crate::bulk::items_of;
use crate::redis_transcript::expect;

const STRING_COUNT: u32 = 20_000;
/// These, two more strings and the collections, as a summary shows their number.
const ALL_KEYS: &str = "20,012";
/// The TTL of every third string.
const TTL: Duration = Duration::from_secs(3_600);
/// Small collections, and a user with exactly the rights that an import needs.
const OTHER_COMMANDS: [&str; 15] = [
    "HSET cart pear 2 apple 1",
    "RPUSH queue a b a",
    "SADD tags 1 2",
    "ZADD scores 1.5 a -inf b",
    "XADD empty MAXLEN 0 7-7 f v",
    "XGROUP CREATE large:stream workers 0",
    "XGROUP CREATE large:stream idle $",
    "XGROUP CREATECONSUMER large:stream idle eve",
    "XREADGROUP GROUP workers ann COUNT 2500 STREAMS large:stream >",
    "XCLAIM large:stream workers bob 0 2-1 RETRYCOUNT 5",
    "XDEL large:stream 2-1 20000-1",
    "EXPIRE cart 3600",
    "EXPIRE large:list 3600",
    "EXPIRE large:stream 3600",
    "ACL SETUSER importer on >s:cret ~* +@read +@connection +info",
];
/// With this many elements, a large collection needs many requests in an import, and two in an export.
const LARGE_ELEMENTS: u32 = 20_000;
const ELEMENT_BYTES: usize = 250;
/// The command that reads each collection, with `KEY` for its key.
const READS: [(&str, &str); 10] = [
    ("cart", "HGETALL KEY"),
    ("queue", "LRANGE KEY 0 -1"),
    ("tags", "SMEMBERS KEY"),
    ("scores", "ZRANGE KEY 0 -1 WITHSCORES"),
    ("empty", "XINFO STREAM KEY FULL COUNT 0"),
    ("large:hash", "HGETALL KEY"),
    ("large:list", "LRANGE KEY 0 -1"),
    ("large:set", "SMEMBERS KEY"),
    ("large:zset", "ZRANGE KEY 0 -1 WITHSCORES"),
    ("large:stream", "XINFO STREAM KEY FULL COUNT 0"),
];

/// Values by their keys, and whether they have a TTL.
type Strings = BTreeMap<Vec<u8>, (Vec<u8>, bool)>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn the_keys_of_a_redis_are_imported() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis import")?;
    let redis = RedisServer::start(&["--repl-diskless-sync-delay", "0"]).await?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let strings = fill(&scenario, &redis).await?;

    from_the_server(&cluster, &redis, &strings).await?;
    scenario.log("the keys of a running Redis were imported");
    from_a_file(&cluster, &redis, &strings).await?;
    scenario.log("the keys of an RDB file were imported, after it was truncated at first");
    through_an_export(&cluster, &redis, &strings).await?;
    scenario.log("all types were exported and imported");
    after_interruptions(&cluster, &redis).await?;
    scenario.log("interrupted imports of a list were completed");
    while_collections_change(&cluster).await?;
    scenario.log("exports reported collections that changed");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn each_database_is_imported_into_its_own_table() -> anyhow::Result<()> {
    let _scenario = Scenario::start("redis import of databases")?;
    let redis = RedisServer::start(&["--repl-diskless-sync-delay", "0"]).await?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    for database in ["0", "2", "3"] {
        select(redis.address(), database).await?.command(&["SET", "origin", database]).await?;
    }
    let folder = tempfile::tempdir()?;
    let file = redis.save_rdb(folder.path()).await?;
    let url = |path: &str| format!("redis://{}{path}", redis.address());
    let imports: [(&[&str], _, _, _); 4] = [
        (&[&url("/2")], "2", "2", "0"),
        (&[&url("/0")], "0", "default", "3"),
        (&[&file, "--db", "3"], "3", "3", "2"),
        (&[&url("/2"), "-t", "7"], "2", "7", "3"),
    ];
    for (arguments, database, table, other) in imports {
        let imported = trilith(&cluster.endpoints(), &[&["import"], arguments].concat()).await?;
        let origin = select(cluster.redis_address(0)?, table).await?.command(&["GET", "origin"]).await?;
        ensure!(
            origin.bytes().is_ok_and(|origin| origin == database.as_bytes()),
            "table {table} has {origin}"
        );
        imported.failed_with(0, &format!("importing database {database} into table {table}"))?;
        imported.failed_with(0, &format!("not imported: 1 key in database {other}"))?;
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn an_import_resumes_with_the_database_in_which_it_stopped() -> anyhow::Result<()> {
    let _scenario = Scenario::start("resumed import of databases")?;
    let redis = RedisServer::start(&["--repl-diskless-sync-delay", "0"]).await?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let too_long = "k".repeat(70_000);
    for (database, key) in [("0", "k"), ("2", &too_long), ("3", "k")] {
        select(redis.address(), database).await?.command(&["SET", key, "imported"]).await?;
    }
    let folder = tempfile::tempdir()?;
    let file = redis.save_rdb(folder.path()).await?;

    let stopped = trilith(&cluster.endpoints(), &["import", &file]).await?;
    stopped.failed_with(1, "not imported yet: database 3")?;
    let first = &mut select(cluster.redis_address(0)?, "0").await?;
    expect(first, "GETSET k changed", "imported").await?;
    trilith(&cluster.endpoints(), &["import", &file, "--resume", "--skip-bad"]).await?.exited_with(0)?;
    expect(first, "GET k", "changed").await?;
    expect(&mut select(cluster.redis_address(0)?, "3").await?, "GET k", "imported").await?;
    cluster.finish()
}

async fn from_the_server(cluster: &Cluster, redis: &RedisServer, strings: &Strings) -> anyhow::Result<()> {
    cluster.create_table("moved", 3).await?;
    let import = async |user: &str, more: &[&str]| {
        let url = format!("redis://{user}@{}/2", redis.address());
        trilith(&cluster.endpoints(), &[&["import", url.as_str(), "-t", "moved"], more].concat()).await
    };
    import("importer:wrong", &[]).await?.failed_with(1, "WRONGPASS")?;
    let moved = import("importer:s%3Acret", &[]).await?;
    moved.exited_with(0)?;
    ensure!(!moved.stderr.contains("cret"), "the password is printed: {}", moved.stderr);
    ensure_moved(cluster, redis, "moved", strings).await?;
    import("importer:s%3Acret", &["--if-absent"])
        .await?
        .failed_with(0, &format!("0 imported, {ALL_KEYS} already existed"))
}

async fn from_a_file(cluster: &Cluster, redis: &RedisServer, strings: &Strings) -> anyhow::Result<()> {
    cluster.create_table("dumped", 3).await?;
    let folder = tempfile::tempdir()?;
    let file = redis.save_rdb(folder.path()).await?;
    let import = async |more: &[&str]| {
        let arguments = [&["import", file.as_str(), "--db", "2", "-t", "dumped"], more].concat();
        trilith(&cluster.endpoints(), &arguments).await
    };
    let whole = fs::read(&file)?;
    fs::write(&file, &whole[..whole.len() / 2])?;
    let stopped = import(&[]).await?;
    stopped.failed_with(1, "the file is truncated")?;
    stopped.failed_with(1, "--resume")?;
    fs::write(&file, &whole)?;
    import(&["--resume"]).await?.exited_with(0)?;
    ensure_moved(cluster, redis, "dumped", strings).await
}

async fn through_an_export(cluster: &Cluster, redis: &RedisServer, strings: &Strings) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let endpoints = cluster.endpoints();
    let file = |extension: &str| folder.path().join(format!("all.{extension}")).display().to_string();
    let csv = trilith(&endpoints, &["export", &file("csv"), "-t", "moved"]).await?;
    csv.failed_with(1, "CSV cannot hold collections")?;
    // The second import replaces the keys of the first one.
    cluster.create_table("copied", 2).await?;
    for file in [file("jsonl"), file("trilith")] {
        let exported = trilith(&endpoints, &["export", &file, "-t", "moved"]).await?;
        exported.failed_with(0, &format!("{ALL_KEYS} exported"))?;
        let imported = trilith(&endpoints, &["import", &file, "-t", "copied"]).await?;
        imported.failed_with(0, &format!("{ALL_KEYS} imported"))?;
        ensure_moved(cluster, redis, "copied", strings).await?;
    }
    Ok(())
}

async fn after_interruptions(cluster: &Cluster, redis: &RedisServer) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let endpoints = cluster.endpoints();
    let file = folder.path().join("list.jsonl").display().to_string();
    let run = async |arguments: &[&str]| trilith(&endpoints, &[arguments, &["-t", "copied"]].concat()).await;
    run(&["export", &file, "--prefix", "large:list"]).await?.exited_with(0)?;
    let whole = fs::read_to_string(&file)?;
    let mut table = select(cluster.redis_address(0)?, "copied").await?;

    // The string makes the import save a checkpoint.
    let string = "{\"key\":\"first\",\"value\":\"v\"}\n";
    fs::write(&file, string.to_owned() + &whole.split_inclusive('\n').take(3).collect::<String>())?;
    run(&["import", &file]).await?.failed_with(1, "its part 3 is missing")?;
    ensure!(table.command(&["EXISTS", "large:list"]).await?.integer()? == 0, "a part of the list is left");
    fs::write(&file, string.to_owned() + &whole)?;
    run(&["import", &file, "--resume"]).await?.failed_with(0, "1 imported")?;
    ensure_same_collections(cluster, redis, "copied").await?;

    // This is what an import leaves when it is killed.
    let first_part = words("IMPORTPART large:list list 7 0 MORE ELEMENTS 1 a");
    ensure!(table.command_bytes(&first_part).await?.integer()? == 1, "the first part was not written");
    run(&["export", "-", "--prefix", "large:list"]).await?.failed_with(1, "the collection is incomplete")?;
    run(&["import", &file, "--if-absent"]).await?.failed_with(0, "1 imported, 1 already existed")?;
    ensure_same_collections(cluster, redis, "copied").await
}

async fn while_collections_change(cluster: &Cluster) -> anyhow::Result<()> {
    for (command, key, status, text) in
        [("LPOP", "large:list", 1, "pause its writers"), ("SPOP", "large:set", 0, "from several moments")]
    {
        // The export waits for the full pipe, in the middle of the collection.
        let line = format!(
            "trilith export - -t copied --prefix {key} | \
             {{ head -c 1; trilith command -t copied {command} {key}; cat; }} >/dev/null"
        );
        shell(&cluster.endpoints(), &line).await?.failed_with(status, text)?;
    }
    Ok(())
}

/// Writes strings and other keys to the database 2.
async fn fill(scenario: &Scenario, redis: &RedisServer) -> anyhow::Result<Strings> {
    let mut random = scenario.random(1);
    let mut strings = Strings::new();
    for n in 0..STRING_COUNT {
        let mut key = format!("{n}\r\n").into_bytes();
        key.extend([0xff, 0]);
        let value = (0..random.random_range(0..200)).map(|_| random.random()).collect();
        strings.insert(key, (value, n.is_multiple_of(3)));
    }
    // An RDB file has these as an integer, and compressed.
    strings.insert(b"integer".to_vec(), (b"-12345".to_vec(), false));
    strings.insert(b"text".to_vec(), ("large and compressible ".repeat(200_000).into_bytes(), false));

    let mut commands = vec![words("SELECT 2")];
    for (key, (value, has_ttl)) in &strings {
        let mut set = vec![b"SET".to_vec(), key.clone(), value.clone()];
        if *has_ttl {
            set.extend([b"EX".to_vec(), TTL.as_secs().to_string().into_bytes()]);
        }
        commands.push(set);
    }
    for n in 1..=LARGE_ELEMENTS {
        let element: Vec<u8> = (0..ELEMENT_BYTES).map(|_| random.random()).collect();
        let beginnings = [
            format!("HSET large:hash {n}"),
            "RPUSH large:list".to_owned(),
            "SADD large:set".to_owned(),
            format!("ZADD large:zset {}.5", n % 100),
            format!("XADD large:stream {n}-1 field-{}", n % 2),
        ];
        commands.extend(beginnings.map(|beginning| [words(&beginning), vec![element.clone()]].concat()));
    }
    commands.extend(OTHER_COMMANDS.map(words));
    let encoded: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
    let mut connection = Connection::open(redis.address()).await?;
    for reply in connection.pipeline(&encoded, commands.len()).await? {
        ensure!(!reply.starts_with(b"-"), "{}", reply.escape_ascii());
    }
    Ok(strings)
}

fn words(command: &str) -> Vec<Vec<u8>> {
    command.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

async fn select(address: SocketAddr, table: &str) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(address).await?;
    let reply = connection.command(&["SELECT", table]).await?;
    ensure!(reply == Reply::Simple("OK".to_owned()), "SELECT {table}: {reply}");
    Ok(connection)
}

async fn ensure_same_collections(cluster: &Cluster, redis: &RedisServer, table: &str) -> anyhow::Result<()> {
    let mut theirs = select(redis.address(), "2").await?;
    let mut ours = select(cluster.redis_address(0)?, table).await?;
    for (key, read) in READS {
        let is_same = contents(&mut theirs, key, read).await? == contents(&mut ours, key, read).await?;
        ensure!(is_same, "{key} differs in the table {table}");
        let expected = theirs.command(&["TTL", key]).await?.integer()?;
        let actual = ours.command(&["TTL", key]).await?.integer()?;
        ensure!(expected.abs_diff(actual) < TTL.as_secs() / 2, "{key} has the TTL {actual}, not {expected}");
    }
    Ok(())
}

/// Reads a collection, without what depends on the server.
async fn contents(server: &mut Connection, key: &str, read: &str) -> anyhow::Result<Vec<Vec<Reply>>> {
    let replies = server.command_bytes(&words(&read.replace("KEY", key))).await?.array_items()?;
    let width = if read.starts_with("HGETALL") || read.starts_with("XINFO") { 2 } else { 1 };
    let mut elements: Vec<_> = replies.chunks(width).map(<[Reply]>::to_vec).collect();
    elements.retain(|element| !element[0].bytes().is_ok_and(|name| name.starts_with(b"radix-tree")));
    if matches!(key, "large:hash" | "large:set") {
        elements.sort();
    }
    Ok(elements)
}

async fn ensure_moved(
    cluster: &Cluster,
    redis: &RedisServer,
    table: &str,
    strings: &Strings,
) -> anyhow::Result<()> {
    ensure_same_collections(cluster, redis, table).await?;
    let items = items_of(&cluster.client()?, table).await?;
    ensure!(items.len() == strings.len() + READS.len(), "the table {table} has {} items", items.len());
    for (key, (value, has_ttl)) in strings {
        let item = items.get(key).with_context(|| format!("{} is missing", key.escape_ascii()))?;
        let ttl = item.ttl_ms.map(Duration::from_millis);
        ensure!(
            item.value == *value && ttl.is_some() == *has_ttl && ttl.is_none_or(|ttl| ttl > TTL / 2),
            "{} became {item:?}",
            key.escape_ascii()
        );
    }
    Ok(())
}
