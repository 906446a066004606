//! The hot paths. Each runs a thousand operations with the code of the storage node. Their
//! preparation is not counted.

use std::hint::black_box;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _};
use internal::message::Body;
use internal::meta_result::Outcome;
use internal::{
    CreateTable, Frame, InitCluster, Message, MetaCommand, NodeList, ScanPageRequest, meta_command,
};
use json::filter::Filter;
use json::projection::Projection;
use meta::map_cache::apply_changes;
use meta::{MapCache, MetaState};
use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::raft::AppendEntriesRequest;
use peer_network::send_queue::{QueueLimits, SendQueue};
use peer_network::wire;
use placement::{Bucket, BucketCount, BucketRange, PartitionId, Revision, TableId, TableName};
use prost::Message as _;
use proto::v1::{Addresses, ContentKind, IndexSettings, NodeEntry, PutRequest};
use raft_log::entry::{decode_entry, encode_entry};
use raft_log::type_config::{Entry, EntryData, LogId, Vote, position_of};
use redis_commands::reply::{Reply, Version};
use server::resp::parse::Parser;
use state_machine::engine::{Change, StateEngine};
use state_machine::index::Definition;
use state_machine::index::extract::extract;
use state_machine::item::StoredItem;
use state_machine::memory::MemoryState;
use state_machine::partition::execution::{Evaluator, WriteRequest};
use state_machine::partition::read::{Clocks, read_key, scan_page};
use state_machine::partition::{Descriptor, PartitionState};

/// The number of counted operations per path.
pub const OPERATIONS: u64 = 1000;
/// The number of operations per batch, where a node batches them into a log entry or a frame.
const BATCH_SIZE: usize = 50;
/// mimalloc extends the free list of a page by at most this much.
const MIMALLOC_EXTENSION_BYTES: usize = 8 << 10;
const JSON: &[u8] =
    br#"{"name":"Ada","address":{"city":"London","zip":"N1"},"tags":["a","b","c"],"age":36,"note":"a b c d e f g"}"#;

pub struct HotPath {
    /// Its name in the recorded counts.
    pub name: &'static str,
    /// Runs its operations.
    pub run: fn(),
}

pub const ALL: &[HotPath] = &[
    HotPath { name: "redis-request", run: redis_request },
    HotPath { name: "redis-reply", run: redis_reply },
    HotPath { name: "key-to-partition", run: key_to_partition },
    HotPath { name: "entry-bytes", run: entry_bytes },
    HotPath { name: "frame-out", run: frame_out },
    HotPath { name: "frame-in", run: frame_in },
    HotPath { name: "put-evaluated", run: put_evaluated },
    HotPath { name: "put-applied", run: put_applied },
    HotPath { name: "item-bytes", run: item_bytes },
    HotPath { name: "item-read", run: item_read },
    HotPath { name: "item-scanned", run: item_scanned },
    HotPath { name: "json-path", run: json_path },
    HotPath { name: "json-filter", run: json_filter },
    HotPath { name: "index-values", run: index_values },
];

/// Only instructions in this function are counted. `main.rs` passes its name to valgrind.
#[inline(never)]
fn measured(work: impl FnOnce()) {
    work();
}

/// Counts the instructions of some work, with the free lists of a process that has run for a while.
///
/// mimalloc extends a new page by a random number of blocks. If only one of them is free, each
/// allocation takes the slow path, which costs 125 instructions more.
fn warm_up_and_measure(work: impl FnOnce()) {
    for size in (8..=MIMALLOC_EXTENSION_BYTES).step_by(8) {
        let block_count = 4 * MIMALLOC_EXTENSION_BYTES / size;
        drop(black_box(vec![vec![1_u8; size]; block_count]));
    }
    measured(work);
}

/// Counts a thousand single operations. One uncounted operation runs first, for one-time
/// initialization.
fn each(mut operation: impl FnMut(usize)) {
    operation(0);
    warm_up_and_measure(|| (0..OPERATIONS as usize).for_each(operation));
}

/// Counts a thousand operations in batches. One uncounted batch runs first.
fn gathered(mut operations: impl FnMut(usize)) {
    operations(0);
    warm_up_and_measure(|| (1..=OPERATIONS as usize / BATCH_SIZE).for_each(operations));
}

fn key(number: usize) -> Bytes {
    format!("user:{number:012}").into()
}

