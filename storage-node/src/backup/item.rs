//! Items as they are in backups.

use bytes::Bytes;
use placement::{Bucket, TableId};
use proto::v1::Item;
use state_machine::engine::{StateError, StateResult};
use state_machine::item::StoredItem;
use state_machine::keys;

/// Decodes an item record.
pub(super) fn stored_item(table: TableId, bucket: Bucket, key: &[u8], value: &[u8]) -> StateResult<Item> {
    let item = StoredItem::decode(Bytes::copy_from_slice(value)).map_err(|why| {
        let what = format!("an item in bucket {} of table {table}", bucket.0);
        StateError::Damaged { what, why: why.to_string() }
    })?;
    Ok(item.into_item(Bytes::copy_from_slice(keys::user_key(key)), 0))
}
