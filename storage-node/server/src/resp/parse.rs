//! An incremental parser for requests of the Redis protocol.
//!
//! ```text
//!   *2\r\n$3\r\nGET\r\n$1\r\nk\r\n        an array of bulk strings: sent by clients
//!   GET k\r\n                            an inline command: typed into netcat
//! ```
//!
//! The parser does no I/O. An incomplete request is continued when more bytes have arrived, without
//! parsing any byte twice.

use bytes::{Buf, Bytes, BytesMut};

/// The longest inline command, and the longest line with a count or a length.
const MAX_LINE_BYTES: usize = 64 << 10;
/// The most parts (the command's name and its arguments) of a request.
const MAX_PARTS: i64 = 1 << 20;
/// The limits for clients that have not authenticated. In Redis, the second one is for each part.
const MAX_RESTRICTED_PARTS: i64 = 10;
const MAX_RESTRICTED_BYTES: usize = 16 << 10;
/// Parts shorter than this are copied out of the read buffer while their request is incomplete.
const SMALL_PART_BYTES: usize = 16 << 10;
/// The memory that a part takes in addition to its bytes.
const PART_OVERHEAD_BYTES: usize = std::mem::size_of::<Bytes>();

/// A request: the command's name and its arguments.
pub type Request = Vec<Bytes>;

/// A syntax error. The connection must be closed, because the start of the next request is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The number of parts is invalid.
    #[error("Protocol error: invalid multibulk length")]
    Parts,
    /// The length of a part is invalid or exceeds the limit.
    #[error("Protocol error: invalid bulk length")]
    Length,
    /// A part does not begin with `$`.
    #[error("Protocol error: expected '$', got '{0}'")]
    NoLength(char),
    /// An inline command is too long.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// The line with the number of parts is too long.
    #[error("Protocol error: too big mbulk count string")]
    PartsTooLong,
    /// The line with the length of a part is too long.
    #[error("Protocol error: too big bulk count string")]
    LengthTooLong,
    /// A quote is not closed.
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// The request exceeds the size limit.
    #[error("Protocol error: the request is larger than this node allows")]
    TooLarge,
}

/// The limits of requests.
#[derive(Debug, Clone, Copy)]
struct Limits {
    line_bytes: usize,
    parts: i64,
    part_bytes: usize,
    request_bytes: usize,
}

/// Parses requests from a buffer.
#[derive(Debug)]
pub struct Parser {
    /// The limits for clients that have authenticated.
    full: Limits,
    /// The limits that apply now.
    limits: Limits,
    /// The parts of the current request that have not arrived.
    missing: usize,
    parts: Vec<Bytes>,
    /// The number of leading `parts` that no longer share memory with the read buffer.
    detached: usize,
    /// The memory that the parts take.
    held_bytes: usize,
    /// The announced length of the current part.
    length: Option<usize>,
    /// The number of bytes of the current line that were searched for a line break.
    searched: usize,
}

impl Parser {
    /// Creates a parser with limits for the bytes of a part and of a request.
    pub fn new(max_part_bytes: usize, max_request_bytes: usize) -> Self {
        let full = Limits {
            line_bytes: MAX_LINE_BYTES,
            parts: MAX_PARTS,
            part_bytes: max_part_bytes,
            request_bytes: max_request_bytes,
        };
        Self {
            full,
            limits: full,
            missing: 0,
            parts: Vec::new(),
            detached: 0,
            held_bytes: 0,
            length: None,
            searched: 0,
        }
    }

    /// Sets whether a request has at most 10 parts and 16 KiB.
    pub fn restrict(&mut self, is_restricted: bool) {
        let Limits { line_bytes, part_bytes, request_bytes, .. } = self.full;
        self.limits = match is_restricted {
            true => Limits {
                line_bytes: line_bytes.min(MAX_RESTRICTED_BYTES),
                parts: MAX_RESTRICTED_PARTS,
                part_bytes: part_bytes.min(MAX_RESTRICTED_BYTES),
                request_bytes: request_bytes.min(MAX_RESTRICTED_BYTES),
            },
            false => self.full,
        };
    }

