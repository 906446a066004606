//! The replies of Redis commands.
//!
//! One member says how all strings are encoded. An object in place of a binary string would look like a hash, and
//! could not be the name of a member.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::Reply;
use serde::{Serialize, Serializer};
use utoipa::ToSchema;

/// A text up to this length is sent as a string, whatever characters it has.
const MAX_ESCAPED_BYTES: usize = 1 << 10;

/// The reply of a command.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = CommandReply)]
pub struct CommandReplyView {
    /// Null, a number, a boolean, a string, an array, or an object for a map. An infinite score is
    /// the string `inf` or `-inf`. An error inside the reply of a script is `{"error": "…"}`.
    #[schema(value_type = serde_json::Value)]
    reply: WholeReply,
    /// `base64` if the reply has a binary string. All its strings are then in base64, also the
    /// names of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<String>,
}

#[derive(Debug)]
struct WholeReply {
    reply: Reply,
    is_base64: bool,
}

/// A part of a reply, and whether strings are in base64.
struct Part<'a>(&'a Reply, bool);

impl From<Reply> for CommandReplyView {
    fn from(reply: Reply) -> Self {
        let is_base64 = has_binary_string(&reply);
        Self { reply: WholeReply { reply, is_base64 }, encoding: is_base64.then(|| "base64".to_owned()) }
    }
}

impl Serialize for WholeReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Part(&self.reply, self.is_base64).serialize(serializer)
    }
}

impl Serialize for Part<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(reply, is_base64) = *self;
        let string = |bytes: &[u8]| match is_base64 {
            true => STANDARD.encode(bytes),
            false => String::from_utf8_lossy(bytes).into_owned(),
        };
        match reply {
            Reply::Null => serializer.serialize_unit(),
            Reply::Integer(integer) => serializer.serialize_i64(*integer),
            Reply::Number(number) if number.is_finite() => serializer.serialize_f64(*number),
            Reply::Boolean(boolean) => serializer.serialize_bool(*boolean),
            Reply::Data(_) | Reply::Status(_) | Reply::Number(_) => {
                serializer.serialize_str(&string(&reply_text(reply)))
            }
            Reply::Array(all) => serializer.collect_seq(all.iter().map(|one| Part(one, is_base64))),
            Reply::Map(pairs) => serializer.collect_map(
                pairs.iter().map(|(key, value)| (string(&reply_text(key)), Part(value, is_base64))),
            ),
            Reply::Error(message) => serializer.collect_map([(string(b"error"), string(message.as_bytes()))]),
        }
    }
}

/// A reply as plain text, without its elements.
pub fn reply_text(reply: &Reply) -> bytes::Bytes {
    match reply {
        Reply::Null => "(nil)".into(),
        Reply::Data(data) => data.clone(),
        Reply::Status(status) => status.clone().into(),
        Reply::Integer(integer) => integer.to_string().into(),
        Reply::Number(number) => number.to_string().into(),
        Reply::Boolean(boolean) => boolean.to_string().into(),
        Reply::Array(_) => "(array)".into(),
        Reply::Map(_) => "(map)".into(),
        Reply::Error(message) => format!("(error) {message}").into(),
    }
}

/// Whether a long text is sent in base64 because of its control characters. In a JSON string, each of
/// them takes six bytes.
pub fn is_binary(text: &str) -> bool {
    let controls = text.bytes().filter(|byte| *byte < b' ' && !byte.is_ascii_whitespace());
    text.len() > MAX_ESCAPED_BYTES && controls.count() > text.len() / 8
}

fn has_binary_string(reply: &Reply) -> bool {
    match reply {
        Reply::Data(data) => std::str::from_utf8(data).map_or(true, is_binary),
        Reply::Array(all) => all.iter().any(has_binary_string),
        Reply::Map(pairs) => {
            pairs.iter().any(|(key, value)| has_binary_string(key) || has_binary_string(value))
        }
        _ => false,
    }
}
