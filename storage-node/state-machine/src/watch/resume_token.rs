//! Resume tokens: the position of a watch, as a revision for each range of buckets. A token names
//! no partitions, nodes or epochs, so it survives leader changes, moves, splits and merges.
//!
//! ```text
//! checksum u32 (CRC32C of what follows) │ format u8 (1) │ cluster 16 │ table u32
//!     │ first bucket u16 │ last bucket u16 │ revision u64 │ …
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use placement::{Bucket, BucketCount, BucketRange, ClusterId, TableId};
use proto::failure;
use proto::v1::Failure;

const FORMAT: u8 = 1;
const RANGE_BYTES: usize = 2 + 2 + 8;

/// The position of a watch in a range of buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RangePosition {
    pub buckets: BucketRange,
    /// The watch has received all changes up to this revision.
    pub after: u64,
}

/// Encodes a position as a resume token.
pub fn encode(cluster: ClusterId, table: TableId, positions: impl Iterator<Item = RangePosition>) -> Bytes {
    let mut body = BytesMut::new();
    body.put_u32(0);
    body.put_u8(FORMAT);
    body.put_slice(&cluster.to_bytes());
    body.put_u32(table.0);
    for run in positions {
        body.put_u16(run.buckets.first.0);
        body.put_u16(run.buckets.last.0);
        body.put_u64(run.after);
    }
    let checksum = crc32c::crc32c(body.get(4..).unwrap_or_default());
    if let Some(target) = body.get_mut(..4) {
        target.copy_from_slice(&checksum.to_be_bytes());
    }
    body.freeze()
}

/// Decodes a resume token of a table into a revision for each bucket.
pub fn decode(
    token: &[u8],
    cluster: ClusterId,
    table: TableId,
    buckets: BucketCount,
) -> Result<Vec<u64>, Failure> {
    let bad = |why: &str| failure::bad_token(why);
    let mut bytes = token;
    let checksum = bytes.try_get_u32().map_err(|_| bad("it is truncated"))?;
    if crc32c::crc32c(bytes) != checksum {
        return Err(bad("it is damaged: its checksum does not match"));
    }
    match bytes.try_get_u8() {
        Ok(FORMAT) => {}
        Ok(other) => return Err(bad(&format!("its format is {other}; this node supports format {FORMAT}"))),
        Err(_) => return Err(bad("it is truncated")),
    }
    let Some((of, rest)) = bytes.split_first_chunk::<16>() else { return Err(bad("it is truncated")) };
    bytes = rest;
    if *of != cluster.to_bytes() {
        return Err(bad("it belongs to another cluster"));
    }
    if bytes.try_get_u32().map_err(|_| bad("it is truncated"))? != table.0 {
        return Err(bad("it belongs to another table, or to a dropped one"));
    }
    let mut after = vec![None; usize::from(buckets.get())];
    // Each range of a forged token could cover all buckets.
    if bytes.len() / RANGE_BYTES > 2 * after.len() {
        return Err(bad("it has too many ranges of buckets"));
    }
    while bytes.len() >= RANGE_BYTES {
        let run = BucketRange { first: Bucket(bytes.get_u16()), last: Bucket(bytes.get_u16()) };
        let revision = bytes.get_u64();
        let places = after.get_mut(usize::from(run.first.0)..=usize::from(run.last.0));
        places.ok_or_else(|| bad("it contains buckets that the table does not have"))?.fill(Some(revision));
    }
    let all: Option<Vec<u64>> = after.into_iter().collect();
    all.filter(|_| bytes.is_empty()).ok_or_else(|| bad("it does not cover all buckets of the table"))
}

/// Splits a range of buckets into ranges with the same revision.
pub fn positions_of(buckets: BucketRange, after: &[u64]) -> Vec<RangePosition> {
    let mut runs: Vec<RangePosition> = Vec::new();
    for bucket in buckets.iter() {
        let revision = after.get(usize::from(bucket.0)).copied().unwrap_or(0);
        match runs.last_mut() {
            Some(run) if run.after == revision => run.buckets.last = bucket,
            _ => runs.push(RangePosition {
                buckets: BucketRange { first: bucket, last: bucket },
                after: revision,
            }),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(3);

    fn cluster() -> ClusterId {
        ClusterId(uuid::Uuid::from_u128(7))
    }

    fn range(first: u16, last: u16) -> BucketRange {
        BucketRange { first: Bucket(first), last: Bucket(last) }
    }

    fn token() -> Bytes {
        let runs = [
            RangePosition { buckets: range(0, 1), after: 9 },
            RangePosition { buckets: range(2, 3), after: 4 },
        ];
        encode(cluster(), TABLE, runs.into_iter())
    }

    fn four() -> BucketCount {
        BucketCount::new(4).unwrap()
    }

    #[test]
    fn a_token_has_a_revision_for_each_bucket_whatever_the_partitions() {
        let after = decode(&token(), cluster(), TABLE, four()).unwrap();
        assert_eq!(after, [9, 9, 4, 4]);
        let runs = positions_of(range(1, 3), &after);
        assert_eq!(
            runs,
            [
                RangePosition { buckets: range(1, 1), after: 9 },
                RangePosition { buckets: range(2, 3), after: 4 }
            ]
        );
    }

    #[test]
    fn only_a_token_of_the_same_table_is_accepted() {
        let message = |result: Result<Vec<u64>, Failure>| result.unwrap_err().message;
        assert!(message(decode(&token(), ClusterId::default(), TABLE, four())).contains("another cluster"));
        assert!(message(decode(&token(), cluster(), TableId(4), four())).contains("another table"));
        assert!(
            message(decode(&token(), cluster(), TABLE, BucketCount::new(2).unwrap()))
                .contains("does not have")
        );
        assert!(
            message(decode(&token(), cluster(), TABLE, BucketCount::new(8).unwrap())).contains("all buckets")
        );
        let repeated = std::iter::repeat_n(RangePosition { buckets: range(0, 3), after: 9 }, 9);
        let forged = encode(cluster(), TABLE, repeated);
        assert!(message(decode(&forged, cluster(), TABLE, four())).contains("too many"));
        assert!(message(decode(b"x", cluster(), TABLE, four())).contains("truncated"));
        for at in 0..token().len() {
            let mut damaged = token().to_vec();
            damaged[at] ^= 1;
            assert!(message(decode(&damaged, cluster(), TABLE, four())).contains("damaged"));
        }
        for length in 0..token().len() {
            decode(&token()[..length], cluster(), TABLE, four()).unwrap_err();
        }
    }
}
