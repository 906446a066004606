use internal::ExecuteResponse;
use proto::v1::PutResponse;

use super::*;
use crate::engine::Change;

const USER: u64 = 5;

fn write(sequence: u64, attempt: u32) -> Retry {
    Retry {
        client: Bytes::from_static(&[7; 16]),
        sequence,
        lowest_unacknowledged: 0,
        attempt,
        age_ms: u64::from(attempt) * 100,
        batch_index: 0,
        ..Retry::default()
    }
}

/// One of several writes with the same number.
fn one_of_several(fingerprint: u32, attempt: u32) -> Retry {
    Retry { fingerprint, ..write(1, attempt) }
}

fn response(version: u64) -> PartitionResponse {
    PutResponse { version }.into()
}

impl Sessions {
    fn store(&mut self, retry: &Retry, response: &PartitionResponse, clock_ms: u64) {
        self.remember(retry, USER, &stored_response(retry, response, usize::MAX, true), clock_ms);
    }

    fn verdict(&self, retry: &Retry, clock_ms: u64) -> Verdict {
        self.judge(retry, USER, clock_ms)
    }
}

#[test]
fn a_retried_write_gets_its_first_response() {
    let mut sessions = Sessions::default();
    assert_eq!(sessions.verdict(&write(1, 0), 1000), Verdict::BeginSession);
    sessions.store(&write(1, 0), &response(5), 1000);
    assert_eq!(sessions.verdict(&write(1, 1), 2000), Verdict::AlreadyApplied(response(5)));
    // Even the first attempt, arriving after the second.
    assert_eq!(sessions.verdict(&write(1, 0), 2000), Verdict::AlreadyApplied(response(5)));
    assert_eq!(sessions.verdict(&write(2, 1), 2000), Verdict::Apply);
}

#[test]
fn another_write_under_the_same_number_is_rejected() {
    let mut sessions = Sessions::default();
    sessions.store(&one_of_several(7, 0), &response(5), 1000);
    let mut sessions = reloaded(&mut sessions);
    for attempt in [0, 1] {
        assert_eq!(sessions.verdict(&one_of_several(7, attempt), 1000), Verdict::AlreadyApplied(response(5)));
        assert_eq!(sessions.verdict(&one_of_several(8, attempt), 1000), Verdict::Reused);
    }
    // Also when only its fingerprint is left.
    for sequence in 2..=MAX_SESSION_RESPONSES as u64 + 1 {
        sessions.store(&write(sequence, 0), &response(sequence), 1000);
    }
    let sessions = reloaded(&mut sessions);
    assert!(matches!(sessions.verdict(&one_of_several(7, 1), 1000), Verdict::Unknown(_)));
    assert_eq!(sessions.verdict(&one_of_several(8, 1), 1000), Verdict::Reused);
}

#[test]
fn different_writes_with_the_same_number_are_unknown_after_a_merge() {
    let of = |fingerprint, version| {
        let mut sessions = Sessions::default();
        sessions.store(&one_of_several(fingerprint, 0), &response(version), 1000);
        sessions
    };
    let mut merged = of(7, 5);
    merged.absorb(of(8, 6));
    let merged = reloaded(&mut merged);
    for fingerprint in [7, 8] {
        assert!(matches!(merged.verdict(&one_of_several(fingerprint, 1), 1000), Verdict::Unknown(_)));
    }
    // After a split and a merge, both partitions have the same response.
    let mut merged = of(7, 5);
    merged.absorb(of(7, 5));
    assert_eq!(merged.verdict(&one_of_several(7, 1), 1000), Verdict::AlreadyApplied(response(5)));
    assert_eq!(merged.verdict(&one_of_several(8, 1), 1000), Verdict::Reused);
}

#[test]
fn the_parts_of_a_batch_are_distinguished() {
    let mut sessions = Sessions::default();
    let part = |part| Retry { batch_index: part, ..write(1, 0) };
    sessions.store(&part(0), &response(5), 1000);
    assert_eq!(sessions.verdict(&part(1), 1000), Verdict::Apply);
    sessions.store(&part(1), &response(6), 1000);
    assert_eq!(sessions.verdict(&part(0), 1000), Verdict::AlreadyApplied(response(5)));
    assert_eq!(sessions.verdict(&part(1), 1000), Verdict::AlreadyApplied(response(6)));
    assert_eq!(sessions.verdict(&write(2, 0), 1000), Verdict::Apply);
}

