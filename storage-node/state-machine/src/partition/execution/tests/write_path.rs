//! Native operations, Redis commands and expiry on the same draft.

use proptest::prelude::*;
use proto::v1::modify_request::Change;
use proto::v1::{ModifyRequest, Reason};

use super::*;
use crate::partition::expiry::is_exact;

fn add(key: &'static str) -> PartitionRequest {
    ModifyRequest { key: key.into(), change: Some(Change::Add(1)), ..ModifyRequest::default() }.into()
}

fn numbers(entry: EvaluatedEntry) -> Vec<Result<i64, Reason>> {
    let responses = entry.responses.into_iter().map(|response| ModifyRequest::response(response.unwrap()));
    responses.map(|response| response.map(|done| done.number).map_err(|failure| failure.reason())).collect()
}

#[test]
fn native_writes_and_expiry_do_not_interrupt_the_entries_in_flight() {
    let mut it = leader();
    it.run("SET old 1 PX 5");
    it.now_ms = 10;
    let mut entries = vec![it.evaluate(&[request("INCR n")]), it.evaluate_operations([add("n")])];
    let expiry = [WriteRequest::Expire(vec!["old".into(), "n".into()])];
    entries.push(it.replica.partition().evaluate(&mut it.evaluator, &expiry, 10, it.replica.engine(), None));
    entries.push(it.evaluate(&[request("INCR n")]));
    for entry in &entries {
        assert_eq!(entry.effects.writes.len(), 1);
        assert!(matches!(it.apply(entry), CommandResult::EffectsApplied(_)));
    }
    assert_eq!(it.run("GET n"), "$1 3");
}

#[test]
fn a_duplicate_of_a_write_in_flight_gets_its_response_and_delays_no_other() {
    let mut it = leader();
    let first = Retry {
        client: vec![7; 16].into(),
        sequence: 5,
        fingerprint: 1,
        lowest_unacknowledged: 4,
        ..Retry::default()
    };
    let write = |retry| with_retry(add("n"), retry);
    let entries = [
        it.evaluate_operations([write(first.clone()), write(first.clone())]),
        it.evaluate_operations([
            write(Retry { attempt: 1, ..first.clone() }),
            write(Retry { fingerprint: 2, ..first.clone() }),
            write(Retry { sequence: 3, ..first.clone() }),
            write(Retry { sequence: 4, ..first }),
        ]),
    ];
    for entry in &entries {
        assert!(matches!(it.apply(entry), CommandResult::EffectsApplied(_)));
    }
    let reused = Err(Reason::SequenceReused);
    assert_eq!(entries.map(numbers), [vec![Ok(1), Ok(1)], vec![Ok(1), reused, reused, Ok(2)]]);
}

#[test]
fn a_new_ttl_does_not_log_a_large_value() {
    let mut it = leader();
    it.run("SETRANGE k 99999 x");
    let entry = it.evaluate(&[request("PEXPIRE k 500")]);
    assert!(entry.size.logged < 100, "{:?}", entry.size);
    it.apply(&entry);
    assert_eq!(it.run("STRLEN k; PTTL k"), ":100000 :500");
}

/// `K` stands for a key, `N` for a number, and `V` for a value of which two fill a tree node.
const LINES: &[&str] = &[
    "HSET K N V",
    "HMSET K V N",
    "HSETNX K N N",
    "HINCRBY K N 1",
    "HINCRBYFLOAT K N 0.5",
    "HDEL K N",
    "HGETALL K",
    "SADD K V N",
    "SREM K V N",
    "SUNIONSTORE K a b",
    "LPUSH K V V V",
    "RPUSH K N",
    "LPOP K N",
    "RPOP K",
    "LTRIM K N -1",
    "SORT a BY nosort STORE b",
    "ZADD K N V",
    "ZINCRBY K inf V",
    "ZINCRBY K -inf V",
    "ZREM K V",
    "XADD K MAXLEN N * f V",
    "XADD K N-1 f V",
    "XLEN K",
    "DEL K",
    "SET K VV",
    "SET K N PX 1N",
    "PEXPIRE K 1N",
    "PERSIST K",
    "RENAME a K",
    "KEYS *",
    "GET K",
];

fn line() -> impl Strategy<Value = String> {
    (prop::sample::select(LINES), "[ab]", 0..4_u8).prop_map(|(line, key, number)| {
        let number = number.to_string();
        let words = line.split(' ').map(|word| match word {
            "K" => key.clone(),
            "V" | "VV" => number.repeat(900 * word.len()),
            "N" | "1N" | "N-1" => word.replace('N', &number),
            _ => word.to_owned(),
        });
        words.collect::<Vec<_>>().join(" ")
    })
}

#[test]
fn the_generated_lines_have_all_commands_that_keep_a_collection_open() {
    for command in
        redis_commands::all().filter(|command| command.key_use == redis_commands::spec::KeyUse::OneCollection)
    {
        let name = format!("{} ", command.name.to_uppercase());
        assert!(LINES.iter().any(|line| line.starts_with(&name)), "add {} to LINES", name.trim());
    }
}

proptest! {
    /// Open collections, replaced writes, rollbacks and entries in flight must all be invisible.
    #[test]
    fn the_grouping_of_commands_changes_no_result(
        groups in prop::collection::vec((prop::collection::vec(line(), 1..12), any::<bool>()), 1..8),
        has_history: bool,
    ) {
        let touching = |lines: &str, atomic| {
            let mut request = ExecuteRequest { atomic, ..request(lines) };
            request.environment.as_mut().unwrap().touch_ms = 50;
            request
        };
        let mut single = leader();
        let mut grouped = leader();
        if has_history {
            grouped.configure(TableSettings::default());
        }
        let mut in_flight = Vec::new();
        for (lines, atomic) in groups {
            let expected: Vec<_> = lines.iter().map(|line| text(&single.execute(touching(line, false)))).collect();
            let lines = lines.join("; ");
            // A key that is too long aborts the transaction.
            let aborted = touching(&format!("{lines}; GET {}", "k".repeat(101)), true);
            let mut entry = grouped.evaluate(&[aborted.clone(), touching(&lines, atomic), aborted]);
            prop_assert_eq!(text(&response(entry.responses.remove(1).unwrap())), expected.join(" "));
            in_flight.push(entry);
        }
        for entry in &in_flight {
            prop_assert!(matches!(grouped.apply(entry), CommandResult::EffectsApplied(_)));
        }
        for read in ["PTTL K", "GET K", "HGETALL K", "SMEMBERS K", "LRANGE K 0 -1", "ZRANGE K 0 -1", "XRANGE K - +"] {
            let reads = [" a", " b"].map(|key| read.replace(" K", key)).join("; ");
            prop_assert_eq!(grouped.run(&reads), single.run(&reads));
        }
        prop_assert_eq!(grouped.stored_tree_nodes(), single.stored_tree_nodes());
        prop_assert!(is_exact(grouped.replica.engine(), &grouped.replica.partition().descriptor).unwrap());
    }
}
