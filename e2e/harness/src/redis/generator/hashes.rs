//! The commands on hashes.

use super::ReplyComparison::{Bytes, Shape, Unordered, UnorderedPairs};
use super::templates::DataType;

pub(super) const HASHES: DataType = DataType {
    name: "hash",
    commands: &[
        (12, "HSET key member,value+", Bytes),
        (1, "HSET key member,member*", Bytes),
        (3, "HMSET key member,value+", Bytes),
        (3, "HSETNX key member value", Bytes),
        (6, "HGET key member", Bytes),
        (3, "HMGET key member+", Bytes),
        (8, "HDEL key member+", Bytes),
        (1, "HDEL key member*", Bytes),
        (4, "HEXISTS|HSTRLEN key member", Bytes),
        (3, "HLEN key", Bytes),
        (3, "HGETALL key", UnorderedPairs),
        (3, "HKEYS|HVALS key", Unordered),
        (6, "HINCRBY key member number", Bytes),
        (6, "HINCRBYFLOAT key member float", Bytes),
        (3, "HRANDFIELD key -300|-2|0|1|3|300|x? WITHVALUES?", Shape),
        // The pages of Redis depend on its hash table, so one page must hold all fields.
        (3, "HSCAN key 0|0|0|x MATCH,pattern? COUNT 100000|100000|100000|0|x", UnorderedPairs),
        (1, "RENAME key key", Bytes),
        (1, "COPY key key REPLACE?", Bytes),
        (2, "DEL key", Bytes),
    ],
    placeholder: |_, _| None,
};
