//! All loads.

use crate::row::Protocol::{self, Grpc, Redis, Rest, Stream};
use crate::row::Setup::{self, AnyNode, Failover, Flood, Indexes, Memory, OneNode, Partitions, Plain, Tls};
use crate::row::System::{self, Etcd, Kvrocks, Valkey, ValkeyAlone};
use crate::row::{Concurrency, Row};
use crate::workload::{Data, Distribution, Read, Template, Workload, Write};

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    //  name                    workload   data      clients    via     setup             other systems
    row("put",                  PUT,       SMALL,    MANY,      Grpc,   Plain,            ETCD),
    row("get",                  GET,       SMALL,    MANY,      Grpc,   Plain,            ETCD),
    row("put-any-node",         PUT,       SMALL,    MANY,      Grpc,   AnyNode,          ETCD),
    row("get-any-node",         GET,       SMALL,    MANY,      Grpc,   AnyNode,          ETCD),
    row("put-one-client",       PUT,       SMALL,    ONE,       Grpc,   Plain,            ETCD),
    row("put-64k",              PUT,       BLOBS,    FEW,       Grpc,   Plain,            ETCD),
    row("put-tls",              PUT,       SMALL,    MANY,      Grpc,   Tls,              ETCD),
    row("get-tls",              GET,       SMALL,    MANY,      Grpc,   Tls,              ETCD),
    row("scan-100",             SCAN_100,  SMALL,    FEW,       Grpc,   Plain,            ETCD),
    row("scan-1000",            SCAN_1000, SMALL,    FEW,       Grpc,   Plain,            ETCD),
    row("ycsb-a",               YCSB_A,    RECORDS,  MANY,      Grpc,   Plain,            ETCD),
    row("ycsb-b",               YCSB_B,    RECORDS,  MANY,      Grpc,   Plain,            ETCD),
    row("ycsb-c",               YCSB_C,    RECORDS,  MANY,      Grpc,   Plain,            ETCD),
    row("ycsb-d",               YCSB_D,    RECORDS,  MANY,      Grpc,   Plain,            ETCD),
    row("ycsb-e",               YCSB_E,    RECORDS,  MANY,      Grpc,   Plain,            ETCD),
    row("ycsb-f",               YCSB_F,    RECORDS,  MANY,      Grpc,   Plain,            ETCD),
    row("ycsb-e-hashed",        YCSB_E,    RECORDS,  MANY,      Grpc,   Partitions(4),    ETCD),
    row("failover",             PUT,       SMALL,    MANY,      Grpc,   Failover,         ETCD),
    row("redis-set",            PUT,       SMALL,    MANY,      Redis,  Plain,            VALKEY),
    row("redis-get",            GET,       SMALL,    MANY,      Redis,  Plain,            &[Valkey]),
    row("redis-get-any-node",   GET,       SMALL,    MANY,      Redis,  AnyNode,          &[Valkey]),
    row("redis-set-one-client", PUT,       SMALL,    ONE,       Redis,  Plain,            VALKEY),
    row("redis-get-one-client", GET,       SMALL,    ONE,       Redis,  Plain,            &[Valkey]),
    row("redis-set-pipeline",   PUT,       SMALL,    PIPELINES, Redis,  Plain,            VALKEY),
    row("redis-get-pipeline",   GET,       SMALL,    PIPELINES, Redis,  Plain,            &[Valkey]),
    row("redis-script",         SCRIPT,    SMALL,    MANY,      Redis,  Plain,            VALKEY),
    row("redis-hset",           HSET,      ELEMENTS, MANY,      Redis,  Plain,            COLLECTIONS),
    row("redis-hget",           HGET,      ELEMENTS, MANY,      Redis,  Plain,            COLLECTIONS),
    row("redis-sadd",           SADD,      ELEMENTS, MANY,      Redis,  Plain,            COLLECTIONS),
    row("redis-zadd",           ZADD,      ELEMENTS, MANY,      Redis,  Plain,            COLLECTIONS),
    row("redis-queue",          QUEUE,     SMALL,    MANY,      Redis,  Plain,            COLLECTIONS),
    row("redis-hashes",         HASHES,    SMALL,    MANY,      Redis,  Plain,            COLLECTIONS),
    row("rest-put",             PUT,       SMALL,    MANY,      Rest,   Plain,            &[]),
    row("rest-get",             GET,       SMALL,    MANY,      Rest,   Plain,            &[Valkey]),
    row("put-8-partitions",     PUT,       SMALL,    MANY,      Grpc,   Partitions(8),    &[]),
    row("put-64-partitions",    PUT,       SMALL,    MANY,      Grpc,   Partitions(64),   &[]),
    row("crowd-1-partition",    PUT,       SMALL,    CROWD,     Grpc,   Partitions(1),    &[]),
    row("crowd-8-partitions",   PUT,       SMALL,    CROWD,     Grpc,   Partitions(8),    &[]),
    row("crowd-64-partitions",  PUT,       SMALL,    CROWD,     Grpc,   Partitions(64),   &[]),
    row("put-beside-flood",     PUT,       SMALL,    ONE,       Grpc,   Flood,            &[]),
    row("index-put",            PUT_JSON,  SMALL,    MANY,      Grpc,   Indexes,          &[]),
    row("index-query",          QUERY,     SMALL,    FEW,       Grpc,   Indexes,          &[]),
    row("uncached-get",         GET,       LARGE,    MANY,      Grpc,   Memory("512MiB"), &[]),
    row("one-node-put",         PUT,       SMALL,    MANY,      Grpc,   OneNode,          &[]),
    row("one-node-get",         GET,       SMALL,    PIPELINES, Stream, OneNode,          &[]),
];

