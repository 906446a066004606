//! Tests of whole connections, with in-memory streams and an in-memory store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::v1::{
    BatchResponse, DeleteResponse, Failure, GetResponse, Item, PutResponse, Result as OperationResult,
    ScanRequest, ScanResponse, StatusResponse,
};
use proto::{OperationKind, ResultKind, failure};
use runtime::observability::Protocol;
use runtime::seams::clock;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::command::Secret;
use super::connection::{Connection, Limits};
use super::range::MAX_ITEMS;
use super::store::{ClientStore, Store};
use crate::Operations;
use crate::connections::{ClientConnection, Connections};
use crate::node_for_tests::{self, SECRET, USER};
use crate::operations::PendingTurn;

/// Items per scan page.
const PAGE: usize = 1000;

/// An in-memory store whose operations take some time.
#[derive(Clone, Default)]
struct MemoryStore {
    items: Arc<Mutex<BTreeMap<Bytes, Bytes>>>,
    /// The number of started operations.
    started: Arc<Mutex<usize>>,
    latency: Duration,
}

impl MemoryStore {
    fn apply(&self, kind: OperationKind) -> ResultKind {
        let mut items = self.items.lock();
        match kind {
            OperationKind::Get(get) => {
                let value = items.get(&get.key).cloned();
                let item = value.map(|value| Item { key: get.key, value, ..Item::default() });
                ResultKind::Get(GetResponse { item })
            }
            OperationKind::Put(put) if put.key == "unknown" => {
                ResultKind::Failure(failure::outcome_unknown("no response"))
            }
            OperationKind::Put(put) if put.key == "refused" => {
                ResultKind::Failure(failure::write_queue_full())
            }
            OperationKind::Put(put) => {
                items.insert(put.key, put.value);
                ResultKind::Put(PutResponse { version: 1 })
            }
            OperationKind::Delete(delete) => {
                let deleted = items.remove(&delete.key).is_some();
                ResultKind::Delete(DeleteResponse { deleted })
            }
            OperationKind::Batch(batch) => {
                drop(items);
                let operations = batch.operations.into_iter().filter_map(|operation| operation.operation);
                let results = operations.map(|kind| self.apply(kind).into()).collect();
                ResultKind::Batch(BatchResponse { results })
            }
            _ => ResultKind::Failure(failure::internal("not supported by the test store")),
        }
    }
}

impl Store for MemoryStore {
    fn await_turn(&self) -> Option<PendingTurn> {
        None
    }

    fn begin(&self, kind: OperationKind) -> BoxFuture<'static, OperationResult> {
        *self.started.lock() += 1;
        let store = self.clone();
        async move {
            // Later operations are faster, so concurrent operations finish in reverse order.
            let started = *store.started.lock();
            tokio::time::sleep(store.latency / u32::try_from(started).unwrap()).await;
            store.apply(kind).into()
        }
        .boxed()
    }

    fn scan(&self, request: ScanRequest) -> BoxFuture<'static, Result<ScanResponse, Failure>> {
        let from = if request.cursor.is_empty() { request.start } else { request.cursor };
        let items = self.items.lock();
        let mut found = items
            .range(from..)
            .take_while(|(key, _)| request.end.is_empty() || **key < request.end)
            .map(|(key, value)| Item { key: key.clone(), value: value.clone(), ..Item::default() });
        let items = found.by_ref().take(PAGE).collect();
        let cursor = found.next().map_or_default(|item| item.key);
        std::future::ready(Ok(ScanResponse { items, cursor })).boxed()
    }

    fn status(&self) -> BoxFuture<'static, Result<StatusResponse, Failure>> {
        std::future::ready(Ok(StatusResponse::default())).boxed()
    }

    fn check_access(&self) -> Result<(), Failure> {
        Ok(())
    }

    fn log_in(&self, _: Bytes, _: Secret) -> BoxFuture<'static, Result<(), Failure>> {
        std::future::ready(Ok(())).boxed()
    }
}

/// The client side of a connection.
struct Client {
    stream: DuplexStream,
    connections: Arc<Connections>,
    stop: CancellationToken,
    served: JoinHandle<()>,
}

fn rules() -> Limits {
    Limits { line_bytes: 1 << 20, line_fields: 21, idle_timeout: None }
}

fn connect<S: Store>(store: &S, rules: Limits) -> Client {
    let (stream, theirs) = duplex(4096);
    let connections = Connections::new(10, 64 << 20);
    let permit = connections.admit(ClientConnection::local(Protocol::Text)).unwrap();
    let stop = CancellationToken::new();
    let served = tokio::spawn(Connection::new(theirs, permit, rules, store.clone()).run(stop.clone()));
    Client { stream, connections, stop, served }
}

