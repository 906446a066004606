//! The stored data follows the live data, and does not grow without space.

use proto::v1::{GetRequest, HistorySettings, Reason};

use super::*;

pub(super) fn fill_quota(it: &mut Leader) {
    it.no_space = Some(Box::new(Failure::new(Reason::StorageQuota, "full").into()));
}

#[test]
fn a_renewed_ttl_leaves_no_record() {
    for renewal in
        ["EXPIRE k 100", "SET k v EX 100", "GETEX k EX 100", "SET k v; EXPIRE k 100", "DEL k; SETEX k 100 v"]
    {
        let mut it = leader();
        let empty = it.replica.records().len();
        it.run("SET k v");
        for now_ms in 2..20 {
            it.now_ms = now_ms;
            renewal.split("; ").for_each(|line| drop(it.run(line)));
            it.replica.reload();
            assert_eq!(it.replica.records().len(), empty + 2, "{renewal}");
        }
        it.replica.run(20, PutRequest { key: "k".into(), ..PutRequest::default() });
        assert_eq!(it.replica.records().len(), empty + 1);
    }
}

#[test]
fn a_clear_deletes_only_the_ranges_of_buckets_with_items() {
    let mut it = leader();
    let empty = it.replica.records().len();
    it.run(&format!("{}; EXPIRE a 100", large_push("a", 20)));
    let clear = ClearRequest { last_bucket: 3, ..ClearRequest::default() };
    let entry =
        it.evaluate_operations([request("SET b 1 EX 5").into(), clear.into(), request("GET b").into()]);
    assert_eq!(entry.responses.len(), 2, "a clear ends its entry");
    assert_eq!(entry.effects.clear.as_ref().unwrap().occupied.len(), 2);
    it.apply(&entry);
    assert_eq!(it.replica.records().len(), empty);
}

#[test]
fn consumers_share_one_allowance_and_can_free_it() {
    let mut it = leader();
    it.run("XADD s * f v; XGROUP CREATE s g 0");
    fill_quota(&mut it);
    let name = |letter: &str| letter.repeat(GROWTH_ALLOWANCE_BYTES / 3 - 1_000);
    let read = |letter| format!("XREADGROUP GROUP g {} STREAMS s 0", name(letter));
    let rejected = ["a", "b", "c", "d"].map(|letter| it.run(&read(letter)) == "-OOM full");
    assert_eq!(rejected, [false, false, false, true]);
    assert_eq!(it.run(&format!("XGROUP DELCONSUMER s g {}", name("a"))), ":0");
    assert_ne!(it.run(&read("d")), "-OOM full");
    assert_eq!(it.run("XGROUP DESTROY s g; SET k v"), ":1 -OOM full");
    assert_eq!(it.run("XGROUP CREATE s g 0"), "+OK");
    assert_eq!(["a", "b", "c", "d"].map(|letter| it.run(&read(letter)) == "-OOM full"), rejected);
}

#[test]
fn a_critically_full_disk_takes_only_deletes() {
    let mut it = leader();
    it.run("SET a v; SET b v; RPUSH list x y; SET read v PX 100");
    it.no_space = Some(Box::new(NoSpace {
        failure: Failure::new(Reason::StorageQuota, "full"),
        allows_only_deletes: true,
    }));
    for line in ["EXPIRE a 100", "RENAME a c", "LPOP list"] {
        assert_eq!(it.run(line), "-OOM full", "{line}");
    }
    assert_eq!(it.run("DEL b list; EXISTS a; TTL a"), ":2 :1 :-1");
    let touch = GetRequest { key: "read".into(), touch_ms: 5_000, ..GetRequest::default() };
    let entry = it.evaluate_operations([touch.into()]);
    let read = entry.responses[0].as_ref().unwrap().result();
    assert!(matches!(read, Some(ResultKind::Get(_))), "{read:?}");
    it.apply(&entry);
    let history = Some(HistorySettings { before: true, ..HistorySettings::default() });
    it.configure(TableSettings { history, ..TableSettings::default() });
    assert_eq!(it.run("DEL a"), "-OOM full", "the history would store the value");
}

/// Runs a request until the table rejects it.
pub(super) fn use_allowance(it: &mut Leader, lines: &str, bytes: usize) {
    let is_rejected = (0..=GROWTH_ALLOWANCE_BYTES / bytes).any(|_| it.run(lines).contains("-OOM full"));
    assert!(is_rejected, "{lines:.40} stores more than the allowance");
}

#[test]
fn messages_and_the_history_of_moved_values_use_the_allowance() {
    let value = "x".repeat(100_000);
    for lines in [&format!("PUBLISH c {value}"), "RENAME a b; RENAME b a", "EXPIRE a 100"] {
        let mut it = leader();
        it.configure(TableSettings::default());
        it.run(&format!("SET a {value}"));
        fill_quota(&mut it);
        use_allowance(&mut it, lines, value.len());
    }
}

#[test]
fn deletes_expiry_and_reads_pass_although_their_history_exceeds_the_allowance() {
    let mut it = leader();
    let history = Some(HistorySettings { before: true, backup: true, ..HistorySettings::default() });
    it.configure(TableSettings { history, ..TableSettings::default() });
    it.run(&format!("{}; HSET h a 1 b 2; SET s 1; SET t 1 PX 10; SET read 1 PX 500", large_push("l", 50)));
    fill_quota(&mut it);
    for bytes in [100_000, 10_000, 1_000, 100, 1] {
        use_allowance(&mut it, &format!("PUBLISH c {}", "x".repeat(bytes)), bytes);
    }
    let mut read = request("GET read");
    read.environment.as_mut().unwrap().touch_ms = 5_000;
    assert_eq!(text(&it.execute(read)), "$1 1");
    assert_eq!(it.run("HDEL h a; DEL s"), ":1 :1");
    assert!((0..40).all(|_| it.run("LPOP l").starts_with("$500")));
    assert_eq!(it.run("DEL l h"), ":2");
    assert_eq!(it.replica.expire(100), 1);
}

#[test]
#[ignore = "make test-exhaustive"]
fn a_table_without_space_can_move_more_than_the_allowance() {
    let mut it = leader();
    it.run(&large_push("a", 3 * GROWTH_ALLOWANCE_BYTES / 500));
    fill_quota(&mut it);
    assert_eq!(it.run("RENAME a b"), "+OK");
    for _ in 0..2 * GROWTH_ALLOWANCE_BYTES / 500 {
        assert!(it.run("LMOVE b c LEFT RIGHT").starts_with("$500"));
    }
    assert_eq!(it.run("DEL b c"), ":2");
}
