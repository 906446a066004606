use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, words_of};
use crate::{Context, Error};

#[test]
fn elements_are_found_and_changed() {
    let transcript = "
        RPUSH l a b a a c a -> 6
        LPOS l a RANK -2 COUNT 0 MAXLEN 4 -> [3 2]
        LREM l -3 a -> 3
        LINSERT l AFTER b d -> 4
        LSET l -1 e -> OK
        LRANGE l -100 100 -> [a b d e]
        LTRIM l 1 -1 -> OK
        LMPOP 2 absent l RIGHT COUNT 2 -> [l [e d]]
        LTRIM l 1 0 -> OK
        EXISTS l -> 0";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn a_move_keeps_its_element_and_the_ttl() {
    let transcript = "
        RPUSH l a -> 1
        PEXPIRE l 70 -> 1
        RPOPLPUSH l l -> a
        PTTL l -> 70
        SET string x -> OK
        LMOVE l string LEFT LEFT -> -WRONGTYPE
        RPUSH l b -> 2
        LMOVE l l LEFT RIGHT -> a
        BLMOVE l m LEFT RIGHT 0 -> b
        BRPOP absent m l 0 -> [m b]";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn commands_without_an_effect_write_nothing() {
    let mut store = MemoryStore::default();
    store.run_line("RPUSH l a");
    for command in
        ["LPOP l 0", "LTRIM l 0 5", "LREM l 0 b", "LINSERT l BEFORE b c", "LPUSHX m a", "LTRIM m 1 2"]
    {
        assert_eq!(calls_of(&mut store, command), "get", "{command}");
    }
}

#[test]
fn only_blocking_commands_wait_for_an_element() {
    let mut store = MemoryStore::default();
    let mut context = Context::new(&mut store, MemoryStore::environment(None), 0);
    context.may_block = true;
    let blocking = ["BLPOP a b 0", "BRPOPLPUSH a b 1", "BLMOVE a b LEFT LEFT 1", "BLMPOP 1 1 a LEFT"];
    for line in blocking.into_iter().chain(["RPOPLPUSH a b", "LMPOP 1 a LEFT"]) {
        let words = words_of(line);
        let result = context.run(crate::find(&words[0]).unwrap(), &words);
        assert_eq!(result == Err(Error::Blocked(words)), blocking.contains(&line), "{line}");
    }
}

#[test]
fn a_blocked_command_keeps_waiting_when_its_key_gets_another_type() {
    let mut store = MemoryStore::default();
    store.run_line("SET a text");
    let mut context = Context::new(&mut store, MemoryStore::environment(None), 0);
    context.may_block = true;
    for line in
        ["BLPOP a 0", "BLMOVE a b LEFT LEFT 0", "BLMPOP 0 1 a LEFT", "BZPOPMIN a 0", "BZMPOP 0 1 a MIN"]
    {
        let words = words_of(line);
        for (has_blocked, error) in [(false, Error::wrong_type()), (true, Error::Blocked(words.clone()))] {
            context.has_blocked = has_blocked;
            assert_eq!(context.run(crate::find(&words[0]).unwrap(), &words), Err(error), "{line}");
        }
    }
}
