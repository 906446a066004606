use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check};

#[test]
fn bits_are_set_counted_and_found() {
    let mut store = MemoryStore::default();
    let transcript = "
        SETBIT a 9 1 -> 0
        SETBIT a 67108864 1 -> -ERR bit offset
        GETBIT a 9 -> 1
        BITOP NOT b a -> 2
        GET b -> \\xff\\xbf
        BITCOUNT b 6 10 BIT -> 4
        BITPOS b 0 -> 9
        BITOP OR c a b absent -> 2
        BITPOS c 0 -> 16
        BITPOS c 0 0 -1 -> -1
        BITOP AND c absent -> 0
        EXISTS c -> 0";
    check(&mut store, transcript);
    assert_eq!(calls_of(&mut store, "SETBIT a 9 1"), "get");
}

#[test]
fn fields_wrap_saturate_or_fail() {
    let transcript = "
        BITFIELD a SET i8 #1 127 INCRBY i8 8 1 GET u4 8 -> [0 -128 8]
        BITFIELD a OVERFLOW SAT INCRBY i8 8 -1 INCRBY u2 3 9 -> [-128 3]
        BITFIELD b OVERFLOW FAIL SET u2 20 4 -> [nil]
        STRLEN b -> 3
        BITFIELD c SET i64 1 -1 INCRBY i64 1 -9223372036854775808 -> [0 9223372036854775807]
        BITFIELD_RO a SET u1 0 1 -> -ERR BITFIELD_RO only";
    check(&mut MemoryStore::default(), transcript);
}
