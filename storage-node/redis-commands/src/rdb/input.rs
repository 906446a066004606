//! Decodes the numbers and strings of an RDB file.

use std::io::{self, BufRead, Read as _};

use bytes::Bytes;
use crc_fast::Digest;

use super::layout::Part;
use super::{CHECKSUM, MAX_TEXT_BYTES};

/// The input, with the checksum of what has been read.
#[derive(Debug)]
pub struct RdbInput<R> {
    input: R,
    offset: u64,
    checksum: Digest,
    /// The sizes of the skipped strings after their decompression.
    pub(crate) skipped_text_bytes: u64,
    pub(crate) longest_skipped_text: u64,
}

/// What a string begins with.
enum Prefix {
    Length(u64),
    /// The code of a special encoding.
    Encoding(u8),
}

/// How the bytes of a string are stored.
enum StoredText {
    Plain(u64),
    /// An integer with this number of bytes.
    Integer(u64),
    /// Compressed with LZF.
    Compressed {
        stored: u64,
        length: u64,
    },
}

impl<R: BufRead> RdbInput<R> {
    /// Starts at the beginning of a file.
    pub fn new(input: R) -> Self {
        Self {
            input,
            offset: 0,
            checksum: Digest::new(CHECKSUM),
            skipped_text_bytes: 0,
            longest_skipped_text: 0,
        }
    }

    /// The number of bytes that have been read.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads a fixed number of bytes.
    pub fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a length, or another number with the same encoding.
    pub fn length(&mut self) -> io::Result<u64> {
        match self.prefix()? {
            Prefix::Length(length) => Ok(length),
            Prefix::Encoding(code) => Err(invalid(format!("damaged: {code} is not the code of a length"))),
        }
    }

    /// Reads a string. Returns `None` if it is larger than the largest item. It is skipped then
    /// without being held in memory.
    pub fn text(&mut self) -> io::Result<Option<Bytes>> {
        Ok(Some(match self.stored_text()? {
            StoredText::Plain(length) if length <= MAX_TEXT_BYTES as u64 => self.bytes(length)?.into(),
            StoredText::Integer(1) => i8::from_le_bytes(self.array()?).to_string().into(),
            StoredText::Integer(2) => i16::from_le_bytes(self.array()?).to_string().into(),
            StoredText::Integer(_) => i32::from_le_bytes(self.array()?).to_string().into(),
            StoredText::Compressed { stored, length } if stored.max(length) <= MAX_TEXT_BYTES as u64 => {
                let text = decompress(&self.bytes(stored)?, length as usize);
                text.ok_or_else(|| invalid("damaged: a string cannot be decompressed".to_owned()))?.into()
            }
            StoredText::Plain(stored) | StoredText::Compressed { stored, .. } => {
                self.skip_bytes(stored)?;
                return Ok(None);
            }
        }))
    }

    /// Reads a string in a collection.
    pub(crate) fn word(&mut self) -> io::Result<Bytes> {
        self.text()?.ok_or_else(|| invalid(format!("an element has more than {MAX_TEXT_BYTES} bytes")))
    }

    /// Reads a score of an old sorted set.
    pub(crate) fn text_score(&mut self) -> io::Result<Bytes> {
        let [length] = self.array()?;
        Ok(match length {
            253 => "nan".into(),
            254 => "inf".into(),
            255 => "-inf".into(),
            _ => self.bytes(length.into())?.into(),
        })
    }

    /// Skips a value or record with this layout.
    pub fn skip(&mut self, layout: &[Part]) -> io::Result<()> {
        for part in layout {
            match part {
                Part::Numbers(count) => {
                    for _ in 0..*count {
                        self.length()?;
                    }
                }
                Part::Text => self.skip_text()?,
                Part::Bytes(count) => self.skip_bytes(*count)?,
                Part::Score => drop(self.text_score()?),
                Part::Repeated(parts) => {
                    for _ in 0..self.length()? {
                        self.skip(parts)?;
                    }
                }
                Part::Module => self.skip_module()?,
                Part::Array => self.skip_array()?,
            }
        }
        Ok(())
    }

    /// Reads the checksum at the end of the file, and compares it with the contents. It is zero if
    /// the server was configured to write none.
    pub fn verify_checksum(&mut self) -> io::Result<()> {
        let actual = self.checksum.finalize();
        let expected = u64::from_le_bytes(self.array()?);
        if expected != 0 && expected != actual {
            let why = format!("damaged: checksum {actual:016x} does not match the expected {expected:016x}");
            return Err(invalid(why));
        }
        Ok(())
    }

