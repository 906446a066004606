use bytes::Bytes;
use internal::command::Command as LogCommand;
use internal::{
    ClearRequest, CommandLine, Configure, EnableHistory, ExecuteEnvironment, ExecuteRequest, ExecuteResponse,
    PartitionRequest, PartitionResponse, PartitionSettings, Retry, TrimHistory, TypedOperation,
};
use placement::PartitionId;
use proto::ResultKind;
use proto::v1::{DeleteRequest, Failure, IndexSettings, PutRequest, TableSettings};

use super::*;
use crate::change::{ChangeKind, ChangeRef};
use crate::keys;
use crate::partition::CommandResult;
use crate::partition::state::tests::{ENVIRONMENT, Fixture, fixture, with_environment, with_retry};
use crate::watch::interest::Interest;
use crate::watch::reader;
use crate::watch::resume_token::RangePosition;

mod limits;
mod read_sets;
mod retry_records;
mod space;
mod storage;
mod write_path;

/// A leader, and the replica that applies its entries.
struct Leader {
    replica: Fixture,
    evaluator: Evaluator,
    now_ms: u64,
    user: u64,
    no_space: Option<Box<NoSpace>>,
}

fn leader() -> Leader {
    let mut replica = fixture();
    replica.entry(1, vec![Proposal::TICK]);
    Leader { replica, evaluator: Evaluator::new(PartitionId(4)), now_ms: 1, user: 0, no_space: None }
}

/// Commands are separated by semicolons.
fn request(lines: &str) -> ExecuteRequest {
    let line =
        |line: &str| CommandLine { words: line.split(' ').map(|word| word.to_owned().into()).collect() };
    let environment = ExecuteEnvironment {
        any_keys: true,
        max_key_bytes: 100,
        max_value_bytes: 8 << 20,
        ..Default::default()
    };
    ExecuteRequest {
        commands: lines.split("; ").map(line).collect(),
        reply_bytes: 1 << 20,
        must_advance: true,
        environment: Some(environment),
        ..ExecuteRequest::default()
    }
}

fn numbered(request: impl Into<PartitionRequest>, attempt: u32) -> PartitionRequest {
    let retry = Retry { client: vec![7; 16].into(), sequence: 1, attempt, of_node: true, ..Retry::default() };
    with_retry(request, retry)
}

fn response(response: PartitionResponse) -> ExecuteResponse {
    ExecuteRequest::response(response).unwrap()
}

fn text(response: &ExecuteResponse) -> String {
    let replies = response.replies.iter().chain([&response.aborted]).cloned().collect::<Vec<_>>().concat();
    String::from_utf8_lossy(&replies).trim_end().replace("\r\n", " ")
}

impl Leader {
    fn evaluate(&mut self, requests: &[ExecuteRequest]) -> EvaluatedEntry {
        self.evaluate_operations(requests.iter().cloned().map(Into::into))
    }

    fn evaluate_operations(
        &mut self,
        operations: impl IntoIterator<Item = PartitionRequest>,
    ) -> EvaluatedEntry {
        let write = |operation| WriteRequest::Operation {
            request: with_environment(operation, ENVIRONMENT),
            user: self.user,
            no_space: self.no_space.clone(),
        };
        let requests: Vec<_> = operations.into_iter().map(write).collect();
        self.replica.partition().evaluate(
            &mut self.evaluator,
            &requests,
            self.now_ms,
            self.replica.engine(),
            None,
        )
    }

    fn apply(&mut self, evaluated: &EvaluatedEntry) -> CommandResult {
        self.replica
            .entry(evaluated.clock_ms, vec![LogCommand::Effects(evaluated.effects.clone()).into()])
            .remove(0)
    }

    fn execute(&mut self, request: impl Into<PartitionRequest>) -> ExecuteResponse {
        self.evaluator.reset();
        let mut evaluated = self.evaluate_operations([request.into()]);
        assert!(matches!(self.apply(&evaluated), CommandResult::EffectsApplied(_)));
        self.evaluator.reset();
        response(evaluated.responses.remove(0).unwrap())
    }

    fn run(&mut self, lines: &str) -> String {
        text(&self.execute(request(lines)))
    }

    fn configure(&mut self, settings: impl Into<PartitionSettings>) {
        let mut settings = settings.into();
        settings.table.get_or_insert_default().version = 1;
        self.replica.entry(1, vec![LogCommand::Configure(Configure { settings: Some(settings) }).into()]);
    }

    fn stored_tree_nodes(&self) -> usize {
        let mut records = self.replica.engine().iterate(&keys::all(), false).unwrap();
        let mut tree_nodes = 0;
        while let Some((key, _)) = records.current() {
            tree_nodes +=
                usize::from(keys::table_of(key).unwrap().0 > 0 && keys::parse_tree_node(key).is_some());
            records.advance().unwrap();
        }
        tree_nodes
    }
}

/// A list with tree nodes.
fn large_push(key: &str, elements: usize) -> String {
    format!("RPUSH {key}{}", format!(" {}", "x".repeat(500)).repeat(elements))
}

