//! The ways in which a command ends without its normal reply.

use bytes::Bytes;

use crate::Reply;

/// The maximum length of a string in Redis.
const MAX_REDIS_STRING_BYTES: usize = 512 << 20;

pub type Result<T> = std::result::Result<T, Error>;

/// Why a command has no normal reply.
#[derive(Debug, Clone, PartialEq)]
pub enum Error {
    /// An error that Redis has too. The command has changed nothing. As in Redis, the other commands of its
    /// transaction are applied, and a script keeps its earlier writes.
    Rejected(Reply),
    /// A limit or a constraint of the table. All effects of the transaction or script are discarded, and a script
    /// cannot catch it.
    Aborted(Reply),
    /// The store cannot continue, and knows why. Or a script must run again with more memory.
    Interrupted,
    /// A blocking command has found nothing. It must run again with these words when one of its keys changes.
    Blocked(Vec<Bytes>),
}

impl Error {
    /// An error with the generic code `ERR`.
    pub fn new(message: impl AsRef<str>) -> Self {
        Self::Rejected(Reply::err(message))
    }

    /// An error whose first word is its code.
    pub fn with_code(message: impl Into<String>) -> Self {
        Self::Rejected(Reply::Error(message.into()))
    }

    /// A limit is exceeded.
    pub fn over_limit(message: impl AsRef<str>) -> Self {
        Self::Aborted(Reply::err(message))
    }

    /// A string of this length is too long. Applications expect an error only where Redis has one.
    pub(crate) fn too_long(length: usize, message: &str) -> Self {
        if length > MAX_REDIS_STRING_BYTES {
            return Self::new(message);
        }
        Self::over_limit(format!("{message}: a value of {length} bytes exceeds the setting max_value_bytes"))
    }

    pub fn syntax() -> Self {
        Self::new("syntax error")
    }

    pub(crate) fn wrong_type() -> Self {
        Self::with_code("WRONGTYPE Operation against a key holding the wrong kind of value")
    }

    /// A wrong number of arguments.
    pub fn arity(command: &str) -> Self {
        Self::new(format!("wrong number of arguments for '{command}' command"))
    }

    /// An element in IMPORTPART with the wrong words for a type.
    pub(crate) fn invalid_element(kind: &str) -> Self {
        Self::new(format!("an element does not have the form that the type {kind} requires"))
    }

    /// The reply of a command that ends with this error.
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Rejected(reply) | Self::Aborted(reply) => reply,
            Self::Interrupted | Self::Blocked(_) => Reply::err("the command was interrupted"),
        }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        error.into_reply()
    }
}
