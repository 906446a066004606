//! Moves the strings of a real Redis to Trilith with `trilith import`, from the running server and from
//! an RDB file.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::redis::{Connection, RedisServer, encode, programs};
use e2e::{Cluster, ClusterOptions, Scenario};
use rand::RngExt as _;

use crate::bulk::items_of;

const STRING_COUNT: u32 = 20_000;
/// The TTL of every third string.
const TTL: Duration = Duration::from_secs(3_600);
/// Keys of other types, and a user with exactly the rights that an import needs.
const OTHER_COMMANDS: [&str; 7] = [
    "HSET cart:1 apple 1",
    "HSET cart:2 apple 1",
    "RPUSH queue a",
    "SADD tags a",
    "ZADD scores 1 a",
    "XADD events * a 1",
    "ACL SETUSER importer on >s:cret ~* +@read +@connection",
];
const LEFT_OUT: [&str; 5] = [
    "not imported: 2 keys of type hash: cart:",
    "not imported: 1 key of type list: queue",
    "not imported: 1 key of type set: tags",
    "not imported: 1 key of type zset: scores",
    "not imported: 1 key of type stream: events",
];

/// Values by their keys, and whether they have a TTL.
type Strings = BTreeMap<Vec<u8>, (Vec<u8>, bool)>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn the_strings_of_a_redis_are_imported() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis import")?;
    let redis = RedisServer::start(&["--repl-diskless-sync-delay", "0"]).await?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let strings = fill(&scenario, &redis).await?;

    from_the_server(&cluster, &redis, &strings).await?;
    scenario.log("the strings of a running Redis were imported, and the other keys reported");
    from_a_file(&cluster, &redis, &strings).await?;
    scenario.log("the strings of an RDB file were imported, after it was truncated at first");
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
    for keys in LEFT_OUT {
        moved.failed_with(0, keys)?;
    }
    ensure!(!moved.stderr.contains("cret"), "the password is printed: {}", moved.stderr);
    ensure_moved(cluster, "moved", strings).await?;
    import("importer:s%3Acret", &["--if-absent"]).await?.failed_with(0, "\n0 imported, ")
}

async fn from_a_file(cluster: &Cluster, redis: &RedisServer, strings: &Strings) -> anyhow::Result<()> {
    cluster.create_table("dumped", 3).await?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("dump.rdb").display().to_string();
    let port = redis.address().port().to_string();
    programs::run("redis-cli", &["-p", &port, "--rdb", &file], b"").await?.success()?;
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
    let dumped = import(&["--resume"]).await?;
    for keys in LEFT_OUT {
        dumped.failed_with(0, keys)?;
    }
    ensure_moved(cluster, "dumped", strings).await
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

async fn ensure_moved(cluster: &Cluster, table: &str, strings: &Strings) -> anyhow::Result<()> {
    let items = items_of(&cluster.client()?, table).await?;
    ensure!(items.len() == strings.len(), "{} strings became {} items", strings.len(), items.len());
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
