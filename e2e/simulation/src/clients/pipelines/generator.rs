//! Random commands on all data types. None of them fails, and their replies depend only on earlier commands.

use rand::RngExt as _;
use rand::rngs::StdRng;

/// `@` is the prefix of the keys, `#` a number that increases, `%` a small number, and `~` a long value. The
/// commands of a line follow each other.
const TEMPLATES: [&str; 30] = [
    "SET @string #",
    "APPEND @string ,#",
    "GETDEL @string",
    "INCRBY @number #",
    "MSET @string # @number #",
    "MGET @string @number",
    "SETBIT @string % 1",
    "RPUSH @list # ~",
    "LPUSH @list #",
    "RPUSH @list #; BLPOP @list 0",
    "RPUSH @list #; RENAME @list @target",
    "LMOVE @list @target LEFT RIGHT",
    "COPY @target @list REPLACE",
    "LRANGE @list 0 %",
    "HSET @hash field-% # field-# ~",
    "HINCRBY @hash count %",
    "HDEL @hash field-%",
    "HGET @hash field-%",
    "SADD @set % #",
    "SREM @set %",
    "SCARD @set",
    "ZADD @sorted % #",
    "ZINCRBY @sorted # %",
    "ZADD @sorted # #; BZPOPMIN @sorted 0",
    "ZUNIONSTORE @sorted 2 @sorted @set",
    "ZRANGE @sorted 0 %",
    "XADD @stream # field ~",
    "XADD @stream MAXLEN % # field #",
    "XLEN @stream",
    "DEL @target @hash",
];
const READS_OF_ALL: [&str; 8] = [
    "GET @string",
    "GET @number",
    "LRANGE @list 0 -1",
    "LRANGE @target 0 -1",
    "HGETALL @hash",
    "SMEMBERS @set",
    "ZRANGE @sorted 0 -1 WITHSCORES",
    "XRANGE @stream - +",
];
/// A few such values need several tree nodes.
const MAX_VALUE_BYTES: usize = 1_500;

/// One or two commands. The number must be higher than in earlier calls.
pub fn commands(random: &mut StdRng, prefix: &str, number: u64) -> Vec<String> {
    let long = format!("#{}", ".".repeat(random.random_range(0..MAX_VALUE_BYTES)));
    let lines = TEMPLATES[random.random_range(0..TEMPLATES.len())]
        .replace('@', prefix)
        .replace('%', &random.random_range(1..8).to_string())
        .replace('~', &long)
        .replace('#', &number.to_string());
    lines.split("; ").map(str::to_owned).collect()
}

/// The commands that read the contents of all keys.
pub fn reads_of_all(prefix: &str) -> [String; 8] {
    READS_OF_ALL.map(|line| line.replace('@', prefix))
}