impl Client {
    /// Sends the input and returns the whole output until the node closes the connection.
    async fn exchange(self, request: &[u8]) -> String {
        let (mut input, mut output) = tokio::io::split(self.stream);
        let send = async {
            // Fails if the node closes early. Then the output contains the reason.
            let _ = output.write_all(request).await;
            let _ = output.shutdown().await;
        };
        let mut received = Vec::new();
        let ((), read) = tokio::join!(send, input.read_to_end(&mut received));
        read.unwrap();
        self.served.await.unwrap();
        assert_eq!((self.connections.open(), self.connections.reserved_bytes()), (0, 0));
        String::from_utf8(received).unwrap()
    }

    async fn send(&mut self, request: &[u8]) {
        self.stream.write_all(request).await.unwrap();
    }

    async fn read_line(&mut self) -> String {
        let mut line = Vec::new();
        while line.last() != Some(&b'\n') {
            line.push(self.stream.read_u8().await.unwrap());
        }
        String::from_utf8(line).unwrap()
    }
}

#[tokio::test]
async fn every_command_gets_a_response() {
    let input = b"ping\nPUT|k|v\r\nGET|k\nGET|none\nput|a\\|b|1\\n2\nRANGE||\nRANGE|b|\nBATCH|x|1|y|2\n\
                 RANGE|x|y\nDELETE|x\nDELETE|x\nCLUSTER_LEADER\nFLY\nGET\nGET|\\q\n\n";
    let output = connect(&MemoryStore::default(), rules()).exchange(input).await;
    let lines: Vec<&str> = output.lines().collect();
    let (answers, errors) = lines.split_at(lines.len() - 4);
    assert_eq!(
        answers,
        [
            "PONG",
            "OK",
            "OK|v",
            "NOT_FOUND",
            "OK",
            "OK|2",
            "a\\|b|1\\n2",
            "k|v",
            "OK|1",
            "k|v",
            "OK",
            "OK|1",
            "x|1",
            "OK",
            "NOT_FOUND",
            "NOT_FOUND"
        ]
    );
    assert!(errors.iter().all(|error| error.starts_with("ERROR|BAD_REQUEST|")), "{errors:?}");
}

#[tokio::test]
async fn a_client_has_access_from_its_authentication_until_its_user_is_dropped() {
    let folder = TempDir::new().unwrap();
    let node = node_for_tests::start_node(&folder).await;
    let operations = Operations::new(Arc::clone(&node), Protocol::Text);
    let store = ClientStore::new(operations, ClientConnection::local(Protocol::Text));
    let mut client = connect(&store, rules());
    client.send(b"PING\n").await;
    assert_eq!(client.read_line().await, "PONG\n");

    node_for_tests::add_user(&node.access);
    client.send(format!("PING\nGET|k\nAUTH|{USER}|wrong\nPING\n").as_bytes()).await;
    for _ in 0..4 {
        let line = client.read_line().await;
        assert!(line.starts_with("ERROR|UNAUTHENTICATED|"), "{line}");
    }
    client.send(format!("AUTH|{USER}|{SECRET}\nPING\n").as_bytes()).await;
    assert_eq!(
        (client.read_line().await, client.read_line().await),
        ("OK\n".to_owned(), "PONG\n".to_owned())
    );

    node_for_tests::drop_users(&node.access);
    client.send(b"PING\n").await;
    assert!(client.read_line().await.starts_with("ERROR|UNAUTHENTICATED|"));
    // A long line is rejected before it ends.
    client.send(&vec![b'x'; 64 << 10]).await;
    assert!(client.read_line().await.starts_with("ERROR|UNAUTHENTICATED|"));
    node.stop().await;
}

#[tokio::test]
async fn pipelined_lines_take_effect_in_order() {
    let store = MemoryStore { latency: Duration::from_millis(20), ..MemoryStore::default() };
    let lines = |round| {
        let input = format!("PUT|k|{round}\nGET|k\nPUT|other{round}|x\nBATCH|k|b{round}|j|1\nGET|k\n");
        (input, format!("OK\nOK|{round}\nOK\nOK\nOK|b{round}\n"))
    };
    let (input, expected): (Vec<_>, Vec<_>) = (0..200).map(lines).unzip();
    let mut input = input.concat();
    let mut expected = expected.concat();
    input += "DELETE|j\nRANGE|j|l\n";
    expected += "OK\nOK|1\nk|b199\n";
    assert_eq!(connect(&store, rules()).exchange(input.as_bytes()).await, expected);
}

