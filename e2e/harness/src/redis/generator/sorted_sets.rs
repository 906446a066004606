//! The commands on sorted sets.
//!
//! Scores are multiples of a quarter, and weights are positive. Redis 7.0 prints other numbers with
//! 17 digits, and keeps -0 only in large sorted sets.

use rand::RngExt as _;

use super::Generator;
use super::ReplyComparison::{Bytes, Shape, UnorderedPairs};
use super::templates::DataType;
use super::words::pick;

pub(super) const SORTED_SETS: DataType = DataType {
    name: "zset",
    commands: &[
        (12, "ZADD key score,member+", Bytes),
        (8, "ZADD key NX|XX? GT|LT? CH? score,member+", Bytes),
        (4, "ZADD key NX|XX|GT|LT? INCR score member", Bytes),
        (2, "ZADD key valid-score,member*", Bytes),
        (4, "ZINCRBY key score member", Bytes),
        (4, "ZREM key member+", Bytes),
        (1, "ZREM key member*", Bytes),
        (2, "ZCARD key", Bytes),
        (2, "ZSCORE key member", Bytes),
        (2, "ZMSCORE key member+", Bytes),
        (4, "ZRANK|ZREVRANK key member", Bytes),
        (3, "ZCOUNT key bound bound", Bytes),
        (4, "ZRANGE key index index REV? WITHSCORES?", Bytes),
        (2, "ZREVRANGE key index index WITHSCORES?", Bytes),
        (4, "ZRANGE key bound bound BYSCORE REV? LIMIT,index,index? WITHSCORES?", Bytes),
        (4, "ZRANGEBYSCORE|ZREVRANGEBYSCORE key bound bound WITHSCORES? LIMIT,count,index?", Bytes),
        (2, "ZRANGESTORE key key index index REV? LIMIT,0,1|WITHSCORES|REV?", Bytes),
        (2, "ZRANGESTORE key key bound bound BYSCORE REV? LIMIT,count,index?", Bytes),
        (2, "ZREMRANGEBYRANK key index index", Bytes),
        (2, "ZREMRANGEBYSCORE key bound bound", Bytes),
        (5, "ZPOPMIN|ZPOPMAX key count?", Bytes),
        (3, "ZMPOP keys MIN|MAX|MIN|MAX|UP COUNT,count?", Bytes),
        (4, "BZPOPMIN|BZPOPMAX key+ timeout", Bytes),
        (3, "BZMPOP timeout keys MIN|MAX COUNT,count?", Bytes),
        (3, "ZRANDMEMBER key -300|-2|0|1|3|300|x? WITHSCORES?", Shape),
        (2, "ZSCAN key 0|0|0|x MATCH,pattern? COUNT 100000|100000|100000|0|x", UnorderedPairs),
        (4, "ZUNION|ZINTER|ZDIFF keys AGGREGATE,aggregate? WITHSCORES?", Bytes),
        (3, "ZUNION|ZINTER 2 key input WEIGHTS weight weight AGGREGATE,aggregate? WITHSCORES", Bytes),
        (3, "ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE key keys", Bytes),
        (2, "ZUNIONSTORE|ZINTERSTORE key 2 input key WEIGHTS,weight,weight? AGGREGATE,aggregate?", Bytes),
        (2, "ZINTERCARD keys LIMIT,count?", Bytes),
        (4, "ZADD lex-key 0,member+", Bytes),
        (1, "ZADD lex-key 0,member*", Bytes),
        (2, "ZLEXCOUNT lex-key lex-bound lex-bound", Bytes),
        (3, "ZRANGEBYLEX|ZREVRANGEBYLEX lex-key lex-bound lex-bound LIMIT,count,index?", Bytes),
        (2, "ZRANGE lex-key lex-bound lex-bound BYLEX REV? LIMIT,count,index|WITHSCORES?", Bytes),
        (1, "ZRANGESTORE key lex-key lex-bound lex-bound BYLEX REV?", Bytes),
        (1, "ZREMRANGEBYLEX lex-key lex-bound lex-bound", Bytes),
        (1, "RENAME key key", Bytes),
        (1, "COPY key key REPLACE?", Bytes),
        (2, "DEL key", Bytes),
    ],
    placeholder,
};

fn placeholder(generator: &mut Generator, name: &str) -> Option<Vec<u8>> {
    let is_odd = generator.random.random_bool(0.04);
    let tag = generator.spread.tag().as_bytes();
    let random = &mut generator.random;
    Some(match name {
        "score" | "bound" if is_odd => pick(random, &["inf", "-inf", "+inf", "nan", "", "x", "1e3", "1 "]),
        "score" | "valid-score" => (f64::from(random.random_range(-40..40)) / 4.0).to_string().into_bytes(),
        "bound" if random.random_bool(0.3) => pick(random, &["-inf", "+inf", "(-inf", "(inf"]),
        "bound" => [pick(random, &["", "("]), placeholder(generator, "valid-score")?].concat(),
        "weight" => pick(random, &["1", "1", "2", "3", "inf", "x"]),
        "aggregate" => pick(random, &["SUM", "MIN", "max", "MEAN"]),
        "input" => [tag.to_vec(), pick(random, &["zset-0", "zset-1", "set-0", "set-1"])].concat(),
        // Ranges of members are only defined if all scores are equal, so no other command gets these keys.
        "lex-key" => [tag.to_vec(), pick(random, &["lex-0", "lex-1"])].concat(),
        "lex-bound" if is_odd => pick(random, &["", "member", "+1", "[", "("]),
        "lex-bound" if random.random_bool(0.3) => pick(random, &["-", "+"]),
        "lex-bound" => [pick(random, &["[", "("]), generator.member()].concat(),
        _ => return None,
    })
}
