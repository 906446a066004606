//! Sends generated scans, queries and watches to a real node.
//!
//! They read any amount of data, in steps. So the test bounds the memory of a call, and the work of each step.

mod variants;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use instance::Node;
use internal::{Cursor, QueryCursor};
use json::projection::MAX_OVERLAPPING_PATHS;
use prost::Message as _;
use proto::v1::{
    BeginWatch, CreateTableRequest, IndexSettings, IndexType, IndexValues, Interest, PutRequest,
    QueryRequest, QueryResponse, Reason, ScanRequest, WatchResponse, query_request,
};
use router::watch::Watch;
use runtime::config::MAX_KEY_SIZE;
use runtime::memory::{Pool, Purpose, UserId};
use runtime::observability::Protocol;
use runtime::seams::simulation;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Layer as _, ServiceExt as _};

use self::variants::{Call, INDEX, TABLE, TABLE_WITH_PARTITIONS};
use super::PREFIX_BYTES;
use super::connection::GrpcConnection;
use super::decoded_size::MessageType;
use super::gate::{Audience, Gate};
use crate::Operations;
use crate::node_for_tests::{self, SECRET, TIMEOUT, USER};

const MEMORY_FACTOR: usize = 4;
const WORK_FACTOR: usize = 32;
/// What a page with large values reserves in the pool `reads`, for each path that can copy a value.
const PAGE_MEMORY_BYTES: usize = 10 << 20;
/// The records of the history that a watch may have open within a poll. It reserves them in the pool `reads`.
const HISTORY_MEMORY_BYTES: usize = 16 << 20;
/// The bytes that a partition may allocate for a page, on another thread.
const PAGE_WORK_BYTES: usize = 64 << 20;
/// The same for a poll without pages. A watch opens 16 MiB of history, and reads 4 MiB more.
const POLL_WORK_BYTES: usize = 20 << 20;
/// What a page counts as in the metrics of its partition.
const READS_PER_PAGE: u64 = 20;
const MAX_RESPONSES: usize = 2;

/// A cluster of one node. Only the calls run on the thread of the test, together with their blocking work.
struct Cluster {
    node: Arc<Node>,
    operations: Operations,
    requests: Arc<Pool>,
    runtime: Runtime,
    _folder: TempDir,
}

/// The responses of a call, without versions and values.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    keys: Vec<Bytes>,
    count: u64,
    cursor: Bytes,
    status: String,
}

#[derive(Debug, Default)]
struct Cost {
    charged: usize,
    peak: usize,
    /// The most work of a poll, without what its pages may take.
    work: usize,
}