fn redis_request() {
    let mut parser = Parser::new(1 << 20, 1 << 20);
    let request = |at: usize| format!("*3\r\n$3\r\nSET\r\n$17\r\nuser:{at:012}\r\n$5\r\nvalue\r\n");
    let requests: Vec<_> = (0..OPERATIONS as usize).map(request).collect();
    let mut buffer = BytesMut::with_capacity(1 << 20);
    each(|at| {
        buffer.extend_from_slice(requests[at].as_bytes());
        let words = parser.next(&mut buffer).expect("the request is valid").expect("the request is complete");
        let command = redis_commands::find(&words[0]).expect("SET is a command");
        command.check_arity(&words).expect("the arguments are valid");
        black_box(command.keys.of(&words).next());
    });
}

fn redis_reply() {
    let reply = Reply::Bulk(Bytes::from(vec![b'x'; 100]));
    let mut out = BytesMut::with_capacity(1 << 20);
    each(|_| reply.write(Version::Resp2, &mut out));
}

fn key_to_partition() {
    let node = Bytes::from_static(&[1; 16]);
    let mut state = MetaState::default();
    let address = |port| format!("127.0.0.1:{port}");
    let addresses =
        Addresses { grpc: address(1), peer: address(2), http: address(3), ..Addresses::default() };
    let first_node = Some(NodeEntry {
        node: node.clone(),
        name: "a".to_owned(),
        addresses: Some(addresses),
        supports_version: 1,
        ..NodeEntry::default()
    });
    let cluster = Bytes::from_static(&[2; 16]);
    let partitions = vec![NodeList { nodes: vec![node] }; 8];
    for command in [
        meta_command::Command::InitCluster(InitCluster {
            cluster,
            first_node,
            first_meta_replica: 1,
            settings: None,
        }),
        meta_command::Command::CreateTable(CreateTable {
            name: "t".to_owned(),
            buckets: 64,
            replicas: 1,
            partitions,
            ..CreateTable::default()
        }),
    ] {
        let answer =
            state.apply(MetaCommand { command: Some(command) }).expect("the command is valid").result;
        assert!(!matches!(answer.outcome, Some(Outcome::Rejected(_))), "{answer:?}");
    }
    let mut map = MapCache::default();
    apply_changes(&mut map, &state.changes_since(Revision(0))).expect("the changes are valid");
    let name = TableName::parse("t").expect("the name is valid");
    let keys = keys();
    each(|at| {
        let table = map.table(&name).expect("the table exists");
        black_box(map.route(table, &keys[at]).expect("each key has a partition"));
    });
}

fn keys() -> Vec<Bytes> {
    (0..OPERATIONS as usize).map(key).collect()
}

/// The puts of one entry.
fn puts(number: usize) -> Vec<WriteRequest> {
    let put = |at: usize| {
        let value = Bytes::from_static(&[b'x'; 100]);
        let put = PutRequest { key: key(number * BATCH_SIZE + at), value, ..PutRequest::default() };
        WriteRequest::Operation { request: put.into(), user: 0, no_space: None }
    };
    (0..BATCH_SIZE).map(put).collect()
}

/// The first entries of a partition, each with a batch of puts.
fn entries(count: usize) -> Vec<Entry> {
    let (engine, mut leader) = partition();
    let mut log = Vec::new();
    for number in 0..count {
        let puts: Vec<_> = puts(number).into_iter().map(Into::into).collect();
        leader.propose(&puts, number as u64, &*engine, &mut log).expect("the puts are valid");
    }
    let entry =
        |(data, index)| Entry::new(LogId::new_term_index(1, index), EntryPayload::Normal(EntryData(data)));
    log.into_iter().zip(1..).map(entry).collect()
}

fn entry_bytes() {
    let entry = entries(1).remove(0);
    each(|_| {
        black_box(decode_entry(encode_entry(&entry)).expect("the entry is valid"));
    });
}

fn append((number, entry): (usize, Entry)) -> Message {
    let entries = vec![entry];
    let append = AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        entries,
        leader_commit: None,
    };
    let body = Some(Body::Append(wire::encode_append(&append, 1, number as u64)));
    Message { group: 1, from_replica: 1, to_replica: 2, id: number as u64, body }
}

fn frame_out() {
    let bounds = QueueLimits { bytes: 1 << 30, messages: 1 << 20 };
    let (send_queue, mut frames) = SendQueue::new(bounds, None, Arc::default());
    send_queue.open();
    let messages: Vec<_> = entries(BATCH_SIZE).into_iter().enumerate().map(append).collect();
    gathered(|turn| {
        for message in &messages {
            send_queue.push(message.clone()).expect("the queue has room");
        }
        let frame = frames.next().now_or_never().flatten().expect("a frame is ready");
        black_box((turn, frame.encode_to_vec()));
    });
}

