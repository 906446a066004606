//! The cursors of scans and index queries: cluster, table, conditions and the last item. They name
//! no partitions or epochs, so they survive leader changes, moves and splits.
//!
//! ```text
//! checksum u32 (CRC32C of what follows) │ a `Cursor` or `QueryCursor` message
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use internal::{Cursor, IndexPosition, QueryCursor};
use placement::{ClusterId, TableId};
use prost::Message;
use proto::failure::bad_cursor;
use proto::v1::{Failure, QueryRequest, ScanRequest};
use runtime::config::MAX_KEY_SIZE;

const FORMAT: u32 = 1;
/// The longest key with an indexed value and the id of a snapshot. A client can forge a cursor, and a read copies its
/// position for each bucket.
const MAX_POSITION_BYTES: usize = MAX_KEY_SIZE.0 as usize + 1024;

/// The position at which a scan or a query continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CursorPosition {
    /// The last item that was returned. The value is empty in a scan.
    pub after: IndexPosition,
    /// The id of the read snapshot. Empty: each page reads its own.
    pub snapshot_id: Bytes,
}

/// Encodes the cursor of a scan.
pub fn encode_scan(
    cluster: ClusterId,
    table: TableId,
    request: &ScanRequest,
    position: CursorPosition,
) -> Bytes {
    encode(&Cursor {
        format: FORMAT,
        cluster: cluster.to_bytes().to_vec().into(),
        table: table.0,
        start: request.start.clone(),
        end: request.end.clone(),
        prefix: request.prefix.clone(),
        reverse: request.reverse,
        last_key: position.after.key,
        snapshot_id: position.snapshot_id,
    })
}

/// Encodes the cursor of a query.
pub fn encode_query(
    cluster: ClusterId,
    table: TableId,
    index: u32,
    request: &QueryRequest,
    position: CursorPosition,
) -> Bytes {
    encode(&QueryCursor {
        format: FORMAT,
        cluster: cluster.to_bytes().to_vec().into(),
        table: table.0,
        index,
        query: fingerprint(request),
        value: position.after.value,
        key: position.after.key,
        snapshot_id: position.snapshot_id,
    })
}

/// Decodes the cursor of a request. It must belong to this cluster, table and scan.
pub fn decode_scan(
    cluster: ClusterId,
    table: TableId,
    request: &ScanRequest,
) -> Result<Option<CursorPosition>, Failure> {
    if request.cursor.is_empty() {
        return Ok(None);
    }
    let origin = |cursor: &Cursor| (cursor.format, cursor.cluster.clone());
    let cursor = decode(&request.cursor, cluster, "it cannot be decoded", origin)?;
    if cursor.table != table.0 {
        return Err(bad_cursor("it belongs to another table"));
    }
    if (&cursor.start, &cursor.end, &cursor.prefix, cursor.reverse)
        != (&request.start, &request.end, &request.prefix, request.reverse)
    {
        return Err(bad_cursor("it was issued for a scan with other bounds or another direction"));
    }
    position((Bytes::new(), cursor.last_key), cursor.snapshot_id, request.snapshot_ms)
}

/// Decodes the cursor of a request. It must belong to this cluster, table, index and query.
pub fn decode_query(
    cluster: ClusterId,
    table: TableId,
    index: u32,
    request: &QueryRequest,
) -> Result<Option<CursorPosition>, Failure> {
    if request.cursor.is_empty() {
        return Ok(None);
    }
    let origin = |cursor: &QueryCursor| (cursor.format, cursor.cluster.clone());
    let cursor = decode(&request.cursor, cluster, "it is not the cursor of a query", origin)?;
    if (cursor.table, cursor.index) != (table.0, index) {
        return Err(bad_cursor("it belongs to another table or index, or to a dropped one"));
    }
    if cursor.query != fingerprint(request) {
        return Err(bad_cursor("it was issued for another query"));
    }
    position((cursor.value, cursor.key), cursor.snapshot_id, request.snapshot_ms)
}

fn encode(cursor: &impl Message) -> Bytes {
    let body = cursor.encode_to_vec();
    let mut out = BytesMut::with_capacity(4 + body.len());
    out.put_u32(crc32c::crc32c(&body));
    out.put_slice(&body);
    out.freeze()
}

/// Decodes a cursor and checks its origin: its format and its cluster.
fn decode<M: Message + Default>(
    cursor: &Bytes,
    cluster: ClusterId,
    undecodable: &str,
    origin: fn(&M) -> (u32, Bytes),
) -> Result<M, Failure> {
    let mut bytes = cursor.clone();
    let checksum = bytes.try_get_u32().map_err(|_| bad_cursor("it is truncated"))?;
    if crc32c::crc32c(&bytes) != checksum {
        return Err(bad_cursor("it is damaged: its checksum does not match"));
    }
    let cursor = M::decode(bytes).map_err(|_| bad_cursor(undecodable))?;
    match origin(&cursor) {
        (FORMAT, owner) if owner[..] == cluster.to_bytes() => Ok(cursor),
        (FORMAT, _) => Err(bad_cursor("it belongs to another cluster")),
        (format, _) => {
            Err(bad_cursor(&format!("its format is {format}; this node supports format {FORMAT}")))
        }
    }
}