    /// Skips the data of a module: its id, and parts with their types until the type 0.
    fn skip_module(&mut self) -> io::Result<()> {
        self.length()?;
        loop {
            match self.length()? {
                0 => return Ok(()),
                1 | 2 => {
                    self.length()?;
                }
                3 => self.skip_bytes(4)?,
                4 => self.skip_bytes(8)?,
                5 => self.skip_text()?,
                code => return Err(invalid(format!("damaged: unknown type {code} in the data of a module"))),
            }
        }
    }

    /// Skips an array of Redis 8.8: a count, an optional insert position, and elements with an index and a type.
    fn skip_array(&mut self) -> io::Result<()> {
        let count = self.length()?;
        if self.length()? != 0 {
            self.length()?;
        }
        for _ in 0..count {
            self.length()?;
            match self.length()? {
                0 | 3 => self.skip_text()?,
                1 | 2 => self.skip_bytes(8)?,
                code => return Err(invalid(format!("damaged: unknown type {code} in an array"))),
            }
        }
        Ok(())
    }

    fn skip_text(&mut self) -> io::Result<()> {
        let (stored, length) = match self.stored_text()? {
            StoredText::Plain(stored) | StoredText::Integer(stored) => (stored, stored),
            StoredText::Compressed { stored, length } => (stored, length),
        };
        self.skipped_text_bytes = self.skipped_text_bytes.saturating_add(length);
        self.longest_skipped_text = self.longest_skipped_text.max(length);
        self.skip_bytes(stored)
    }

    fn stored_text(&mut self) -> io::Result<StoredText> {
        Ok(match self.prefix()? {
            Prefix::Length(length) => StoredText::Plain(length),
            Prefix::Encoding(0) => StoredText::Integer(1),
            Prefix::Encoding(1) => StoredText::Integer(2),
            Prefix::Encoding(2) => StoredText::Integer(4),
            Prefix::Encoding(3) => StoredText::Compressed { stored: self.length()?, length: self.length()? },
            Prefix::Encoding(code) => {
                return Err(invalid(format!("damaged: unknown encoding {code} of a string")));
            }
        })
    }

    fn prefix(&mut self) -> io::Result<Prefix> {
        let [first] = self.array()?;
        let low = first & 0x3f;
        Ok(match first {
            0..0x40 => Prefix::Length(low.into()),
            0x40..0x80 => {
                let [second] = self.array()?;
                Prefix::Length(u16::from_be_bytes([low, second]).into())
            }
            0x80 => Prefix::Length(u32::from_be_bytes(self.array()?).into()),
            0x81 => Prefix::Length(u64::from_be_bytes(self.array()?)),
            0xc0.. => Prefix::Encoding(low),
            _ => return Err(invalid(format!("damaged: unknown length {first:#04x}"))),
        })
    }

    /// Reads a number of bytes, of at most [`MAX_TEXT_BYTES`].
    fn bytes(&mut self, count: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count as usize];
        self.read(&mut bytes)?;
        Ok(bytes)
    }

    fn read(&mut self, to: &mut [u8]) -> io::Result<()> {
        self.input.read_exact(to)?;
        self.checksum.update(to);
        self.offset += to.len() as u64;
        Ok(())
    }

    fn skip_bytes(&mut self, count: u64) -> io::Result<()> {
        let skipped = io::copy(&mut (&mut self.input).take(count), &mut self.checksum)?;
        self.offset += skipped;
        if skipped < count { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

/// The error for invalid contents of a file.
pub fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Decompresses LZF, which consists of literal bytes and references to earlier output. Returns
/// `None` if the input is invalid.
fn decompress(mut input: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(length);
    while let Some((control, rest)) = input.split_first() {
        if *control < 0x20 {
            let (literal, rest) = rest.split_at_checked(usize::from(*control) + 1)?;
            out.extend_from_slice(literal);
            input = rest;
        } else {
            // The upper three bits have the length, and 7 means that it continues in the next byte.
            let (more, rest) = if *control < 0xe0 { (&0, rest) } else { rest.split_first()? };
            let (low, rest) = rest.split_first()?;
            let count = usize::from(control >> 5) + usize::from(*more) + 2;
            let distance = usize::from(u16::from_be_bytes([control & 0x1f, *low])) + 1;
            let start = out.len().checked_sub(distance)?;
            // The reference can include bytes that it produces itself.
            for at in start..start + count {
                out.push(*out.get(at)?);
            }
            input = rest;
        }
        if out.len() > length {
            return None;
        }
    }
    (out.len() == length).then_some(out)
}
