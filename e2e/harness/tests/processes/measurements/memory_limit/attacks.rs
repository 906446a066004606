//! The requests that take the most memory for their size.

use bytes::Bytes;
use e2e::cluster::security::User;
use prost::Message;
use proto::v1::{
    AlterTableRequest, BatchRequest, BeginWatch, Credential, GetRequest, Grants, IndexValues, Interest,
    Operation, PutRequest, PutUserRequest, QueryRequest, ScanRequest, StreamRequest, TableOptions,
    TxnRequest, ValueSettings, WatchRequest, credential, query_request, value_settings, watch_request,
};

use super::wire::{message, open_streams};

const MIB: usize = 1 << 20;
/// The largest value.
pub const VALUE_BYTES: usize = 8 * MIB;
/// The number of such values in the table.
pub const LARGE_KEYS: usize = 16;
const EMPTY_FIRST_FIELD: [u8; 2] = [0x0a, 0];
const EMPTY_OPERATION: [u8; 2] = [0x12, 0];

/// Connections that all send the same.
pub struct Attack {
    pub name: String,
    pub port: Port,
    pub connections: usize,
    pub input: Box<dyn Fn(&User) -> Input>,
}

pub enum Port {
    Grpc,
    Peer,
    Http,
    Redis,
    RedisCluster,
    Text,
    AdminSocket,
    RedisSocket,
}