#[test]
#[ignore = "make test-exhaustive"]
fn a_call_takes_bounded_memory_and_works_in_bounded_steps() {
    let cluster = Cluster::start();
    let mut calls = variants::calls(&cluster.token());
    cluster.add_small_items("own/");
    cluster.add_large_items();
    let mut violations = Vec::new();
    let mut served = BTreeSet::new();
    while let Some(call) = calls.pop() {
        let (outcome, cost) = cluster.measure(&call);
        let step_bytes = match call.method.as_str() {
            "Watch" => HISTORY_MEMORY_BYTES,
            "Scan" if call.name.contains("paths") => MAX_OVERLAPPING_PATHS * PAGE_MEMORY_BYTES,
            _ => PAGE_MEMORY_BYTES,
        };
        if cost.peak > MEMORY_FACTOR * cost.charged + step_bytes
            || cost.work > WORK_FACTOR * cost.charged + POLL_WORK_BYTES
        {
            violations.push(format!("{}: {cost:?}", call.name));
        }
        let is_forged = call.name.starts_with("forged");
        if !outcome.keys.is_empty() {
            served.insert((call.method.clone(), is_forged));
        }
        if !outcome.cursor.is_empty() && !is_forged {
            calls.push(with_forged_cursor(&call, &outcome.cursor));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert_eq!(served.len(), 5, "each method and each kind of cursor must return keys: {served:?}");
}

#[test]
fn no_response_depends_on_keys_that_the_user_may_not_read() {
    let cluster = Cluster::start();
    cluster.runtime.block_on(node_for_tests::add_user_with_prefix(&cluster.node, TABLE, "own/"));
    let mut calls = variants::calls(&cluster.token());
    // Its cursors have a random id.
    calls.retain(|call| !call.name.contains("snapshot_ms"));
    cluster.add_small_items("own/");
    let send = |call: &Call| cluster.runtime.block_on(cluster.send(call, request_of(call), Some(USER)));
    let alone: Vec<_> = calls.iter().map(send).collect();
    for method in ["Scan", "Watch"] {
        assert!(
            calls.iter().zip(&alone).any(|(call, alone)| call.method == method && !alone.keys.is_empty())
        );
    }
    cluster.add_small_items("other/");
    cluster.add_small_items("z/");
    for (call, alone) in calls.iter().zip(alone) {
        assert_eq!(send(call), alone, "{}", call.name);
    }
}

#[test]
fn the_events_of_a_clear_are_merged_for_a_watch_with_many_interests() {
    let cluster = Cluster::start();
    let interests = (0..10_000).map(|id| Interest { id, ..Interest::default() }).collect();
    let begin =
        BeginWatch { table: TABLE.to_owned(), token: cluster.token(), interests, ..BeginWatch::default() };
    let router = &cluster.operations.member().unwrap().router;
    let context = cluster.operations.context(TIMEOUT);
    let events = cluster.runtime.block_on(async {
        router.clear(&context, TABLE).await.unwrap();
        let mut watch = Watch::begin(router, &context, begin).await.unwrap();
        assert_eq!(watch.next().await.unwrap().added.len(), 10_000);
        watch.next().await.unwrap().events
    });
    let slots: Vec<_> = events.iter().map(|event| event.first_slot..=event.last_slot).collect();
    assert_eq!(slots, [0..=255, 256..=511, 512..=767, 768..=16383]);
}

/// A read on another thread waits for memory of the pool `reads`. So only a worker thread can serve a page
/// while that pool is full.
#[test]
fn a_worker_thread_reads_no_page_of_many_index_ranges() {
    let cluster = Cluster::start();
    cluster.add_small_items("own/");
    let query = |ranges: usize, timeout| {
        let values = (0..ranges).map(|value| value.to_string()).collect();
        let request = QueryRequest {
            table: TABLE.to_owned(),
            index: INDEX.to_owned(),
            which: Some(query_request::Which::AnyOf(IndexValues { values })),
            limit: 100,
            ..QueryRequest::default()
        };
        let context = cluster.operations.context(timeout);
        let page = cluster.runtime.block_on(cluster.operations.query(&context, &request));
        page.map(|page| page.items.len()).map_err(|failure| failure.reason())
    };
    assert_eq!(query(50, TIMEOUT), Ok(50));

    let reads = &cluster.node.admission.pools.reads;
    let holder = UserId::SYSTEM.holder(Purpose::Peers);
    let _whole_pool = cluster.runtime.block_on(reads.reserve(holder, reads.capacity()));
    assert_eq!(query(2, TIMEOUT), Ok(2));
    assert_eq!(query(50, Duration::from_millis(200)), Err(Reason::DeadlineExceeded));
}

/// Continues after the longest key of any node. A cursor has only a checksum.
fn with_forged_cursor(call: &Call, cursor: &[u8]) -> Call {
    let key = Bytes::from("own/".repeat(MAX_KEY_SIZE.0 as usize / 4));
    let forge = |field: Vec<u8>| {
        let body = [&cursor[size_of::<u32>()..], &field].concat();
        Bytes::from([&crc32c::crc32c(&body).to_be_bytes()[..], &body].concat())
    };
    let field = if call.method == "Scan" {
        let cursor = forge(Cursor { last_key: key, ..Cursor::default() }.encode_to_vec());
        ScanRequest { cursor, ..ScanRequest::default() }.encode_to_vec()
    } else {
        let cursor = forge(QueryCursor { key, ..QueryCursor::default() }.encode_to_vec());
        QueryRequest { cursor, ..QueryRequest::default() }.encode_to_vec()
    };
    let message = [&call.message[..], &field].concat();
    Call { method: call.method.clone(), name: format!("forged cursor of {}", call.name), message }
}

fn path_of(call: &Call) -> String {
    format!("/trilith.v1.KV/{}", call.method)
}

fn request_of(call: &Call) -> Bytes {
    // The encoding of bytes puts them into field 1, which is `begin`.
    let message = if call.method == "Watch" { call.message.encode_to_vec() } else { call.message.clone() };
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into()
}

impl Outcome {
    fn add_response(&mut self, method: &str, message: Bytes) {
        if method == "Watch" {
            let events = WatchResponse::decode(message).unwrap().events;
            self.keys.extend(events.iter().map(|event| Bytes::copy_from_slice(&event.key)));
            return;
        }
        // The response of a scan has the same first fields.
        let page = QueryResponse::decode(message).unwrap();
        self.keys.extend(page.items.iter().map(|item| Bytes::copy_from_slice(&item.key)));
        self.count += page.count;
        self.cursor = Bytes::copy_from_slice(&page.cursor);
    }

    fn add_headers(&mut self, headers: &axum::http::HeaderMap) {
        self.status.extend(Status::from_header_map(headers).map(|status| status.message().to_owned()));
    }
}

impl Cluster {
    fn start() -> Self {
        let folder = TempDir::new().unwrap();
        let runtime = Runtime::new().unwrap();
        let node = runtime.block_on(node_for_tests::start_node(&folder));
        runtime.block_on(node.create()).unwrap();
        let operations = Operations::new(Arc::clone(&node), Protocol::Grpc);
        let index = IndexSettings {
            name: INDEX.to_owned(),
            path: "$.a[*]".to_owned(),
            r#type: IndexType::String.into(),
            ..IndexSettings::default()
        };
        for (name, partitions) in [(TABLE, 1), (TABLE_WITH_PARTITIONS, 32)] {
            let table = CreateTableRequest {
                name: name.to_owned(),
                partitions,
                max_partitions: partitions,
                indexes: vec![index.clone()],
                wait: true,
                ..CreateTableRequest::default()
            };
            runtime.block_on(operations.admin(&operations.context(TIMEOUT), table)).unwrap();
        }
        simulation::begin(1, simulation::Network { open: |_| unreachable!("there is no other node") });
        Self { node, operations, requests: Pool::new(256 << 20), runtime, _folder: folder }
    }

    fn token(&self) -> Bytes {
        let begin = BeginWatch { table: TABLE.to_owned(), progress_ms: 1, ..BeginWatch::default() };
        let router = &self.operations.member().unwrap().router;
        self.runtime.block_on(async {
            let mut watch = Watch::begin(router, &self.operations.context(TIMEOUT), begin).await.unwrap();
            watch.next().await.unwrap().token
        })
    }

    fn add_small_items(&self, prefix: &str) {
        for table in [TABLE, TABLE_WITH_PARTITIONS] {
            (0..50).for_each(|key| self.put(table, format!("{prefix}{key}"), key..key + 1, 0));
        }
    }

    /// The first item has many entries in the index.
    fn add_large_items(&self) {
        self.put(TABLE, "own/many".to_owned(), 0..64, 2 << 20);
        (0..24).for_each(|key| self.put(TABLE, format!("own/large/{key}"), 0..0, 512 << 10));
    }

    fn put(&self, table: &str, key: String, indexed: std::ops::Range<u32>, padding: usize) {
        let indexed: Vec<_> = indexed.map(|value| value.to_string()).collect();
        let value = format!(r#"{{"a":{indexed:?},"b":"{}"}}"#, "x".repeat(padding));
        let put = PutRequest {
            table: table.to_owned(),
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        self.runtime.block_on(self.operations.run(&self.operations.context(TIMEOUT), put)).unwrap();
    }

    fn measure(&self, call: &Call) -> (Outcome, Cost) {
        let request = request_of(call);
        let decoded = MessageType::of_method(&path_of(call)).unwrap().decoded_bytes(&request[PREFIX_BYTES..]);
        let mut cost = Cost { charged: request.len() + decoded.unwrap(), ..Cost::default() };
        let mut sending = pin!(self.send(call, request, None));
        let mut allocated = 0;
        let outcome = self.runtime.block_on(poll_fn(|context| {
            let pages_before = self.pages();
            let mut polled = Poll::Pending;
            let real = allocation_counter::measure(|| polled = sending.as_mut().poll(context));
            let work = real.bytes_total as usize;
            cost.work = cost.work.max(work.saturating_sub((self.pages() - pages_before) * PAGE_WORK_BYTES));
            cost.peak = cost.peak.max(real.bytes_max.saturating_add_signed(allocated) as usize);
            cost.charged = cost.charged.max(self.requests.used());
            allocated += real.bytes_current;
            polled
        }));
        (outcome, cost)
    }

    /// The pages that all partitions have read.
    fn pages(&self) -> usize {
        let groups = self.operations.member().unwrap().router.groups().all();
        (groups.iter().map(|group| group.reads()).sum::<u64>() / READS_PER_PAGE) as usize
    }

    async fn send(&self, call: &Call, body: Bytes, user: Option<&str>) -> Outcome {
        let connection = GrpcConnection::shared(Arc::clone(&self.requests));
        let mut request =
            axum::http::Request::post(path_of(call)).extension(connection).header("grpc-timeout", "2M");
        if let Some(user) = user {
            let credentials = BASE64_STANDARD.encode(format!("{user}:{SECRET}"));
            request = request.header("authorization", format!("Basic {credentials}"));
        }
        let routes = Gate::new(&self.node, Audience::Clients).layer(Routes::default());
        let Ok(mut response) = routes.oneshot(request.body(Body::new(Full::new(body))).unwrap()).await;
        let mut outcome = Outcome::default();
        outcome.add_headers(response.headers());
        for _ in 0..MAX_RESPONSES {
            let Some(frame) = response.body_mut().frame().await else { break };
            // The memory of a response is charged as long as its frame exists.
            tokio::task::yield_now().await;
            match frame.unwrap().into_data() {
                Ok(message) => outcome.add_response(&call.method, message.slice(PREFIX_BYTES..)),
                Err(trailers) => outcome.add_headers(trailers.trailers_ref().unwrap()),
            }
        }
        outcome
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.stop());
    }
}
