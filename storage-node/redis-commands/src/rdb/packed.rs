//! Decodes the strings in which Redis packs many words. Numbers are little-endian, except for lengths in a ziplist.
//!
//! ```text
//! listpack  bytes u32 │ count u16 │ (encoding │ data │ length of both) … │ 255
//! ziplist   bytes u32 │ offset of the last entry u32 │ count u16 │ (previous length │ encoding │ data) … │ 255
//! intset    bytes of each integer u32 │ count u32 │ integer …
//! ```

use std::io;

use bytes::{Buf as _, Bytes};

use super::input::invalid;

const END: u8 = 255;

/// The encoding of a packed string.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Packing {
    #[default]
    Listpack,
    Ziplist,
    Intset,
}

/// The words of a packed string that have not been read yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct PackedWords {
    packing: Packing,
    /// The size of each integer in an intset.
    integer_bytes: usize,
    rest: Bytes,
}

impl PackedWords {
    /// Checks the header of a packed string.
    pub(crate) fn open(packing: Packing, mut packed: Bytes) -> io::Result<Self> {
        let length = packed.len();
        let first = packed.try_get_u32_le().map_err(|_| damaged())? as usize;
        let is_valid = match packing {
            Packing::Intset => {
                let count = packed.try_get_u32_le().map_err(|_| damaged())? as usize;
                matches!(first, 2 | 4 | 8) && count.checked_mul(first) == Some(packed.len())
            }
            Packing::Listpack | Packing::Ziplist => {
                take(&mut packed, if packing == Packing::Ziplist { 6 } else { 2 }).ok_or_else(damaged)?;
                let has_end = packed.last() == Some(&END);
                packed.truncate(packed.len().saturating_sub(1));
                first == length && has_end
            }
        };
        if is_valid { Ok(Self { packing, integer_bytes: first, rest: packed }) } else { Err(damaged()) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads a word, which must exist. An integer becomes its text.
    pub(crate) fn word(&mut self) -> io::Result<Bytes> {
        let word = match self.packing {
            Packing::Listpack => listpack_word(&mut self.rest),
            Packing::Ziplist => ziplist_word(&mut self.rest),
            Packing::Intset => integer(&mut self.rest, self.integer_bytes),
        };
        word.ok_or_else(damaged)
    }

    /// Reads a word that must be an integer.
    pub(crate) fn integer(&mut self) -> io::Result<i64> {
        let word = self.word()?;
        std::str::from_utf8(&word).ok().and_then(|text| text.parse().ok()).ok_or_else(damaged)
    }
}

fn listpack_word(rest: &mut Bytes) -> Option<Bytes> {
    let before = rest.len();
    let code = rest.try_get_u8().ok()?;
    let word = match code {
        0..0x80 => code.to_string().into(),
        0x80..0xc0 => take(rest, usize::from(code & 0x3f))?,
        // The shifts extend the sign of 13 bits.
        0xc0..0xe0 => ((i16::from_be_bytes([code, rest.try_get_u8().ok()?]) << 3) >> 3).to_string().into(),
        0xe0..0xf0 => {
            let length = u16::from_be_bytes([code & 0x0f, rest.try_get_u8().ok()?]);
            take(rest, length.into())?
        }
        0xf0 => {
            let length = rest.try_get_u32_le().ok()?;
            take(rest, length as usize)?
        }
        0xf1..=0xf3 => integer(rest, usize::from(code - 0xf1) + 2)?,
        0xf4 => integer(rest, 8)?,
        _ => return None,
    };
    // The length follows with seven bits in each byte, the highest ones first.
    let length = before - rest.len();
    let mut found = 0;
    while found < length {
        found = (found << 7) | usize::from(rest.try_get_u8().ok()? & 0x7f);
    }
    (found == length).then_some(word)
}

fn ziplist_word(rest: &mut Bytes) -> Option<Bytes> {
    if rest.try_get_u8().ok()? == 0xfe {
        take(rest, 4)?;
    }
    let code = rest.try_get_u8().ok()?;
    match code {
        0..0x40 => take(rest, code.into()),
        0x40..0x80 => {
            let length = u16::from_be_bytes([code & 0x3f, rest.try_get_u8().ok()?]);
            take(rest, length.into())
        }
        0x80 => {
            let length = rest.try_get_u32().ok()?;
            take(rest, length as usize)
        }
        0xfe => integer(rest, 1),
        0xc0 => integer(rest, 2),
        0xf0 => integer(rest, 3),
        0xd0 => integer(rest, 4),
        0xe0 => integer(rest, 8),
        0xf1..=0xfd => Some((code - 0xf1).to_string().into()),
        _ => None,
    }
}

/// Reads a signed integer with 1 to 8 bytes, as text.
fn integer(rest: &mut Bytes, bytes: usize) -> Option<Bytes> {
    let unused_bits = 64 - 8 * bytes;
    let number = (rest.try_get_uint_le(bytes).ok()? << unused_bits) as i64 >> unused_bits;
    Some(number.to_string().into())
}

fn take(rest: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= rest.len()).then(|| rest.split_to(length))
}

fn damaged() -> io::Error {
    invalid("damaged: the elements of a collection cannot be decoded".to_owned())
}
