//! Encrypted files of our own, in the format of RocksDB's encrypted files. So RocksDB can ingest
//! them.
//!
//! ```text
//! magic, 16 bytes │ nonce, 16 bytes │ zeros up to 4096 │ encrypted contents
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::path::Path;

use crate::cipher::{Cipher, NONCE_BYTES, NoRandomness, Nonce, new_nonce};

/// A file begins with this many bytes that are not part of its contents: one memory page, so that pages of
/// the contents stay aligned.
pub const PREFIX_BYTES: usize = 4096;
const MAGIC: [u8; 16] = *b"trilith-aes-ctr1";
/// The size of the copy that is encrypted and written at once.
const MAX_WRITE_BYTES: usize = 1 << 20;

/// A file that is encrypted if there is a cipher, and is read or written from its beginning.
#[derive(Debug)]
pub struct DataFile {
    file: File,
    encryption: Option<(Cipher, Nonce)>,
    /// The offset in the file, including the prefix.
    offset: u64,
}

impl DataFile {
    /// Creates a file. It must not exist.
    pub fn create(path: &Path, cipher: Option<&Cipher>) -> io::Result<Self> {
        let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
        let Some(cipher) = cipher else { return Ok(Self { file, encryption: None, offset: 0 }) };
        let (prefix, nonce) = create_prefix().map_err(io::Error::other)?;
        file.write_all(&prefix)?;
        Ok(Self { file, encryption: Some((cipher.clone(), nonce)), offset: PREFIX_BYTES as u64 })
    }

    /// Opens a file to read it.
    pub fn open(path: &Path, cipher: Option<&Cipher>) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let Some(cipher) = cipher else { return Ok(Self { file, encryption: None, offset: 0 }) };
        let mut prefix = Vec::with_capacity(PREFIX_BYTES);
        (&file).take(PREFIX_BYTES as u64).read_to_end(&mut prefix)?;
        let encryption = read_prefix(&prefix).map(|nonce| (cipher.clone(), nonce));
        // A crash can leave a file without a valid prefix, but only before it has any contents.
        if encryption.is_none() && file.seek(SeekFrom::End(0))? > PREFIX_BYTES as u64 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is not encrypted"));
        }
        Ok(Self { file, encryption, offset: PREFIX_BYTES as u64 })
    }

    /// Syncs the contents.
    pub fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Syncs the contents and the metadata.
    pub fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Read for DataFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        if let (Some((cipher, nonce)), Some(data)) = (&self.encryption, buffer.get_mut(..count)) {
            cipher.apply(nonce, self.offset, data);
        }
        self.offset += count as u64;
        Ok(count)
    }
}

impl Write for DataFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let Some((cipher, nonce)) = &self.encryption else { return self.file.write(data) };
        let mut data = data.get(..MAX_WRITE_BYTES).unwrap_or(data).to_vec();
        cipher.apply(nonce, self.offset, &mut data);
        let count = self.file.write(&data)?;
        self.offset += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn create_prefix() -> Result<([u8; PREFIX_BYTES], Nonce), NoRandomness> {
    let nonce = new_nonce()?;
    let mut prefix = [0; PREFIX_BYTES];
    let (magic, rest) = prefix.split_at_mut(MAGIC.len());
    magic.copy_from_slice(&MAGIC);
    rest.split_at_mut(NONCE_BYTES).0.copy_from_slice(&nonce);
    Ok((prefix, nonce))
}

/// The nonce of a file; none: the file does not begin with a prefix.
pub(crate) fn read_prefix(prefix: &[u8]) -> Option<Nonce> {
    let nonce = prefix.strip_prefix(&MAGIC)?.first_chunk()?;
    (prefix.len() == PREFIX_BYTES).then_some(*nonce)
}
