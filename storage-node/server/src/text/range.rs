//! `RANGE`: reads a key range page by page. The response is sent as a whole, because it starts with
//! the number of items.

use bytes::Bytes;
use proto::failure;
use proto::v1::{Failure, ScanRequest};

use super::line::{escape, escaped_len};
use super::response::{self, Code, put_line};
use super::store::Store;
use crate::connection_memory::MemoryReservation;

/// The most items in a response.
pub(crate) const MAX_ITEMS: usize = 100_000;
/// The most encoded bytes in a response. A single item may exceed it.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Reads a range. `reservation` accounts for the memory of the response.
pub(crate) async fn range<S: Store>(
    store: &S,
    first: Bytes,
    end: Bytes,
    reservation: &mut MemoryReservation,
) -> Result<Vec<u8>, Failure> {
    // The items are encoded only if all of them fit, because lines can be four times as long.
    let mut items = Vec::new();
    let mut bytes = 0;
    let mut request = ScanRequest { start: first, end, ..ScanRequest::default() };
    loop {
        let page = store.scan(request.clone()).await?;
        for item in page.items {
            let value = item.display_value();
            bytes += escaped_len(&item.key) + escaped_len(&value) + 2;
            if !items.is_empty() && (items.len() >= MAX_ITEMS || bytes > MAX_RESPONSE_BYTES) {
                return Ok(too_large(items.len(), &item.key));
            }
            items.push((item.key, value));
        }
        if reservation.resize(bytes + size_of_val(items.as_slice())).is_err() {
            return Err(failure::memory_limit_reached());
        }
        if page.cursor.is_empty() {
            break;
        }
        request.cursor = page.cursor;
    }
    let mut lines = response::count(items.len());
    lines.reserve_exact(bytes);
    for (key, value) in items {
        put_line(&mut lines, [&key, &value]);
    }
    Ok(lines)
}

/// The error for a range that is too large. It ends with the key at which to split the range.
fn too_large(before: usize, key: &[u8]) -> Vec<u8> {
    let mut split_key = Vec::new();
    escape(key, &mut split_key);
    let message = format!(
        "the range exceeds the limit of {MAX_ITEMS} items or {} MiB: request the {before} items before this \
         key, then the rest from it on: ",
        MAX_RESPONSE_BYTES >> 20
    );
    let mut response = format!("ERROR|{}|{message}", Code::RangeTooLarge.as_str()).into_bytes();
    response.extend_from_slice(&split_key);
    response.push(b'\n');
    response
}
