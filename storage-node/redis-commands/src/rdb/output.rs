//! Encodes values. A count precedes the elements, so a collection stays in memory until its end.

use std::io;
use std::str::FromStr;

use bytes::{BufMut as _, Bytes};

use self::stream::StreamEncoder;
use super::{CHECKSUM, STRING, VERSION, invalid};
use crate::Kind;

mod stream;

pub struct CollectionEncoder {
    kind: Kind,
    count: u64,
    body: Vec<u8>,
    stream: StreamEncoder,
}

impl CollectionEncoder {
    pub fn new(kind: Kind) -> Self {
        Self { kind, count: 0, body: Vec::new(), stream: StreamEncoder::default() }
    }

    /// The code of the type and its encoding.
    pub fn code(&self) -> u8 {
        match self.kind {
            Kind::String => STRING,
            Kind::List => 1,
            Kind::Set => 2,
            Kind::Hash => 4,
            Kind::SortedSet => 5,
            Kind::Stream => 19,
        }
    }

    pub fn push(&mut self, element: &[Bytes]) -> io::Result<()> {
        match (self.kind, element) {
            (Kind::List | Kind::Set, [_]) | (Kind::Hash, [_, _]) => {
                element.iter().for_each(|word| put_text(&mut self.body, word));
            }
            (Kind::SortedSet, [member, score]) => {
                put_text(&mut self.body, member);
                self.body.put_f64_le(number(score)?);
            }
            (Kind::Stream, _) => self.stream.push(element)?,
            _ => return Err(invalid_element()),
        }
        self.count += 1;
        Ok(())
    }

    /// Writes the value, without its code.
    pub fn finish(self, out: &mut Vec<u8>) {
        if self.kind == Kind::Stream {
            return self.stream.finish(out);
        }
        put_length(out, self.count);
        out.put_slice(&self.body);
    }
}

/// Completes the payload of DUMP, from the code of a type and a value.
pub fn dump_payload(mut value: Vec<u8>) -> Bytes {
    value.put_u16_le(VERSION);
    value.put_u64_le(crc_fast::checksum(CHECKSUM, &value));
    value.into()
}

pub fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        0..0x40 => out.put_u8(length as u8),
        0x40..0x4000 => out.put_u16(0x4000 | length as u16),
        0x4000..=0xffff_ffff => {
            out.put_u8(0x80);
            out.put_u32(length as u32);
        }
        _ => {
            out.put_u8(0x81);
            out.put_u64(length);
        }
    }
}

pub fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_length(out, text.len() as u64);
    out.put_slice(text);
}

fn number<T: FromStr>(word: &[u8]) -> io::Result<T> {
    str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid_element)
}

fn invalid_element() -> io::Error {
    invalid("an element does not have the form that its type requires".to_owned())
}
