//! Finds damage in a write-ahead file of RocksDB.
//!
//! A file consists of blocks of 32 KiB. Records do not cross them, so a larger batch is split into
//! fragments:
//!
//! ```text
//! masked crc32c u32 │ length u16 │ type u8 (1 full, 2 first, 3 middle, 4 last) │ payload
//! ```
//!
//! Integers are little-endian. The checksum covers type and payload. A batch begins with its
//! sequence number (u64), which distinguishes a later batch from a chance pattern in a value.

use std::io::{self, Read};

const BLOCK: usize = 32 * 1024;
const HEADER: usize = 7;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The first damage in a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Damage {
    /// The position of the damage.
    pub(crate) offset: u64,
    /// The start of the damaged record. A file that is cut here is valid.
    pub record_start: u64,
    /// The kind of damage.
    pub(crate) what: &'static str,
    /// Whether a later record follows. It was written after this one had been synced.
    pub later_record: bool,
}

/// Reads a file to its end.
pub fn examine(file: &mut impl Read) -> io::Result<Option<Damage>> {
    let mut block = vec![0; BLOCK];
    let mut block_start = 0;
    // The start of a fragmented record whose last fragment has not been read yet.
    let mut unfinished = None;
    let mut sequence = None;
    let mut damage: Option<Damage> = None;
    loop {
        let filled = fill(file, &mut block)?;
        let bytes = block.get(..filled).unwrap_or_default();
        let mut at = 0;
        while damage.is_none() && at < bytes.len() {
            let offset = block_start + at as u64;
            let rest = bytes.get(at..).unwrap_or_default();
            if filled == BLOCK && rest.len() < HEADER {
                // The rest of the block is too short for a header and is filled with zeros.
                break;
            }
            let wrong = match (Fragment::parse(rest), unfinished) {
                (Err(what), _) => Some(what),
                (Ok(fragment), None) if matches!(fragment.kind, MIDDLE | LAST) => {
                    Some("a record without its beginning")
                }
                (Ok(fragment), Some(_)) if !matches!(fragment.kind, MIDDLE | LAST) => {
                    Some("a record without its end")
                }
                (Ok(fragment), _) => {
                    match fragment.kind {
                        FIRST => unfinished = Some(offset),
                        LAST => unfinished = None,
                        _ => {}
                    }
                    sequence = fragment.sequence().or(sequence);
                    at += HEADER + fragment.payload.len();
                    None
                }
            };
            if let Some(what) = wrong {
                let record_start = unfinished.unwrap_or(offset);
                damage = Some(Damage { offset, record_start, what, later_record: false });
                // A first fragment in place of a last one is itself the later record, so the search
                // starts with the damaged bytes.
            }
        }
        if let Some(damage) = &mut damage {
            damage.later_record |= holds_later_record(bytes.get(at..).unwrap_or_default(), sequence);
        }
        if filled < BLOCK || damage.as_ref().is_some_and(|damage| damage.later_record) {
            break;
        }
        block_start += filled as u64;
    }
    Ok(damage.or(unfinished.map(|offset| Damage {
        offset,
        record_start: offset,
        what: "a record without its end",
        later_record: false,
    })))
}

/// Whether a batch with a greater sequence number begins anywhere in the bytes. Every position is
/// tried, because no length after the damage can be trusted.
fn holds_later_record(bytes: &[u8], sequence: Option<u64>) -> bool {
    (0..bytes.len()).any(|at| {
        let Some(rest) = bytes.get(at..) else { return false };
        // The type is checked first, which avoids nearly all checksums.
        matches!(rest.get(6), Some(&(FULL | FIRST)))
            && Fragment::parse(rest).is_ok_and(|fragment| match fragment.sequence() {
                Some(number) => Some(number) > sequence,
                // The number is in the next block. A record is split so early only at the end of a
                // block.
                None => fragment.kind == FIRST && rest.len() == HEADER + fragment.payload.len(),
            })
    })
}

/// One record of a block.
struct Fragment<'a> {
    kind: u8,
    payload: &'a [u8],
}

impl<'a> Fragment<'a> {
    fn parse(bytes: &'a [u8]) -> Result<Self, &'static str> {
        let &[a, b, c, d, low, high, kind, ref rest @ ..] = bytes else { return Err("a header cut short") };
        let payload =
            rest.get(..usize::from(u16::from_le_bytes([low, high]))).ok_or("a length beyond its block")?;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload);
        if u32::from_le_bytes([a, b, c, d]) != masked(checksum) {
            return Err("a checksum that does not match");
        }
        Ok(Self { kind, payload })
    }

    /// The sequence number of the batch, if it begins here.
    fn sequence(&self) -> Option<u64> {
        let number = self.payload.first_chunk::<8>()?;
        matches!(self.kind, FULL | FIRST).then(|| u64::from_le_bytes(*number))
    }
}

/// RocksDB masks its checksums, so that checksums of data that contains checksums stay reliable.
fn masked(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}

fn fill(file: &mut impl Read, block: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(room) = block.get_mut(filled..).filter(|room| !room.is_empty()) {
        match file.read(room) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fragment(kind: u8, payload: &[u8]) -> Vec<u8> {
        let checksum = masked(crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload));
        let length = payload.len() as u16;
        [&checksum.to_le_bytes()[..], &length.to_le_bytes(), &[kind], payload].concat()
    }

    #[test]
    fn a_later_record_is_found_even_if_its_number_is_in_the_next_block() {
        for room in HEADER..HEADER + 8 {
            let damaged = [&1_u64.to_le_bytes()[..], &vec![b'x'; BLOCK - HEADER - 8 - room]].concat();
            let later = [2_u64.to_le_bytes(), [b'y'; 8]].concat();
            let (begin, rest) = later.split_at(room - HEADER);
            let mut file = [fragment(FULL, &damaged), fragment(FIRST, begin), fragment(LAST, rest)].concat();
            assert_eq!(examine(&mut &file[..]).unwrap(), None);
            file[100] ^= 1;
            let damage = examine(&mut &file[..]).unwrap().unwrap();
            assert!(damage.later_record, "{room} bytes before the end of the block");
        }
    }
}
