//! Verifies the checksums of a blob file. RocksDB does so only for the values that it reads.
//!
//! ```text
//!   header   magic u32 │ version u32 │ column family u32 │ flags u8 │ compression u8 │ 16 zeros
//!   record   key length u64 │ value length u64 │ expiry u64 │ CRC of these │ CRC of key and value │ key │ value
//!   footer   magic u32 │ records u64 │ 16 zeros │ CRC of these                          little-endian
//! ```

use std::io::{self, BufRead as _, BufReader, Read};

const MAGIC: [u8; 4] = 2_395_959_u32.to_le_bytes();
const READ_BYTES: usize = 256 << 10;
/// The numbers of the compressions that the state uses: none, LZ4 and Zstandard.
const COMPRESSIONS: [u8; 3] = [0, 4, 7];

/// Reads a whole file, and fails if it is damaged.
pub fn verify(file: impl Read) -> io::Result<()> {
    let check = |is_valid: bool, what| {
        if is_valid { Ok(()) } else { Err(io::Error::other(format!("{what} is damaged"))) }
    };
    let mut file = BufReader::with_capacity(READ_BYTES, file);
    let mut header = [0; 30];
    file.read_exact(&mut header)?;
    let is_known =
        header[..4] == MAGIC && header[4..13] == [1, 0, 0, 0, 0, 0, 0, 0, 0] && header[14..] == [0; 16];
    check(is_known && COMPRESSIONS.contains(&header[13]), "the header")?;
    loop {
        let mut head = [0; 32];
        file.read_exact(&mut head)?;
        if file.fill_buf()?.is_empty() {
            return check(
                head[..4] == MAGIC && head[28..] == masked(crc32c::crc32c(&head[..28])),
                "the footer",
            );
        }
        check(head[24..28] == masked(crc32c::crc32c(&head[..24])), "the header of a value")?;
        let length: u64 = head[..16].as_chunks().0.iter().map(|length| u64::from_le_bytes(*length)).sum();
        let mut checksum = crc32c::Crc32cWriter::new(io::sink());
        io::copy(&mut (&mut file).take(length), &mut checksum)?;
        check(head[28..] == masked(checksum.crc32c()), "a value")?;
    }
}

/// A checksum as RocksDB stores it.
fn masked(crc: u32) -> [u8; 4] {
    crc.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}
