//! The slot of a key. The hash function is that of Redis Cluster, so it is available in every
//! language.

use std::fmt;

/// One of 16384 slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

impl Slot {
    /// The number of slots.
    pub const COUNT: u16 = 16384;

    /// The slot with this number, if it is valid.
    pub fn new(number: u16) -> Option<Self> {
        (number < Self::COUNT).then_some(Self(number))
    }

    /// The slot of a key: the CRC16-XMODEM of the key or of its non-empty `{tag}`, modulo the
    /// number of slots.
    pub fn of_key(key: &[u8]) -> Self {
        Self(crc16(partition_key(key)) % Self::COUNT)
    }

    /// Whether keys are in several slots. A single key is not hashed.
    pub fn are_several(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> bool {
        let mut keys = keys.into_iter();
        let Some(first) = keys.next() else { return false };
        let mut slot = None;
        keys.any(|key| {
            Self::of_key(key.as_ref()) != *slot.get_or_insert_with(|| Self::of_key(first.as_ref()))
        })
    }

    pub fn number(self) -> u16 {
        self.0
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of a key that determines its slot: the text between the first `{` and the next `}` if
/// it is not empty, otherwise the whole key.
pub fn partition_key(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|&byte| byte == b'{') else {
        return key;
    };
    let after = key.get(open + 1..).unwrap_or_default();
    match after.iter().position(|&byte| byte == b'}') {
        Some(0) | None => key,
        Some(close) => after.get(..close).unwrap_or_default(),
    }
}

/// Whether a key has a `{tag}`. Then all keys that begin with it have its slot.
pub fn has_tag(key: &[u8]) -> bool {
    partition_key(key).len() < key.len()
}

fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, &byte| (crc << 8) ^ TABLE[usize::from((crc >> 8) as u8 ^ byte)])
}

/// CRC16-XMODEM (polynomial 0x1021), a byte at a time.
const TABLE: [u16; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        // The check value of CRC16-XMODEM, and slots from `CLUSTER KEYSLOT`.
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(Slot::of_key(b"foo").number(), 12182);
        assert_eq!(Slot::of_key(b"bar").number(), 5061);
        assert_eq!(Slot::of_key(b"").number(), 0);
    }

    #[test]
    fn only_the_tag_of_a_key_determines_its_slot() {
        assert_eq!(Slot::of_key(b"{user1000}.following"), Slot::of_key(b"{user1000}.followers"));
        assert_eq!(Slot::of_key(b"foo{bar}{zap}"), Slot::of_key(b"bar"));
        assert_eq!(Slot::of_key(b"foo{{bar}}zap"), Slot::of_key(b"{bar"));
        // An empty or unclosed tag is ignored.
        assert_ne!(Slot::of_key(b"foo{}{bar}"), Slot::of_key(b"bar"));
        assert_ne!(Slot::of_key(b"foo{bar"), Slot::of_key(b"bar"));
    }
}
