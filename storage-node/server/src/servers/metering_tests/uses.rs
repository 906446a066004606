//! The long-lived uses of all protocols. They follow from the declarations of each protocol, so a new kind fails
//! until it is generated here.

use std::collections::BTreeSet;

use base64::Engine as _;
use bytes::Bytes;
use prost::Message;
use prost_types::FileDescriptorSet;
use proto::v1::interest::Which;
use proto::v1::query_request::{self, Missing};
use proto::v1::{
    BeginWatch, ExistsRequest, GetRequest, Interest, KeyRange, MapRequest, Operation, PutRequest,
    QueryRequest, ScanRequest, Sequence, StreamRequest, WatchRequest, operation, watch_request,
};
use router::read_snapshots::MAX_SNAPSHOT_TTL;
use runtime::observability::Protocol;
use uuid::Uuid;

use super::cluster::{INDEX, OWN_TABLE};
use super::connection::{Observation, Request, authorization};
use super::writes::{FOREIGN, OWN, RedisPipeline, WATCHED_KEY};
use crate::http::rest::openapi;
use crate::http::rest::url::BASE64_URL;
use crate::node_for_tests::{SECRET, USER};
use crate::resp::command_table::{self, CommandEntry, ConnectionCommand};
use crate::text::command::Command as TextCommand;

/// The keys, ranges or requests of a wide use.
const MANY: usize = 5_000;
/// Patterns, notifications and WATCH have a lower limit.
const SEVERAL: usize = 900;
const SCHEMA_USE: &str = "a schema";
/// The subcommands of CLIENT that keep nothing beyond the allowance of their connection.
const SHORT_LIVED_SUBCOMMANDS: [&str; 13] = [
    "caching",
    "getname",
    "getredir",
    "id",
    "info",
    "kill",
    "list",
    "no-evict",
    "no-touch",
    "reply",
    "setinfo",
    "setname",
    "trackinginfo",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Width {
    /// One key with small values.
    Narrow,
    /// All keys of the user, and many names or ranges.
    Wide,
}

/// Whose keys a use names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Own,
    Foreign,
    All,
}

pub(crate) struct Use {
    pub name: String,
    pub request: Request,
    /// The gauges count caches with their maximum size, although the use does not fill them.
    pub has_lazy_caches: bool,
    gets_events: bool,
}

/// The parameters of all uses.
struct Generator<'a> {
    width: Width,
    prefix: &'static str,
    token: &'a Bytes,
}

/// The commands of one use of the Redis protocol.
struct Commands {
    lines: Vec<String>,
    gets_events: bool,
}

/// All uses. `token` is the resume token of an earlier moment.
pub(crate) fn generate(width: Width, subject: Subject, token: &Bytes) -> Vec<Use> {
    let generator = Generator::new(width, subject, token);
    let redis = generator.redis().into_iter().map(|commands| commands.into_use(&[]));
    redis.chain(generator.grpc()).chain(generator.rest()).chain([generator.text()]).collect()
}

/// Uses that try to learn of foreign keys. Some name them in a table where the user may read all keys.
pub(crate) fn probes(token: &Bytes) -> Vec<Use> {
    let mut uses: Vec<_> = [Subject::Own, Subject::Foreign, Subject::All]
        .into_iter()
        .flat_map(|subject| generate(Width::Narrow, subject, token))
        .collect();
    let redis = |subject| Generator::new(Width::Narrow, subject, token).redis();
    let select_own = [format!("select {OWN_TABLE}")];
    let select_default = ["select 0".to_owned()];
    for subject in [Subject::Foreign, Subject::All] {
        for (own, foreign) in redis(Subject::Own).into_iter().zip(redis(subject)) {
            uses.push(own.into_use(&[&select_own[..], &foreign.lines].concat()));
            let lines = [&select_own[..], &foreign.lines].concat();
            uses.push(Commands { lines, gets_events: false }.into_use(&select_default));
        }
    }
    uses
}