#[tokio::test(start_paused = true)]
async fn commands_on_different_keys_run_concurrently() {
    let store = MemoryStore { latency: Duration::from_millis(100), ..MemoryStore::default() };
    let input: Vec<_> = (0..64).map(|key| format!("PUT|{key}|v\n")).collect();
    let began = clock::now();
    assert_eq!(connect(&store, rules()).exchange(input.concat().as_bytes()).await, "OK\n".repeat(64));
    // Sequentially they would take a hundred milliseconds each.
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
}

#[tokio::test]
async fn every_line_of_a_long_pipeline_gets_a_response() {
    let input: Vec<_> = (0..20_000).map(|key| format!("PUT|{key}|v\n")).collect();
    let store = MemoryStore { latency: Duration::from_micros(50), ..MemoryStore::default() };
    assert_eq!(connect(&store, rules()).exchange(input.concat().as_bytes()).await, "OK\n".repeat(20_000));
    assert_eq!(store.items.lock().len(), 20_000);
}

#[tokio::test]
async fn a_failed_write_reports_its_exact_outcome_and_ends_the_connection() {
    let input =
        "PUT|unknown|1\nPUT|refused|1\nBATCH|a|1|refused|1\nBATCH|b|1|refused|1|unknown|1\nBATCH|refused|1\n";
    let mut output = String::new();
    for line in input.lines() {
        let store = MemoryStore::default();
        output += &connect(&store, rules()).exchange(format!("{line}\nPUT|later|1\n").as_bytes()).await;
        assert!(!store.items.lock().contains_key(&b"later"[..]), "a command ran behind {line}");
    }
    let codes: Vec<_> = output.lines().map(|line| line.split('|').nth(1).unwrap()).collect();
    assert_eq!(codes, ["OUTCOME_UNKNOWN", "TRY_AGAIN", "PARTLY_DONE", "OUTCOME_UNKNOWN", "TRY_AGAIN"]);
    assert!(output.contains("1 of 3 pairs were written and the outcome of 1 is unknown"), "{output}");
}

#[tokio::test]
async fn a_line_over_the_limits_is_rejected_and_the_next_is_executed() {
    let long = [b"PUT|k|".to_vec(), vec![b'x'; 2 << 20], b"\nPUT|k|v\nGET|k\n".to_vec()].concat();
    let client = connect(&MemoryStore::default(), rules());
    assert_eq!(
        client.exchange(&long).await,
        "ERROR|TOO_LARGE|the line is longer than 1048576 bytes\nOK\nOK|v\n"
    );
    let many = format!("BATCH{}\nPING\n", "|k|v".repeat(11));
    let output = connect(&MemoryStore::default(), rules()).exchange(many.as_bytes()).await;
    assert_eq!(output, "ERROR|TOO_LARGE|the line has more than 21 fields\nPONG\n");
}

#[tokio::test]
async fn an_invalid_byte_closes_the_connection_with_an_error() {
    let store = MemoryStore::default();
    let output = connect(&store, rules()).exchange(b"PUT|a|1\nPUT|b\0|2\nPUT|c|3\n").await;
    assert!(output.starts_with("OK\nERROR|BAD_BYTES|invalid byte 0x00"), "{output}");
    assert_eq!(output.lines().count(), 2);
    assert_eq!(store.items.lock().len(), 1);
}

#[tokio::test]
async fn an_http_request_closes_the_connection_before_its_body_is_executed() {
    let body = "Content-Length: 9\r\n\r\nDELETE|a\nPUT|b|1\n";
    // If the request line is not a valid line, the Host header is recognized.
    for start in ["POST / HTTP/1.1\r\n", "POST /?\\q HTTP/1.1\r\nHost: 127.0.0.1:7403\r\n"] {
        let store = MemoryStore::default();
        let request = format!("PUT|a|1\n{start}{body}");
        let output = connect(&store, rules()).exchange(request.as_bytes()).await;
        assert!(output.ends_with("send HTTP requests to the HTTP port\n"), "{output}");
        let items = store.items.lock();
        assert_eq!(items.keys().collect::<Vec<_>>(), ["a"], "{start}");
    }
}

#[tokio::test]
async fn a_line_without_a_newline_is_not_executed() {
    let store = MemoryStore::default();
    let output = connect(&store, rules()).exchange(b"PUT|a|1\nPUT|a|1234").await;
    assert!(output.starts_with("OK\nERROR|BAD_REQUEST|the last line does not end"), "{output}");
    assert_eq!(store.items.lock().get(&Bytes::from("a")).unwrap(), "1");
}

