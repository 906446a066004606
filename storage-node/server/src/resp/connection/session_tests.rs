//! What connections keep between their commands, on a real node: tracking, subscriptions and blocked commands.

use std::fmt::Write as _;
use std::sync::Arc;

use instance::Node;
use runtime::observability::Protocol;
use runtime::observability::waits::WaitCounters;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader, DuplexStream};

use super::*;
use crate::connections::{ClientConnection, ConnectionLimits, Connections};
use crate::node_for_tests::{self, SECRET, TIMEOUT, USER};
use crate::resp::{DEFAULT_TABLE, Shared};

const OTHER_TABLE: &str = "orders";

struct Cluster {
    node: Arc<Node>,
    shared: Shared,
    _folder: TempDir,
}

struct Client(BufReader<DuplexStream>);

#[tokio::test]
async fn a_prefix_needs_the_right_in_all_tracked_tables() {
    let cluster = Cluster::start().await;
    node_for_tests::add_user_with_prefixes(&cluster.node, &[(DEFAULT_TABLE, "public:"), (OTHER_TABLE, "")])
        .await;
    let mut client = cluster.log_in().await;
    client.expect("CLIENT TRACKING ON BCAST PREFIX public:", "+OK").await;
    client.expect("SELECT orders", "+OK").await;
    client.expect("CLIENT TRACKING ON BCAST PREFIX secret:", "-NOPERM").await;
    let mut writer = cluster.connect();
    writer.expect("SET secret:1 v", "+OK").await;
    writer.expect("SET public:1 v", "+OK").await;
    assert_eq!(client.read_until("public:1").await, ">2 $10 invalidate *1 $8 ");

    let mut client = cluster.log_in().await;
    client.expect("SELECT orders", "+OK").await;
    client.expect("CLIENT TRACKING ON BCAST PREFIX secret:", "+OK").await;
    client.expect("SELECT 0", "-NOPERM").await;
    assert_eq!(client.line().await, "");
    cluster.node.stop().await;
}

#[tokio::test]
async fn a_lost_right_closes_a_tracking_connection_without_a_write() {
    let cluster = Cluster::start().await;
    let grant = async |prefixes: &[&'static str]| {
        let prefixes: Vec<_> = prefixes.iter().map(|prefix| (DEFAULT_TABLE, *prefix)).collect();
        node_for_tests::add_user_with_prefixes(&cluster.node, &prefixes).await;
    };
    grant(&["public:"]).await;
    let mut reader = cluster.log_in().await;
    reader.expect("CLIENT TRACKING ON", "+OK").await;
    grant(&["public:", "secret:"]).await;
    reader.expect("GET secret:1", "_").await;
    let mut affected = cluster.log_in().await;
    affected.expect("CLIENT TRACKING ON BCAST PREFIX secret:", "+OK").await;
    let mut unaffected = cluster.log_in().await;
    unaffected.expect("CLIENT TRACKING ON BCAST PREFIX public:", "+OK").await;
    grant(&["public:"]).await;
    assert_eq!([reader.line().await, affected.line().await], ["", ""]);
    unaffected.expect("PING", "+PONG").await;

    let mut anonymous = cluster.connect();
    anonymous.expect("CLIENT TRACKING ON", "+OK").await;
    anonymous.expect("GET secret:1", "$-1").await;
    anonymous.expect(&format!("AUTH {USER} {SECRET}"), "+OK").await;
    assert_eq!(anonymous.line().await, "");
    cluster.node.stop().await;
}

#[tokio::test]
async fn notifications_end_when_their_connection_gets_another_user() {
    let cluster = Cluster::start().await;
    node_for_tests::add_user_with_prefix(&cluster.node, DEFAULT_TABLE, "public:").await;
    let mut client = cluster.connect();
    client.send(["HELLO", "3"]).await;
    client.send(["SUBSCRIBE", "__keyspace@0__:public:1"]).await;
    client.expect_after_replies(&format!("AUTH {USER} {SECRET}")).await;
    assert_eq!(client.line().await, "");
    cluster.node.stop().await;
}

#[tokio::test]
async fn a_message_counts_once_while_it_is_sent_to_many_subscribers() {
    let cluster = Cluster::start().await;
    let payload = "m".repeat(256 << 10);
    let mut subscribers = Vec::new();
    for _ in 0..50 {
        let mut subscriber = cluster.connect();
        subscriber.send(["SUBSCRIBE", "news"]).await;
        subscriber.read_until(":1").await;
        subscribers.push(subscriber);
    }
    let mut publisher = cluster.connect();
    for message in ["first", &payload, "last"] {
        publisher.send(["PUBLISH", "news", message]).await;
        assert_eq!(publisher.line().await, ":50");
    }
    for subscriber in &mut subscribers {
        subscriber.read_until(&format!("${}", payload.len())).await;
    }
    assert!((payload.len() / 2..2 * payload.len()).contains(&cluster.counted_bytes()));
    for subscriber in &mut subscribers {
        assert!(subscriber.line().await.eq(&payload));
        assert_eq!(subscriber.read_until("last").await, "*3 $7 message $4 news $4 ");
    }
    cluster.node.stop().await;
}