    /// The memory that the incomplete request takes outside the buffer.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The announced length of the part that is incomplete.
    pub(crate) fn awaited_bytes(&self) -> usize {
        self.length.unwrap_or(0)
    }

    /// The next complete request, if there is one. Empty requests are skipped.
    pub fn next(&mut self, buffer: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        loop {
            if self.missing == 0 {
                match buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        let Some(line) = self.line(buffer, ProtocolError::PartsTooLong)? else {
                            return Ok(None);
                        };
                        let count = number(line.get(1..).unwrap_or_default()).ok_or(ProtocolError::Parts)?;
                        if count > self.limits.parts {
                            return Err(ProtocolError::Parts);
                        }
                        // A count of zero or less is an empty request.
                        self.missing = usize::try_from(count).unwrap_or(0);
                        self.held_bytes = 0;
                        self.detached = 0;
                        self.parts = Vec::with_capacity(self.missing.min(64));
                    }
                    Some(_) => {
                        let Some(line) = self.line(buffer, ProtocolError::InlineTooLong)? else {
                            return Ok(None);
                        };
                        let words = words(&line)?;
                        if !words.is_empty() {
                            return Ok(Some(words));
                        }
                    }
                }
                continue;
            }
            let Some(part) = self.part(buffer)? else {
                self.detach_small_parts();
                return Ok(None);
            };
            self.held_bytes += part.len() + PART_OVERHEAD_BYTES;
            if self.held_bytes > self.limits.request_bytes {
                return Err(ProtocolError::TooLarge);
            }
            self.parts.push(part);
            self.missing -= 1;
            if self.missing == 0 {
                self.held_bytes = 0;
                return Ok(Some(std::mem::take(&mut self.parts)));
            }
        }
    }

    /// Copies the small parts of an incomplete request. The rest may take long to arrive, and until
    /// then each part would keep the whole read buffer that it was received in.
    fn detach_small_parts(&mut self) {
        for part in self.parts.iter_mut().skip(self.detached).filter(|part| part.len() < SMALL_PART_BYTES) {
            *part = Bytes::copy_from_slice(part);
        }
        self.detached = self.parts.len();
    }

    fn part(&mut self, buffer: &mut BytesMut) -> Result<Option<Bytes>, ProtocolError> {
        let length = match self.length {
            Some(length) => length,
            None => {
                match buffer.first() {
                    None => return Ok(None),
                    Some(b'$') => {}
                    Some(other) => return Err(ProtocolError::NoLength(char::from(*other))),
                }
                let Some(line) = self.line(buffer, ProtocolError::LengthTooLong)? else { return Ok(None) };
                let length = number(line.get(1..).unwrap_or_default())
                    .and_then(|length| usize::try_from(length).ok())
                    .filter(|length| *length <= self.limits.part_bytes)
                    .ok_or(ProtocolError::Length)?;
                if self.held_bytes + length > self.limits.request_bytes {
                    return Err(ProtocolError::TooLarge);
                }
                self.length = Some(length);
                length
            }
        };
        // The two bytes after the part are assumed to be a line break and not checked, as in Redis.
        if buffer.len() < length + 2 {
            // Reserve memory for the whole part, so that it is not copied repeatedly while it
            // arrives.
            buffer.reserve(length + 2 - buffer.len());
            return Ok(None);
        }
        self.length = None;
        let part = buffer.split_to(length).freeze();
        buffer.advance(2);
        Ok(Some(part))
    }

    /// Removes the first line from the buffer and returns it without its line break.
    fn line(
        &mut self,
        buffer: &mut BytesMut,
        too_long: ProtocolError,
    ) -> Result<Option<BytesMut>, ProtocolError> {
        let max_bytes = self.limits.line_bytes;
        let rest = buffer.get(self.searched..).unwrap_or_default();
        match rest.iter().position(|byte| *byte == b'\n') {
            Some(at) if self.searched + at <= max_bytes => {
                let mut line = buffer.split_to(self.searched + at + 1);
                self.searched = 0;
                line.truncate(line.len() - 1);
                if line.last() == Some(&b'\r') {
                    line.truncate(line.len() - 1);
                }
                Ok(Some(line))
            }
            None if buffer.len() <= max_bytes => {
                self.searched = buffer.len();
                Ok(None)
            }
            _ => Err(too_long),
        }
    }
}

