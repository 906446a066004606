//! A client of Trilith's REST API with puts and gets, over HTTP/1.1.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{
    Outcome, Target, TargetError,
    wire::{self, Protocol, WireConnection},
};

/// One node. Each client has one connection.
#[derive(Debug, Clone)]
pub struct Rest {
    address: String,
}

impl Rest {
    /// The node with this HTTP address.
    pub fn open(address: String) -> Self {
        Self { address }
    }
}

impl Target for Rest {
    type Connection = WireConnection<Http>;

    async fn connect(&self, _client: usize) -> Result<Self::Connection, TargetError> {
        Ok(WireConnection::new(Http::default(), wire::connect(&self.address).await?))
    }
}

/// Encodes PUT and GET of raw bytes. Keys must need no percent-encoding. Responses arrive in the order of
/// the requests.
#[derive(Debug, Default)]
pub struct Http {
    next_response: u32,
}

impl Protocol for Http {
    fn encode(&mut self, _number: u32, key: &Bytes, value: Option<&Bytes>, out: &mut BytesMut) {
        let key = String::from_utf8_lossy(key);
        match value {
            Some(value) => {
                let head = format!(
                    "PUT /api/v1/kv/{key} HTTP/1.1\r\nHost: localhost\r\n\
                     Content-Type: application/octet-stream\r\nContent-Length: {}\r\n\r\n",
                    value.len()
                );
                out.put_slice(head.as_bytes());
                out.put_slice(value);
            }
            None => {
                let head = format!(
                    "GET /api/v1/kv/{key} HTTP/1.1\r\nHost: localhost\r\n\
                     Accept: application/octet-stream\r\n\r\n"
                );
                out.put_slice(head.as_bytes());
            }
        }
    }

    fn decode(
        &mut self,
        incoming: &mut BytesMut,
        _out: &mut BytesMut,
    ) -> Result<Option<(u32, Outcome)>, TargetError> {
        let Some(end) = incoming.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
        let head = String::from_utf8_lossy(incoming.get(..end).unwrap_or_default()).into_owned();
        let unexpected = || TargetError::Unexpected("invalid HTTP response");
        let status = head.split(' ').nth(1).ok_or_else(unexpected)?;
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().ok())?
        });
        let length: usize = length.ok_or_else(unexpected)?;
        if incoming.len() < end + 4 + length {
            return Ok(None);
        }
        let outcome = match status {
            "200" => Outcome::Done,
            "404" => Outcome::Missing,
            _ => Outcome::Failed(format!("status {status}")),
        };
        incoming.advance(end + 4 + length);
        let number = self.next_response;
        self.next_response = (number + 1) & 0x7fff_ffff;
        Ok(Some((number, outcome)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_parsed_when_they_are_complete() {
        let text = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nContent-Length: 13\r\n\r\n\
                     {\"version\":1}HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n\
                     HTTP/1.1 503 Service Unavailable\r\ncontent-length: 2\r\n\r\nno";
        let (mut http, mut incoming, mut out) = (Http::default(), BytesMut::new(), BytesMut::new());
        let mut outcomes = Vec::new();
        // Byte by byte: the network may split the stream anywhere.
        for byte in text {
            incoming.put_u8(*byte);
            outcomes.extend(http.decode(&mut incoming, &mut out).unwrap());
        }
        let failed = Outcome::Failed("status 503".to_owned());
        assert_eq!(outcomes, [(0, Outcome::Done), (1, Outcome::Missing), (2, failed)]);
        assert!(incoming.is_empty());
        assert!(http.decode(&mut BytesMut::from("hello\r\n\r\n"), &mut out).is_err());
    }
}