#[test]
fn entries_in_flight_read_the_effects_before_them() {
    let mut it = leader();
    let entries = [&large_push("l", 50), "LPOP l 10; INCR n", "LLEN l; INCR n"]
        .map(|lines| it.evaluate(&[request(lines)]));
    for entry in &entries {
        assert!(matches!(it.apply(entry), CommandResult::EffectsApplied(_)));
    }
    let [.., mut last] = entries;
    assert_eq!(text(&response(last.responses.remove(0).unwrap())), ":40 :2");
    assert_eq!(it.run("LTRIM l 1 -2; LLEN l; GET n"), "+OK :38 $1 2");
}

#[test]
fn effects_change_nothing_if_another_entry_came_between() {
    for position in 0..2 {
        let mut it = leader();
        let entries = [2, 3, 4].map(|now_ms| {
            it.now_ms = now_ms;
            it.evaluate(&[request("INCR n")])
        });
        for (index, entry) in entries.iter().enumerate() {
            if index == position {
                it.replica
                    .run(1, PutRequest { key: "n".into(), value: "10".into(), ..PutRequest::default() });
            }
            assert_eq!(matches!(it.apply(entry), CommandResult::EffectsApplied(_)), index < position);
        }
        assert_eq!(it.run("GET n"), "$2 10");
    }
}

#[test]
fn a_retried_pop_gets_its_element_and_takes_no_other() {
    let mut it = leader();
    it.run(&format!("RPUSH l {} second third", "x".repeat(5_000)));
    let first = it.execute(numbered(request("LPOP l"), 0));
    it.replica.reload();
    assert_eq!(it.execute(numbered(request("LPOP l"), 1)), first);
    assert_eq!(it.run("LLEN l"), ":2");
}

#[test]
fn a_late_first_attempt_does_not_run_after_its_retry_found_nothing() {
    let mut it = leader();
    assert_eq!(text(&it.execute(numbered(request("LPOP l"), 1))), "$-1");
    it.run("RPUSH l a");
    assert_eq!(text(&it.execute(numbered(request("LPOP l"), 0))), "$-1");
    assert_eq!(it.run("LLEN l"), ":1");
}

#[test]
fn no_way_of_replacing_a_collection_leaves_tree_nodes() {
    let ways: [fn(&mut Leader); 7] = [
        |it| drop(it.run("DEL l")),
        |it| drop(it.run("SET l x")),
        |it| drop(it.run("LTRIM l 0 0")),
        |it| drop(it.replica.run(1, PutRequest { key: "l".into(), ..PutRequest::default() })),
        |it| drop(it.replica.run(1, DeleteRequest { key: "l".into(), ..DeleteRequest::default() })),
        |it| assert!(it.replica.call(1, ClearRequest { last_bucket: 3, ..ClearRequest::default() }).is_ok()),
        |it| assert_eq!(it.replica.expire(9_000), 1),
    ];
    for (way, elements) in ways.iter().flat_map(|way| [(way, 20), (way, 1_500)]) {
        let mut it = leader();
        it.run(&large_push("l", elements));
        it.run("PEXPIRE l 5000");
        assert!(it.stored_tree_nodes() >= elements / 4);
        it.replica.reload();
        way(&mut it);
        assert_eq!(it.stored_tree_nodes(), 0);
    }
}

#[test]
fn a_collection_that_is_recreated_within_an_entry_has_only_its_own_tree_nodes() {
    let mut it = leader();
    let mut other = leader();
    it.run(&large_push("l", 200));
    it.run(&format!("RPOP l; DEL l; {}", large_push("l", 20)));
    other.run(&large_push("l", 20));
    assert_eq!(
        (it.stored_tree_nodes(), it.run("LRANGE l 0 -1")),
        (other.stored_tree_nodes(), other.run("LRANGE l 0 -1"))
    );
}

#[test]
fn watch_notices_a_key_that_appears_and_vanishes() {
    for (between, is_aborted) in
        [("RPUSH l a; RPOP l", true), ("SET l a PX 1", true), ("SET other a; DEL other", false)]
    {
        let mut it = leader();
        let watched = it.execute(request("WATCH l")).watched;
        it.run(between);
        it.now_ms = 100;
        let exec = it.execute(ExecuteRequest { atomic: true, watched, ..request("SET done 1") });
        assert_eq!(text(&exec), if is_aborted { "*-1" } else { "+OK" }, "{between}");
    }
}

