//! A Redis client with SET and GET, or with any commands from templates.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::{
    Outcome, Target, TargetError,
    wire::{self, Protocol, WireConnection},
};

/// One Redis server.
#[derive(Debug, Clone)]
pub struct Redis {
    endpoint: String,
    templates: Vec<&'static str>,
}

impl Redis {
    /// The server at the first of `endpoints`.
    pub fn open(endpoints: &[String]) -> Result<Self, TargetError> {
        Ok(Self::with_templates(endpoints.first().ok_or(TargetError::NoEndpoint)?, Vec::new()))
    }

    /// A server that gets these commands in a pipeline in place of each SET.
    ///
    /// The words `$key` and `$value` are replaced. `$field` is the last byte of the key, and `$hash` is
    /// the rest of it. `$score` is a 32-bit number from the value, which is random.
    pub fn with_templates(endpoint: &str, templates: Vec<&'static str>) -> Self {
        Self { endpoint: endpoint.to_owned(), templates }
    }
}

impl Target for Redis {
    type Connection = WireConnection<Commands>;

    async fn connect(&self, _client: usize) -> Result<Self::Connection, TargetError> {
        let commands = Commands { next_answer: 0, templates: self.templates.clone() };
        Ok(WireConnection::new(commands, wire::connect(&self.endpoint).await?))
    }
}

/// Encodes commands. Responses arrive in the order of the requests.
#[derive(Debug, Default)]
pub struct Commands {
    next_answer: u32,
    templates: Vec<&'static str>,
}

impl Protocol for Commands {
    fn encode(&mut self, _number: u32, key: &Bytes, value: Option<&Bytes>, out: &mut BytesMut) {
        match value {
            Some(value) if !self.templates.is_empty() => {
                self.templates.iter().for_each(|template| put_template(template, key, value, out));
            }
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
        let (mut length, mut outcome) = (0, Outcome::Done);
        let mut remaining = self.templates.len().max(1);
        while remaining > 0 {
            remaining -= 1;
            let rest = incoming.get(length..).unwrap_or_default();
            let Some(end) = rest.iter().position(|&byte| byte == b'\n') else { return Ok(None) };
            let line = std::str::from_utf8(rest.get(..end).unwrap_or_default()).unwrap_or_default();
            length += end + 1;
            match line.trim_end().split_at_checked(1) {
                Some(("-", why)) => outcome = Outcome::Failed(why.to_owned()),
                Some(("$" | "*", "-1")) if outcome == Outcome::Done => outcome = Outcome::Missing,
                Some(("+" | ":", _) | ("$" | "*", "-1")) => {}
                // The value ends with CRLF as well.
                Some(("$", size)) => length += parse_size(size)? + 2,
                Some(("*", size)) => remaining += parse_size(size)?,
                _ => return Err(TargetError::Unexpected("invalid reply type of Redis")),
            }
        }
        if incoming.len() < length {
            return Ok(None);
        }
        incoming.advance(length);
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

fn parse_size(text: &str) -> Result<usize, TargetError> {
    text.parse().map_err(|_| TargetError::Unexpected("invalid length in a reply of Redis"))
}

fn put_template(template: &str, key: &[u8], value: &[u8], out: &mut BytesMut) {
    let (hash, field) = key.split_at(key.len().saturating_sub(1));
    out.put_slice(format!("*{}\r\n", template.split(' ').count()).as_bytes());
    for word in template.split(' ') {
        match word {
            "$key" => put_bulk_string(key, out),
            "$value" => put_bulk_string(value, out),
            "$hash" => put_bulk_string(hash, out),
            "$field" => put_bulk_string(field, out),
            "$score" => {
                let score = u32::from_le_bytes(value.first_chunk::<4>().copied().unwrap_or_default());
                put_bulk_string(score.to_string().as_bytes(), out);
            }
            _ => put_bulk_string(word.as_bytes(), out),
        }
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

    fn answers(mut commands: Commands, text: &[u8]) -> Vec<(u32, Outcome)> {
        let mut out = BytesMut::new();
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
            answers(Commands::default(), b"+OK\r\n$4\r\na\r\nb\r\n$-1\r\n-OOM no room\r\n"),
            [(0, Outcome::Done), (1, Outcome::Done), (2, Outcome::Missing), (3, failed)]
        );
    }

    #[test]
    fn a_pipeline_has_one_outcome_after_its_last_reply() {
        let commands = Commands { next_answer: 0, templates: vec!["RPOP list", "WAITAOF 1 1 0"] };
        let replies =
            b"$1\r\na\r\n*2\r\n:1\r\n:2\r\n$-1\r\n*2\r\n:1\r\n:1\r\n:1\r\n-ERR no\r\n:1\r\n*2\r\n:1\r\n";
        assert_eq!(
            answers(commands, replies),
            [(0, Outcome::Done), (1, Outcome::Missing), (2, Outcome::Failed("ERR no".to_owned()))]
        );
    }

    #[test]
    fn the_words_of_a_template_are_replaced() {
        let mut out = BytesMut::new();
        put_template("X $hash $field $score", b"123", &[7, 0, 0, 0, 9], &mut out);
        assert_eq!(out, "*4\r\n$1\r\nX\r\n$2\r\n12\r\n$1\r\n3\r\n$1\r\n7\r\n");
    }

    #[test]
    fn an_invalid_reply_is_an_error() {
        let mut incoming = BytesMut::from("hello\r\n");
        assert!(Commands::default().decode(&mut incoming, &mut BytesMut::new()).is_err());
    }
}
