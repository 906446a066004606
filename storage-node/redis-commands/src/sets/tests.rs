use std::collections::BTreeSet;

use crate::Reply;
use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, text_of};

#[test]
fn sets_are_combined() {
    let transcript = "
        SADD a 10 -1 9 2 -> 4
        SADD b 9 10 11 -> 3
        SMEMBERS a -> [-1 2 9 10]
        SINTER a b -> [9 10]
        SINTERCARD 2 a b LIMIT 1 -> 1
        SDIFF a b absent -> [-1 2]
        SUNIONSTORE a a b -> 5
        SET string x -> OK
        SINTER absent string -> -WRONGTYPE
        SINTERSTORE string a absent -> 0
        EXISTS string -> 0";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn a_move_that_fails_or_stays_in_its_set_writes_nothing() {
    let mut store = MemoryStore::default();
    check(&mut store, "SADD a x -> 1 \n SET string x -> OK \n SMOVE a a x -> 1");
    for command in ["SMOVE a a x", "SMOVE a string x", "SMOVE a b y"] {
        assert_eq!(calls_of(&mut store, command), "get get", "{command}");
    }
    check(&mut store, "SMOVE a b x -> 1 \n EXISTS a -> 0 \n SMEMBERS b -> [x]");
}

#[test]
fn random_members_are_distinct_and_bounded() {
    let mut store = MemoryStore::default();
    store.run_line("SADD s a b c d e f");
    let mut firsts = BTreeSet::new();
    for _ in 0..100 {
        let Reply::Array(members) = store.run_line("SRANDMEMBER s 5") else { panic!() };
        assert_eq!(members.iter().map(text_of).collect::<BTreeSet<_>>().len(), 5);
        firsts.insert(text_of(&members[0]));
    }
    assert_eq!(firsts.len(), 6);
    let Reply::Set(popped) = store.run_line("SPOP s 4") else { panic!() };
    let popped: Vec<_> = popped.iter().map(text_of).collect();
    check(&mut store, &format!("SMISMEMBER s {} -> [0 0 0 0] \n SCARD s -> 2", popped.join(" ")));
    check(&mut store, "SRANDMEMBER s -9223372036854775807 -> -ERR the command needs more than");
}