fn frame_in() {
    let frame =
        Frame { messages: entries(BATCH_SIZE).into_iter().enumerate().map(append).collect(), hello: None };
    let bytes = Bytes::from(frame.encode_to_vec());
    gathered(|_| {
        for message in Frame::decode(bytes.clone()).expect("the frame is valid").messages {
            let Some(Body::Append(append)) = message.body else { panic!("the frame has only appends") };
            black_box(wire::decode_append(append).expect("the append is valid"));
        }
    });
}

fn owned() -> Descriptor {
    let bucket_count = BucketCount::new(64).expect("a power of two");
    let buckets = BucketRange { first: Bucket(0), last: Bucket(63) };
    Descriptor::new(TableId(1), bucket_count, buckets)
}

/// An empty partition.
fn partition() -> (Arc<MemoryState>, PartitionState) {
    let engine = MemoryState::new();
    let state =
        PartitionState::load(PartitionId(1), owned(), &*engine).expect("an empty engine can be loaded");
    (engine, state)
}

fn apply(entry: &Entry, partition: &mut PartitionState, engine: &MemoryState) {
    let EntryPayload::Normal(data) = &entry.payload else { panic!("the entry has commands") };
    partition
        .apply_commands(position_of(&entry.log_id), data.0.clone(), engine)
        .expect("the commands are valid");
}

fn put_evaluated() {
    let (engine, partition) = partition();
    let puts = puts(0);
    gathered(|_| {
        black_box(partition.evaluate(&mut Evaluator::new(PartitionId(1)), &puts, 1, &*engine, None));
    });
}

fn put_applied() {
    let (engine, mut partition) = partition();
    let entries = entries(OPERATIONS as usize / BATCH_SIZE + 1);
    gathered(|at| {
        apply(&entries[at], &mut partition, &engine);
        black_box(partition.take_changes());
    });
}

/// A partition with a thousand items.
fn filled() -> Arc<MemoryState> {
    let (engine, mut partition) = partition();
    for entry in entries(OPERATIONS as usize / BATCH_SIZE) {
        apply(&entry, &mut partition, &engine);
    }
    // The changes come in the random order of a hash map. That order would determine the shape of the
    // engine's B-tree, and with it the number of comparisons of a read.
    let mut changes = partition.take_changes();
    changes.changes.sort_by_key(|change| match change {
        Change::Put(key, _) => key.clone(),
        other => panic!("the entries have only puts, but a change is {other:?}"),
    });
    engine.write(changes).expect("writes to memory succeed");
    engine
}

fn item_bytes() {
    let value = Bytes::from_static(&[b'x'; 100]);
    let item = StoredItem { version: 1, expires_at_ms: 0, content: ContentKind::Text, value };
    each(|_| {
        black_box(StoredItem::decode(item.encode()).expect("the item is valid"));
    });
}

fn item_read() {
    let engine = filled();
    let owned = owned();
    let keys = keys();
    each(|at| {
        black_box(read_key(&*engine, &owned, &keys[at], 1, 1).expect("reads from memory succeed"));
    });
}

fn item_scanned() {
    let engine = filled();
    let owned = owned();
    let request = ScanPageRequest { limit: OPERATIONS, max_bytes: 1 << 20, ..ScanPageRequest::default() };
    let clocks = Clocks { partition_ms: 1, leader_ms: 1 };
    let scan =
        || scan_page(&*engine, &owned, &request, clocks).expect("reads from memory succeed").items.len();
    assert_eq!(scan() as u64, OPERATIONS);
    warm_up_and_measure(|| {
        black_box(scan());
    });
}

fn json_path() {
    let paths = Projection::parse(&["$.address.city".to_owned()])
        .expect("the path is valid")
        .expect("there is a path");
    each(|_| {
        black_box(paths.apply(JSON, usize::MAX).expect("the value is JSON"));
    });
}

fn json_filter() {
    let filter = Filter::parse("$.age >= 18 and $.address.city == \"London\"").expect("the filter is valid");
    each(|_| assert!(filter.matches(JSON)));
}

fn index_values() {
    let index = |path: &str| {
        let name = "i".to_owned();
        let path = path.to_owned();
        Definition::parse(&IndexSettings { name, path, ..IndexSettings::default() })
            .expect("the index is valid")
    };
    let indexes = [index("$.address.city"), index("$.tags[*]")];
    let indexes: Vec<&Definition> = indexes.iter().collect();
    each(|_| {
        black_box(extract(&indexes, JSON));
    });
}