#[test]
fn a_transaction_continues_after_an_error_of_redis_but_not_after_a_violated_index() {
    let mut it = leader();
    let unique =
        IndexSettings { id: 1, name: "n".into(), path: "$.n".into(), unique: true, ..Default::default() };
    it.configure(TableSettings { indexes: vec![unique], ..TableSettings::default() });
    let mut exec = |lines| text(&it.execute(ExecuteRequest { atomic: true, ..request(lines) }));
    assert!(exec(r#"SET {t}a {"n":"x"}; INCR {t}a; INCR one"#).ends_with("out of range :1"));
    assert!(exec(r#"INCR one; SET {t}b {"n":"x"}"#).starts_with("-ERR"));
    // The value is released and taken within one entry.
    assert_eq!(exec(r#"SET {t}a 1; SET {t}b {"n":"x"}; SET {t}a 2; GET one"#), "+OK +OK +OK $1 1");
    assert_eq!(exec("RENAME {t}b {t}c"), "+OK");
}

#[test]
fn watchers_see_each_value_of_a_string_and_the_last_change_of_a_collection() {
    let mut it = leader();
    it.configure(TableSettings::default());
    let entry = it.evaluate(&[request("INCR {k}n; RPUSH {k}l a; INCR {k}n; RPUSH {k}l b")]);
    it.apply(&entry);
    let bucket = it.replica.partition().descriptor.bucket_of(b"k").unwrap();
    let history =
        it.replica.engine().iterate(&keys::changes_after(placement::TableId(1), bucket, 0), false).unwrap();
    let changes =
        crate::change::ChangeSet::decode(Bytes::copy_from_slice(history.current().unwrap().1)).unwrap();
    let events = changes.changes.into_iter().map(|change| match change.kind {
        ChangeKind::Put { key, item, .. } => (change.revision, item.into_item(key, 0).value),
        other => panic!("{other:?}"),
    });
    assert_eq!(events.collect::<Vec<_>>(), [(1, "1".into()), (3, "2".into()), (4, Bytes::new())]);
}

#[test]
fn a_table_without_history_keeps_committed_messages_until_they_are_trimmed() {
    let mut it = leader();
    it.configure(PartitionSettings { unwatched: true, ..PartitionSettings::default() });
    let lines = ["SET a 1; PUBLISH c first", "PUBLISH c aborted; COPY a a DB 7", "PUBLISH c second; SET b 1"];
    let entry = it.evaluate(&lines.map(|lines| ExecuteRequest { atomic: true, ..request(lines) }));
    it.apply(&entry);
    let after = |it: &Leader, after| {
        let Descriptor { table, buckets, .. } = it.replica.partition().descriptor;
        let group = it.replica.partition().group;
        let page = reader::read(
            it.replica.engine(),
            group,
            table,
            &[RangePosition { buckets, after }],
            &[&Interest::Messages],
            1 << 20,
        );
        Some(page.ok()?.changes.iter().map(ChangeRef::revision).collect::<Vec<_>>())
    };
    assert_eq!(after(&it, 0), Some(vec![2, 3]));
    it.replica.entry(0, vec![LogCommand::EnableHistory(EnableHistory {}).into()]);
    assert_eq!(after(&it, 0), Some(vec![2, 3]), "the first watch of changes causes no gap");
    it.replica.entry(0, vec![LogCommand::TrimHistory(TrimHistory { up_to: 4 }).into()]);
    assert_eq!([after(&it, 2), after(&it, 3)], [None, Some(Vec::new())]);
}

#[test]
fn a_command_whose_reply_does_not_fit_has_no_effect() {
    let mut it = leader();
    it.run(&large_push("l", 4));
    let response = it.execute(ExecuteRequest { reply_bytes: 600, ..request("LPOP l; LPOP l; INCR n") });
    assert_eq!((response.replies.len(), it.run("LLEN l; EXISTS n")), (1, ":3 :0".to_owned()));
}

#[test]
fn a_table_with_the_rule_of_one_slot_rejects_other_keys() {
    let mut it = leader();
    let mut rename = request("RENAME a b");
    rename.environment.as_mut().unwrap().any_keys = false;
    it.run("SET a 1");
    assert!(text(&it.execute(rename)).starts_with("-CROSSSLOT"));
    assert_eq!(it.run("GET a"), "$1 1");
}

#[test]
fn a_read_extends_the_ttl_of_a_collection_and_keeps_its_version() {
    let mut it = leader();
    it.run(&format!("{}; PEXPIRE l 100", large_push("l", 20)));
    let watched = it.execute(request("WATCH l")).watched;
    let mut read = request("PTTL l; LLEN l; PTTL l");
    read.environment.as_mut().unwrap().touch_ms = 5_000;
    assert_eq!(text(&it.execute(read)), ":100 :20 :5000");
    let exec = ExecuteRequest { atomic: true, watched, ..request("PTTL l; LREM l 0 none; LLEN l") };
    assert_eq!(text(&it.execute(exec)), ":5000 :0 :20");
}

#[test]
fn a_tracked_write_reads_the_replaced_version_only_on_request() {
    let mut leader = leader();
    let mut access_of = |line, reports_replaced_versions| {
        let tracked = ExecuteRequest { reports_accesses: true, reports_replaced_versions, ..request(line) };
        leader.execute(tracked).accesses.remove(0)
    };
    let first = access_of("SET k 1", false);
    assert_eq!(access_of("SET k 2", true).version, first.revision);
    assert_eq!(access_of("SET k 3", false).version, 0);
}
