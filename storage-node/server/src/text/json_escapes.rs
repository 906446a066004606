//! Finds values whose JSON the escapes of the text protocol have damaged.
//!
//! `{"a":"x\ny"}` is valid JSON as it is typed. The protocol decodes `\n` to a newline, which a JSON
//! string cannot contain. The client has probably forgotten to write the backslash twice.

use std::io::{self, Read};

use serde::de::IgnoredAny;

/// The positions of the decoded bytes that were typed as `\n`, `\r`, `\t` or `\\`, which are also
/// escapes of JSON. There is one bit for each byte of a line, up to the last such position.
#[derive(Debug, Default)]
pub(crate) struct JsonEscapes {
    bits: Vec<u8>,
}

impl JsonEscapes {
    /// Adds the position of a decoded byte.
    pub(crate) fn insert(&mut self, position: usize) {
        let index = position / 8;
        if index >= self.bits.len() {
            self.bits.resize(index + 1, 0);
        }
        if let Some(bits) = self.bits.get_mut(index) {
            *bits |= 1 << (position % 8);
        }
    }

    /// The memory that the positions take.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bits.capacity()
    }

    /// The indexes of the fields that are valid JSON as they were typed, but not after decoding.
    pub(crate) fn damaged_fields<'a>(&self, fields: impl Iterator<Item = &'a [u8]>) -> Vec<usize> {
        let mut damaged = Vec::new();
        if self.bits.is_empty() {
            return damaged;
        }
        let mut start = 0;
        for (index, field) in fields.enumerate() {
            if self.is_damaged(start, field) {
                damaged.push(index);
            }
            start += field.len();
        }
        damaged
    }

    fn is_damaged(&self, start: usize, field: &[u8]) -> bool {
        // Other JSON values contain no escapes.
        matches!(field.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'))
            && serde_json::from_slice::<IgnoredAny>(field).is_err()
            && serde_json::from_reader::<_, IgnoredAny>(ByteReader(self.typed(start, field))).is_ok()
    }

    /// The field with the escapes of JSON as they were typed.
    fn typed(&self, start: usize, field: &[u8]) -> impl Iterator<Item = u8> {
        field.iter().enumerate().flat_map(move |(offset, byte)| {
            let (escape, typed) = match byte {
                byte if !self.contains(start + offset) => (None, *byte),
                b'\n' => (Some(b'\\'), b'n'),
                b'\r' => (Some(b'\\'), b'r'),
                b'\t' => (Some(b'\\'), b't'),
                byte => (Some(b'\\'), *byte),
            };
            escape.into_iter().chain([typed])
        })
    }

    fn contains(&self, position: usize) -> bool {
        self.bits.get(position / 8).is_some_and(|bits| bits & (1 << (position % 8)) != 0)
    }
}

/// Reads the bytes of an iterator, so that a long field is not copied.
struct ByteReader<I>(I);

impl<I: Iterator<Item = u8>> Read for ByteReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = 0;
        for (target, byte) in buffer.iter_mut().zip(&mut self.0) {
            *target = byte;
            count += 1;
        }
        Ok(count)
    }
}
