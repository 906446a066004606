use bytes::Bytes;

use crate::Environment;
use crate::memory::MemoryStore;
use crate::transcript::{check, check_in};

const ORDERS: &str = "
    RPUSH l 10 9 -1.5 -> 3
    SORT l -> [-1.5 9 10]
    SORT l ALPHA -> [-1.5 10 9]
    SORT_RO l DESC LIMIT 1 5 -> [9 -1.5]
    SORT l LIMIT -1 -1 -> [-1.5 9 10]
    SORT l BY nosort DESC -> [-1.5 9 10]
    SADD s b a -> 2
    SORT s -> -ERR One or more scores can't be converted into double
    SORT s ALPHA DESC -> [b a]
    ZADD z 1 b 2 a -> 2
    SORT z BY nosort -> [b a]
    SORT z ALPHA -> [a b]
    SORT absent -> []
    SET text 1 -> OK
    SORT text -> -WRONGTYPE
    SORT l LIMIT 1 -> -ERR syntax error
    SORT_RO l STORE t -> -ERR syntax error";

const PATTERNS: &str = "
    RPUSH l a b c -> 3
    MSET w:a 2 w:b 1 t old -> OK
    HSET h:a f x -> 1
    SORT l BY w:* -> [c b a]
    SORT l BY w:* DESC GET # GET w:* GET h:*->f -> [a 2 x b 1 nil c nil nil]
    SORT l BY h:*->f ALPHA GET # GET h:* GET w:*->f LIMIT 2 1 -> [a nil nil]
    SORT l BY w:* GET w:* STORE t -> 3
    LRANGE t 0 -1 -> [ 1 2]
    SORT absent STORE t -> 0
    EXISTS t -> 0";

#[test]
fn elements_are_sorted_as_numbers_or_bytes() {
    check(&mut MemoryStore::default(), ORDERS);
}

#[test]
fn patterns_name_strings_and_fields() {
    check(&mut MemoryStore::default(), PATTERNS);
}

#[test]
fn rights_apply_to_the_keys_in_options() {
    let readable = [Bytes::from("r")];
    let writable = [Bytes::from("w")];
    let environment =
        Environment { readable: &readable, writable: &writable, ..MemoryStore::environment(None) };
    let transcript = "
        RPUSH l 1 -> 1
        SORT l BY w* -> -NOPERM
        SORT l GET w*->f -> -NOPERM
        SORT l STORE r -> -NOPERM
        SORT l BY r* GET r* STORE w -> 1";
    check_in(&mut MemoryStore::default(), environment, transcript);
}
