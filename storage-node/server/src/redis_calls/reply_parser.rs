//! Parses the RESP3 reply of a leader.

use bytes::{Buf as _, Bytes};
use proto::Reply;

/// Protocol Buffers libraries decode 100 levels of messages, and a map takes three. Only scripts nest deeper.
const MAX_DEPTH: usize = 30;
/// The memory of an element in the parsed reply and in its message, without its bytes.
const ELEMENT_BYTES: usize = size_of::<Reply>() + size_of::<proto::v1::Reply>();

/// The rest of an encoded reply. It iterates over the elements of all levels.
#[derive(Debug, Clone)]
pub(crate) struct ReplyParser(Bytes);

#[derive(Debug)]
pub(crate) struct Element {
    kind: u8,
    /// The bytes of a string, or else the line after the kind.
    content: Bytes,
    /// The number of elements directly in it.
    children: usize,
}

impl ReplyParser {
    pub(crate) fn new(encoded: Bytes) -> Self {
        Self(encoded)
    }

    /// The memory of the reply, until it is encoded for its client.
    pub(crate) fn needed_bytes(&self) -> usize {
        2 * self.0.len() + self.clone().count() * ELEMENT_BYTES
    }

    /// None: the reply is invalid.
    pub(crate) fn parse(&mut self) -> Option<Reply> {
        self.parse_at(0)
    }

    fn parse_at(&mut self, depth: usize) -> Option<Reply> {
        let Element { kind, content, children } = self.next()?;
        let text = || String::from_utf8_lossy(&content).into_owned();
        Some(match kind {
            b'*' | b'~' | b'%' if depth == MAX_DEPTH => {
                let mut left = children;
                while left > 0 {
                    left = (left - 1).checked_add(self.next()?.children)?;
                }
                Reply::Error(format!("ERR the reply has more than {MAX_DEPTH} levels"))
            }
            b'*' | b'~' => {
                Reply::Array((0..children).map(|_| self.parse_at(depth + 1)).collect::<Option<_>>()?)
            }
            b'%' => {
                let pair = |_: usize| Some((self.parse_at(depth + 1)?, self.parse_at(depth + 1)?));
                Reply::Map((0..children / 2).map(pair).collect::<Option<_>>()?)
            }
            b'_' => Reply::Null,
            b'$' => Reply::Data(content),
            b'=' => Reply::Data(content.slice(content.len().min(b"txt:".len())..)),
            b'+' => Reply::Status(text()),
            b'-' => Reply::Error(text()),
            b':' => Reply::Integer(number(&content)?),
            b',' => Reply::Number(number(&content)?),
            b'#' => Reply::Boolean(content.starts_with(b"t")),
            _ => return None,
        })
    }

    /// Takes these bytes, and skips the line break after them.
    fn take_line(&mut self, length: usize) -> Option<Bytes> {
        let line = self.0.get(length..)?.starts_with(b"\r\n").then(|| self.0.split_to(length))?;
        self.0.advance(2);
        Some(line)
    }
}

impl Iterator for ReplyParser {
    type Item = Element;

    fn next(&mut self) -> Option<Element> {
        let kind = self.0.try_get_u8().ok()?;
        let length = self.0.iter().position(|byte| *byte == b'\r')?;
        let line = self.take_line(length)?;
        let (children, content) = match kind {
            b'$' | b'=' => (0, self.take_line(number(&line)?)?),
            b'*' | b'~' => (number(&line)?, line),
            b'%' => (number::<usize>(&line)?.checked_mul(2)?, line),
            _ => (0, line),
        };
        Some(Element { kind, content, children })
    }
}

fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::v1::CommandResponse;
    use redis_commands::Reply as Sent;
    use redis_commands::reply::Version;

    use super::*;

    /// The reply as a client gets it.
    fn received(sent: &Sent) -> Reply {
        let parsed = ReplyParser::new(sent.encode(Version::Resp3)).parse().unwrap();
        let message = CommandResponse { reply: Some(parsed.into()) }.encode_to_vec();
        CommandResponse::decode(&message[..]).unwrap().reply.unwrap().into()
    }

    #[test]
    fn each_type_reaches_the_client() {
        let data = |text: &'static str| Reply::Data(text.into());
        for (sent, expected) in [
            (Sent::OK, Reply::Status("OK".to_owned())),
            (Sent::err("no"), Reply::Error("ERR no".to_owned())),
            (Sent::Integer(i64::MIN), Reply::Integer(i64::MIN)),
            (Sent::Double(f64::NEG_INFINITY), Reply::Number(f64::NEG_INFINITY)),
            (Sent::Boolean(false), Reply::Boolean(false)),
            (Sent::bulk(""), data("")),
            (Sent::Text("a\r\nb".to_owned()), data("a\r\nb")),
            (Sent::NullArray, Reply::Null),
            (Sent::Set(Vec::new()), Reply::Array(Vec::new())),
            (
                Sent::Map(vec![(Sent::bulk("\r\n"), Sent::Null)]),
                Reply::Map(vec![(data("\r\n"), Reply::Null)]),
            ),
            (
                Sent::Pairs(vec![(Sent::bulk("m"), Sent::Double(1e-7))]),
                Reply::Array(vec![Reply::Array(vec![data("m"), Reply::Number(1e-7)])]),
            ),
        ] {
            assert_eq!(received(&sent), expected);
        }
    }

    #[test]
    fn levels_that_clients_cannot_decode_become_an_error() {
        let deep = (0..128).fold(Sent::Null, |inner, _| Sent::Map(vec![(Sent::Null, inner)]));
        let elements = received(&Sent::Array(vec![deep, Sent::Integer(7)])).into_array().unwrap();
        assert!(format!("{:?}", elements[0]).contains("more than 30 levels"));
        assert_eq!(elements[1], Reply::Integer(7));
    }

    #[test]
    fn an_incomplete_reply_is_invalid() {
        let whole = Sent::Array(vec![Sent::bulk("ab"), Sent::Integer(1)]).encode(Version::Resp3);
        for length in 0..whole.len() {
            assert_eq!(ReplyParser::new(whole.slice(..length)).parse(), None, "{length}");
        }
    }

    #[test]
    fn elements_need_memory_and_line_breaks_do_not() {
        let needed = |sent: Sent| ReplyParser::new(sent.encode(Version::Resp3)).needed_bytes();
        assert!(needed(Sent::Array(vec![Sent::Null; 1_000])) > 1_000 * size_of::<Reply>());
        assert!(needed(Sent::bulk("_\r\n".repeat(1_000))) < 7_000);
    }
}