/// An integer without a leading `+`.
fn number(text: &[u8]) -> Option<i64> {
    let number: i64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!text.starts_with(b"+")).then_some(number)
}

/// The words of an inline command. Double quotes allow escapes such as `\n` and `\xHH`; single
/// quotes allow only `\'`.
fn words(line: &[u8]) -> Result<Request, ProtocolError> {
    let mut words = Vec::new();
    let mut rest = line.iter().copied().peekable();
    loop {
        while rest.next_if(u8::is_ascii_whitespace).is_some() {}
        if rest.peek().is_none() {
            return Ok(words);
        }
        let mut word = Vec::new();
        loop {
            match rest.next() {
                None => break,
                Some(quote @ (b'"' | b'\'')) => {
                    quoted(&mut rest, quote, &mut word)?;
                    // A closing quote ends the word.
                    if rest.peek().is_some_and(|next| !next.is_ascii_whitespace()) {
                        return Err(ProtocolError::Quotes);
                    }
                    break;
                }
                Some(byte) if byte.is_ascii_whitespace() || byte == 0 => break,
                Some(byte) => word.push(byte),
            }
        }
        words.push(word.into());
    }
}

fn quoted(
    rest: &mut std::iter::Peekable<impl Iterator<Item = u8> + Clone>,
    quote: u8,
    word: &mut Vec<u8>,
) -> Result<(), ProtocolError> {
    loop {
        match rest.next().ok_or(ProtocolError::Quotes)? {
            byte if byte == quote => return Ok(()),
            b'\\' if quote == b'\'' => {
                if rest.next_if_eq(&b'\'').is_some() {
                    word.push(b'\'');
                } else {
                    word.push(b'\\');
                }
            }
            b'\\' => {
                let escaped = rest.next().ok_or(ProtocolError::Quotes)?;
                match escaped {
                    b'n' => word.push(b'\n'),
                    b'r' => word.push(b'\r'),
                    b't' => word.push(b'\t'),
                    b'b' => word.push(8),
                    b'a' => word.push(7),
                    b'x' => {
                        let mut lookahead = rest.clone();
                        let digits = lookahead.next().and_then(hex).zip(lookahead.next().and_then(hex));
                        match digits {
                            Some((high, low)) => {
                                word.push(high << 4 | low);
                                *rest = lookahead;
                            }
                            None => word.push(b'x'),
                        }
                    }
                    other => word.push(other),
                }
            }
            byte => word.push(byte),
        }
    }
}