/// Many writes at once, to `default`. They grow the queues that the nodes have for each other.
pub(crate) fn burst() -> Use {
    let put = |number| {
        let key = format!("{OWN}burst{number}").into();
        operation::Operation::Put(PutRequest { key, ..PutRequest::default() })
    };
    let path = "/trilith.v1.KV/Stream".to_owned();
    let request = Request::Grpc { path, messages: stream_of((0..MANY).map(put)), is_complete: true };
    Use { name: "a burst".to_owned(), request, has_lazy_caches: false, gets_events: false }
}

impl Use {
    /// Whether a client that reads has got what it has asked for.
    pub(crate) fn is_served(&self, observation: &Observation) -> bool {
        observation.error.is_none() && (!self.gets_events || observation.later_bytes > 0)
    }
}

impl Commands {
    fn into_use(self, further_lines: &[String]) -> Use {
        let lines = [&self.lines, further_lines].concat();
        let mut pipeline = RedisPipeline::default();
        pipeline.add_line(&format!("hello 3 auth {USER} {SECRET}"));
        lines.iter().for_each(|line| pipeline.add_line(line));
        let names: Vec<_> = lines.iter().take(4).map(|line| format!("{line:.60}")).collect();
        let request = Request::Plain(Protocol::Redis, pipeline.0.freeze());
        Use { name: names.join("; "), request, has_lazy_caches: false, gets_events: self.gets_events }
    }
}

impl<'a> Generator<'a> {
    fn new(width: Width, subject: Subject, token: &'a Bytes) -> Self {
        let prefix = match subject {
            Subject::Own => OWN,
            Subject::Foreign => FOREIGN,
            Subject::All => "",
        };
        Self { width, prefix, token }
    }

    fn count(&self, many: usize) -> usize {
        if self.width == Width::Wide { many } else { 1 }
    }

    fn watched_key(&self) -> String {
        format!("{}{WATCHED_KEY}", self.prefix)
    }

    /// The watched key. A wide use also has the names with large values, and many others.
    fn names(&self, many: usize) -> Vec<String> {
        let large = ["channel", "string"].map(str::to_owned);
        let others = large.into_iter().chain((0..).map(|number| format!("small{number}")));
        let others = others.map(|name| format!("{}{{a}}{name}", self.prefix));
        std::iter::once(self.watched_key()).chain(others).take(self.count(many)).collect()
    }

    /// An id that the uses with another token do not have.
    fn unique_id(&self, number: usize) -> Uuid {
        Uuid::from_u64_pair(crc32c::crc32c(self.token).into(), number as u64)
    }

    /// Keys that are never written.
    fn absent_keys(&self) -> Vec<String> {
        (0..self.count(MANY)).map(|number| format!("{}{{a}}absent{number}", self.prefix)).collect()
    }

    fn redis(&self) -> Vec<Commands> {
        let mut all = Vec::new();
        for spec in command_table::all() {
            match command_table::find(&spec.name.into()).unwrap() {
                CommandEntry::Connection(command) => {
                    all.extend(self.of_connection(command.handler, spec.name));
                }
                CommandEntry::Keys(_) if spec.timeout.is_some() => all.push(self.blocking(spec.name)),
                CommandEntry::Keys(_) => {}
            }
            if spec.name == "client" {
                let subcommands = spec.subcommands.iter().map(|(name, _)| *name);
                let lasting: Vec<_> =
                    subcommands.filter(|name| !SHORT_LIVED_SUBCOMMANDS.contains(name)).collect();
                assert_eq!(lasting, ["tracking"], "no use is generated for a subcommand of CLIENT");
            }
        }
        all
    }

