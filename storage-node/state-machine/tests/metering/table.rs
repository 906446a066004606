//! A partition with one key of each type, which measures its allocations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use allocation_counter::AllocationInfo;
use internal::command::Command;
use internal::{Configure, OperationEnvironment, PartitionRequest, PartitionResponse};
use placement::{Bucket, BucketCount, BucketRange, PartitionId, TableId};
use proto::MAX_READ_BYTES;
use proto::v1::{ContentKind, Failure, HistorySettings, IndexSettings, Reason, TableSettings};
use state_machine::change::ChangeSet;
use state_machine::engine::{Changes, StateEngine, StateView};
use state_machine::item::StoredItem;
use state_machine::keys::{self, KeyRange};
use state_machine::memory::MemoryState;
use state_machine::partition::execution::{Cost, EffectSize, Evaluator, WriteRequest};
use state_machine::partition::standalone::encode_entry;
use state_machine::partition::{CommandResult, Descriptor, PartitionState};

use crate::arguments::{Arguments, OTHER_PREFIX, Shape};
use crate::redis;

pub const MAX_VALUE_BYTES: u64 = 8 << 20;
pub const SCRIPT: &str = "return redis.call(unpack(ARGV))";
const GROUP: PartitionId = PartitionId(1);
const TABLE: TableId = TableId(1);
const BUCKET: Bucket = Bucket(0);
const NOW_MS: u64 = 1;
const ENVIRONMENT: OperationEnvironment = OperationEnvironment {
    default_ttl_ms: 0,
    max_value_bytes: MAX_VALUE_BYTES,
    max_read_bytes: MAX_READ_BYTES,
    read_limit_shares: 0,
};

pub struct Table {
    engine: Arc<MemoryState>,
    partition: PartitionState,
    evaluator: Evaluator,
    scripts: lua::Engine,
}

/// What a request was charged, and what it has allocated.
pub struct Outcome {
    pub response: PartitionResponse,
    pub cost: Cost,
    pub size: EffectSize,
    pub evaluation: AllocationInfo,
    pub apply: AllocationInfo,
}

/// What the database has.
#[derive(Default)]
pub struct StoredBytes {
    /// All records but the expiry index: each item has at most one entry there, which frees space later.
    pub bytes: usize,
    /// The growth that was charged since the table has no space.
    pub charged_bytes: usize,
    keys: BTreeMap<Vec<u8>, KeyBytes>,
}

#[derive(Default)]
struct KeyBytes {
    /// The item and its tree nodes.
    data: usize,
    last_change: usize,
}

impl StoredBytes {
    /// The size of the last change of each key that has shrunk. Deletes always pass.
    pub fn history_of_deletes_since(&self, before: &Self) -> usize {
        let has_shrunk = |key, now: &KeyBytes| before.keys.get(key).is_some_and(|old| now.data < old.data);
        self.keys.iter().filter(|(key, now)| has_shrunk(*key, now)).map(|(_, now)| now.last_change).sum()
    }

    fn of_key(&mut self, key: &[u8]) -> &mut KeyBytes {
        self.keys.entry(keys::tree_node_owner(key).into_owned()).or_default()
    }
}

impl Table {
    pub fn new(shape: Shape) -> Self {
        let engine = MemoryState::new();
        let scripts = new_scripts();
        let mut table = Self { partition: load(&engine), engine, evaluator: Evaluator::new(GROUP), scripts };
        if matches!(shape, Shape::Watched | Shape::Indexed) {
            let index =
                IndexSettings { id: 1, name: "a".into(), path: "$.a[*]".into(), ..IndexSettings::default() };
            let indexes = if shape == Shape::Indexed { vec![index] } else { Vec::new() };
            let history = Some(HistorySettings { before: true, backup: true, ..HistorySettings::default() });
            let settings =
                Some(TableSettings { version: 1, indexes, history, ..TableSettings::default() }.into());
            let configure = Command::Configure(Configure { settings }).into();
            table.partition.propose(&[configure], NOW_MS, &*table.engine, &mut Vec::new()).unwrap();
        }
        table.fill(shape);
        table.engine.flush().unwrap();
        table
    }

    /// Returns to the first data.
    pub fn reset(&mut self) {
        self.engine.crash();
        self.partition = load(&self.engine);
        self.evaluator = Evaluator::new(GROUP);
        // The memory of a script depends on the garbage of the user's earlier ones, and errors name its size.
        self.scripts = new_scripts();
        // The interpreter is kept for the next script.
        let script = redis::expand("eval $script 0 ping", &mut Arguments::plain(Shape::Small));
        self.run(redis::request(vec![script]), false);
    }

