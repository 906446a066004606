//! The commands on sets.

use super::ReplyComparison::{Bytes, Shape, Unordered};
use super::templates::DataType;

pub(super) const SETS: DataType = DataType {
    name: "set",
    commands: &[
        (14, "SADD key member+", Bytes),
        (2, "SADD key member*", Bytes),
        (6, "SREM key member+", Bytes),
        (1, "SREM key member*", Bytes),
        (3, "SCARD key", Bytes),
        (3, "SISMEMBER key member", Bytes),
        (3, "SMISMEMBER key member+", Bytes),
        (3, "SMEMBERS key", Unordered),
        (5, "SMOVE key key member", Bytes),
        (6, "SINTER|SUNION|SDIFF key+", Unordered),
        (5, "SINTERSTORE|SUNIONSTORE|SDIFFSTORE key key+", Bytes),
        (3, "SINTERCARD keys LIMIT,count?", Bytes),
        // With other counts, the servers would keep different members.
        (1, "SPOP key 0|100000|-1|x", Unordered),
        (3, "SRANDMEMBER key -300|-2|0|1|3|300|x?", Shape),
        (3, "SSCAN key 0|0|0|x MATCH,pattern? COUNT 100000|100000|100000|0|x", Unordered),
        (1, "RENAME key key", Bytes),
        (1, "COPY key key REPLACE?", Bytes),
        (2, "DEL key", Bytes),
    ],
    placeholder: |_, _| None,
};
