use bytes::Bytes;

use crate::Reply;
use crate::memory::MemoryStore;
use crate::transcript::{check, words_of};

fn store() -> MemoryStore {
    let mut store = MemoryStore::default();
    store.now_ms += 1_000;
    store
}

#[test]
fn a_first_part_replaces_the_key_or_changes_nothing() {
    let transcript = "
        SET k old PX 5 -> OK
        IMPORTPART k hash 7 0 NX ELEMENTS 2 f v -> 0
        IMPORTPART k hash 7 0 ELEMENTS 2 f v 1 g -> -ERR an element does not have the form
        IMPORTPART k zset 7 0 ELEMENTS 2 a 1 2 b nan -> -ERR value is not a valid float
        IMPORTPART k set 7 0 ELEMENTS 2 a -> -ERR syntax error
        EXPORTPART k x -> -WRONGTYPE
        GET k -> old
        IMPORTPART k hash 7 0 ELEMENTS 2 f v -> 1
        HGETALL k -> [f v]
        PTTL k -> -1
        IMPORTPART k zset 7 0 PX 50 ELEMENTS 2 a inf 2 b 1.5 -> 1
        ZRANGE k 0 -1 -> [b a]
        PTTL k -> 50";
    check(&mut store(), transcript);
}

#[test]
fn parts_are_added_once_and_an_interrupted_import_is_replaced() {
    let transcript = "
        IMPORTPART k list 7 0 MORE PX 50 ELEMENTS 1 a -> 1
        IMPORTPART k list 7 1 MORE ELEMENTS 1 b -> 1
        IMPORTPART k list 7 1 MORE ELEMENTS 1 b -> -CONFLICT
        IMPORTPART k list 7 3 ELEMENTS 1 d -> -CONFLICT
        EXPORTPART k x -> -ERR the collection is incomplete
        IMPORTPART k list 90 0 NX MORE ELEMENTS 1 a -> 1
        IMPORTPART k list 7 1 MORE ELEMENTS 1 b -> -CONFLICT
        IMPORTPART k list 90 1 PX 50 ELEMENTS 1 b 1 c -> 1
        IMPORTPART k list 90 0 NX ELEMENTS 1 x -> 0
        LRANGE k 0 -1 -> [a b c]
        PTTL k -> 50";
    check(&mut store(), transcript);
}

#[test]
fn a_stream_keeps_its_ids_groups_and_pending_entries() {
    let mut store = store();
    for line in [
        "XADD s 1-0 f a",
        "XADD s 2-0 f b",
        "XADD s 3-0 f c",
        "XGROUP CREATE s g 0",
        "XGROUP CREATE s idle $",
        "XGROUP CREATECONSUMER s idle bob",
        "XREADGROUP GROUP g ann COUNT 2 STREAMS s >",
        "XDEL s 1-0 3-0",
    ] {
        run(&mut store, &words_of(line));
    }
    store.now_ms += 500;
    assert_eq!(copy(&mut store, "s", "t"), 1);
    let [original, copied] =
        ["s", "t"].map(|key| run(&mut store, &words_of(&format!("XINFO STREAM {key} FULL"))));
    assert_eq!(original, copied);
    check(&mut store, "XPENDING t g - + 9 ann -> [[1-0 ann 500 1] [2-0 ann 500 1]]");
    check(&mut store, "IMPORTPART t stream 7 0 ELEMENTS 4 entry 2-0 f v 4 entry 1-0 f v -> -ERR the entries");
}

#[test]
fn a_small_hash_keeps_its_order() {
    let mut store = store();
    check(&mut store, "HSET a z 1 y 2 x 3 w 4 v 5 -> 5");
    copy(&mut store, "a", "b");
    check(&mut store, "HKEYS b -> [z y x w v]");
}

#[test]
fn large_collections_are_copied_in_parts() {
    for (add, read) in [
        ("RPUSH a {}", "LRANGE {} 0 -1"),
        ("SADD a {}", "SMEMBERS {}"),
        ("HSET a {} v", "HGETALL {}"),
        ("ZADD a 0.1 {}", "ZRANGE {} 0 -1 WITHSCORES"),
        ("XADD a * f {}", "XINFO STREAM {} FULL COUNT 0"),
    ] {
        let mut store = store();
        for number in 0..130 {
            let element = format!("{number}{}", "x".repeat(40_000));
            run(&mut store, &words_of(&add.replace("{}", &element)));
        }
        assert_eq!(copy(&mut store, "a", "b"), 2, "{add}");
        let [original, copied] = ["a", "b"].map(|key| run(&mut store, &words_of(&read.replace("{}", key))));
        let is_same = original == copied;
        assert!(is_same, "{add}");
    }
}

fn run(store: &mut MemoryStore, words: &[Bytes]) -> Reply {
    store.run(MemoryStore::environment(None), words).unwrap()
}

/// Exports a key and imports it as another one. Returns the number of parts.
fn copy(store: &mut MemoryStore, from: &'static str, to: &'static str) -> u64 {
    let array = |reply| if let Reply::Array(all) = reply { all } else { panic!("{reply:?}") };
    let bulk = |reply| if let Reply::Bulk(bytes) = reply { bytes } else { panic!("{reply:?}") };
    let mut cursor = Bytes::new();
    let mut part = 0;
    loop {
        let reply = array(run(store, &["EXPORTPART".into(), from.into(), cursor]));
        let [kind, _, next, elements, _] = <[Reply; 5]>::try_from(reply).unwrap();
        cursor = bulk(next);
        let mut words: Vec<Bytes> =
            vec!["IMPORTPART".into(), to.into(), bulk(kind), "7".into(), part.to_string().into()];
        words.extend(words_of(if cursor.is_empty() { "ELEMENTS" } else { "MORE ELEMENTS" }));
        for element in array(elements).into_iter().map(array) {
            words.push(element.len().to_string().into());
            words.extend(element.into_iter().map(bulk));
        }
        run(store, &words);
        part += 1;
        if cursor.is_empty() {
            return part;
        }
    }
}