    /// They take no revisions, so that the versions of later writes stay the same.
    pub fn add_unreadable_keys(&self) {
        let item =
            StoredItem { version: 1, expires_at_ms: 0, content: ContentKind::Bytes, value: "secret".into() };
        let mut changes = Changes::default();
        for key in ["a".to_owned(), format!("{OTHER_PREFIX}0"), "z".to_owned()] {
            changes.put(keys::item(TABLE, BUCKET, key.as_bytes()), item.encode());
        }
        self.engine.write(changes).unwrap();
    }

    pub fn stored(&self) -> StoredBytes {
        let mut stored =
            StoredBytes { charged_bytes: self.evaluator.growth_bytes(), ..StoredBytes::default() };
        let has = |range: KeyRange, record: &[u8]| range.start <= record && range.end > record;
        let mut records = self.engine.iterate(&keys::all(), false).unwrap();
        while let Some((record, value)) = records.current() {
            let bytes = record.len() + value.len();
            if !has(keys::due_by(TABLE, BUCKET, u64::MAX), record) {
                stored.bytes += bytes;
            }
            if has(keys::items_of(TABLE, BUCKET), record) {
                stored.of_key(keys::user_key(record)).data += bytes;
            } else if has(keys::tree_nodes_of(TABLE, BUCKET), record) {
                stored.of_key(keys::parse_tree_node(record).unwrap().0).data += bytes;
            } else if has(keys::changes_after(TABLE, BUCKET, 0), record) {
                for change in ChangeSet::decode(value.to_vec().into()).unwrap().changes {
                    let Some(key) = change.key() else { continue };
                    stored.of_key(key).last_change = change.size();
                }
            }
            records.advance().unwrap();
        }
        stored
    }

    /// Evaluates and applies a request.
    pub fn run(&mut self, mut request: PartitionRequest, is_full: bool) -> Outcome {
        request.environment = Some(ENVIRONMENT);
        let no_space =
            is_full.then(|| Box::new(Failure::new(Reason::StorageQuota, "the table is full").into()));
        let requests = [WriteRequest::Operation { request, user: 0, no_space }];
        let (mut entry, evaluation) = measure(|| {
            self.partition.evaluate(
                &mut self.evaluator,
                &requests,
                NOW_MS,
                &*self.engine,
                Some(&self.scripts),
            )
        });
        self.evaluator.reset();
        let data = encode_entry(entry.clock_ms, [Command::Effects(entry.effects)]);
        assert!(
            data.len() <= entry.size.logged + 100,
            "the entry has {} bytes, not {:?}",
            data.len(),
            entry.size
        );
        let (changes, apply) = measure(|| {
            let results = self.partition.apply_next(data, &*self.engine).unwrap();
            assert!(matches!(results[..], [CommandResult::EffectsApplied(_)]));
            self.partition.take_changes()
        });
        self.engine.write(changes).unwrap();
        let response = entry.responses.remove(0).unwrap();
        Outcome { response, cost: entry.cost, size: entry.size, evaluation, apply }
    }

    fn fill(&mut self, shape: Shape) {
        let line = |syntax: &str| redis::expand(syntax, &mut Arguments::plain(shape));
        let mut transactions = Vec::new();
        for add in ["hset $H E E", "rpush $L E", "sadd $T E", "zadd $Z 0 E", "xadd $X 1-* f E"] {
            transactions.push(
                (0..shape.elements()).map(|number| line(&add.replace('E', &shape.element(number)))).collect(),
            );
        }
        transactions.push(vec![
            [line("set $S"), vec![shape.document().into()], line("PX 1000")].concat(),
            line("set $N 1"),
            [line("pfadd $Y"), (0..shape.elements()).map(|number| number.to_string().into()).collect()]
                .concat(),
            line("xadd $X 1-* f v"),
            line("xgroup create $X $g 0"),
            line(&format!("xreadgroup GROUP $g $g COUNT {} STREAMS $X >", shape.elements().div_ceil(2))),
        ]);
        for lines in transactions {
            let outcome = self.run(redis::request(lines), false);
            let response = outcome.response.execute().unwrap();
            assert_eq!(response.aborted, "");
            assert_eq!(response.replies.iter().find(|reply| reply.starts_with(b"-")), None);
        }
    }
}

pub fn script_digest() -> String {
    let digest = new_scripts().load("", SCRIPT.as_bytes()).unwrap();
    String::from_utf8(digest.to_vec()).unwrap()
}

fn new_scripts() -> lua::Engine {
    lua::Engine::new(|| Duration::ZERO, 0, 32 << 20)
}

fn load(engine: &MemoryState) -> PartitionState {
    let descriptor =
        Descriptor::new(TABLE, BucketCount::new(1).unwrap(), BucketRange { first: BUCKET, last: BUCKET });
    PartitionState::load(GROUP, descriptor, engine).unwrap()
}

fn measure<T>(work: impl FnOnce() -> T) -> (T, AllocationInfo) {
    let mut result = None;
    let allocations = allocation_counter::measure(|| result = Some(work()));
    (result.unwrap(), allocations)
}
