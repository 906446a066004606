//! Cursors and resume tokens of watches, as clients return them. Invalid ones must not make a node
//! panic, even with a valid checksum. Valid ones must be decoded correctly.

use bytes::Bytes;
use internal::IndexPosition;
use placement::{Bucket, BucketCount, BucketRange, ClusterId, TableId};
use proto::v1::{QueryRequest, ScanRequest};
use router::cursor::{self, CursorPosition};
use state_machine::watch::resume_token::{self, RangePosition};

type Input<'a> = (u32, bool, &'a [u8], &'a [u8], &'a [u8], [u64; 4]);

pub fn run(input: Input<'_>) {
    let (table, reverse, start, key, input_cursor, revisions) = input;
    let cluster = ClusterId::default();
    let table = TableId(table);
    let other = TableId(table.0.wrapping_add(1));
    let key = Bytes::copy_from_slice(key);
    let input_cursor = Bytes::copy_from_slice(input_cursor);
    // With a valid checksum, which a fuzzer would hardly guess.
    let with_checksum =
        Bytes::from([&crc32c::crc32c(&input_cursor).to_be_bytes(), &input_cursor[..]].concat());

    let position = |value| {
        let after = IndexPosition { value, key: key.clone() };
        CursorPosition { after, snapshot_id: Bytes::new() }
    };
    let start = Bytes::copy_from_slice(start);

    let scan = |cursor| ScanRequest { start: start.clone(), reverse, cursor, ..ScanRequest::default() };
    let read = |cursor| cursor::decode_scan(cluster, table, &scan(cursor));
    let _ = (read(input_cursor.clone()), read(with_checksum.clone()));
    let next_cursor = cursor::encode_scan(cluster, table, &scan(Bytes::new()), position(Bytes::new()));
    let decoded = read(next_cursor.clone()).expect("the cursor belongs to this scan");
    assert_eq!(decoded, Some(position(Bytes::new())));
    assert!(cursor::decode_scan(cluster, other, &scan(next_cursor)).is_err());

    let query = |cursor| QueryRequest { reverse, cursor, ..QueryRequest::default() };
    let read = |cursor| cursor::decode_query(cluster, table, 1, &query(cursor));
    let _ = (read(input_cursor.clone()), read(with_checksum.clone()));
    let next_cursor = cursor::encode_query(cluster, table, 1, &query(Bytes::new()), position(start.clone()));
    let decoded = read(next_cursor.clone()).expect("the cursor belongs to this query");
    assert_eq!(decoded, Some(position(start.clone())));
    assert!(cursor::decode_query(cluster, other, 1, &query(next_cursor)).is_err());

    let four = BucketCount::new(4).expect("a power of two");
    let read = |token: &[u8]| resume_token::decode(token, cluster, table, four);
    let _ = (read(&input_cursor), read(&with_checksum));
    let positions = resume_token::positions_of(BucketRange { first: Bucket(0), last: Bucket(3) }, &revisions);
    assert!(
        positions.len() <= 4
            && positions.iter().all(|RangePosition { buckets, .. }| buckets.first <= buckets.last)
    );
    let encoded = resume_token::encode(cluster, table, positions.into_iter());
    assert_eq!(read(&encoded).expect("the token belongs to this table"), revisions);
    assert!(resume_token::decode(&encoded, cluster, other, four).is_err());
}