#[test]
fn the_pools_count_what_a_connection_keeps() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let cluster = runtime.block_on(Cluster::start());
    // Their memory must not be released during the next measurement.
    let mut clients = Vec::new();
    for (command, prefix, count) in [
        ("SUBSCRIBE", "", 10_000),
        ("PSUBSCRIBE", "", 1_000),
        ("SUBSCRIBE", "__keyspace@0__:", 1_000),
        ("EXISTS", "{a}", 10_000),
        ("BLPOP", "{a}", 10_000),
    ] {
        let mut client = runtime.block_on(async {
            let mut client = cluster.connect();
            client.send(["HELLO", "3"]).await;
            client.expect_after_replies("CLIENT TRACKING ON").await;
            client
        });
        let before = cluster.counted_bytes();
        let real = allocation_counter::measure(|| {
            runtime.block_on(async {
                let names: Vec<_> = (0..count).map(|number| format!("{prefix}{number:05}*")).collect();
                let timeout = (command == "BLPOP").then_some("0");
                client
                    .send([command].into_iter().chain(names.iter().map(String::as_str)).chain(timeout))
                    .await;
                match timeout {
                    Some(_) => cluster.wait_for_waiter(&names[0]).await,
                    None => client.expect_after_replies("SELECT 0").await,
                }
            });
        });
        let counted = cluster.counted_bytes() - before + ALLOWANCE_BYTES;
        let real = real.bytes_current as usize;
        assert!(
            real <= counted + counted / 8 && counted <= 2 * real,
            "{command} {prefix}: {real}, counted {counted}"
        );
        clients.push(client);
    }
    runtime.block_on(cluster.node.stop());
}

impl Cluster {
    async fn start() -> Self {
        let folder = TempDir::new().unwrap();
        let node = node_for_tests::start_cluster(&folder, OTHER_TABLE, 1).await;
        let limits =
            ConnectionLimits::new(100, Arc::clone(&node.admission.pools.requests), WaitCounters::default());
        let cluster = Self { node, shared: Shared::new(Connections::sharing(limits)), _folder: folder };
        cluster.connect().expect("SET k v", "+OK").await;
        cluster
    }

    /// The cluster is open, so this client has all rights.
    fn connect(&self) -> Client {
        let permit = self.shared.connections.admit(ClientConnection::local(Protocol::Redis)).unwrap();
        let server =
            RespServer::new(Arc::clone(&self.node), Protocol::Redis, self.shared.clone(), String::new());
        let (client, ours) = tokio::io::duplex(4 << 10);
        tokio::spawn(serve(server, Box::new(ours), permit, CancellationToken::new()));
        Client(BufReader::new(client))
    }

    async fn log_in(&self) -> Client {
        let mut client = self.connect();
        client.send(["HELLO", "3"]).await;
        client.expect_after_replies(&format!("AUTH {USER} {SECRET}")).await;
        client
    }

    fn counted_bytes(&self) -> usize {
        self.node.admission.pools.named().iter().map(|(_, pool)| pool.used()).sum()
    }

    async fn wait_for_waiter(&self, key: &str) {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let groups = self.node.member().unwrap().router.groups().all();
        let pools = &self.node.admission.pools;
        // A read on another thread has a reservation in one of these pools.
        let is_reading =
            || pools.evaluations.used() + pools.reads.used() + pools.large_evaluations.used() > 0;
        let waits = async {
            while is_reading() || !groups.iter().any(|group| group.applied().waiters().is_awaited(&key)) {
                yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, waits).await.unwrap();
    }
}

impl Client {
    async fn send<'a>(&mut self, words: impl IntoIterator<Item = &'a str>) {
        let words = words.into_iter().map(|word| Reply::Bulk(word.to_owned().into()));
        self.0.write_all(&Reply::Array(words.collect()).encode(Version::Resp2)).await.unwrap();
    }

    /// It is empty once the node has closed the connection.
    async fn line(&mut self) -> String {
        let mut line = String::new();
        tokio::time::timeout(TIMEOUT, self.0.read_line(&mut line)).await.unwrap().unwrap();
        line.trim_end().to_owned()
    }

    /// Returns the lines before this one.
    async fn read_until(&mut self, last: &str) -> String {
        let mut lines = String::new();
        loop {
            match self.line().await {
                line if line == last => return lines,
                line => {
                    assert!(!line.is_empty() && !line.starts_with('-'), "{lines}{line}");
                    write!(lines, "{line} ").unwrap();
                }
            }
        }
    }

    async fn expect(&mut self, command: &str, start: &str) {
        self.send(command.split(' ')).await;
        let line = self.line().await;
        assert!(line.starts_with(start), "{command}: {line}");
    }

    /// Skips the replies to earlier commands, and expects `OK`.
    async fn expect_after_replies(&mut self, command: &str) {
        self.send(command.split(' ')).await;
        self.read_until("+OK").await;
    }
}
