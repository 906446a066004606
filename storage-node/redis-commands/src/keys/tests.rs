use bytes::Bytes;

use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, check_in, text_of};
use crate::{Environment, Reply};

#[test]
fn expire_has_conditions() {
    let mut store = MemoryStore { now_ms: 5000, ..MemoryStore::default() };
    let transcript = "
        SADD k a -> 1
        EXPIRE k 10 GT -> 0
        EXPIRE k 10 LT -> 1
        EXPIRE k 20 NX -> 0
        PEXPIREAT k 25000 XX GT -> 1
        TTL k -> 20
        EXPIRETIME k -> 25
        EXPIRE k 9223372036854775 -> -ERR invalid expire time in 'expire' command
        PERSIST k -> 1";
    check(&mut store, transcript);
    assert_eq!(calls_of(&mut store, "PERSIST k"), "get");
    check(&mut store, "EXPIREAT k 0 -> 1 \n TYPE k -> none");
}

#[test]
fn copy_and_rename_take_the_tree_nodes_along() {
    let mut store = MemoryStore::default();
    for (key, length) in [("a", 2000), ("c", 5000)] {
        let elements: Vec<_> = (0..length).map(|number| number.to_string()).collect();
        store.run_line(&format!("RPUSH {key} {}", elements.join(" ")));
    }
    let transcript = "
        PEXPIRE a 70 -> 1
        COPY a b -> 1
        RPOP b -> 1999
        RENAMENX a c -> 0
        RENAME a c -> OK
        RENAME c c -> OK
        LRANGE c 1998 2001 -> [1998 1999]
        PTTL c -> 70
        EXISTS a b c -> 2
        DEL a b -> 1
        SET c string -> OK";
    check(&mut store, transcript);
    assert!(store.tree_nodes.is_empty());
}

#[test]
fn keys_are_searched_and_channels_are_limited_to_the_prefixes_of_the_user() {
    let prefixes = [Bytes::from("own:")];
    let environment =
        Environment { readable: &prefixes, writable: &prefixes, ..MemoryStore::environment(None) };
    let transcript = "
        MSET own:1 a own:2 a next:1 a -> OK
        KEYS o*1 -> [own:1]
        SADD own:3 a -> 1
        SCAN 0 MATCH o*1 COUNT 1 -> [0 [own:1]]
        SCAN 0 TYPE set -> [0 [own:3]]
        SCAN x -> -ERR invalid cursor
        SCAN 0 COUNT 0 -> -ERR syntax error
        SCAN 0 MATCH -> -ERR syntax error
        PUBLISH own:news a -> 0
        PUBLISH other:news a -> -NOPERM";
    check_in(&mut MemoryStore::default(), environment, transcript);
}

#[test]
fn a_scan_continues_in_another_script_after_its_keys_were_removed() {
    let mut store = MemoryStore::default();
    (0..25).for_each(|key| drop(store.run_line(&format!("SET {key} value"))));
    let mut cursor = "0".to_owned();
    for length in [10, 10, 5] {
        let Reply::Array(reply) = store.run_line(&format!("SCAN {cursor}")) else { panic!() };
        let [next, Reply::Array(keys)] = &reply[..] else { panic!("{reply:?}") };
        assert_eq!(keys.len(), length);
        store.run_line(&format!("DEL {}", text_of(&keys[0])));
        cursor = text_of(next);
    }
    assert_eq!(cursor, "0");
}