/// The load on another table in the setup [`Flood`].
pub const FLOOD: Row =
    row("flood", PUT, Data { keys: 1_000, value_bytes: 256 << 10 }, MANY, Grpc, AnyNode, &[]);

/// The rows of the chart, as it arranges them.
pub const CHART: [[&str; 3]; 3] =
    [["put", "get", "scan-1000"], ["ycsb-a", "ycsb-b", "ycsb-e"], ["redis-set", "redis-get", "redis-zadd"]];

const SMALL: Data = Data { keys: 10_000, value_bytes: 256 };
const BLOBS: Data = Data { keys: 1_000, value_bytes: 64 << 10 };
const RECORDS: Data = Data { keys: 100_000, value_bytes: 1_000 };
const ELEMENTS: Data = Data { keys: 100_000, value_bytes: 100 };
const LARGE: Data = Data { keys: 600_000, value_bytes: 1_000 };

const ONE: Concurrency = Concurrency { clients: 1, pipeline: 1 };
const FEW: Concurrency = Concurrency { clients: 16, pipeline: 1 };
const MANY: Concurrency = Concurrency { clients: 64, pipeline: 1 };
const CROWD: Concurrency = Concurrency { clients: 1_024, pipeline: 1 };
const PIPELINES: Concurrency = Concurrency { clients: 64, pipeline: 16 };

const ETCD: &[System] = &[Etcd];
const VALKEY: &[System] = &[Valkey, ValkeyAlone];
const COLLECTIONS: &[System] = &[Valkey, Kvrocks];

const PUT: Workload = Workload {
    description: "writes",
    read_percent: 0,
    read: Read::Get,
    write: Write::Update,
    distribution: Distribution::Uniform,
};
const GET: Workload = reads("reads", Read::Get, PUT);
const SCAN_100: Workload = reads("scans of 100 items", Read::Scan { min: 100, max: 100 }, PUT);
const SCAN_1000: Workload = reads("scans of 1,000 items", Read::Scan { min: 1_000, max: 1_000 }, PUT);
const PUT_JSON: Workload = Workload { description: "writes of JSON", write: Write::Json, ..PUT };
const QUERY: Workload = reads("queries of 100 items", Read::Query { limit: 100 }, PUT_JSON);

const YCSB_A: Workload = ycsb("50 % updates", 50, Write::Update);
const YCSB_B: Workload = ycsb("5 % updates", 95, Write::Update);
const YCSB_C: Workload = ycsb("reads", 100, Write::Update);
const YCSB_D: Workload =
    Workload { distribution: Distribution::Latest, ..ycsb("latest keys, 5 % inserts", 95, Write::Insert) };
const YCSB_E: Workload =
    Workload { read: Read::Scan { min: 1, max: 100 }, ..ycsb("short scans, 5 % inserts", 95, Write::Insert) };
const YCSB_F: Workload = ycsb("50 % read-modify-write", 50, Write::GetAndPut);

const HSET: Workload = commands("updates of one hash", &[&["HSET", "hash", "$key", "$value"]]);
const HGET: Workload = reads("reads of one hash", Read::Commands(&[&["HGET", "hash", "$key"]]), HSET);
const HASHES: Workload = commands("updates of many hashes", &[&["HSET", "$key", "field", "$value"]]);
const SADD: Workload = commands("inserts into one set", &[&["SADD", "set", "$random"]]);
const ZADD: Workload = commands("updates of one sorted set", &[&["ZADD", "scores", "$random", "$key"]]);
const QUEUE: Workload =
    commands("pairs of LPUSH and RPOP", &[&["LPUSH", "list", "$value"], &["RPOP", "list"]]);
const SCRIPT: Workload =
    commands("EVAL with SET and PUBLISH", &[&["EVAL", SET_AND_PUBLISH, "1", "$key", "$value"]]);
const SET_AND_PUBLISH: &str =
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('PUBLISH', 'bench', KEYS[1])";

const fn row(
    name: &'static str,
    workload: Workload,
    data: Data,
    concurrency: Concurrency,
    protocol: Protocol,
    setup: Setup,
    others: &'static [System],
) -> Row {
    Row { name, workload, data, concurrency, protocol, setup, others }
}

/// Only reads, of the data that `writer` writes.
const fn reads(description: &'static str, read: Read, writer: Workload) -> Workload {
    Workload { description, read_percent: 100, read, ..writer }
}

const fn ycsb(description: &'static str, read_percent: u32, write: Write) -> Workload {
    Workload { description, read_percent, read: Read::Get, write, distribution: Distribution::Zipf }
}

const fn commands(description: &'static str, templates: &'static [Template]) -> Workload {
    Workload { description, write: Write::Commands(templates), ..PUT }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn names_are_unique_and_the_chart_has_no_others() {
        let names: HashSet<&str> = ROWS.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), ROWS.len());
        assert!(CHART.as_flattened().iter().all(|name| names.contains(name)));
    }

    #[test]
    fn other_systems_get_only_setups_that_they_implement() {
        for row in ROWS {
            let is_implemented = match row.setup {
                Plain | AnyNode => true,
                Partitions(_) | Tls | Failover => row.others.iter().all(|&system| system == Etcd),
                _ => row.others.is_empty(),
            };
            assert!(is_implemented, "{}", row.name);
        }
    }
}
