//! Generates requests for every command that a connection executes itself, and sends them to a real node.
//!
//! The test `metering` of the state machine has the commands on keys, and the same factors. Only allocations on
//! the thread of the connection count: other threads have their memory pools.

use std::sync::Arc;

use instance::Node;
use runtime::observability::Protocol;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::connections::{ClientConnection, Connections};
use crate::node_for_tests::{self, SECRET, TIMEOUT, USER};
use crate::resp::{DEFAULT_TABLE, Shared, command_table};

const MEMORY_FACTOR: usize = 4;
const WORK_FACTOR: usize = 32;
/// What any request may use without a charge. The fixed reply to COMMAND allocates 330 KiB.
const FREE_BYTES: usize = 512 << 10;
/// How often an argument is repeated. Several commands accept 1,000.
const REPETITIONS: [usize; 5] = [0, 1, 2, 1_000, 10_000];
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// Commands with the options that their declarations do not name.
const WITH_OPTIONS: [&str; 16] = [
    "client list id",
    "client list type",
    "client tracking on bcast prefix",
    "client tracking on redirect",
    "command getkeys mget",
    "config set notify-keyspace-events",
    "hello 3",
    "hello 3 setname",
    "info keyspace",
    "pubsub channels",
    "pubsub numpat",
    "pubsub numsub",
    "pubsub shardchannels",
    "scan 0",
    "scan 0 count 1 match",
    "scan 0 match own/* count",
];
/// These replies have times, ids of connections, or statistics of the node.
const VOLATILE: [&str; 11] = [
    "client id",
    "client info",
    "client list",
    "hello",
    "hello 3",
    "hello 3 setname",
    "info",
    "latency histogram",
    "slowlog get",
    "slowlog len",
    "time",
];

/// A cluster of one node, on the thread of the test. Its user has the keys that begin with `own/`.
struct Cluster {
    node: Arc<Node>,
    runtime: Runtime,
    _folder: TempDir,
}

