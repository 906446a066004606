//! Blocks: compressed, optionally encrypted, and with a checksum.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::BackupError;
use crate::encryption::{FileCipher, TAG_BYTES};

/// The maximum size of a block before compression.
pub(crate) const MAX_BYTES: usize = 64 << 20;
/// The length of a block's header.
pub(crate) const HEADER_BYTES: usize = 12;
pub(crate) const MAX_ENCODED_BYTES: usize = HEADER_BYTES + MAX_BYTES + TAG_BYTES;
/// The number of the last block of a file. The others are counted from 0.
pub(crate) const LAST: u64 = u64::MAX;

/// Why a block cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockError {
    Damaged(&'static str),
    /// The block is intact, but encrypted with another key.
    Key,
}

struct BlockHeader {
    /// The lengths of the stored and of the plain bytes, as they are in the file.
    lengths: [u8; 8],
    stored: usize,
    plain: usize,
    checksum: u32,
}

impl BlockError {
    /// The error for an object.
    pub(crate) fn of(self, path: String) -> BackupError {
        match self {
            Self::Damaged(why) => BackupError::Damaged { path, why: why.to_owned() },
            Self::Key => BackupError::Key(path),
        }
    }
}

impl BlockHeader {
    fn parse(mut block: &[u8]) -> Result<Self, BlockError> {
        let cut = |_| BlockError::Damaged("a block is cut off");
        let lengths = block.try_get_u64().map_err(cut)?;
        let checksum = block.try_get_u32().map_err(cut)?;
        let stored = (lengths >> 32) as usize;
        let plain = (lengths & u64::from(u32::MAX)) as usize;
        // Compression never makes a block longer, and encryption adds a tag.
        if plain > MAX_BYTES || stored > plain + TAG_BYTES {
            return Err(BlockError::Damaged("the length of a block is invalid"));
        }
        Ok(Self { lengths: lengths.to_be_bytes(), stored, plain, checksum })
    }
}

/// Appends a block to a file.
pub(crate) fn encode(cipher: &FileCipher, number: u64, plain: &[u8], file: &mut Vec<u8>) {
    let mut stored = lz4_flex::block::compress(plain);
    if stored.len() >= plain.len() {
        stored = plain.to_vec();
    }
    let stored_length = (stored.len() + cipher.overhead()) as u64;
    let lengths = ((stored_length << 32) | plain.len() as u64).to_be_bytes();
    cipher.seal(number, lengths, &mut stored);
    file.put_slice(&lengths);
    file.put_u32(crc32c::crc32c_append(crc32c::crc32c(&lengths), &stored));
    file.put_slice(&stored);
}

/// Decodes a whole block.
pub(crate) fn decode(cipher: &FileCipher, number: u64, mut block: Bytes) -> Result<Bytes, BlockError> {
    let header = BlockHeader::parse(&block)?;
    block.advance(HEADER_BYTES);
    if block.len() != header.stored {
        return Err(BlockError::Damaged("a block has another length than its header says"));
    }
    if crc32c::crc32c_append(crc32c::crc32c(&header.lengths), &block) != header.checksum {
        return Err(BlockError::Damaged("the checksum of a block does not match"));
    }
    let content = cipher.open(number, header.lengths, block).ok_or(BlockError::Key)?;
    if content.len() == header.plain {
        return Ok(content);
    }
    match lz4_flex::block::decompress(&content, header.plain) {
        Ok(plain) if plain.len() == header.plain => Ok(plain.into()),
        _ => Err(BlockError::Damaged("a block cannot be decompressed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::EncryptionKey;

    fn length(header: &[u8]) -> Result<usize, BlockError> {
        Ok(HEADER_BYTES + BlockHeader::parse(header)?.stored)
    }

    #[test]
    fn blocks_return_what_was_written() {
        let key = EncryptionKey::parse(&[b'k'; 32]).unwrap();
        for cipher in [FileCipher::NONE, key.cipher(&[1; 16])] {
            for plain in [&b""[..], b"k", &[7; 10_000]] {
                let mut file = Vec::new();
                encode(&cipher, 3, plain, &mut file);
                assert_eq!(length(&file), Ok(file.len()));
                assert!(file.len() < 1000, "repeated bytes are compressed");
                assert_eq!(decode(&cipher, 3, file.into()), Ok(Bytes::copy_from_slice(plain)));
            }
        }
    }

    #[test]
    fn encrypted_blocks_cannot_be_exchanged() {
        let key = EncryptionKey::parse(&[b'k'; 32]).unwrap();
        let mut file = Vec::new();
        encode(&key.cipher(&[1; 16]), 3, b"value", &mut file);
        assert!(!file.windows(5).any(|part| part == b"value"));
        assert_eq!(decode(&key.cipher(&[1; 16]), 4, file.clone().into()), Err(BlockError::Key));
        assert_eq!(decode(&key.cipher(&[2; 16]), 3, file.into()), Err(BlockError::Key));
    }

    #[test]
    fn a_length_is_checked_before_memory_is_allocated() {
        let header =
            |stored: u32, plain: u32| [&stored.to_be_bytes()[..], &plain.to_be_bytes(), &[0; 4]].concat();
        assert_eq!(length(&header(5, MAX_BYTES as u32)), Ok(HEADER_BYTES + 5));
        for (stored, plain) in [(5, MAX_BYTES as u32 + 1), (u32::MAX, 5)] {
            assert!(length(&header(stored, plain)).is_err());
            assert!(decode(&FileCipher::NONE, 0, header(stored, plain).into()).is_err());
        }
        assert!(length(b"short").is_err());
    }
}
