use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, words_of};
use crate::{Context, Error};

fn with_four_members() -> MemoryStore {
    let mut store = MemoryStore::default();
    check(&mut store, "ZADD z 3 d 1 a 2 c 2 b -> 4");
    store
}

#[test]
fn ranges_by_member_accept_scores_in_the_same_order() {
    let transcript = "
        ZRANGEBYLEX z [b (d -> [b c]
        ZRANGEBYLEX z (c + -> [d]
        ZLEXCOUNT z - [z -> 4";
    check(&mut with_four_members(), transcript);
}

#[test]
fn zadd_obeys_its_options() {
    let transcript = "
        ZADD z NX 9 a 9 e -> 1
        ZADD z XX CH 5 a 5 f -> 1
        ZADD z GT CH 4 a 4 b -> 1
        ZADD z LT INCR 1 a -> nil
        ZINCRBY z 0.1 a -> 5.1
        ZMSCORE z a b e f -> [5.1 4 9 nil]
        ZRANGE z 0 -1 -> [c d b a e]";
    check(&mut with_four_members(), transcript);
}

#[test]
fn a_rejected_command_changes_nothing() {
    let transcript = "
        ZADD z 7 a x b -> -ERR value is not a valid float
        ZADD z inf d -> 0
        ZINCRBY z -inf d -> -ERR resulting score is not a number
        ZUNIONSTORE z 1 none WEIGHTS x -> -ERR weight value is not a float
        ZRANGE z 0 -1 WITHSCORES -> [a 1 b 2 c 2 d inf]";
    check(&mut with_four_members(), transcript);
}

#[test]
fn scores_sort_as_numbers_and_both_zeros_are_equal() {
    let transcript = "
        ZADD z inf g 1e-300 f -0 e 0 d -1e-300 c -2 b -inf a -> 7
        ZRANGE z 0 -1 -> [a b c d e f g]
        ZRANGEBYSCORE z -0 -0 -> [d e]
        ZRANGEBYSCORE z (-0 (inf -> [f]
        ZRANGEBYSCORE z (-inf (0 -> [b c]
        ZRANGEBYSCORE z (-5e-324 0 -> [d e]
        ZCOUNT z (inf inf -> 0";
    check(&mut MemoryStore::default(), transcript);
}

#[test]
fn ranges_have_bounds_directions_and_limits() {
    let transcript = "
        ZREVRANGE z 1 -2 -> [c b]
        ZRANGE z 3 (1 BYSCORE REV LIMIT 1 5 WITHSCORES -> [c 2 b 2]
        ZRANGEBYSCORE z -inf inf LIMIT -1 2 -> []
        ZCOUNT z 3 1 -> 0
        ZREVRANK z b -> 2
        ZADD lex 7 a 7 ab 7 b 7 c -> 4
        ZRANGEBYLEX lex (a [b -> [ab b]
        ZREVRANGEBYLEX lex (c - -> [b ab a]
        ZRANGESTORE lex z 2 2 BYSCORE -> 2
        ZRANGE lex 0 -1 -> [b c]
        ZREMRANGEBYSCORE z 2 2 -> 2
        ZMSCORE z a b -> [1 nil]";
    check(&mut with_four_members(), transcript);
}

#[test]
fn the_last_pop_removes_the_key_and_then_only_blocking_pops_wait() {
    let mut store = with_four_members();
    let transcript = "
        ZPOPMAX z 2 -> [d 3 c 2]
        BZPOPMIN none z 0 -> [z a 1]
        ZMPOP 2 none z MIN COUNT 9 -> [z [[b 2]]]
        EXISTS z -> 0";
    check(&mut store, transcript);

    let mut context = Context::new(&mut store, MemoryStore::environment(None), 0);
    context.may_block = true;
    for line in ["BZPOPMIN z 0", "BZMPOP 1 1 z MAX", "ZPOPMIN z", "ZMPOP 1 z MAX"] {
        let words = words_of(line);
        let result = context.run(crate::find(&words[0]).unwrap(), &words);
        assert_eq!(result == Err(Error::Blocked(words)), line.starts_with('B'), "{line}");
    }
}

#[test]
fn combinations_accept_sets_and_weights() {
    let transcript = "
        SADD s a b x -> 3
        ZUNION 2 z s WEIGHTS 1 10 WITHSCORES -> [c 2 d 3 x 10 a 11 b 12]
        ZINTER 2 z s AGGREGATE MAX WITHSCORES -> [a 1 b 2]
        ZINTERCARD 2 z s LIMIT 1 -> 1
        ZDIFFSTORE s 2 z s -> 2
        ZRANGE s 0 -1 WITHSCORES -> [c 2 d 3]
        ZINTERSTORE s 2 z none -> 0
        EXISTS s -> 0";
    check(&mut with_four_members(), transcript);
}

#[test]
fn commands_without_an_effect_write_nothing() {
    let mut store = with_four_members();
    for command in ["ZADD z 1 a", "ZADD z XX 1 x", "ZREM z x", "ZPOPMIN z 0", "ZREMRANGEBYSCORE z 8 9"] {
        assert_eq!(calls_of(&mut store, command), "get", "{command}");
    }
    assert_eq!(calls_of(&mut store, "ZRANGESTORE none z 8 9"), "get get");
}

#[test]
fn one_member_among_50_000_costs_little() {
    let mut store = MemoryStore::default();
    let pairs: Vec<_> = (0..50_000).map(|number| format!("{number} m{number}")).collect();
    check(&mut store, &format!("ZADD z {} -> 50000", pairs.join(" ")));
    for line in [
        "ZRANK z m31000 -> 31000",
        "ZCOUNT z 100 (40100 -> 40000",
        "ZRANGEBYSCORE z 100 inf LIMIT 40000 1 -> [m40100]",
        "ZADD z CH -1 m25000 -> 1",
        "ZPOPMIN z -> [m25000 -1]",
        "ZREM z m7 -> 1",
    ] {
        check(&mut store, line);
        assert!(store.work_bytes < 80_000, "{line}: {}", store.work_bytes);
    }
    check(&mut store, "ZREMRANGEBYRANK z 1 -1 -> 49997\nZRANGE z 0 -1 -> [m0]");
    assert!(store.tree_nodes.is_empty());
}