#[test]
fn an_acknowledged_write_is_never_applied_again() {
    let mut sessions = Sessions::default();
    sessions.store(&write(1, 0), &response(5), 1000);
    sessions.store(&Retry { lowest_unacknowledged: 2, ..write(2, 0) }, &response(6), 1000);
    assert_eq!(sessions.verdict(&write(1, 0), 1000), Verdict::Reused);
    assert!(matches!(sessions.verdict(&write(1, 1), 1000), Verdict::Unknown(_)));
}

#[test]
fn a_write_with_a_dropped_response_is_unknown_and_not_applied_again() {
    let mut sessions = Sessions::default();
    // The first attempt arrives late, and again after its retry.
    for sequence in (2..=MAX_SESSION_RESPONSES as u64 + 2).filter(|sequence| *sequence != 5) {
        sessions.store(&write(sequence, 0), &response(sequence), 1000);
    }
    assert_eq!(sessions.verdict(&write(1, 0), 1000), Verdict::Apply);
    sessions.store(&write(1, 1), &response(1), 1000);
    let mut sessions = reloaded(&mut sessions);
    for attempt in [0, 1] {
        assert!(matches!(sessions.verdict(&write(1, attempt), 1000), Verdict::Unknown(_)));
        assert_eq!(sessions.verdict(&write(2, attempt), 1000), Verdict::AlreadyApplied(response(2)));
        assert_eq!(sessions.verdict(&write(5, attempt), 1000), Verdict::Apply, "it was never applied");
    }
    for sequence in 10_000..10_000 + (MAX_SESSION_RESPONSES + MAX_APPLIED_WRITES) as u64 {
        sessions.store(&write(sequence, 0), &response(sequence), 1000);
    }
    for sequence in [1, 2, 5] {
        assert!(matches!(sessions.verdict(&write(sequence, 0), 1000), Verdict::Unknown(_)));
    }
}

#[test]
fn a_write_from_before_a_dropped_session_is_unknown_in_a_new_one() {
    let mut sessions = Sessions::from_watermark(USER, 2000);
    sessions.store(&one_of_several(7, 0), &response(1), 2500);
    // First sent at 1500, when the dropped session may have included it.
    let old = Retry { sequence: 2, age_ms: 1500, ..one_of_several(8, 1) };
    assert!(matches!(sessions.verdict(&old, 3000), Verdict::Unknown(_)));
    assert_eq!(sessions.verdict(&Retry { age_ms: 500, ..old.clone() }, 3000), Verdict::Apply);
    assert_eq!(sessions.verdict(&Retry { attempt: 0, ..old }, 3000), Verdict::Apply);
}

/// The sessions as they are after a restart. Only one of them may have changed.
fn reloaded(sessions: &mut Sessions) -> Sessions {
    let mut changes = Changes::default();
    sessions.drain_into(PartitionId(1), &mut changes);
    let [Change::Put(key, value)] = &changes.changes[..] else { panic!() };
    let mut again = Sessions::default();
    again.load(key, value).unwrap();
    again
}

#[test]
fn a_session_expires_after_its_ttl_and_is_deleted() {
    let mut sessions = Sessions::default();
    sessions.store(&write(1, 0), &response(5), 1000);
    sessions.expire(1000 + SESSION_TTL_MS - 1);
    assert_eq!(sessions.verdict(&write(1, 1), 1000), Verdict::AlreadyApplied(response(5)));
    sessions.expire(1000 + SESSION_TTL_MS);
    assert_eq!(sessions.verdict(&write(1, 1), 1000 + SESSION_TTL_MS), Verdict::BeginSession);
    let mut changes = Changes::default();
    sessions.drain_into(PartitionId(1), &mut changes);
    assert!(matches!(changes.changes[..], [Change::Delete(_)]));
}