fn hex(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(input: &[u8]) -> Result<Vec<Vec<String>>, ProtocolError> {
        let mut parser = Parser::new(100, 1000);
        let mut buffer = BytesMut::from(input);
        let mut requests = Vec::new();
        while let Some(request) = parser.next(&mut buffer)? {
            requests.push(request.iter().map(|part| String::from_utf8_lossy(part).into_owned()).collect());
        }
        Ok(requests)
    }

    #[test]
    fn restricted_clients_send_only_short_requests() {
        let parse = |input: &str| {
            let mut parser = Parser::new(1 << 20, 1 << 20);
            parser.restrict(true);
            parser.next(&mut BytesMut::from(input))
        };
        assert_eq!(parse("*10\r\n$16384\r\n"), Ok(None));
        assert_eq!(parse("*11\r\n"), Err(ProtocolError::Parts));
        assert_eq!(parse("*10\r\n$16385\r\n"), Err(ProtocolError::Length));
        assert_eq!(parse("*10\r\n$4\r\nAUTH\r\n$16384\r\n"), Err(ProtocolError::TooLarge));
        assert_eq!(parse(&"x".repeat(16_385)), Err(ProtocolError::InlineTooLong));
    }

    #[test]
    fn requests_are_parsed_in_any_fragmentation() {
        let input = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*0\r\n*-1\r\nSET  a 'b c'\r\n\r\n*1\r\n$4\r\nPING\r\n";
        let whole = all(input).unwrap();
        assert_eq!(whole, [vec!["GET", "k"], vec!["SET", "a", "b c"], vec!["PING"]]);
        for cut in 1..input.len() {
            let mut parser = Parser::new(100, 1000);
            let mut buffer = BytesMut::new();
            let mut requests = Vec::new();
            for piece in [&input[..cut], &input[cut..]] {
                buffer.extend_from_slice(piece);
                while let Some(request) = parser.next(&mut buffer).unwrap() {
                    requests.push(request.len());
                }
            }
            assert_eq!(requests, [2, 3, 1], "cut at {cut}");
        }
    }

    #[test]
    fn parts_of_an_incomplete_request_do_not_keep_the_read_buffer() {
        let mut parser = Parser::new(100, 1000);
        let mut buffer = BytesMut::with_capacity(1 << 20);
        for part in ["*4\r\n$4\r\nMGET\r\n$1\r\na\r\n", "$1\r\nb\r\n"] {
            buffer.extend_from_slice(part.as_bytes());
            assert_eq!(parser.next(&mut buffer), Ok(None));
            assert!(parser.parts.iter().all(Bytes::is_unique));
        }
        buffer.extend_from_slice(b"$1\r\nc\r\n");
        assert_eq!(parser.next(&mut buffer).unwrap().unwrap(), ["MGET", "a", "b", "c"]);
    }

    #[test]
    fn protocol_errors_have_the_text_of_redis() {
        let error = |input: &[u8]| all(input).unwrap_err().to_string();
        assert_eq!(error(b"*x\r\n"), "Protocol error: invalid multibulk length");
        assert_eq!(error(b"*1000000000\r\n"), "Protocol error: invalid multibulk length");
        assert_eq!(error(b"*1\r\n:1\r\n"), "Protocol error: expected '$', got ':'");
        assert_eq!(error(b"*1\r\n$-1\r\n"), "Protocol error: invalid bulk length");
        assert_eq!(error(b"*1\r\n$2147483648\r\n"), "Protocol error: invalid bulk length");
        assert_eq!(error(b"*1\r\n*1\r\n"), "Protocol error: expected '$', got '*'");
        assert_eq!(error(b"GET \"k\r\n"), "Protocol error: unbalanced quotes in request");
        assert_eq!(error(b"GET \"k\"x\r\n"), "Protocol error: unbalanced quotes in request");
        assert_eq!(error(&vec![b'a'; 70_000]), "Protocol error: too big inline request");
        assert_eq!(
            error(&[&b"*"[..], &vec![b'1'; 70_000]].concat()),
            "Protocol error: too big mbulk count string"
        );
    }

    #[test]
    fn the_total_size_of_a_request_is_bounded() {
        let mut input = b"*100\r\n".to_vec();
        for _ in 0..100 {
            input.extend_from_slice(b"$50\r\n");
            input.extend_from_slice(&[b'v'; 50]);
            input.extend_from_slice(b"\r\n");
        }
        assert_eq!(all(&input), Err(ProtocolError::TooLarge));
    }

    #[test]
    fn quotes_and_escapes_are_parsed_as_redis_cli_writes_them() {
        let line = br#"SET "a\x41\n\"b" 'it\'s' plain"#;
        let request = words(line).unwrap();
        assert_eq!(request, ["SET", "aA\n\"b", "it's", "plain"]);
    }
}
