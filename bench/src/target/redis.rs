//! A Redis client with SET and GET.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{
    Outcome, Target, TargetError,
    wire::{self, Protocol, WireConnection},
};

/// One Redis server.
#[derive(Debug, Clone)]
pub struct Redis {
    endpoint: String,
}

impl Redis {
    /// The server at the first of `endpoints`.
    pub fn open(endpoints: &[String]) -> Result<Self, TargetError> {
        Ok(Self { endpoint: endpoints.first().ok_or(TargetError::NoEndpoint)?.clone() })
    }
}

impl Target for Redis {
    type Connection = WireConnection<Commands>;

    async fn connect(&self, _client: usize) -> Result<Self::Connection, TargetError> {
        Ok(WireConnection::new(Commands::default(), wire::connect(&self.endpoint).await?))
    }
}

/// Encodes SET and GET. Responses arrive in the order of the requests.
#[derive(Debug, Default)]
pub struct Commands {
    next_answer: u32,
}

impl Protocol for Commands {
    fn encode(&mut self, _number: u32, key: &Bytes, value: Option<&Bytes>, out: &mut BytesMut) {
        match value {
            Some(value) => {
                out.put_slice(b"*3\r\n$3\r\nSET\r\n");
                put_bulk_string(key, out);
                put_bulk_string(value, out);
            }
            None => {
                out.put_slice(b"*2\r\n$3\r\nGET\r\n");
                put_bulk_string(key, out);
            }
        }
    }

    fn decode(
        &mut self,
        incoming: &mut BytesMut,
        _out: &mut BytesMut,
    ) -> Result<Option<(u32, Outcome)>, TargetError> {
        let Some(end) = incoming.iter().position(|&byte| byte == b'\n') else { return Ok(None) };
        let line = incoming.get(..end).unwrap_or_default();
        let line = std::str::from_utf8(line).unwrap_or_default().trim_end();
        let outcome = match line.split_at_checked(1) {
            Some(("+", _)) => Outcome::Done,
            Some(("-", why)) => Outcome::Failed(why.to_owned()),
            Some(("$", "-1")) => Outcome::Missing,
            Some(("$", size)) => {
                let size: usize = size
                    .parse()
                    .map_err(|_| TargetError::Unexpected("invalid bulk string length of Redis"))?;
                // The value ends with CRLF as well.
                let whole = end + 1 + size + 2;
                if incoming.len() < whole {
                    return Ok(None);
                }
                incoming.advance(whole);
                return Ok(Some((self.next(), Outcome::Done)));
            }
            _ => return Err(TargetError::Unexpected("invalid reply type of Redis")),
        };
        incoming.advance(end + 1);
        Ok(Some((self.next(), outcome)))
    }
}

impl Commands {
    fn next(&mut self) -> u32 {
        let number = self.next_answer;
        self.next_answer = (number + 1) & 0x7fff_ffff;
        number
    }
}

fn put_bulk_string(text: &[u8], out: &mut BytesMut) {
    out.put_slice(format!("${}\r\n", text.len()).as_bytes());
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(text: &[u8]) -> Vec<(u32, Outcome)> {
        let (mut commands, mut out) = (Commands::default(), BytesMut::new());
        // Byte by byte: the network may split the stream anywhere.
        let mut incoming = BytesMut::new();
        let mut answers = Vec::new();
        for byte in text {
            incoming.put_u8(*byte);
            answers.extend(commands.decode(&mut incoming, &mut out).unwrap());
        }
        answers
    }

    #[test]
    fn replies_are_parsed_when_they_are_complete() {
        let failed = Outcome::Failed("OOM no room".to_owned());
        assert_eq!(
            answers(b"+OK\r\n$4\r\na\r\nb\r\n$-1\r\n-OOM no room\r\n"),
            [(0, Outcome::Done), (1, Outcome::Done), (2, Outcome::Missing), (3, failed)]
        );
    }

    #[test]
    fn an_invalid_reply_is_an_error() {
        let mut incoming = BytesMut::from("hello\r\n");
        assert!(Commands::default().decode(&mut incoming, &mut BytesMut::new()).is_err());
    }
}