#[test]
fn the_oldest_sessions_are_dropped_to_free_memory() {
    let mut sessions = Sessions::default();
    let of = |client: u8| Retry { client: Bytes::copy_from_slice(&[client; 16]), ..write(1, 1) };
    for client in 0..10 {
        sessions.store(&of(client), &response(5), 1000 + u64::from(client));
    }
    let mut changes = Changes::default();
    sessions.drain_into(PartitionId(1), &mut changes);
    let full = sessions.usage();
    assert_eq!(full.count, 10);
    assert!(full.bytes > 10 * SESSION_MEMORY, "{full:?}");
    let mut reloaded = Sessions::default();
    for change in &changes.changes {
        let Change::Put(key, value) = change else { panic!() };
        reloaded.load(key, value).unwrap();
    }
    assert_eq!(reloaded.usage(), full);

    sessions.keep(USER, 4);
    assert_eq!(sessions.usage(), SessionUsage { count: 4, bytes: full.bytes / 10 * 4, ..full });
    let dropped = Retry { age_ms: 5, ..of(5) };
    assert!(matches!(sessions.verdict(&dropped, 1010), Verdict::Unknown(_)), "it is not applied again");
    assert_eq!(sessions.verdict(&of(6), 1010), Verdict::AlreadyApplied(response(5)));
}

#[test]
fn the_sessions_of_one_user_displace_none_of_another() {
    let of = |client: u32| Retry { client: client.to_be_bytes().repeat(4).into(), ..write(1, 1) };
    let mut sessions = Sessions::default();
    sessions.store(&of(0), &response(5), 1000);
    for client in 1..=11_000 {
        sessions.remember(&of(client), 9, b"", 1001);
    }
    sessions.expire(1001);
    sessions.keep(9, 10);
    let mut records = BTreeMap::new();
    store(&mut sessions, &mut records);
    let mut loaded = Sessions::default();
    loaded.load_watermarks(&records.pop_last().unwrap().1).unwrap();
    records.iter().for_each(|(key, value)| loaded.load(key, value).unwrap());
    let mut merged = Sessions::default();
    merged.absorb(loaded);

    assert_eq!(merged.usage_by_user().values().map(|usage| usage.count).collect::<Vec<_>>(), [1, 10]);
    assert_eq!(merged.verdict(&of(0), 1002), Verdict::AlreadyApplied(response(5)));
    assert_eq!(merged.verdict(&of(20_000), 1002), Verdict::BeginSession);
    assert!(matches!(merged.judge(&of(1), 9, 1002), Verdict::Unknown(_)));
}

#[test]
fn a_dropped_session_is_not_applied_again_for_any_of_its_users() {
    let mut sessions = Sessions::default();
    sessions.store(&write(1, 0), &response(5), 1000);
    sessions.remember(&write(2, 0), 9, b"", 1000);
    sessions.keep(USER, 0);
    assert!(matches!(sessions.judge(&write(2, 1), 9, 1000), Verdict::Unknown(_)));
}

#[test]
fn too_old_a_write_is_unknown() {
    let old = Retry { age_ms: MAX_RETRY_AGE_MS + 1, ..write(1, 3) };
    assert!(matches!(Sessions::default().verdict(&old, 0), Verdict::Unknown(_)));
}

#[test]
fn sessions_survive_a_restart() {
    let mut sessions = Sessions::default();
    sessions.store(&write(1, 0), &response(5), 1000);
    let again = reloaded(&mut sessions);
    assert_eq!(again.verdict(&write(1, 1), 1000), Verdict::AlreadyApplied(response(5)));
}

/// Writes the changed sessions to some records. Returns the number of written bytes.
fn store(sessions: &mut Sessions, records: &mut BTreeMap<Bytes, Bytes>) -> usize {
    let mut changes = Changes::default();
    sessions.drain_into(PartitionId(1), &mut changes);
    let mut bytes = 0;
    for change in changes.changes {
        match change {
            Change::Put(key, value) => {
                bytes += value.len();
                records.insert(key, value);
            }
            Change::Delete(key) => drop(records.remove(&key)),
            other => panic!("sessions only put and delete: {other:?}"),
        }
    }
    bytes
}

