//! An item as it is stored under its key.
//!
//! ```text
//! format and content u8 │ version u64 │ deadline u64 (0: none) │ value
//! ```
//!
//! The high half of the first byte is the format (1), the low half the content kind.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::v1::{ContentKind, Item};
use redis_commands::collection::Header;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 1 + 8 + 8;

/// A stored item, without its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredItem {
    /// Grows with every change.
    pub version: u64,
    /// When it expires, by the partition's clock; 0: never.
    pub expires_at_ms: u64,
    /// The type of a collection, or a hint for clients that display a string.
    pub content: ContentKind,
    pub value: Bytes,
}

/// Why an item cannot be decoded.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum BadItem {
    /// It was written by a newer version.
    #[error("item of format {0}, but this program knows only format {FORMAT}: upgrade this node")]
    Format(u8),
    /// It is truncated or damaged.
    #[error("damaged item record")]
    Damaged,
}

impl StoredItem {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_BYTES + self.value.len());
        out.put_u8(FORMAT << 4 | self.content as u8);
        out.put_u64(self.version);
        out.put_u64(self.expires_at_ms);
        out.put_slice(&self.value);
        out.freeze()
    }

    /// Decodes an item. Its value shares the bytes.
    pub fn decode(mut bytes: Bytes) -> Result<Self, BadItem> {
        if bytes.len() < HEADER_BYTES {
            return Err(BadItem::Damaged);
        }
        let first = bytes.get_u8();
        if first >> 4 != FORMAT {
            return Err(BadItem::Format(first >> 4));
        }
        let content = ContentKind::try_from(i32::from(first & 0x0F)).map_err(|_| BadItem::Damaged)?;
        let version = bytes.get_u64();
        let expires_at_ms = bytes.get_u64();
        Ok(Self { version, expires_at_ms, content, value: bytes })
    }

    /// Decodes only the version and the deadline.
    pub fn decode_head(bytes: &[u8]) -> Result<(u64, u64), BadItem> {
        let head: &[u8; HEADER_BYTES] = bytes.first_chunk().ok_or(BadItem::Damaged)?;
        let mut head = &head[..];
        let first = head.get_u8();
        if first >> 4 != FORMAT {
            return Err(BadItem::Format(first >> 4));
        }
        Ok((head.get_u64(), head.get_u64()))
    }

    /// Whether it has expired by this clock. An item expires *at* its deadline.
    pub fn is_due(&self, clock_ms: u64) -> bool {
        is_due(self.expires_at_ms, clock_ms)
    }

    /// The header of a collection. None for a string.
    pub(crate) fn collection(&self) -> Option<Header> {
        self.content.is_collection().then(|| Header::of(&self.value).unwrap_or_default())
    }

    /// No tree node of the item has a higher number. 0 for a string.
    pub fn tree_node_count(&self) -> u64 {
        self.collection().map_or(0, |header| header.tree_node_count)
    }

    /// Whether it has other records, which must be deleted with it.
    pub(crate) fn has_tree_nodes_or_deadline(&self) -> bool {
        self.expires_at_ms > 0 || self.tree_node_count() > 0
    }

    /// The value as other APIs, indexes and filters see it. That of a collection is empty.
    pub(crate) fn visible_value(&self) -> &[u8] {
        if self.collection().is_some() { &[] } else { &self.value }
    }

    /// The item with its key, for a response. A collection has its length in place of a value.
    pub fn into_item(self, key: Bytes, clock_ms: u64) -> Item {
        match self.collection() {
            Some(_) => self.into_item_without_value(key, clock_ms),
            None => self.into_raw_item(key, clock_ms),
        }
    }

    /// The same with the stored value, for a backup.
    pub fn into_raw_item(self, key: Bytes, clock_ms: u64) -> Item {
        let ttl_ms = (self.expires_at_ms > 0).then(|| self.expires_at_ms.saturating_sub(clock_ms));
        let expires_at_ms = (self.expires_at_ms > 0).then_some(self.expires_at_ms);
        Item {
            key,
            value: self.value,
            version: self.version,
            content: self.content.into(),
            ttl_ms,
            expires_at_ms,
            size: 0,
        }
    }

    /// The same without the value, but with its length.
    pub fn into_item_without_value(self, key: Bytes, clock_ms: u64) -> Item {
        Item { value: Bytes::new(), size: self.size(), ..self.into_raw_item(key, clock_ms) }
    }

    /// The length of the value, or the number of elements of a collection.
    pub(crate) fn size(&self) -> u64 {
        self.collection().map_or(self.value.len() as u64, |header| header.length)
    }
}

/// Whether something with this deadline has expired by this clock.
pub(crate) fn is_due(expires_at_ms: u64, clock_ms: u64) -> bool {
    expires_at_ms > 0 && expires_at_ms <= clock_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item() -> StoredItem {
        StoredItem {
            version: 3,
            expires_at_ms: 9,
            content: ContentKind::Json,
            value: Bytes::from_static(b"{}"),
        }
    }

    #[test]
    fn the_bytes_are_pinned_and_read_back() {
        let bytes = item().encode();
        assert_eq!(&bytes[..], [0x12, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 9, b'{', b'}']);
        assert_eq!(StoredItem::decode_head(&bytes), Ok((3, 9)));
        assert_eq!(StoredItem::decode(bytes), Ok(item()));
    }

    #[test]
    fn an_item_expires_at_its_deadline() {
        assert!(!item().is_due(8) && item().is_due(9));
        assert!(!StoredItem { expires_at_ms: 0, ..item() }.is_due(u64::MAX));
    }

    #[test]
    fn damaged_items_are_rejected() {
        assert_eq!(StoredItem::decode(Bytes::from_static(b"x")), Err(BadItem::Damaged));
        let mut newer = item().encode().to_vec();
        newer[0] = 0x20;
        assert_eq!(StoredItem::decode(newer.into()), Err(BadItem::Format(2)));
    }
}
