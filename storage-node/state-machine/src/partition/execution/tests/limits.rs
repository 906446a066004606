//! Ordinary work passes the limits, and expensive work takes turns. `tests/metering` tries all commands.

use proto::v1::value_settings::Constraint;
use proto::v1::{
    BatchRequest, GetRequest, HistorySettings, ModifyRequest, Reason, ValueSettings, modify_request::Change,
};

use super::*;
use crate::sizes::MAX_WRITTEN_BYTES;

#[test]
#[ignore = "make test-exhaustive"]
fn a_transaction_of_100_000_small_commands_passes() {
    for (command, length) in
        [("ZADD k #", "ZCARD k"), ("RPUSH k", "LLEN k"), ("HSET k #", "HLEN k"), ("SADD k", "SCARD k")]
    {
        let mut it = leader();
        let unordered = (0..100_000_u64).map(|number| format!("{:032}", number * 61_803 % 100_003));
        let lines: Vec<_> = unordered.map(|text| format!("{} {text}", command.replace('#', &text))).collect();
        let response = it.execute(ExecuteRequest { atomic: true, ..request(&lines.join("; ")) });
        assert_eq!(response.aborted, "");
        assert_eq!(it.run(length), ":100000");
    }
}

#[test]
fn failing_patches_cost_replicas_nothing_and_end_their_entry() {
    let mut it = leader();
    let value = format!(r#"{{"v":1,"a":"{}"}}"#, "x".repeat(4 << 20));
    it.replica.run(1, PutRequest { key: "k".into(), value: value.into(), ..PutRequest::default() });
    let change = Some(Change::JsonPatch(r#"[{"op":"test","path":"/v","value":2}]"#.into()));
    let patch = ModifyRequest { key: "k".into(), change, ..ModifyRequest::default() };
    let batch = BatchRequest { operations: vec![patch.into(); 1_000], ..BatchRequest::default() };
    let mut entry = it.evaluate_operations([batch.into()]);
    assert_eq!(entry.size, EffectSize::default());
    let results = BatchRequest::response(entry.responses.remove(0).unwrap()).unwrap().results;
    let reasons: Vec<_> =
        results.into_iter().map(|result| ModifyRequest::response(result).unwrap_err().reason()).collect();
    assert_eq!(reasons[..3], [Reason::PatchTestFailed; 3]);
    assert_eq!(reasons[5..], [Reason::WriteDeferred; 995]);
}

#[test]
fn a_batch_continues_in_higher_tiers_and_repeats_nothing() {
    let mut it = leader();
    let append = |key: &'static str, bytes| {
        let change = Some(Change::Append(vec![b'x'; bytes].into()));
        ModifyRequest { key: key.into(), change, ..ModifyRequest::default() }.into()
    };
    let operations =
        vec![append("n", 1), append("a", 1 << 20), append("n", 1), append("b", 5 << 20), append("n", 1)];
    let batch = BatchRequest { operations, ..BatchRequest::default() };
    let entry = it.evaluate_operations([request("APPEND n x").into(), batch.into()]);
    assert!(entry.cost.memory_bytes > MAX_SMALL_MEMORY_BYTES);
    it.apply(&entry);
    assert_eq!(["STRLEN n", "STRLEN a", "STRLEN b"].map(|line| it.run(line)), [":4", ":1048576", ":5242880"]);
}

#[test]
fn each_pass_of_a_schema_counts_as_work() {
    let mut it = leader();
    let schema = format!(r#"{{"allOf":[{}]}}"#, vec![r#"{"minLength":1}"#; 1_000].join(",")).into();
    let values = Some(ValueSettings { constraint: Constraint::JsonOnly.into(), schema });
    it.configure(TableSettings { values, ..TableSettings::default() });
    let mut put = |bytes| {
        let value = format!(r#""{}""#, "x".repeat(bytes)).into();
        let put = PutRequest { key: "k".into(), value, ..PutRequest::default() };
        PutRequest::response(it.evaluate_operations([put.into()]).responses.remove(0).unwrap())
    };
    assert!(put(1_000).is_ok());
    assert_eq!(put(1 << 20).unwrap_err().reason(), Reason::OverLimit);
}

#[test]
fn a_search_finds_each_readable_key_once() {
    let mut it = leader();
    it.run("MSET a1 x ab x b1 x c1 x");
    let mut search = request("SET a2 x; KEYS *; KEYS ab*; KEYS b*; GET b1; SET c1 y");
    let environment = search.environment.as_mut().unwrap();
    environment.user = "ann".to_owned();
    environment.readable = vec!["c".into(), "ab".into(), "a".into()];
    environment.writable = vec!["a".into()];
    let replies = text(&it.execute(search));
    assert!(replies.starts_with("+OK *4 $2 a1 $2 a2 $2 ab $2 c1 *1 $2 ab *0 -NOPERM"), "{replies}");
    assert_eq!(replies.matches("NOPERM").count(), 2);
}

#[test]
fn published_messages_count_as_written_data() {
    let mut it = leader();
    let publish = format!("PUBLISH news {}", "x".repeat(6 << 20));
    for (count, is_published) in [(2, true), (3, false)] {
        let response =
            it.execute(ExecuteRequest { atomic: true, ..request(&vec![&publish[..]; count].join("; ")) });
        assert_eq!(response.last_message.is_some(), is_published);
    }
}

#[test]
fn searches_in_a_large_set_keep_only_a_part_of_its_tree_nodes() {
    let mut it = leader();
    let members: Vec<_> = (0..300_000).map(|number| number.to_string()).collect();
    it.run(&format!("SADD s {}", members.join(" ")));
    let mut entry = it.evaluate(&[request("SINTERCARD 2 s s")]);
    assert_eq!(text(&response(entry.responses.remove(0).unwrap())), ":300000");
    assert!(entry.cost.memory_bytes < 20 << 20, "{:?}", entry.cost);
}

#[test]
fn a_replaced_write_still_counts_the_value_that_replicas_copy() {
    let mut it = leader();
    let history = Some(HistorySettings { before: true, ..HistorySettings::default() });
    it.configure(TableSettings { history, ..TableSettings::default() });
    it.run("SADD small a; SETRANGE k 99999 x");
    assert_eq!(it.evaluate(&[request("SUNIONSTORE k small; SUNIONSTORE k small")]).size.derived, 100_000);
}

#[test]
fn the_expiry_of_long_keys_fits_into_a_message() {
    let mut it = leader();
    for number in 0..400 {
        let key = format!("{number:060000}").into();
        it.replica.run(1, PutRequest { key, ttl_ms: 1, ..PutRequest::default() });
    }
    assert_eq!(it.replica.expire(2) + it.replica.expire(2), 400);
    assert!(it.replica.log.iter().all(|entry| entry.len() < MAX_WRITTEN_BYTES + (64 << 10)));
}

#[test]
fn a_response_that_does_not_fit_beside_its_effects_is_returned_but_not_stored() {
    let mut it = leader();
    let put = PutRequest { key: "k".into(), value: vec![0; 7 << 20].into(), ..PutRequest::default() };
    let get = GetRequest { key: "k".into(), ..GetRequest::default() };
    let operations = vec![put.into(), get.clone().into(), get.into()];
    let batch = numbered(BatchRequest { operations, atomic: true, ..BatchRequest::default() }, 0);
    assert_eq!(BatchRequest::response(it.replica.run(1, batch.clone())).unwrap().last_failure(), None);
    assert_eq!(
        BatchRequest::response(it.replica.run(1, batch)).unwrap_err().reason(),
        Reason::OutcomeUnknown
    );
}