/// The position of a cursor. The request must ask for a read snapshot exactly if the cursor has
/// one.
fn position(
    (value, key): (Bytes, Bytes),
    snapshot_id: Bytes,
    snapshot_ms: u64,
) -> Result<Option<CursorPosition>, Failure> {
    if value.len() + key.len() + snapshot_id.len() > MAX_POSITION_BYTES {
        return Err(bad_cursor("its position is too long"));
    }
    match (snapshot_id.is_empty(), snapshot_ms == 0) {
        (true, true) | (false, false) => {
            Ok(Some(CursorPosition { after: IndexPosition { value, key }, snapshot_id }))
        }
        (true, false) => Err(bad_cursor("it was issued without a read snapshot")),
        (false, true) => Err(bad_cursor("it was issued with a read snapshot: request one for each page")),
    }
}

/// A checksum of the parts of a query that must be the same on all pages.
fn fingerprint(request: &QueryRequest) -> u32 {
    let compared =
        QueryRequest { which: request.which.clone(), reverse: request.reverse, ..QueryRequest::default() };
    crc32c::crc32c(&compared.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use proto::v1::query_request::Which;

    use super::*;

    const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(7));
    const TABLE: TableId = TableId(1);

    fn position(value: &'static str, key: &'static str) -> CursorPosition {
        let after = IndexPosition { value: value.into(), key: key.into() };
        CursorPosition { after, snapshot_id: Bytes::new() }
    }

    /// The last byte of the cursor is damaged.
    fn damaged(cursor: &Bytes) -> Bytes {
        let mut damaged = cursor.to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        damaged.into()
    }

    #[test]
    fn a_cursor_is_valid_only_for_its_own_scan() {
        let request =
            |cursor| ScanRequest { start: "a".into(), end: "m".into(), cursor, ..ScanRequest::default() };
        let cursor = encode_scan(CLUSTER, TABLE, &request(Bytes::new()), position("", "c"));
        let own = request(cursor.clone());
        assert_eq!(decode_scan(CLUSTER, TABLE, &own).unwrap(), Some(position("", "c")));
        let reverse = ScanRequest { reverse: true, ..own.clone() };
        let with_snapshot = ScanRequest { snapshot_ms: 9, ..own.clone() };
        let mut forged = position("", "");
        forged.after.key = vec![b'c'; MAX_POSITION_BYTES + 1].into();
        let forged = request(encode_scan(CLUSTER, TABLE, &own, forged));
        for (cluster, table, request, error) in [
            (CLUSTER, TABLE, &forged, "too long"),
            (CLUSTER, TableId(2), &own, "another table"),
            (ClusterId::default(), TABLE, &own, "another cluster"),
            (CLUSTER, TABLE, &reverse, "other bounds"),
            (CLUSTER, TABLE, &with_snapshot, "without a read snapshot"),
            (CLUSTER, TABLE, &request(damaged(&cursor)), "checksum"),
            (CLUSTER, TABLE, &request("x".into()), "truncated"),
        ] {
            let message = decode_scan(cluster, table, request).unwrap_err().message;
            assert!(message.contains(error), "{message}");
        }
    }

    #[test]
    fn a_cursor_is_valid_only_for_its_own_query() {
        let request = |equals: &str, cursor| {
            let which = Some(Which::Equals(equals.to_owned()));
            QueryRequest { which, cursor, ..QueryRequest::default() }
        };
        let cursor = encode_query(CLUSTER, TABLE, 2, &request("a", Bytes::new()), position("v", "k"));
        let own = request("a", cursor.clone());
        assert_eq!(decode_query(CLUSTER, TABLE, 2, &own).unwrap(), Some(position("v", "k")));
        let limited = QueryRequest { limit: 5, keys_only: true, ..own.clone() };
        assert!(decode_query(CLUSTER, TABLE, 2, &limited).unwrap().is_some());
        for (cluster, index, request, error) in [
            (CLUSTER, 2, &request("b", cursor.clone()), "another query"),
            (CLUSTER, 3, &own, "dropped"),
            (ClusterId::default(), 2, &own, "another cluster"),
            (CLUSTER, 2, &request("a", damaged(&cursor)), "checksum"),
            (CLUSTER, 2, &request("a", "x".into()), "truncated"),
        ] {
            let message = decode_query(cluster, TABLE, index, request).unwrap_err().message;
            assert!(message.contains(error), "{message}");
        }
    }
}