#[test]
fn a_large_response_is_written_once_and_deleted_when_it_is_not_needed() {
    const JOB_BYTES: usize = 100_000;
    let pop = |sequence| Retry { of_node: true, ..write(sequence, 0) };
    let job = |sequence: u64| {
        let replies = vec![vec![sequence as u8; JOB_BYTES].into()];
        PartitionResponse::from(ExecuteResponse { replies, ..ExecuteResponse::default() })
    };
    let mut sessions = Sessions::default();
    let mut records = BTreeMap::new();
    for sequence in 1..=20 {
        sessions.store(&pop(sequence), &job(sequence), 1000);
        let bytes = store(&mut sessions, &mut records);
        assert!(bytes < JOB_BYTES + 1000, "pop {sequence} writes {bytes} bytes");
    }
    let mut absorbed = Sessions::default();
    absorbed.store(&pop(21), &job(21), 1000);
    store(&mut absorbed, &mut BTreeMap::new());
    sessions.absorb(absorbed);
    store(&mut sessions, &mut records);

    let mut loaded = Sessions::default();
    records.iter().for_each(|(key, value)| loaded.load(key, value).unwrap());
    assert_eq!(loaded.usage(), sessions.usage());
    assert!(
        (1..=21)
            .all(|sequence| loaded.verdict(&pop(sequence), 1000) == Verdict::AlreadyApplied(job(sequence)))
    );

    loaded.store(&Retry { lowest_unacknowledged: 21, ..pop(22) }, &response(1), 1000);
    assert!(store(&mut loaded, &mut records) < 1000);
    assert_eq!(records.len(), 2, "the session and one response");
    loaded.expire(1000 + SESSION_TTL_MS);
    store(&mut loaded, &mut records);
    assert_eq!(records.len(), 0);
}

#[test]
fn a_write_does_not_store_all_responses_of_its_session_again() {
    const WRITES: u64 = 2 * MAX_SESSION_RESPONSES as u64;
    let reply = |sequence: u64| {
        let replies = vec![vec![sequence as u8; MAX_RESPONSE_BYTES - 50].into()];
        PartitionResponse::from(ExecuteResponse { replies, ..ExecuteResponse::default() })
    };
    let mut sessions = Sessions::default();
    let mut records = BTreeMap::new();
    let mut in_one_batch = Sessions::default();
    for sequence in 1..=WRITES {
        sessions.store(&write(sequence, 0), &reply(sequence), 1000);
        in_one_batch.store(&write(sequence, 0), &reply(sequence), 1000);
        let bytes = store(&mut sessions, &mut records);
        assert!(bytes < 3 * MAX_INLINE_BYTES, "write {sequence} stores {bytes} bytes");
    }
    let mut of_other_replica = BTreeMap::new();
    store(&mut in_one_batch, &mut of_other_replica);
    assert!(records == of_other_replica, "the records depend on the batches of the apply");

    let mut loaded = Sessions::default();
    records.iter().for_each(|(key, value)| loaded.load(key, value).unwrap());
    assert_eq!(loaded.usage(), sessions.usage());
    for sequence in WRITES / 2 + 1..=WRITES {
        assert_eq!(loaded.verdict(&write(sequence, 1), 1000), Verdict::AlreadyApplied(reply(sequence)));
    }
    loaded.store(&Retry { lowest_unacknowledged: WRITES, ..write(WRITES + 1, 0) }, &response(1), 1000);
    store(&mut loaded, &mut records);
    assert_eq!(records.len(), 1);
}

#[test]
fn a_response_that_one_partition_has_dropped_is_stored_once_after_a_merge() {
    let mut kept = ClientSession::default();
    kept.responses.insert((1, 0), (7, [0; 2 * MAX_RESPONSE_BYTES].into()));
    let before = kept.encode();
    kept.absorb(ClientSession { applied: [((1, 0), 7)].into(), ..ClientSession::default() });
    assert_eq!(kept.encode(), before);
}
