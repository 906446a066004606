//! Requests that cause much work for their size. Each uses a fixed set of keys, which bounds its data.

use e2e::Cluster;
use e2e::cluster::security::User;
use e2e::redis::Connection;
use futures::future::try_join_all;
use proto::v1::modify_request::Change;
use proto::v1::{BatchRequest, ModifyRequest};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use super::super::attacks::{Attack, Input, Port, array_of, attack, http, raw, redis, repeated, unary};
use super::super::wire::open_streams;

/// The tables and their options. An attack has its own, so that it does not wait behind the others.
pub const TABLES: [(&str, &[&str]); 9] = [
    ("sets", &[]),
    ("lists", &[]),
    ("indexed-lists", &["--index=v=$.v:number"]),
    ("names", &[]),
    ("documents-a", &[]),
    ("documents-b", &[]),
    ("streams", &["--max-bytes=10MiB"]),
    ("snapshots", &[]),
    ("flushed", &[]),
];
const DATABASES: usize = 16;
const LISTS: usize = 300;
const STREAMS: usize = 16;

pub fn all() -> Vec<Attack> {
    let mut attacks = vec![
        attack("Redis: SUNION of a repeated set", Port::Redis, 20, |user| {
            in_table(user, "sets", &format!("SUNION{}\r\n", " set".repeat(260)).repeat(10))
        }),
        // COPY skips existing keys, so each connection continues the work of the one before.
        attack("Redis: DEL of lists with long keys", Port::Redis, 1, |user| {
            let keys: Vec<_> = (0..LISTS).map(|n| format!("{n:04000}")).collect();
            let delete: Vec<_> = ["DEL"].into_iter().chain(keys.iter().map(String::as_str)).collect();
            let copies = repeated(LISTS, |n| command(&["COPY", "list", &keys[n]]));
            in_table(user, "lists", &(copies + &command(&delete)))
        }),
        attack("Redis: DEL of lists with long keys in a script", Port::Redis, 1, |user| {
            let step =
                "local key = ('k'):rep(4000) .. n redis.call('COPY', 'list', key) redis.call('DEL', key)";
            let script = format!("for n = 1, {LISTS} do {step} end");
            in_table(user, "indexed-lists", &command(&["EVAL", &script, "0"]))
        }),
        attack("Redis: a long glob in KEYS", Port::Redis, 40, |user| {
            in_table(user, "names", &command(&["KEYS", &format!("*[{}]", "Z".repeat(1_000_000))]))
        }),
        attack("Redis: the slowest accepted glob in KEYS", Port::Redis, 40, |user| {
            let pattern = format!("*[{}]*[0{}]", "Z".repeat(250), "Z".repeat(60_000));
            in_table(user, "names", &command(&["KEYS", &pattern]))
        }),
        attack("Redis: the slowest accepted glob in PSUBSCRIBE", Port::Redis, 20, |user| {
            in_table(user, "names", &command(&["PSUBSCRIBE", &format!("*[{}]*", "Z".repeat(240))]))
        }),
        attack("Redis: long globs in PSUBSCRIBE", Port::Redis, 20, |user| {
            let patterns: Vec<_> = (0..1000).map(|n| format!("*[{n:Z>4000}]")).collect();
            let words = ["PSUBSCRIBE"].into_iter().chain(patterns.iter().map(String::as_str));
            in_table(user, "names", &command(&words.collect::<Vec<_>>()))
        }),
        attack("Redis: long channels for the globs in PSUBSCRIBE", Port::Redis, 20, |user| {
            in_table(user, "names", &command(&["PUBLISH", &"c".repeat(4000), "m"]).repeat(50))
        }),
        attack("gRPC: failing patches", Port::Grpc, 1, |user| failing_patches(user, "documents-a")),
        attack("gRPC: failing patches in a second table", Port::Grpc, 1, |user| {
            failing_patches(user, "documents-b")
        }),
        attack("Redis: deep scripts in SCRIPT LOAD", Port::Redis, 20, |user| {
            let tree = format!("{}a{}", "(".repeat(150), format!("{})", ".a".repeat(500)).repeat(150));
            redis(user, &repeated(10, |n| command(&["SCRIPT", "LOAD", &format!("return {n}, {tree}")])))
        }),
        attack("Redis: XREADGROUP with long names", Port::Redis, 1, |user| {
            let name = Alphanumeric.sample_string(&mut StdRng::seed_from_u64(0), 1 << 20);
            let read = |n| command(&["XREADGROUP", "GROUP", "g", &name, "STREAMS", &format!("s{n}"), "0"]);
            in_table(user, "streams", &repeated(STREAMS, read))
        }),
        attack("HTTP: abandoned read snapshots", Port::Http, 1000, |user| {
            http(user, "GET /api/v1/tables/snapshots/kv/range?limit=1&snapshot=300", "", "")
        }),
        attack("Redis: FLUSHDB in a loop", Port::Redis, 1, |user| {
            in_table(user, "flushed", &"SET k 1\r\nFLUSHDB\r\n".repeat(1000))
        }),
        attack("peer, no user: streams without TLS", Port::Peer, 200, |_| {
            open_streams("/trilith.internal.v1.Peer/GroupStatus", "", 1000)
        }),
        attack("peer, no user: silent connections", Port::Peer, 1000, |_| raw("")),
    ];
    attacks.extend((0..DATABASES).map(endless_scripts));
    attacks
}

