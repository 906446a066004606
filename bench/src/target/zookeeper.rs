//! A ZooKeeper client that reads and writes nodes.
//!
//! Each frame starts with its length. A response repeats the number of its request, and responses
//! arrive in the order of the requests.

use std::{collections::HashMap, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use super::{
    Outcome, Target, TargetError,
    wire::{self, Protocol, WireConnection},
};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
/// The maximum session timeout that a server accepts by default.
const SESSION_TIMEOUT_MS: i32 = 40_000;
/// A server without a leader may delay the handshake instead of rejecting the client.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The length, number, transaction id and error code.
const RESPONSE_HEADER_LEN: usize = 4 + 4 + 8 + 4;

/// The servers of a ZooKeeper ensemble. Each key is a node below the root.
#[derive(Debug, Clone)]
pub struct ZooKeeper {
    endpoints: Vec<String>,
}

impl ZooKeeper {
    /// The servers at `endpoints`. Clients are spread over them.
    pub fn open(endpoints: &[String]) -> Result<Self, TargetError> {
        if endpoints.is_empty() {
            return Err(TargetError::NoEndpoint);
        }
        Ok(Self { endpoints: endpoints.to_vec() })
    }
}

impl Target for ZooKeeper {
    type Connection = WireConnection<Session>;

    async fn connect(&self, client: usize) -> Result<Self::Connection, TargetError> {
        let endpoint = self.endpoints.get(client % self.endpoints.len()).ok_or(TargetError::NoEndpoint)?;
        let mut stream = wire::connect(endpoint).await?;
        let mut hello = BytesMut::new();
        put_frame(&mut hello, |out| {
            out.put_i32(0); // protocol version
            out.put_i64(0); // last transaction seen
            out.put_i32(SESSION_TIMEOUT_MS);
            out.put_i64(0); // no session to resume
            put_buffer(&[0; 16], out);
            out.put_u8(0); // no read-only server
        });
        let handshake = async {
            stream.write_all(&hello).await?;
            let length = stream.read_i32().await?;
            let mut response = vec![0; usize::try_from(length).unwrap_or_default().min(1 << 10)];
            stream.read_exact(&mut response).await
        };
        timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .map_err(|_| TargetError::Unexpected("timed out waiting for a ZooKeeper session"))??;
        Ok(WireConnection::new(Session::default(), stream))
    }
}

/// Encodes reads and writes of nodes.
#[derive(Debug, Default)]
pub struct Session {
    /// Writes in flight. If the node does not exist, the write is repeated as a create request.
    writes: HashMap<u32, (Bytes, Bytes)>,
}

impl Protocol for Session {
    fn encode(&mut self, number: u32, key: &Bytes, value: Option<&Bytes>, out: &mut BytesMut) {
        match value {
            Some(value) => {
                self.writes.insert(number, (key.clone(), value.clone()));
                request(number, SET_DATA, key, out, |out| {
                    put_buffer(value, out);
                    out.put_i32(ANY_VERSION);
                });
            }
            None => request(number, GET_DATA, key, out, |out| out.put_u8(0)),
        }
    }

    fn decode(
        &mut self,
        incoming: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Result<Option<(u32, Outcome)>, TargetError> {
        loop {
            let Some(mut header) = incoming.get(..RESPONSE_HEADER_LEN) else { return Ok(None) };
            let length = usize::try_from(header.get_i32())
                .map_err(|_| TargetError::Unexpected("invalid frame length of ZooKeeper"))?;
            let number = header.get_i32();
            let _transaction = header.get_i64();
            let error = header.get_i32();
            if incoming.len() < 4 + length {
                return Ok(None);
            }
            incoming.advance(4 + length);
            // Frames with negative numbers are notifications of the server, not responses.
            let Ok(number) = u32::try_from(number) else { continue };
            let write = self.writes.remove(&number);
            let outcome = match (error, write) {
                (0, _) | (NODE_EXISTS, Some(_)) => Outcome::Done,
                (NO_NODE, None) => Outcome::Missing,
                (NO_NODE, Some((key, value))) => {
                    create(number, &key, &value, out);
                    self.writes.insert(number, (key, value));
                    continue;
                }
                (error, _) => Outcome::Failed(format!("ZooKeeper error {error}")),
            };
            return Ok(Some((number, outcome)));
        }
    }
}

fn create(number: u32, key: &[u8], value: &[u8], out: &mut BytesMut) {
    request(number, CREATE, key, out, |out| {
        put_buffer(value, out);
        out.put_i32(1); // one access control entry
        out.put_i32(ALL_PERMISSIONS);
        put_buffer(b"world", out);
        put_buffer(b"anyone", out);
        out.put_i32(0); // not ephemeral
    });
}

fn request(number: u32, kind: i32, key: &[u8], out: &mut BytesMut, rest: impl FnOnce(&mut BytesMut)) {
    put_frame(out, |out| {
        out.put_u32(number);
        out.put_i32(kind);
        out.put_u32(key.len() as u32 + 1);
        out.put_u8(b'/');
        out.put_slice(key);
        rest(out);
    });
}

/// Writes a frame: its length, followed by the content that `fill` writes.
fn put_frame(out: &mut BytesMut, fill: impl FnOnce(&mut BytesMut)) {
    let begin = out.len();
    out.put_u32(0);
    fill(out);
    let length = (out.len() - begin - 4) as u32;
    if let Some(length_field) = out.get_mut(begin..begin + 4) {
        length_field.copy_from_slice(&length.to_be_bytes());
    }
}

fn put_buffer(bytes: &[u8], out: &mut BytesMut) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(number: i32, error: i32, rest: &[u8]) -> BytesMut {
        let mut frame = BytesMut::new();
        put_frame(&mut frame, |out| {
            out.put_i32(number);
            out.put_i64(9);
            out.put_i32(error);
            out.put_slice(rest);
        });
        frame
    }

    #[test]
    fn a_write_to_a_missing_node_creates_it() {
        let (mut session, mut out) = (Session::default(), BytesMut::new());
        session.encode(3, &Bytes::from_static(b"k"), Some(&Bytes::from_static(b"v")), &mut out);
        out.clear();
        let mut incoming = answer(3, NO_NODE, b"");
        assert_eq!(session.decode(&mut incoming, &mut out).unwrap(), None);
        // The length, the same number, and the type of a create request.
        assert_eq!(out.get(4..12), Some([0, 0, 0, 3, 0, 0, 0, 1].as_slice()));
        let mut incoming = answer(3, 0, b"/k");
        assert_eq!(session.decode(&mut incoming, &mut out).unwrap(), Some((3, Outcome::Done)));
    }

    #[test]
    fn responses_are_parsed_when_they_are_complete() {
        let text =
            [answer(-2, 0, b""), answer(0, 0, b"a value"), answer(1, NO_NODE, b""), answer(2, -4, b"")];
        let (mut session, mut out) = (Session::default(), BytesMut::new());
        let (mut incoming, mut answers) = (BytesMut::new(), Vec::new());
        for byte in text.concat() {
            incoming.put_u8(byte);
            answers.extend(session.decode(&mut incoming, &mut out).unwrap());
        }
        let failed = Outcome::Failed("ZooKeeper error -4".to_owned());
        assert_eq!(answers, [(0, Outcome::Done), (1, Outcome::Missing), (2, failed)]);
    }
}