    fn of_connection(&self, command: ConnectionCommand, name: &str) -> Vec<Commands> {
        use ConnectionCommand as C;
        let with_events = |lines| Commands { lines, gets_events: true };
        let silent = |lines| Commands { lines, gets_events: false };
        let each = |before: &str, many, after: &str| -> Vec<String> {
            self.names(many).iter().map(|name| format!("{before}{name}{after}")).collect()
        };
        match command {
            C::Subscribe(_) => {
                let end = if name == "psubscribe" { "*" } else { "" };
                let many = if end.is_empty() { MANY } else { SEVERAL };
                let mut channels = vec![each("", many, end)];
                if name != "ssubscribe" {
                    channels.push(each("__keyspace@0__:", SEVERAL, end));
                }
                channels
                    .into_iter()
                    .map(|names| with_events(vec![format!("{name} {}", names.join(" "))]))
                    .collect()
            }
            C::Client => {
                let reads = each("exists ", MANY, "");
                let prefix =
                    if self.width == Width::Wide { self.prefix.to_owned() } else { self.watched_key() };
                vec![
                    with_events([vec!["client tracking on".to_owned()], reads].concat()),
                    with_events(vec![format!("client tracking on bcast prefix {prefix}")]),
                ]
            }
            C::Multi => vec![silent([vec![name.to_owned()], each("exists ", MANY, "")].concat())],
            C::Watch => vec![silent(vec![format!("watch {}", self.names(SEVERAL).join(" "))])],
            C::Script => {
                let load = |number| format!("script load return({number}+#'{}')", "x".repeat(4 << 10));
                vec![silent((0..self.count(SEVERAL)).map(load).collect())]
            }
            C::Acl
            | C::Auth
            | C::Cluster
            | C::Command
            | C::Config
            | C::DbSize
            | C::Discard
            | C::Echo
            | C::Exec
            | C::FlushAll
            | C::FlushDb
            | C::Hello
            | C::Ignored
            | C::Info
            | C::Keys
            | C::Latency
            | C::Ping
            | C::Publish(_)
            | C::PubSub
            | C::Quit
            | C::RandomKey
            | C::Reset
            | C::Role
            | C::Scan
            | C::Select
            | C::SlowLog
            | C::Time
            | C::Unsubscribe(_)
            | C::Unwatch
            | C::Wait => Vec::new(),
        }
    }

    fn blocking(&self, name: &str) -> Commands {
        let absent = self.absent_keys();
        let count = absent.len();
        let first = &absent[0];
        let keys = absent.join(" ");
        let lines = match name {
            "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => vec![format!("{name} {keys} 0")],
            "blmpop" => vec![format!("blmpop 0 {count} {keys} left")],
            "bzmpop" => vec![format!("bzmpop 0 {count} {keys} min")],
            "blmove" => vec![format!("blmove {first} {first} left left 0")],
            "brpoplpush" => vec![format!("brpoplpush {first} {first} 0")],
            "xread" => vec![format!("xread block 0 streams {keys}{}", " $".repeat(count))],
            "xreadgroup" => {
                let stream = format!("{}{{a}}groups", self.prefix);
                let create =
                    format!("eval redis.pcall('xgroup','create',KEYS[1],'all','$','mkstream') 1 {stream}");
                vec![create, format!("xreadgroup group all one block 0 streams {stream} >")]
            }
            _ => panic!("no use is generated for {name}"),
        };
        Commands { lines, gets_events: false }
    }

    /// The methods that stream, and those whose request can wait or be retried.
    fn grpc(&self) -> Vec<Use> {
        let files = FileDescriptorSet::decode(proto::FILE_DESCRIPTOR_SET).unwrap().file;
        let services = files.iter().flat_map(|file| &file.service);
        let mut uses = Vec::new();
        for service in services.filter(|service| ["KV", "Admin"].contains(&service.name())) {
            let is_lasting = |method: &&prost_types::MethodDescriptorProto| {
                method.client_streaming() || method.server_streaming() || method.name() == "Exists"
            };
            for method in service.method.iter().filter(is_lasting) {
                for (variant, messages) in self.messages_of(method.name()) {
                    let path = format!("/trilith.v1.{}/{}", service.name(), method.name());
                    uses.push(Use {
                        name: format!("{path} of {:?} {variant}", self.prefix),
                        request: Request::Grpc { path, messages, is_complete: !method.client_streaming() },
                        has_lazy_caches: false,
                        gets_events: method.name() == "Watch",
                    });
                }
            }
        }
        uses
    }

