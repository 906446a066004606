//! Writes an RDB file.

use std::io;

use bytes::BufMut as _;
use crc_fast::Digest;
use placement::empty_key::redis_key;
use redis_commands::rdb::{CHECKSUM, CollectionEncoder, STRING, VERSION, put_length, put_text};

use super::{DATABASE, END, EXPIRY_MILLISECONDS};
use crate::item_file::{FileItem, ItemWriter, Part, redis_type, show_key};

/// A collection is in memory until its last part. This limits the sum of the sizes of its parts.
const MAX_COLLECTION_BYTES: usize = 4 << 30;

pub struct RdbWriter {
    checksum: Digest,
    /// The collection that has more parts, and its size so far.
    collection: Option<(CollectionEncoder, usize)>,
    error: Option<io::Error>,
}

impl Default for RdbWriter {
    fn default() -> Self {
        Self { checksum: Digest::new(CHECKSUM), collection: None, error: None }
    }
}

impl RdbWriter {
    /// Appends to the file and to its checksum.
    fn append(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        let start = out.len();
        write(out);
        self.checksum.update(out.split_at(start).1);
    }

    fn write_part(&mut self, item: &FileItem, part: &Part, out: &mut Vec<u8>) -> io::Result<()> {
        let (mut encoder, mut bytes) =
            self.collection.take().unwrap_or_else(|| (CollectionEncoder::new(redis_type(item.content)), 0));
        bytes += part.size();
        if bytes > MAX_COLLECTION_BYTES {
            return Err(io::Error::other(format!("it has more than {} GiB", MAX_COLLECTION_BYTES >> 30)));
        }
        part.elements.iter().try_for_each(|element| encoder.push(element))?;
        if part.has_more {
            self.collection = Some((encoder, bytes));
        } else {
            self.append(out, |out| put_key(out, item, encoder.code()));
            self.append(out, |out| encoder.finish(out));
        }
        Ok(())
    }
}

impl ItemWriter for RdbWriter {
    fn begin(&mut self, out: &mut Vec<u8>) {
        self.append(out, |out| out.put_slice(format!("REDIS{VERSION:04}").as_bytes()));
    }

    fn select(&mut self, database: u64, out: &mut Vec<u8>) {
        self.append(out, |out| out.put_u8(DATABASE));
        self.append(out, |out| put_length(out, database));
    }

    fn write(&mut self, item: &FileItem, out: &mut Vec<u8>) {
        let Some(part) = &item.part else {
            self.append(out, |out| put_key(out, item, STRING));
            self.append(out, |out| put_text(out, &item.value));
            return;
        };
        if let Err(error) = self.write_part(item, part, out) {
            self.error = Some(io::Error::other(format!(
                "cannot export the key {} as RDB: {error}",
                show_key(&item.key)
            )));
        }
    }

    fn flush(&mut self, _out: &mut Vec<u8>) {}

    fn finish(&mut self, out: &mut Vec<u8>) {
        self.append(out, |out| out.put_u8(END));
        out.put_u64_le(self.checksum.finalize());
    }

    fn check(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)
    }
}

/// Writes what precedes a value.
fn put_key(out: &mut Vec<u8>, item: &FileItem, code: u8) {
    if let Some(expires_at_ms) = item.expires_at_ms {
        out.put_u8(EXPIRY_MILLISECONDS);
        out.put_i64_le(i64::try_from(expires_at_ms).unwrap_or(i64::MAX));
    }
    out.put_u8(code);
    put_text(out, redis_key(&item.key[..]));
}
