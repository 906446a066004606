//! Cursors of SCAN.
//!
//! A SCAN cursor is an integer, so it cannot contain a key. It contains the bucket and a hash of
//! the last returned key. Any node can continue from that by searching for the key. The node that
//! issued the cursor also caches the key itself for a while, to avoid the search.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use placement::Bucket;
use state_machine::partition::read::{KEY_HASH_BITS, key_hash};
use storage_node::router::whole_table::FromKey;

/// The most cached cursors.
const MAX_CACHED_CURSORS: usize = 4096;

/// The cursors that this node issued recently, with their keys.
#[derive(Debug, Default)]
pub struct Cursors {
    cached: Mutex<CachedKeys>,
}

#[derive(Debug, Default)]
struct CachedKeys {
    keys: HashMap<(String, u64), Bytes>,
    order: VecDeque<(String, u64)>,
}

/// The cursor at the beginning of a bucket; 0 for the first bucket.
pub fn at_bucket(bucket: u16) -> u64 {
    if bucket == 0 { 0 } else { (u64::from(bucket) + 1) << KEY_HASH_BITS }
}

impl Cursors {
    /// The cursor after a key. The key is copied, because it may be a slice of a large response.
    pub fn after(&self, table: &str, bucket: Bucket, key: &[u8]) -> u64 {
        let cursor = (u64::from(bucket.0) + 1) << KEY_HASH_BITS | key_hash(key);
        let mut known = self.cached.lock();
        let name = (table.to_owned(), cursor);
        match known.keys.get_mut(&name) {
            // If two keys have the same hash, keep the smaller one: SCAN may return a key twice,
            // but must not skip one.
            Some(other) if &other[..] <= key => {}
            Some(other) => *other = Bytes::copy_from_slice(key),
            None => {
                known.keys.insert(name.clone(), Bytes::copy_from_slice(key));
                known.order.push_back(name);
                if known.order.len() > MAX_CACHED_CURSORS
                    && let Some(oldest) = known.order.pop_front()
                {
                    known.keys.remove(&oldest);
                }
            }
        }
        cursor
    }

    /// The position of a cursor in a scan of a prefix; `None` if the cursor is invalid.
    pub fn position(&self, table: &str, prefix: &[u8], cursor: u64) -> Option<(u16, FromKey)> {
        if cursor == 0 {
            return Some((0, FromKey::First));
        }
        let bucket = u16::try_from((cursor >> KEY_HASH_BITS).checked_sub(1)?).ok()?;
        let hash = cursor & ((1 << KEY_HASH_BITS) - 1);
        if hash == 0 {
            return Some((bucket, FromKey::First));
        }
        let known = self.cached.lock().keys.get(&(table.to_owned(), cursor)).cloned();
        // A forged cursor must not reveal whether a scan of another user has returned a key.
        Some(match known.filter(|key| key.starts_with(prefix)) {
            Some(key) => (bucket, FromKey::after(&key)),
            None => (bucket, FromKey::AfterHash(hash)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_node_can_continue_a_scan() {
        let (issuer, other) = (Cursors::default(), Cursors::default());
        let cursor = issuer.after("t", Bucket(1023), b"k");
        assert!(cursor < 1 << 53, "a 64-bit float can represent the cursor exactly");
        assert_eq!(issuer.position("t", b"", cursor), Some((1023, FromKey::At(Bytes::from_static(b"k\0")))));
        assert_eq!(other.position("t", b"", cursor), Some((1023, FromKey::AfterHash(key_hash(b"k")))));
        assert_eq!(other.position("t", b"", at_bucket(5)), Some((5, FromKey::First)));
        assert_eq!(other.position("t", b"", 0), Some((0, FromKey::First)));
        assert_eq!(other.position("t", b"", 7), None);
    }

    #[test]
    fn a_position_does_not_depend_on_keys_outside_of_the_prefix() {
        let issuer = Cursors::default();
        let cursor = issuer.after("t", Bucket(1), b"secret");
        assert_eq!(issuer.position("t", b"p:", cursor), Cursors::default().position("t", b"p:", cursor));
    }

    #[test]
    fn the_number_of_cached_cursors_is_bounded() {
        let cursors = Cursors::default();
        for number in 0..MAX_CACHED_CURSORS + 100 {
            cursors.after("t", Bucket(0), number.to_string().as_bytes());
        }
        assert_eq!(cursors.cached.lock().keys.len(), MAX_CACHED_CURSORS);
    }
}