    fn messages_of(&self, method: &str) -> Vec<(String, Bytes)> {
        let snapshot_ms = MAX_SNAPSHOT_TTL.as_millis() as u64;
        let limit = self.count(MANY) as u64;
        let only = |message| vec![(String::new(), message)];
        match method {
            "Watch" => self.watches(),
            "Scan" => only(frame(&ScanRequest {
                prefix: self.prefix.into(),
                limit,
                snapshot_ms,
                ..Default::default()
            })),
            "Query" => only(frame(&QueryRequest {
                table: OWN_TABLE.to_owned(),
                index: INDEX.to_owned(),
                which: Some(query_request::Which::Missing(Missing {})),
                limit,
                snapshot_ms,
                ..Default::default()
            })),
            "Exists" => {
                let key = self.watched_key().into();
                only(frame(&ExistsRequest { key, await_deletion: true, ..Default::default() }))
            }
            "Map" => only(frame(&MapRequest { watch: true })),
            "Stream" => {
                let get = |key: String| {
                    operation::Operation::Get(GetRequest { key: key.into(), ..Default::default() })
                };
                let put = |number: usize| {
                    let client = Bytes::copy_from_slice(self.unique_id(number).as_bytes());
                    operation::Operation::Put(PutRequest {
                        table: OWN_TABLE.to_owned(),
                        key: format!("numbered{number}").into(),
                        value: "{}".into(),
                        sequence: Some(Sequence { client_id: client, number: 1, ..Sequence::default() }),
                        ..Default::default()
                    })
                };
                vec![
                    ("with reads".to_owned(), stream_of(self.names(MANY).into_iter().map(get))),
                    ("with client sessions".to_owned(), stream_of((1..=self.count(MANY)).map(put))),
                ]
            }
            _ => panic!("no use is generated for {method}"),
        }
    }

    fn watches(&self) -> Vec<(String, Bytes)> {
        let key = |key: String| Which::Key(key.into());
        let mut selections = vec![("keys", self.names(MANY).into_iter().map(key).collect::<Vec<_>>())];
        let prefix = Which::Prefix(self.prefix.into());
        selections.push(("a prefix", vec![prefix]));
        if self.width == Width::Wide {
            let end = |number| format!("{}~{number}", self.prefix).into();
            let range = |number| Which::Range(KeyRange { start: self.prefix.into(), end: end(number) });
            selections.push(("overlapping ranges", (0..SEVERAL).map(range).collect()));
        }
        let mut watches = Vec::new();
        for (selection, keys) in selections {
            let interest = |(id, which)| Interest { id, which: Some(which), ..Interest::default() };
            let live =
                BeginWatch { interests: (0..).zip(keys).map(interest).collect(), ..BeginWatch::default() };
            let resumed = BeginWatch { token: self.token.clone(), max_events: 1, ..live.clone() };
            let with_items = BeginWatch { with_items: true, ..live.clone() };
            for (start, begin) in [("from now", live), ("resumed", resumed), ("with items", with_items)] {
                let request = WatchRequest { request: Some(watch_request::Request::Begin(begin)) };
                watches.push((format!("with {selection}, {start}"), frame(&request)));
            }
        }
        watches
    }

