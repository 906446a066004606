use std::collections::BTreeSet;

use crate::Reply;
use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, text_of};

#[test]
fn a_small_hash_keeps_the_order_of_insertion() {
    let transcript = "
        HSET h z 1 a 2 m 3 b 4 -> 4
        HSET h z 5 -> 0
        HDEL h a absent -> 1
        HINCRBYFLOAT h a 0.5 -> 0.5
        HGETALL h -> [z 5 m 3 b 4 a 0.5]
        HSCAN h 0 COUNT 1 MATCH [a-m] NOVALUES -> [0 [m b a]]
        HDEL h z m b a -> 4
        EXISTS h -> 0";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn commands_without_an_effect_write_nothing() {
    let mut store = MemoryStore::default();
    store.run_line("HSET h a text");
    for command in ["HSET h a text", "HSETNX h a 1", "HDEL h b", "HINCRBY h a 1", "HINCRBYFLOAT h a 1"] {
        assert_eq!(calls_of(&mut store, command), "get", "{command}");
    }
}

#[test]
fn a_scan_returns_each_lasting_field_once() {
    let mut store = MemoryStore::default();
    for number in 0..500 {
        store.run_line(&format!("HSET h stays-{number} a goes-{number} a"));
    }
    let mut cursor = "0".to_owned();
    let mut found = BTreeSet::new();
    let mut round = 0;
    while round == 0 || cursor != "0" {
        let reply = store.run_line(&format!("HSCAN h {cursor} MATCH stays-* NOVALUES"));
        let Reply::Array(parts) = reply else { panic!("{reply:?}") };
        let Reply::Array(fields) = &parts[1] else { panic!("{parts:?}") };
        assert!(fields.len() <= 10 && fields.iter().all(|field| found.insert(text_of(field))));
        store.run_line(&format!("HDEL h goes-{round}"));
        store.run_line(&format!("HSET h comes-{round} a"));
        cursor = text_of(&parts[0]);
        round += 1;
    }
    assert_eq!(found.len(), 500);
}
