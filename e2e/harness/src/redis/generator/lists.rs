//! The commands on lists.

use super::ReplyComparison::{AnyNull, Bytes};
use super::templates::DataType;

pub(super) const LISTS: DataType = DataType {
    name: "list",
    commands: &[
        (14, "LPUSH|RPUSH key member+", Bytes),
        (1, "LPUSH|RPUSH key member*", Bytes),
        (3, "LPUSHX|RPUSHX key member+", Bytes),
        (8, "LPOP|RPOP key count?", Bytes),
        (3, "LMPOP keys LEFT|RIGHT|LEFT|RIGHT|UP COUNT,count?", Bytes),
        (4, "LMOVE key key LEFT|RIGHT LEFT|RIGHT|LEFT|RIGHT|UP", Bytes),
        (3, "RPOPLPUSH key key", Bytes),
        (3, "LLEN key", Bytes),
        (4, "LINDEX key index", Bytes),
        (5, "LRANGE key index index", Bytes),
        (2, "LRANGE key 0 -1", Bytes),
        (4, "LSET key index member", Bytes),
        (4, "LINSERT key BEFORE|AFTER|BEFORE|AFTER|UP member member", Bytes),
        (4, "LREM key index member", Bytes),
        (2, "LTRIM key count index", Bytes),
        (6, "LPOS key member RANK,rank? COUNT,count? MAXLEN,count?", Bytes),
        (6, "BLPOP|BRPOP key+ timeout", Bytes),
        (4, "BLMPOP timeout keys LEFT|RIGHT COUNT,count?", Bytes),
        (4, "BLMOVE key key LEFT|RIGHT LEFT|RIGHT timeout", AnyNull),
        (3, "BRPOPLPUSH key key timeout", AnyNull),
        (1, "RENAME key key", Bytes),
        (1, "COPY key key REPLACE?", Bytes),
        (2, "DEL key", Bytes),
    ],
    // Redis 7.0 overflows if a rank is the lowest 64-bit integer.
    placeholder: |generator, name| (name == "rank").then(|| generator.integer_in(-3..4)),
};