/// Creates the tables and the items that the attacks need.
pub async fn create_tables(cluster: &Cluster) -> anyhow::Result<()> {
    let create = async |table: &str, options: &[&str]| {
        let arguments = [&["table", "create", table, "--transactions=any-keys", "--timeout=4m"], options];
        cluster.trilith_as_owner(&arguments.concat()).await?.success()?;
        cluster.await_table(table).await
    };
    try_join_all(TABLES.map(|(table, options)| create(table, options))).await?;
    try_join_all((1..DATABASES).map(async |database| create(&database.to_string(), &[]).await)).await?;

    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    let mut run = async |table: &str, words: &[&str]| {
        connection.run(&["SELECT", table]).await?;
        connection.run(words).await
    };
    run("sets", &["SADD", "set", &"x".repeat(8_000_000)]).await?;
    let element = "e".repeat(1100);
    for table in ["lists", "indexed-lists", "flushed"] {
        run(table, &[vec!["RPUSH", "list"], vec![&element; 250]].concat()).await?;
    }
    let keys: Vec<_> = (0..2000).map(|n| format!("{n:040}")).collect();
    for keys in keys.chunks(500) {
        let words: Vec<_> = ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key, "1"])).collect();
        run("names", &words).await?;
    }
    let document = format!(r#"{{"v":1,"a":{}}}"#, array_of(r#"{"id":100000,"n":"x"}"#, 6 << 20));
    for table in ["documents-a", "documents-b"] {
        run(table, &["SET", "document", &document]).await?;
    }
    for stream in 0..STREAMS {
        run("streams", &["XGROUP", "CREATE", &format!("s{stream}"), "g", "0", "MKSTREAM"]).await?;
    }
    run("snapshots", &["MSET", "a", "1", "b", "1", "c", "1"]).await?;
    Ok(())
}

fn in_table(user: &User, table: &str, commands: &str) -> Input {
    redis(user, &format!("SELECT {table}\r\n{commands}"))
}

/// Encodes a command that may be too long for the inline form.
fn command(words: &[&str]) -> String {
    let arguments = repeated(words.len(), |n| format!("${}\r\n{}\r\n", words[n].len(), words[n]));
    format!("*{}\r\n{arguments}", words.len())
}

fn endless_scripts(database: usize) -> Attack {
    attack(&format!("Redis: endless scripts in database {database}"), Port::Redis, 1, move |user| {
        let script = command(&["EVAL", "local s = ('x'):rep(5e7) while true do end", "0"]);
        in_table(user, &database.to_string(), &script.repeat(10))
    })
}

fn failing_patches(user: &User, table: &str) -> Input {
    let change = Some(Change::JsonPatch(r#"[{"op":"test","path":"/v","value":2}]"#.into()));
    let patch = ModifyRequest { key: "document".into(), change, ..Default::default() };
    let operations = vec![patch.into(); 1000];
    unary("KV/Batch", user, &BatchRequest { table: table.to_owned(), operations, ..Default::default() })
}
