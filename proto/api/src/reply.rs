//! The reply of a Redis command, without the optional parts of its message.

use bytes::Bytes;

use crate::v1::{self, reply::Kind};

/// The reply of a command, with the types of RESP3.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Null,
    /// A bulk string.
    Data(Bytes),
    /// A simple string, such as `OK`.
    Status(String),
    Integer(i64),
    /// A score. It may be infinite.
    Number(f64),
    Boolean(bool),
    /// An array or a set.
    Array(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
    /// An error. Clients return one only inside the reply of a script.
    Error(String),
}

impl Reply {
    /// The bytes of a bulk string or a simple string.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Data(data) => Some(&data[..]),
            Self::Status(status) => Some(status.as_bytes()),
            _ => None,
        }
    }

    pub fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(integer) = self { Some(*integer) } else { None }
    }

    pub fn into_array(self) -> Option<Vec<Self>> {
        if let Self::Array(elements) = self { Some(elements) } else { None }
    }
}

/// The code of a command's error, such as `WRONGTYPE`.
pub fn error_code(message: &str) -> &str {
    message.split(' ').next().unwrap_or_default()
}

impl From<Reply> for v1::Reply {
    fn from(reply: Reply) -> Self {
        let pair =
            |(key, value): (Reply, Reply)| v1::ReplyPair { key: Some(key.into()), value: Some(value.into()) };
        let kind = match reply {
            Reply::Null => return Self::default(),
            Reply::Data(data) => Kind::Data(data),
            Reply::Status(status) => Kind::Status(status),
            Reply::Integer(integer) => Kind::Integer(integer),
            Reply::Number(number) => Kind::Number(number),
            Reply::Boolean(boolean) => Kind::Boolean(boolean),
            Reply::Array(elements) => {
                Kind::Array(v1::ReplyArray { elements: elements.into_iter().map(Self::from).collect() })
            }
            Reply::Map(pairs) => Kind::Map(v1::ReplyMap { pairs: pairs.into_iter().map(pair).collect() }),
            Reply::Error(message) => Kind::Error(message),
        };
        Self { kind: Some(kind) }
    }
}

impl From<v1::Reply> for Reply {
    fn from(reply: v1::Reply) -> Self {
        let or_null = |reply: Option<v1::Reply>| reply.map_or(Self::Null, Self::from);
        match reply.kind {
            None => Self::Null,
            Some(Kind::Data(data)) => Self::Data(data),
            Some(Kind::Status(status)) => Self::Status(status),
            Some(Kind::Integer(integer)) => Self::Integer(integer),
            Some(Kind::Number(number)) => Self::Number(number),
            Some(Kind::Boolean(boolean)) => Self::Boolean(boolean),
            Some(Kind::Array(array)) => Self::Array(array.elements.into_iter().map(Self::from).collect()),
            Some(Kind::Map(map)) => Self::Map(
                map.pairs.into_iter().map(|pair| (or_null(pair.key), or_null(pair.value))).collect(),
            ),
            Some(Kind::Error(message)) => Self::Error(message),
        }
    }
}
