//! What all files have: a header, a last block with their description, and a trailer.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::encryption::{EncryptionKey, FileCipher, Salt, new_salt};
use crate::{BackupError, Store, block};

const MAGIC: &[u8; 8] = b"TRILITHB";
const FORMAT: u8 = 1;
/// The length of magic, format, cipher and salt.
const HEADER_BYTES: u64 = 26;
const TRAILER_BYTES: u64 = 12;
/// How much of the end of a file is read first. Most last blocks are smaller.
const TAIL_BYTES: u64 = 64 << 10;

/// The end of a file, from which its reader starts. Not printable: a manifest has hashes of credentials.
pub(crate) struct FileEnd {
    /// The encryption of all blocks.
    pub cipher: FileCipher,
    /// The size of the file.
    pub bytes: u64,
    /// Where the blocks before the last one are.
    pub blocks: Range<u64>,
    /// The content of the last block.
    pub last_block: Bytes,
}

/// Writes the header of a file.
pub(crate) fn begin(key: Option<&EncryptionKey>, file: &mut Vec<u8>) -> FileCipher {
    let salt = key.map(|_| new_salt());
    file.put_slice(MAGIC);
    file.put_u8(FORMAT);
    file.put_u8(u8::from(salt.is_some()));
    file.put_slice(&salt.unwrap_or_default());
    key.zip(salt).map_or(FileCipher::NONE, |(key, salt)| key.cipher(&salt))
}

/// Writes the last block, which begins at this offset, and the trailer.
pub(crate) fn end(cipher: &FileCipher, offset: u64, last_block: &[u8], file: &mut Vec<u8>) {
    block::encode(cipher, block::LAST, last_block, file);
    file.put_u64(offset);
    file.put_u32(crc32c::crc32c(&offset.to_be_bytes()));
}

impl FileEnd {
    /// Reads the end of a file, and checks its header.
    pub(crate) async fn read(store: &Store, path: &str) -> Result<Self, BackupError> {
        let damaged = |why: &str| BackupError::Damaged { path: store.name(path), why: why.to_owned() };
        let bytes = store.size(path).await?;
        let blocks_end = bytes.saturating_sub(TRAILER_BYTES);
        if blocks_end <= HEADER_BYTES {
            return Err(damaged("it is cut off"));
        }
        let tail_start = bytes.saturating_sub(TAIL_BYTES);
        let mut tail = store.read(path, tail_start..bytes).await?;
        let header = match tail_start {
            0 => tail.clone(),
            _ => store.read(path, 0..HEADER_BYTES).await?,
        };
        let ciphers = read_header(store, path, header)?;

        let mut trailer = tail.split_off((blocks_end - tail_start) as usize);
        let offset = trailer.get_u64();
        let checksum = trailer.get_u32();
        if crc32c::crc32c(&offset.to_be_bytes()) != checksum || !(HEADER_BYTES..blocks_end).contains(&offset)
        {
            return Err(damaged("it is cut off, or its end is damaged"));
        }
        let last_block = match offset.checked_sub(tail_start) {
            Some(skipped) => tail.slice(skipped as usize..),
            None if blocks_end - offset > (block::MAX_BYTES + 1024) as u64 => {
                return Err(damaged("its last block is too long"));
            }
            None => store.read(path, offset..blocks_end).await?,
        };
        for cipher in ciphers {
            match block::decode(&cipher, block::LAST, last_block.clone()) {
                Ok(last_block) => {
                    return Ok(Self { cipher, bytes, blocks: HEADER_BYTES..offset, last_block });
                }
                Err(block::BlockError::Key) => {}
                Err(error) => return Err(error.of(store.name(path))),
            }
        }
        Err(BackupError::Key(store.name(path)))
    }
}

/// Returns the encryptions that the file can have.
fn read_header(store: &Store, path: &str, mut header: Bytes) -> Result<Vec<FileCipher>, BackupError> {
    let damaged = |why: &str| BackupError::Damaged { path: store.name(path), why: why.to_owned() };
    if !header.starts_with(MAGIC) {
        return Err(damaged("it is not a file of a backup"));
    }
    header.advance(MAGIC.len());
    let format = header.get_u8();
    let cipher = header.get_u8();
    if format > FORMAT {
        return Err(BackupError::Newer { path: store.name(path), found: format });
    }
    let mut salt = Salt::default();
    header.copy_to_slice(&mut salt);
    match (format, cipher) {
        (FORMAT, 0) if salt == Salt::default() => match store.keys().accepts_plain() {
            true => Ok(vec![FileCipher::NONE]),
            false => Err(BackupError::Plain(store.name(path))),
        },
        (FORMAT, 1) => Ok(store.keys().ciphers(&salt)),
        _ => Err(damaged("its header is damaged")),
    }
}
