//! Compressed request messages. They become the data of an uncompressed message, so its limits apply.

use std::io::{self, BufRead, ErrorKind, Read};

use bytes::{Buf as _, Bytes};
use flate2::bufread::GzDecoder;
use proto::failure;
use proto::v1::Failure;

use super::PREFIX_BYTES;
use crate::connection_memory::MemoryReservation;

/// The most data of one step. Other calls run between the steps.
const STEP_BYTES: usize = 64 << 10;
/// The most compressed bytes of one step. Empty blocks take time, but give no data.
const STEP_INPUT_BYTES: usize = 16 << 10;
/// The memory of the decoder, and of the data of a step.
pub(crate) const DECODER_BYTES: usize = (64 << 10) + STEP_BYTES;

/// A message that is being decompressed.
pub(crate) struct Decompression {
    decoder: GzDecoder<Input>,
    /// The bytes that are still expected.
    missing: usize,
    /// The data that follows the compressed message.
    rest: Bytes,
    _memory: MemoryReservation,
}

/// The compressed data. The decoder would block after the bytes that are allowed in a step.
struct Input {
    data: Bytes,
    allowed: usize,
}

impl Decompression {
    /// Begins with a compressed message. Also returns the prefix of the uncompressed one. Its length is that in the
    /// gzip trailer, so it is checked and reserved before any work is done.
    pub(crate) fn begin(
        mut message: Bytes,
        rest: Bytes,
        memory: MemoryReservation,
    ) -> Result<(Box<Self>, Bytes), Failure> {
        message.advance(PREFIX_BYTES);
        let length = u32::from_le_bytes(*message.last_chunk().ok_or_else(invalid)?);
        let prefix = [&[0][..], &length.to_be_bytes()].concat().into();
        let decoder = GzDecoder::new(Input { data: message, allowed: 0 });
        Ok((Box::new(Self { decoder, missing: length as usize, rest, _memory: memory }), prefix))
    }

    /// The next data of the uncompressed message. It may be empty.
    pub(crate) fn step(&mut self) -> Result<Bytes, Failure> {
        let mut data = vec![0; self.missing.min(STEP_BYTES)];
        let length = match self.read(&mut data) {
            Ok(length @ 1..) => length,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            _ => return Err(invalid()),
        };
        data.truncate(length);
        self.missing -= length;
        Ok(data.into())
    }

    /// Verifies the checksum, and that nothing is left. Returns the data after the message.
    pub(crate) fn finish(mut self) -> Result<Bytes, Failure> {
        match self.read(&mut [0]) {
            Ok(0) if self.decoder.get_ref().data.is_empty() => Ok(self.rest),
            _ => Err(invalid()),
        }
    }

    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.decoder.get_mut().allowed = STEP_INPUT_BYTES;
        self.decoder.read(into)
    }
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.allowed == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(self.data.get(..self.allowed).unwrap_or(&self.data))
    }

    fn consume(&mut self, count: usize) {
        self.data.advance(count);
        self.allowed -= count;
    }
}

impl Read for Input {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(into)?;
        self.consume(count);
        Ok(count)
    }
}

fn invalid() -> Failure {
    failure::invalid("the compressed request message is not valid gzip")
}
