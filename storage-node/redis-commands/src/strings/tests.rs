use crate::Environment;
use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, check_in, words_of};

#[test]
fn set_has_conditions_and_expiry_options() {
    let transcript = "
        SET k a XX -> nil
        SET k a NX PX 50 -> OK
        SET k b NX GET -> a
        SET k c KEEPTTL GET -> a
        PTTL k -> 50
        UPDATE k d -> OK
        PTTL k -> -1
        SET k e EX 1 PX 1 -> -ERR syntax error
        SETEX k 0 e -> -ERR invalid expire time in 'setex' command
        RPUSH list a -> 1
        SET list a GET -> -WRONGTYPE
        MSETNX new a list a -> 0
        MGET k list new -> [d nil nil]";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn numbers_and_ranges_are_as_in_redis() {
    let transcript = "
        INCRBY n 9223372036854775807 -> 9223372036854775807
        INCR n -> -ERR increment or decrement would overflow
        INCRBYFLOAT f 10.50 -> 10.5
        INCR f -> -ERR value is not an integer
        SETRANGE s 2 ab -> 4
        APPEND s cd -> 6
        GETRANGE s 1 -2 -> \\x00abc
        GETRANGE s -100 -100 -> \\x00";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn the_table_sets_a_default_ttl_and_a_size_limit() {
    let environment =
        Environment { default_ttl_ms: 70, max_value_bytes: 4, ..MemoryStore::environment(None) };
    let transcript = "
        SET a 1 -> OK
        INCR b -> 1
        PTTL a -> 70
        PTTL b -> 70
        PERSIST a -> 1
        APPEND a 234 -> 4
        PTTL a -> -1
        APPEND a 5 -> -ERR string exceeds
        SETRANGE a 9223372036854775807 x -> -ERR string exceeds
        MSET a 1 b 12345 -> -ERR string exceeds
        GET a -> 1234";
    check_in(&mut MemoryStore { now_ms: 1000, ..MemoryStore::default() }, environment, transcript);
}

#[test]
fn changes_of_a_value_keep_its_content_type() {
    let mut store = MemoryStore::default();
    store.run_line("SET a 1");
    store.items.get_mut(&b"a"[..]).unwrap().content = 2;
    for line in ["INCR a", "APPEND a 1", "SETRANGE a 0 3", "EXPIRE a 9", "RENAME a b"] {
        store.run_line(line);
    }
    assert_eq!(store.items[&b"b"[..]].content, 2);
    store.run_line("SET b 1 KEEPTTL");
    assert_eq!(store.items[&b"b"[..]].content, 0);
}

#[test]
fn commands_use_the_store_no_more_than_needed() {
    let mut store = MemoryStore::default();
    for (command, calls) in [
        ("SET a 1", "set"),
        ("MSET a 1 b 2", "set set"),
        ("GET a", "get"),
        ("GETEX a PERSIST", "get"),
        ("SETNX a 2", "get"),
        ("SET a 1 EX 9", "set"),
        ("MGET a b", "get touch get"),
        ("GETRANGE a 0 0", "get touch"),
    ] {
        assert_eq!(calls_of(&mut store, command), calls, "{command}");
    }
}

#[test]
fn set_needs_the_right_to_read_only_with_get() {
    let rights = |command| crate::find(b"set").unwrap().rights(&words_of(command));
    assert_eq!(rights("SET get get NX"), (false, true));
    assert_eq!(rights("SET k v NX get"), (true, true));
}
