//! Replies and their encoding in RESP2 and RESP3.

use bytes::{BufMut, Bytes, BytesMut};

/// The protocol version of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Version {
    /// The default, which every client supports.
    #[default]
    Resp2,
    /// Adds maps, sets and a null type; selected by `HELLO 3`.
    Resp3,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// A simple string, such as `OK`.
    Status(&'static str),
    /// A simple string of a script, or one that was decoded.
    RawStatus(Bytes),
    /// An error. The first word is the error code.
    Error(String),
    /// An error that quotes bytes which may not be UTF-8.
    RawError(Bytes),
    Integer(i64),
    /// A floating-point number; a bulk string in RESP2.
    Double(f64),
    /// An integer in RESP2.
    Boolean(bool),
    /// A bulk string.
    Bulk(Bytes),
    /// Human-readable text: a verbatim string in RESP3, a bulk string in RESP2.
    Text(String),
    /// A null; a null bulk string in RESP2.
    Null,
    /// A null; a null array in RESP2.
    NullArray,
    Array(Vec<Reply>),
    /// A map; in RESP2 an array with keys and values in turn.
    Map(Vec<(Reply, Reply)>),
    /// An array of arrays with two elements; in RESP2 one array with all of them.
    Pairs(Vec<(Reply, Reply)>),
    /// A map; in RESP2 an array of arrays with two elements.
    Entries(Vec<(Reply, Reply)>),
    /// A set; in RESP2 an array.
    Set(Vec<Reply>),
    /// Out-of-band data, such as a Pub/Sub message; in RESP2 an array.
    Push(Vec<Reply>),
    /// Several separate replies, one after the other.
    Each(Vec<Reply>),
    /// A reply that is encoded for its connection already.
    Encoded(Bytes),
}

impl Reply {
    /// The reply `+OK`.
    pub const OK: Self = Self::Status("OK");

    /// An error with the generic code `ERR`.
    pub fn err(message: impl AsRef<str>) -> Self {
        Self::Error(format!("ERR {}", message.as_ref()))
    }

    /// A bulk string.
    pub fn bulk(text: impl Into<Bytes>) -> Self {
        Self::Bulk(text.into())
    }

    /// A length or a count.
    pub fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// The length of a collection, or a rank in it.
    pub fn length(length: u64) -> Self {
        Self::Integer(i64::try_from(length).unwrap_or(i64::MAX))
    }

    /// A bulk string, or null.
    pub fn optional(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }

    /// The memory of the reply.
    pub fn held_bytes(&self) -> usize {
        self.bytes(size_of::<Self>())
    }

    /// The length of its strings. Its encoding is longer.
    pub fn content_bytes(&self) -> usize {
        self.bytes(0)
    }

    fn bytes(&self, overhead: usize) -> usize {
        let content = match self {
            Self::Status(_)
            | Self::Integer(_)
            | Self::Double(_)
            | Self::Boolean(_)
            | Self::Null
            | Self::NullArray => 0,
            Self::Error(text) | Self::Text(text) => text.len(),
            Self::RawStatus(bytes) | Self::RawError(bytes) | Self::Bulk(bytes) | Self::Encoded(bytes) => {
                bytes.len()
            }
            Self::Array(all) | Self::Set(all) | Self::Push(all) | Self::Each(all) => {
                all.iter().map(|part| part.bytes(overhead)).sum()
            }
            Self::Map(pairs) | Self::Pairs(pairs) | Self::Entries(pairs) => {
                pairs.iter().map(|(name, value)| name.bytes(overhead) + value.bytes(overhead)).sum()
            }
        };
        overhead + content
    }

    /// The encoded reply.
    pub fn encode(&self, version: Version) -> Bytes {
        let mut out = BytesMut::new();
        self.write(version, &mut out);
        out.freeze()
    }