    /// The operations with an endless response, a read snapshot or an idempotency key, and those that set a schema.
    fn rest(&self) -> Vec<Use> {
        let prefix = self.prefix;
        let selection = match self.width {
            Width::Narrow => format!("key64={}", BASE64_URL.encode(self.watched_key())),
            Width::Wide => format!("prefix={prefix}"),
        };
        let snapshot = format!("snapshot={}&limit={}", MAX_SNAPSHOT_TTL.as_secs(), self.count(1_000));
        let get = |target: String| (target.clone(), http("GET", &target, "", ""));
        let mut requests = Vec::new();
        for operation in lasting_operations() {
            match operation.as_str() {
                "watch" => {
                    let token = format!("token={}", BASE64_URL.encode(self.token));
                    for start in ["items=false", "items=true", &token] {
                        requests.push(get(format!("watch?{selection}&{start}")));
                    }
                }
                "range" => requests.push(get(format!("kv/range?prefix={prefix}&{snapshot}"))),
                "query" => requests
                    .push(get(format!("tables/{OWN_TABLE}/indexes/{INDEX}/items?missing=true&{snapshot}"))),
                _ => panic!("no use is generated for {operation}"),
            }
        }
        let puts = |count: usize, has_key: bool| -> String {
            let body = r#"{"value": {"p0": "name"}}"#;
            let put = |number| {
                let key = if has_key {
                    format!("Idempotency-Key: {}\r\n", self.unique_id(number))
                } else {
                    String::new()
                };
                http("PUT", &format!("tables/{OWN_TABLE}/kv/{number}"), &key, body)
            };
            (0..count).map(put).collect()
        };
        requests.push(("idempotency keys".to_owned(), puts(self.count(1_000), true)));
        let property = |number| format!(r#""p{number}": {{"pattern": "^\\p{{L}}{{1,1{number}}}$"}}"#);
        let properties: Vec<_> = (0..self.count(8)).map(property).collect();
        let schema =
            format!(r#"{{"constraint": {{"schema": {{"properties": {{{}}}}}}}}}"#, properties.join(","));
        let alter = http("PATCH", &format!("tables/{OWN_TABLE}"), "", &schema);
        requests.push((SCHEMA_USE.to_owned(), alter + &puts(64, false)));
        let into_use = |(name, text): (String, String)| Use {
            has_lazy_caches: name == SCHEMA_USE,
            gets_events: name.starts_with("watch"),
            name: format!("REST {name:.80}"),
            request: Request::Plain(Protocol::Http, text.into()),
        };
        requests.into_iter().map(into_use).collect()
    }

    /// Only the response to a range lasts, while its client does not read.
    fn text(&self) -> Use {
        let first = if self.width == Width::Wide { self.prefix.to_owned() } else { self.watched_key() };
        let range = format!("RANGE|{first}|{first}~");
        let request = Request::Plain(Protocol::Text, format!("AUTH|{USER}|{SECRET}\n{range}\n").into());
        Use { name: range, request, has_lazy_caches: false, gets_events: false }
    }
}

#[expect(dead_code, reason = "it fails to compile until a new command of the text protocol is considered")]
fn is_generated(command: &TextCommand) -> bool {
    use TextCommand as C;
    match command {
        C::Range(..) => true,
        C::Auth(..)
        | C::Ping
        | C::Put(..)
        | C::Get(_)
        | C::Delete(_)
        | C::Batch(_)
        | C::ClusterStatus
        | C::ClusterNodes
        | C::ClusterLeader => false,
    }
}

/// The ids of the REST operations that stream events or hold a read snapshot.
fn lasting_operations() -> BTreeSet<String> {
    let document = serde_json::to_value(openapi::routes().into_openapi()).unwrap();
    let paths = document["paths"].as_object().unwrap().values();
    let operations = paths.flat_map(|path| path.as_object().unwrap().values());
    let is_lasting = |operation: &&serde_json::Value| {
        let text = operation.to_string();
        text.contains("text/event-stream") || text.contains(r#""name":"snapshot""#)
    };
    operations
        .filter(is_lasting)
        .map(|operation| operation["operationId"].as_str().unwrap().to_owned())
        .collect()
}

fn http(method: &str, target: &str, headers: &str, body: &str) -> String {
    format!(
        "{method} /api/v1/{target} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {}\r\n{headers}\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        authorization(),
        body.len()
    )
}

fn frame(message: &impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    [&[0][..], &(encoded.len() as u32).to_be_bytes(), &encoded].concat().into()
}

fn stream_of(operations: impl Iterator<Item = operation::Operation>) -> Bytes {
    let operations: Vec<_> = operations.map(|operation| Operation { operation: Some(operation) }).collect();
    operations.chunks(100).flat_map(|chunk| frame(&StreamRequest { operations: chunk.to_vec() })).collect()
}