#[test]
fn no_command_allocates_much_more_than_its_request_is_charged() {
    let cluster = Cluster::start();
    let mut violations = Vec::new();
    for (command, request) in requests(usize::MAX) {
        let input = encode_with_login(&request);
        let charged = memory_of(&request);
        let exceeds = |real, factor| real as usize > factor * charged + FREE_BYTES;
        let measure = || {
            let send = || cluster.send(protocol_of(&command), &input, tokio::io::sink());
            Some(allocation_counter::measure(send)).filter(|real| {
                exceeds(real.bytes_max, MEMORY_FACTOR) || exceeds(real.bytes_total, WORK_FACTOR)
            })
        };
        // The background tasks of the node run on the same thread, but rarely twice in a row.
        if let Some(real) = measure().and_then(|_| measure()) {
            let peak = real.bytes_max;
            let total = real.bytes_total;
            violations.push(format!("{}: peak {peak}, total {total}, charged {charged}", describe(&request)));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn no_reply_depends_on_keys_that_the_user_may_not_read() {
    let cluster = Cluster::start();
    let mut requests = requests(2);
    requests.retain(|(command, _)| !VOLATILE.contains(&command.as_str()));
    let reply = |(command, request): &(String, Request)| {
        cluster.replies(protocol_of(command), &encode_with_login(request))
    };
    let alone: Vec<_> = requests.iter().map(reply).collect();
    assert!(alone.iter().any(|reply| reply.contains("own/2")), "no command has listed the keys of the user");
    cluster.add_keys("other/");
    cluster.add_keys("z/");
    for (request, alone) in requests.iter().zip(alone) {
        assert_eq!(reply(request), alone, "{}", describe(&request.1));
    }
}

/// Each command with each argument, if its arity allows that.
fn requests(max_repetitions: usize) -> Vec<(String, Request)> {
    let mut all = Vec::new();
    for command in declared().into_iter().chain(WITH_OPTIONS.map(str::to_owned)) {
        let head: Request = command.split(' ').map(|word| word.to_owned().into()).collect();
        let spec = command_table::find(&head[0]).unwrap().spec();
        let mut own: Vec<Request> = Vec::new();
        for count in REPETITIONS.into_iter().filter(|count| *count <= max_repetitions) {
            let fitting = arguments().into_iter().filter(|word| count * word.len() <= MAX_REQUEST_BYTES);
            own.extend(fitting.map(|word| [head.clone(), vec![word; count]].concat()));
        }
        own.dedup();
        let is_valid = |request: &Request| spec.check_arity(request).is_ok();
        // Such a name gets its arguments as unknown subcommands. Each known one has its own requests.
        let lacks_subcommand = head.len() == 1 && !spec.subcommands.is_empty();
        own.retain(|request| is_valid(request) || lacks_subcommand && request.len() == 2);
        assert!(!own.is_empty(), "{command} needs a line in WITH_OPTIONS, or more REPETITIONS");
        all.extend(own.into_iter().map(|request| (command.clone(), request)));
    }
    all
}

fn declared() -> Vec<String> {
    let mut names = Vec::new();
    for spec in command_table::all() {
        if command_table::find(&spec.name.into()).unwrap().on_connection().is_some() {
            names.push(spec.name.to_owned());
            names.extend(spec.subcommands.iter().map(|(name, _)| format!("{} {name}", spec.name)));
        }
    }
    names
}

fn arguments() -> Vec<Bytes> {
    let short = ["0", "9223372036854775807", "set", "own/1", "other/1", "own/*", "*"].map(Bytes::from);
    let long_key = format!("own/{}", "k".repeat(1_000));
    let long_pattern = format!("own/{}", "*?".repeat(30_000));
    let not_utf8 = vec![0xff; MAX_REQUEST_BYTES / 2];
    short.into_iter().chain([long_key.into(), long_pattern.into(), not_utf8.into()]).collect()
}

fn protocol_of(command: &str) -> Protocol {
    if command.starts_with("cluster") { Protocol::RedisCluster } else { Protocol::Redis }
}

fn encode_with_login(request: &Request) -> BytesMut {
    let mut bytes = BytesMut::from(format!("AUTH {USER} {SECRET}\r\n").as_str());
    Reply::Array(request.iter().cloned().map(Reply::Bulk).collect()).write(Version::Resp2, &mut bytes);
    bytes
}

fn describe(request: &Request) -> String {
    let words: Vec<_> =
        request.iter().take(6).map(|word| format!("{:.12}", String::from_utf8_lossy(word))).collect();
    format!("{} ({} words)", words.join(" "), request.len())
}

impl Cluster {
    fn start() -> Self {
        let folder = TempDir::new().unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let node = runtime.block_on(node_for_tests::start_node(&folder));
        runtime.block_on(node.create()).unwrap();
        let cluster = Self { node, runtime, _folder: folder };
        cluster.runtime.block_on(node_for_tests::add_user_with_prefix(&cluster.node, DEFAULT_TABLE, "own/"));
        cluster.add_keys("own/");
        cluster
    }

    /// The cluster is open, so this needs no login.
    fn add_keys(&self, prefix: &str) {
        let commands: Vec<_> = (0..100).map(|number| format!("SET {prefix}{number} v\r\n")).collect();
        // The last reply is that to QUIT.
        assert_eq!(self.replies(Protocol::Redis, commands.concat().as_bytes()), "+OK\r\n".repeat(101));
    }

    fn replies(&self, protocol: Protocol, input: &[u8]) -> String {
        let mut replies = Vec::new();
        self.send(protocol, input, &mut replies);
        assert!(replies.starts_with(b"+OK"), "{}", replies.escape_ascii());
        String::from_utf8_lossy(&replies).into_owned()
    }

    /// Sends commands over a new connection, and then ends it.
    fn send(&self, protocol: Protocol, input: &[u8], mut replies: impl tokio::io::AsyncWrite + Unpin) {
        self.runtime.block_on(async {
            let (server, permit) = self.connect(protocol);
            let (client, ours) = tokio::io::duplex(16 << 10);
            let (mut from, mut to) = tokio::io::split(client);
            let serving = serve(server, Box::new(ours), permit, CancellationToken::new());
            let exchange = async {
                let mut input = input.chain(&b"QUIT\r\n"[..]);
                // The node may close the connection before the end of the input.
                let (_, received) = tokio::join!(
                    tokio::io::copy(&mut input, &mut to),
                    tokio::io::copy(&mut from, &mut replies)
                );
                received.unwrap();
                to.shutdown().await.unwrap();
            };
            tokio::time::timeout(TIMEOUT, futures::future::join(serving, exchange)).await.unwrap();
        });
    }

    fn connect(&self, protocol: Protocol) -> (RespServer, ConnectionPermit) {
        let connections = Connections::new(8, 64 << 20);
        let permit = connections.admit(ClientConnection::local(protocol)).unwrap();
        (RespServer::new(Arc::clone(&self.node), protocol, Shared::new(connections), String::new()), permit)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.stop());
    }
}