    /// Encodes the reply.
    pub fn write(&self, version: Version, out: &mut BytesMut) {
        let resp3 = version == Version::Resp3;
        match self {
            Self::Status(word) => line(out, b'+', word.as_bytes()),
            Self::RawStatus(text) => line(out, b'+', &one_line(text)),
            Self::Error(message) => line(out, b'-', &one_line(message.as_bytes())),
            Self::RawError(message) => line(out, b'-', &one_line(message)),
            Self::Double(number) if resp3 => line(out, b',', format_double(*number).as_bytes()),
            Self::Double(number) => string(out, format_double(*number).as_bytes()),
            Self::Boolean(value) if resp3 => line(out, b'#', if *value { b"t" } else { b"f" }),
            Self::Boolean(value) => header(out, b':', (*value).into()),
            Self::Encoded(bytes) => out.put_slice(bytes),
            Self::Integer(number) => {
                out.put_u8(b':');
                digits(out, *number);
                out.put_slice(b"\r\n");
            }
            Self::Bulk(bytes) => string(out, bytes),
            Self::Text(text) if resp3 => {
                out.put_u8(b'=');
                digits(out, text.len() as i64 + 4);
                out.put_slice(b"\r\ntxt:");
                out.put_slice(text.as_bytes());
                out.put_slice(b"\r\n");
            }
            Self::Text(text) => string(out, text.as_bytes()),
            Self::Null | Self::NullArray if resp3 => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullArray => out.put_slice(b"*-1\r\n"),
            Self::Array(replies) => {
                header(out, b'*', replies.len());
                replies.iter().for_each(|reply| reply.write(version, out));
            }
            Self::Map(pairs) | Self::Pairs(pairs) | Self::Entries(pairs) => {
                let is_nested = matches!((self, resp3), (Self::Pairs(_), true) | (Self::Entries(_), false));
                match (is_nested, resp3) {
                    (true, _) => header(out, b'*', pairs.len()),
                    (false, true) => header(out, b'%', pairs.len()),
                    (false, false) => header(out, b'*', pairs.len() * 2),
                }
                for (name, value) in pairs {
                    if is_nested {
                        header(out, b'*', 2);
                    }
                    name.write(version, out);
                    value.write(version, out);
                }
            }
            Self::Push(replies) => {
                header(out, if resp3 { b'>' } else { b'*' }, replies.len());
                replies.iter().for_each(|reply| reply.write(version, out));
            }
            Self::Each(replies) => replies.iter().for_each(|reply| reply.write(version, out)),
            Self::Set(replies) => {
                header(out, if resp3 { b'~' } else { b'*' }, replies.len());
                replies.iter().for_each(|reply| reply.write(version, out));
            }
        }
    }
}

/// The shortest text that gives the same number again, in the notation of C's `%.17g`.
pub fn format_double(number: f64) -> String {
    let scientific = format!("{number:e}");
    let parts =
        scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse().ok()?)));
    match parts {
        Some((digits, exponent @ (..-4_i32 | 17..))) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string().to_lowercase(),
    }
}

/// A simple string or an error must be one line, even if it quotes line breaks.
fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
}

fn line(out: &mut BytesMut, kind: u8, text: &[u8]) {
    out.reserve(text.len() + 3);
    out.put_u8(kind);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

fn header(out: &mut BytesMut, kind: u8, count: usize) {
    out.put_u8(kind);
    digits(out, count as i64);
    out.put_slice(b"\r\n");
}

fn string(out: &mut BytesMut, bytes: &[u8]) {
    out.reserve(bytes.len() + 24);
    header(out, b'$', bytes.len());
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

fn digits(out: &mut BytesMut, number: i64) {
    let mut text = [0_u8; 20];
    let mut start = text.len();
    let mut rest = number.unsigned_abs();
    loop {
        start -= 1;
        if let Some(digit) = text.get_mut(start) {
            *digit = b'0' + u8::try_from(rest % 10).unwrap_or(0);
        }
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        out.put_u8(b'-');
    }
    out.put_slice(text.get(start..).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(reply: &Reply, version: Version) -> String {
        let mut out = BytesMut::new();
        reply.write(version, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn replies_are_encoded_in_both_versions() {
        let pairs = Reply::Map(vec![(Reply::bulk("a"), Reply::Integer(i64::MIN))]);
        assert_eq!(encoded(&pairs, Version::Resp2), "*2\r\n$1\r\na\r\n:-9223372036854775808\r\n");
        assert_eq!(encoded(&pairs, Version::Resp3), "%1\r\n$1\r\na\r\n:-9223372036854775808\r\n");
        assert_eq!(encoded(&Reply::Null, Version::Resp2), "$-1\r\n");
        assert_eq!(encoded(&Reply::NullArray, Version::Resp2), "*-1\r\n");
        assert_eq!(encoded(&Reply::NullArray, Version::Resp3), "_\r\n");
        assert_eq!(encoded(&Reply::Text("hi".into()), Version::Resp3), "=6\r\ntxt:hi\r\n");
        assert_eq!(encoded(&Reply::err("a\r\n+OK"), Version::Resp2), "-ERR a  +OK\r\n");
        assert_eq!(encoded(&Reply::count(0), Version::Resp2), ":0\r\n");
    }
}
