//! The empty key of Redis. Scans and indexes use an empty key to mean "none", so it is stored under another name.
//! The other APIs see that name.

/// The tag puts it into the slot of the empty key.
pub const STORED_EMPTY_KEY: &[u8] = b"{06S}(empty key)";

/// The key under which a key of Redis is stored.
pub fn stored_key<K: AsRef<[u8]> + From<&'static [u8]>>(key: K) -> K {
    if key.as_ref().is_empty() { STORED_EMPTY_KEY.into() } else { key }
}

/// The key that Redis clients see for a stored one.
pub fn redis_key<K: AsRef<[u8]> + Default>(key: K) -> K {
    if key.as_ref() == STORED_EMPTY_KEY { K::default() } else { key }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Slot;

    #[test]
    fn the_stored_key_has_the_slot_of_the_empty_one() {
        assert_eq!(Slot::of_key(STORED_EMPTY_KEY), Slot::of_key(b""));
    }
}