#[tokio::test]
async fn a_range_is_read_in_pages_and_one_that_is_too_large_reports_a_split_key() {
    let store = MemoryStore::default();
    let fill = |count: usize| {
        let items = (0..count).map(|at| (Bytes::from(format!("k{at:06}")), Bytes::from("v")));
        store.items.lock().extend(items);
    };
    fill(2500);
    let output = connect(&store, rules()).exchange(b"RANGE||\n").await;
    assert!(output.starts_with("OK|2500\nk000000|v\n") && output.ends_with("k002499|v\n"));
    assert_eq!(output.lines().count(), 2501);

    fill(MAX_ITEMS + 1);
    let output = connect(&store, rules()).exchange(b"RANGE|k|\n").await;
    assert!(output.starts_with("ERROR|RANGE_TOO_LARGE|"), "{output}");
    assert!(output.ends_with("from it on: k100000\n"), "{output}");
    let output = connect(&store, rules()).exchange(b"RANGE|k|k100000\nRANGE|k100000|\n").await;
    assert!(output.starts_with("OK|100000\n") && output.ends_with("OK|1\nk100000|v\n"));
}

#[tokio::test]
async fn a_client_that_reads_no_responses_is_not_read_from() {
    let store = MemoryStore::default();
    let value = Bytes::from(vec![b'v'; 512 << 10]);
    store.items.lock().insert("k".into(), value);
    let mut client = connect(&store, rules());
    let input = b"GET|k\n".repeat(10_000);
    // The node stops reading long before all input is sent.
    let waits = tokio::time::timeout(Duration::from_millis(500), client.stream.write_all(&input)).await;
    assert!(waits.is_err());
    let begun = *store.started.lock();
    let held = client.connections.reserved_bytes();
    assert!(begun <= 64 && held <= 40 << 20, "{begun} operations started, {held} bytes held");
    drop(client.stream);
    client.served.await.unwrap();
    assert_eq!(client.connections.reserved_bytes(), 0);
}

#[tokio::test]
async fn responses_to_invalid_lines_do_not_pile_up() {
    let mut client = connect(&MemoryStore::default(), rules());
    let input = b"\n".repeat(10 << 20);
    let waits = tokio::time::timeout(Duration::from_millis(500), client.stream.write_all(&input)).await;
    assert!(waits.is_err());
    assert!(client.connections.reserved_bytes() < 1 << 20, "{}", client.connections.reserved_bytes());
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_and_an_active_one_is_not() {
    let idle_timeout = Duration::from_millis(400);
    let rules = Limits { idle_timeout: Some(idle_timeout), ..rules() };
    let mut client = connect(&MemoryStore::default(), rules);
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(150)).await;
        client.send(b"PING\n").await;
        assert_eq!(client.read_line().await, "PONG\n");
    }
    // Single bytes without a complete line do not count as activity.
    let began = clock::now();
    while client.stream.write_all(b"P").await.is_ok() {
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(began.elapsed() < idle_timeout * 20, "the connection is still open");
    }
    assert!(began.elapsed() >= idle_timeout, "{:?}", began.elapsed());
    client.served.await.unwrap();

    // Waiting for a response does not count as idle time.
    let slow = MemoryStore { latency: idle_timeout * 3, ..MemoryStore::default() };
    let mut client = connect(&slow, rules);
    client.send(b"PUT|k|v\n").await;
    assert_eq!(client.read_line().await, "OK\n");
}

#[tokio::test]
async fn lines_that_have_arrived_get_a_response_at_shutdown() {
    let store = MemoryStore { latency: Duration::from_millis(200), ..MemoryStore::default() };
    let mut client = connect(&store, rules());
    // The second command starts after the first one has finished.
    client.send(b"PUT|k|v\nGET|k\n").await;
    while *store.started.lock() == 0 {
        tokio::task::yield_now().await;
    }
    client.stop.cancel();
    assert_eq!(client.read_line().await, "OK\n");
    assert_eq!(client.read_line().await, "OK|v\n");
    let mut rest = Vec::new();
    client.stream.read_to_end(&mut rest).await.unwrap();
    assert!(rest.is_empty());
    client.served.await.unwrap();

    // A client that reads nothing does not delay the shutdown.
    store.items.lock().insert("k".into(), Bytes::from(vec![b'v'; 1 << 20]));
    let mut client = connect(&store, rules());
    client.send(b"GET|k\n").await;
    while *store.started.lock() == 2 {
        tokio::task::yield_now().await;
    }
    client.stop.cancel();
    tokio::time::timeout(Duration::from_mins(4), client.served).await.unwrap().unwrap();
}