#[derive(Clone)]
pub enum Input {
    Raw(Bytes),
    Call { method: &'static str, authorization: String, data: Bytes },
}

impl Attack {
    /// `ATTACKS` selects those whose names contain one of its words, separated by commas.
    pub fn is_selected(&self) -> bool {
        std::env::var("ATTACKS").unwrap_or_default().split(',').any(|word| self.name.contains(word))
    }
}

pub fn all() -> Vec<Attack> {
    [without_user(), over_grpc(), over_http(), over_redis_and_text(), with_watches()]
        .into_iter()
        .flatten()
        .collect()
}

fn without_user() -> Vec<Attack> {
    vec![
        attack("gRPC, no user: empty operations", Port::Grpc, 4, |_| {
            call("KV/Batch", None, message(&EMPTY_OPERATION.repeat(8 * MIB)))
        }),
        attack("gRPC, no user: streams without a body", Port::Grpc, 1000, |_| {
            open_streams("/trilith.v1.KV/Get", "", 1000)
        }),
        attack("gRPC, no user: health checks without a body", Port::Grpc, 1000, |_| {
            open_streams("/grpc.health.v1.Health/Check", "", 1000)
        }),
        attack("HTTP, no user: long headers", Port::Http, 9000, |_| {
            raw(format!("GET / HTTP/1.1\r\nX: {}", "x".repeat(31 << 10)))
        }),
        attack("HTTP, no user: compressed files of the console", Port::Http, 50, |_| {
            raw("GET /console/console.js HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n\r\n"
                .repeat(100))
        }),
        attack("Redis, no user: wrong passwords", Port::Redis, 1000, |_| {
            raw(repeated(10, |n| format!("AUTH bob wrong-{n}\r\n")))
        }),
        attack("text, no user: long lines", Port::Text, 2000, |_| {
            raw(format!("AUTH|{}", "x".repeat(64 << 10)))
        }),
        attack("peer, no user: long handshakes", Port::Peer, 3000, |_| {
            raw([&[0x16, 3, 1, 0x40, 0, 1, 0, 0xff, 0][..], &vec![0; 16_000]].concat())
        }),
    ]
}

fn over_grpc() -> Vec<Attack> {
    vec![
        attack("gRPC: empty operations", Port::Grpc, 50, |user| {
            call("KV/Batch", Some(user), message(&EMPTY_OPERATION.repeat(8 * MIB)))
        }),
        attack("gRPC: empty operations on a stream", Port::Grpc, 50, |user| {
            call("KV/Stream", Some(user), message(&EMPTY_FIRST_FIELD.repeat(25_000)).repeat(200))
        }),
        attack("gRPC: streams without a body", Port::Grpc, 500, |user| {
            open_streams("/trilith.v1.KV/Get", &user.authorization(), 1000)
        }),
        attack("gRPC: incomplete messages", Port::Grpc, 100, |user| {
            call("KV/Stream", Some(user), message(&vec![0; 4 * MIB])[..4 * MIB].to_vec())
        }),
        attack("gRPC: a long name in an error", Port::Grpc, 20, |user| {
            unary("KV/Get", user, &GetRequest { table: "\x01".repeat(16 * MIB), ..get(0) })
        }),
        attack("gRPC: unread batches", Port::Grpc, 50, |user| {
            unary("KV/Batch", user, &BatchRequest { operations: gets(), ..Default::default() })
        }),
        attack("gRPC: unread streams", Port::Grpc, 50, |user| {
            call("KV/Stream", Some(user), message(&StreamRequest { operations: gets() }.encode_to_vec()))
        }),
        attack("gRPC: unread transactions", Port::Grpc, 100, |user| {
            unary("KV/Txn", user, &TxnRequest { then: vec![get(0).into(); 2], ..Default::default() })
        }),
        attack("gRPC: unread scans", Port::Grpc, 50, |user| unary("KV/Scan", user, &ScanRequest::default())),
        attack("gRPC: filters on a large array", Port::Grpc, 20, |user| {
            let filter = format!("$[*] in {}", array_of("1", 4_000));
            unary(
                "KV/Scan",
                user,
                &ScanRequest { prefix: "array".into(), filter, limit: 1, ..Default::default() },
            )
        }),
        attack("gRPC: paths into a large array", Port::Grpc, 4, |user| {
            let paths = (0..6).map(|number| format!("$[*].a{number}")).collect();
            unary("KV/Get", user, &GetRequest { key: "array".into(), paths, ..Default::default() })
        }),
        attack("gRPC: short scans over large values", Port::Grpc, 4, |user| {
            unary(
                "KV/Scan",
                user,
                &ScanRequest { table: "large".to_owned(), limit: 2, keys_only: true, ..Default::default() },
            )
        }),
        attack("gRPC: long keys with many index entries", Port::Grpc, 2, many_index_entries),
        attack("gRPC: queries for many values", Port::Grpc, 50, |user| {
            let values = (0..1000).map(|value| value.to_string()).collect();
            let query = QueryRequest {
                table: "indexed".to_owned(),
                index: "i0".to_owned(),
                which: Some(query_request::Which::AnyOf(IndexValues { values })),
                ..Default::default()
            };
            unary("KV/Query", user, &query)
        }),
        attack("gRPC: large writes", Port::Grpc, 50, |user| {
            unary(
                "KV/Put",
                user,
                &PutRequest { key: "w".into(), value: vec![2; VALUE_BYTES].into(), ..Default::default() },
            )
        }),
        attack("gRPC: a schema with many patterns", Port::Grpc, 4, many_patterns),
        attack("admin socket: empty settings", Port::AdminSocket, 8, |_| {
            call("Admin/ChangeSettings", None, message(&EMPTY_FIRST_FIELD.repeat(8 * MIB)))
        }),
    ]
}

fn over_http() -> Vec<Attack> {
    vec![
        attack("HTTP: a batch of small operations", Port::Http, 20, |user| {
            http(user, "POST /api/v1/kv/batch", "", &array_of(r#"{"op":"get"}"#, 30 * MIB))
        }),
        attack("HTTP: a long string in an error", Port::Http, 4, |user| {
            http(user, "POST /api/v1/kv/batch", "", &format!("\"{}\"", "\x7f".repeat(30 * MIB)))
        }),
        attack("HTTP: unread batches", Port::Http, 30, |user| {
            http(user, "POST /api/v1/kv/batch", "", &array_of(r#"{"op":"get","key":"large-0"}"#, 100))
        }),
        attack("HTTP: unread values", Port::Http, 100, |user| http(user, "GET /api/v1/kv/large-0", "", "")),
        attack("HTTP: compressed responses", Port::Http, 900, |user| {
            http(user, "GET /api/v1/openapi.json", "Accept-Encoding: gzip\r\n", "")
        }),
        attack("HTTP: patches of a large array", Port::Http, 10, |user| {
            http(
                user,
                "PATCH /api/v1/kv/array",
                "Content-Type: application/json-patch+json\r\n",
                r#"[{"op":"remove","path":"/0"},{"op":"copy","from":"","path":"/0"}]"#,
            )
        }),
        attack("HTTP: small objects for a schema", Port::Http, 4, |user| {
            http(
                user,
                "PUT /api/v1/tables/checked/kv/k",
                "Content-Type: application/octet-stream\r\n",
                &array_of(r#"{"":0}"#, VALUE_BYTES),
            )
        }),
    ]
}

fn over_redis_and_text() -> Vec<Attack> {
    vec![
        attack("Redis: commands with many keys", Port::Redis, 50, |user| {
            redis(user, &format!("*700001\r\n$3\r\nDEL\r\n{}", "$1\r\nk\r\n".repeat(700_000)))
        }),
        attack("Redis: unread values", Port::Redis, 50, |user| {
            redis(user, &format!("MGET{}\r\n", repeated(LARGE_KEYS, |n| format!(" large-{n}"))))
        }),
        attack("Redis: open transactions", Port::Redis, 500, |user| {
            redis(user, &format!("MULTI\r\n{}", format!("DEL{}\r\n", " k".repeat(200)).repeat(100)))
        }),
        attack("Redis socket: watched keys", Port::RedisSocket, 200, |user| {
            redis(user, &repeated(100, |n| format!("WATCH{}\r\n", format!(" {n:04000}").repeat(10))))
        }),
        attack("Redis cluster: large replies in a transaction", Port::RedisCluster, 20, |user| {
            redis(user, &format!("MULTI\r\n{}EXEC\r\n", "COMMAND\r\n".repeat(1000)))
        }),
        attack("text: unread ranges", Port::Text, 30, |user| {
            raw(format!("AUTH|{}|{}\nRANGE|large|\n", user.name, user.secret))
        }),
        attack("text: unread values", Port::Text, 50, |user| {
            raw(format!(
                "AUTH|{}|{}\n{}",
                user.name,
                user.secret,
                "PING\n".repeat(50) + &"GET|large-0\n".repeat(4)
            ))
        }),
        attack("Redis: small transactions that write large values", Port::Redis, 16, |user| {
            let writes = |tag| repeated(3, |n| format!("SETRANGE {{{tag}}}{n} 8000000 x\r\n"));
            redis(user, &repeated(8, |tag| format!("MULTI\r\n{}EXEC\r\n", writes(tag))))
        }),
        attack("Redis: unions of one large set with itself", Port::Redis, 4, |user| {
            let add = r#"EVAL "redis.call('SADD', KEYS[1], ('x'):rep(8e6))" 1 set"#;
            redis(user, &format!("{add}\r\nSUNION{}\r\n", " set".repeat(260)))
        }),
        attack("Redis: small commands that write large values", Port::Redis, 1, |user| {
            redis(user, &repeated(300, |n| format!("SETRANGE z{n} 8000000 x\r\n")))
        }),
    ]
}

fn with_watches() -> Vec<Attack> {
    vec![
        attack("Redis: subscriptions", Port::Redis, 40, |user| {
            let channels = repeated(1000, |n| format!("$3015\r\n__keyspace@0__:{n:03000}\r\n"));
            redis(user, &format!("*1001\r\n$9\r\nSUBSCRIBE\r\n{channels}"))
        }),
        attack("gRPC: watches with many interests", Port::Grpc, 50, |user| watch(user, 5_000, false)),
        attack("gRPC: unread watches", Port::Grpc, 50, |user| watch(user, 1, true)),
        attack("HTTP: unread watches", Port::Http, 50, |user| {
            http(user, "GET /api/v1/watch?items=true", "", "")
        }),
    ]
}

pub fn large_key(number: usize) -> String {
    format!("large-{number}")
}

/// A JSON array of at most this length.
pub fn array_of(element: &str, bytes: usize) -> String {
    format!("[{}{element}]", format!("{element},").repeat(bytes / (element.len() + 1) - 2))
}

/// A user whose password no client knows.
pub fn user_with_password() -> PutUserRequest {
    let hash = format!("$argon2id$v=19$m=19456,t=2,p=1$MDEyMzQ1Njc4OWFiY2RlZg${}", "A".repeat(43));
    let credential = Some(Credential { kind: Some(credential::Kind::PasswordArgon2id(hash)) });
    PutUserRequest {
        name: "bob".to_owned(),
        grants: Some(Grants::default()),
        credential,
        ..Default::default()
    }
}

pub fn attack(
    name: &str,
    port: Port,
    connections: usize,
    input: impl Fn(&User) -> Input + 'static,
) -> Attack {
    Attack { name: name.to_owned(), port, connections, input: Box::new(input) }
}

pub fn repeated(count: usize, part: impl Fn(usize) -> String) -> String {
    (0..count).map(part).collect()
}

pub fn raw(bytes: impl Into<Bytes>) -> Input {
    Input::Raw(bytes.into())
}

pub fn http(user: &User, line: &str, headers: &str, body: &str) -> Input {
    let headers =
        format!("{headers}Authorization: {}\r\nContent-Length: {}", user.authorization(), body.len());
    raw(format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n{body}"))
}

pub fn redis(user: &User, commands: &str) -> Input {
    raw(format!("AUTH {} {}\r\n{commands}", user.name, user.secret))
}

fn call(method: &'static str, user: Option<&User>, data: Vec<u8>) -> Input {
    Input::Call { method, authorization: user.map_or_default(User::authorization), data: data.into() }
}

pub fn unary(method: &'static str, user: &User, request: &impl Message) -> Input {
    call(method, Some(user), message(&request.encode_to_vec()))
}

fn get(number: usize) -> GetRequest {
    GetRequest { key: large_key(number).into(), ..Default::default() }
}

fn gets() -> Vec<Operation> {
    (0..LARGE_KEYS).map(|number| get(number).into()).collect()
}

fn watch(user: &User, interests: u64, with_items: bool) -> Input {
    let interests = (0..interests).map(|id| Interest { id, ..Default::default() }).collect();
    let begin = BeginWatch { with_items, interests, ..Default::default() };
    unary("KV/Watch", user, &WatchRequest { request: Some(watch_request::Request::Begin(begin)) })
}

fn many_index_entries(user: &User) -> Input {
    let value = Bytes::from(format!("{:?}", (0..64).collect::<Vec<_>>()));
    let put = |key| {
        PutRequest { key: format!("{key:04000}").into(), value: value.clone(), ..Default::default() }.into()
    };
    let operations = (0..500).map(put).collect();
    unary("KV/Batch", user, &BatchRequest { table: "indexed".to_owned(), operations, ..Default::default() })
}

fn many_patterns(user: &User) -> Input {
    let patterns = repeated(2_000, |n| format!(r#"{{"pattern":"{n}.{{700}}"}},"#));
    let schema = format!(r#"{{"allOf":[{patterns}true]}}"#).into();
    let values = Some(ValueSettings { constraint: value_settings::Constraint::JsonOnly.into(), schema });
    unary(
        "Admin/AlterTable",
        user,
        &AlterTableRequest {
            name: "checked".to_owned(),
            options: Some(TableOptions { values, ..TableOptions::default() }),
            ..Default::default()
        },
    )
}
