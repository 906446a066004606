//! Request ids, and the shares of users in the retry records of a partition.

use proto::v1::{Compare, Reason, TxnRequest, compare::That};

use super::space::{fill_quota, use_allowance};
use super::*;
use crate::partition::request_ids::REQUEST_ID_TTL_MS;

fn client(number: u32) -> Retry {
    Retry { client: number.to_be_bytes().repeat(4).into(), sequence: 1, ..Retry::default() }
}

fn request_id(number: u32) -> Retry {
    Retry { of_request_id: true, ..client(number) }
}

fn command(line: &str, retry: Retry) -> PartitionRequest {
    with_retry(request(line), retry)
}

impl Leader {
    /// The replies, or the reason of the failure.
    fn send(&mut self, operation: PartitionRequest) -> Result<String, Reason> {
        let mut entry = self.evaluate_operations([operation]);
        assert!(matches!(self.apply(&entry), CommandResult::EffectsApplied(_)));
        self.evaluator.reset();
        let response =
            entry.responses.remove(0).unwrap().into_outcome().map_err(|failure| failure.reason())?;
        Ok(response.execute().map_or_default(text))
    }

    fn increment(&mut self, retry: Retry) -> Result<String, Reason> {
        self.send(command("INCR n", retry))
    }
}

#[test]
fn a_request_id_is_on_disk_for_at_least_its_ttl_and_at_most_twice_as_long() {
    for first_ms in [REQUEST_ID_TTL_MS, 2 * REQUEST_ID_TTL_MS - 1] {
        let mut it = leader();
        it.run("SET n 0");
        let records = it.replica.records().len();
        it.now_ms = first_ms;
        assert_eq!(it.increment(request_id(1)).unwrap(), ":1");
        assert_eq!(it.replica.partition().sessions.lock().usage().count, 0);

        it.now_ms += REQUEST_ID_TTL_MS;
        assert_eq!(it.increment(request_id(2)).unwrap(), ":2");
        it.replica.reload();
        assert_eq!(it.increment(request_id(1)).unwrap(), ":1");
        assert_eq!(it.increment(Retry { fingerprint: 7, ..request_id(1) }), Err(Reason::SequenceReused));

        for left in [1, 0] {
            it.now_ms += REQUEST_ID_TTL_MS;
            assert_eq!(it.replica.partition().progress.has_only_expired_request_ids(it.now_ms), left == 0);
            it.replica.entry(it.now_ms, vec![Proposal::TICK]);
            assert_eq!(it.replica.records().len(), records + left);
        }
        assert!(!it.replica.partition().progress.has_only_expired_request_ids(it.now_ms));
    }
}

#[test]
fn a_request_id_in_flight_is_applied_once() {
    let mut it = leader();
    let write = || command("INCR n", request_id(1));
    for entry in [it.evaluate_operations([write(), write()]), it.evaluate_operations([write()])] {
        it.apply(&entry);
        assert!(entry.responses.into_iter().all(|result| text(&response(result.unwrap())) == ":1"));
    }
}

#[test]
fn a_large_response_to_a_write_with_a_request_id_is_replayed() {
    let mut it = leader();
    let element = "x".repeat(2 << 20);
    it.run(&format!("RPUSH l {element} second"));
    for _ in 0..2 {
        assert_eq!(it.send(command("LPOP l", request_id(1))), Ok(format!("${} {element}", element.len())));
        it.replica.reload();
    }
    assert_eq!(it.run("LLEN l"), ":1");
}

#[test]
fn a_user_above_its_share_is_refused_and_nothing_is_forgotten() {
    for retry in [request_id, client] {
        let mut it = leader();
        it.configure(TableSettings { max_bytes: 64 << 10, ..TableSettings::default() });
        it.evaluator.limit_new_sessions(Some(10_000));
        let accepted = (0..200).take_while(|number| it.increment(retry(*number)).is_ok()).count();
        assert!((10..100).contains(&accepted), "{accepted}");
        assert_eq!(it.increment(retry(200)), Err(Reason::RateLimit));
        assert_eq!(it.increment(retry(0)).unwrap(), ":1");

        it.user = 9;
        assert_eq!(it.increment(retry(300)).unwrap(), format!(":{}", accepted + 1));
        it.user = 0;
        it.now_ms += REQUEST_ID_TTL_MS / 10;
        assert_eq!(it.increment(retry(200)).unwrap(), format!(":{}", accepted + 2));
    }
}

#[test]
fn a_reader_stores_no_retry_record() {
    let mut it = leader();
    let records = it.replica.records().len();
    for retry in [request_id(1), Retry { attempt: 1, ..client(1) }] {
        let compares = vec![Compare { key: "k".into(), that: Some(That::Exists(false)) }];
        it.send(with_retry(TxnRequest { compares, ..TxnRequest::default() }, retry.clone())).unwrap();
        let mut read = request("GET k");
        let environment = read.environment.as_mut().unwrap();
        environment.user = "reader".to_owned();
        environment.readable = vec!["k".into()];
        assert_eq!(it.send(with_retry(read, retry)).unwrap(), "$-1");
    }
    assert_eq!(it.replica.records().len(), records);
}

#[test]
fn without_space_only_a_delete_stores_its_request_id() {
    let mut it = leader();
    it.run("SET a 1; SET b 1");
    fill_quota(&mut it);
    for bytes in [100_000, 10_000, 1_000, 100] {
        use_allowance(&mut it, &format!("PUBLISH c {}", "x".repeat(bytes)), bytes);
    }
    let records = it.replica.records().len();
    for line in ["RENAME a c", "DEL absent"] {
        assert_eq!(it.send(command(line, request_id(1))), Err(Reason::StorageQuota));
    }
    assert_eq!(it.replica.records().len(), records);
    for _ in 0..2 {
        assert_eq!(it.send(command("DEL b", request_id(1))).unwrap(), ":1");
    }
}
