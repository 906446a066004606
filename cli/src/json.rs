//! The JSON that commands read and print. Field names are stable. Items have the same format as in
//! REST: JSON values as they are, text as a string, and other bytes as a string in base64.

use std::borrow::Cow;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use bytes::Bytes;
use internal::json::is_too_deep;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use trilith_client::{ContentKind, Item};
use units::milliseconds;
use views::seconds;

use crate::duration::parse_duration;

/// The encoding of keys that are not UTF-8, as in REST.
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// How a value is encoded in a string.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    /// As plain text.
    #[default]
    Text,
    Base64,
    /// The value is a JSON string, stored with its quotes.
    Json,
}

/// An item in the format of REST.
#[derive(Debug, Serialize)]
pub struct ItemJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueJson<'a>>,
    #[serde(skip_serializing_if = "Encoding::is_text")]
    encoding: Encoding,
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<CollectionJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// In seconds.
    ttl: Option<f64>,
}

/// What a collection has in place of a value.
#[derive(Debug, Serialize)]
struct CollectionJson {
    #[serde(rename = "type")]
    kind: &'static str,
    length: u64,
}

/// The value of an item.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum ValueJson<'a> {
    /// As it is, on a single line.
    Json(Cow<'a, RawValue>),
    /// As a string.
    Text(Cow<'a, str>),
}

/// A time to live in the input: seconds, as in REST, or a duration such as `10s`.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "a ttl is a number of seconds, or a duration such as \"10s\"")]
pub enum Ttl {
    /// A number of seconds.
    Seconds(f64),
    /// A duration with its unit.
    Time(String),
}

impl Encoding {
    /// Bytes as text, and how they are written.
    pub fn encode(bytes: &[u8]) -> (Cow<'_, str>, Self) {
        match std::str::from_utf8(bytes) {
            Ok(text) => (Cow::Borrowed(text), Self::Text),
            Err(_) => (Cow::Owned(STANDARD.encode(bytes)), Self::Base64),
        }
    }

    /// Decodes text to bytes. `what` names the field in errors.
    pub fn decode(self, what: &str, text: Cow<'_, str>) -> Result<Bytes, String> {
        match self {
            Self::Text => Ok(Bytes::from(text.into_owned())),
            Self::Base64 => {
                let decoded = STANDARD.decode(text.as_bytes());
                decoded.map(Bytes::from).map_err(|error| format!("the {what} is not base64: {error}"))
            }
            Self::Json => Err(format!("the {what} cannot have the encoding json")),
        }
    }

    /// Parses the name of an encoding. An empty name means text.
    pub fn from_name(name: &str) -> Result<Self, String> {
        match name {
            "" | "text" => Ok(Self::Text),
            "base64" => Ok(Self::Base64),
            _ => Err(format!("unknown encoding {name:?}: use text or base64")),
        }
    }

    /// The name of the encoding. It is empty for text, the default.
    pub fn name_unless_text(self) -> &'static str {
        if self.is_text() { "" } else { "base64" }
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub fn is_text(&self) -> bool {
        *self == Self::Text
    }
}

impl Ttl {
    /// Converts it to milliseconds.
    pub fn milliseconds(&self) -> Result<u64, String> {
        match self {
            Self::Seconds(seconds) if *seconds < 0.0 => Err("the ttl is negative".to_owned()),
            Self::Seconds(seconds) => Ok((seconds * 1_000.0).round() as u64),
            Self::Time(time) => parse_duration(time).map(milliseconds),
        }
    }
}

/// Formats an item, with or without its value.
pub fn item(item: &Item, with_value: bool) -> ItemJson<'_> {
    let (key, key64) = show_key(&item.key);
    let content = item.content();
    let collection =
        content.is_collection().then(|| CollectionJson { kind: content.name(), length: item.size });
    let (value, encoding) = match with_value && collection.is_none() {
        true => {
            let (value, encoding) = show_value(&item.value, content);
            (Some(value), encoding)
        }
        false => (None, Encoding::Text),
    };
    let version = (item.version > 0).then_some(item.version);
    ItemJson { key, key64, value, encoding, collection, version, ttl: item.ttl_ms.map(seconds) }
}

/// Formats an item that has only the parts of its value that JSON paths select. They are always
/// JSON, so the encoding is omitted. The value is omitted if no path matches.
pub fn part(found: &Item) -> ItemJson<'_> {
    ItemJson { encoding: Encoding::Text, ..item(found, !found.value.is_empty()) }
}

/// Formats a key as `key`, or as `key64` if it is not UTF-8.
pub fn show_key(key: &[u8]) -> (Option<&str>, Option<String>) {
    match std::str::from_utf8(key) {
        Ok(text) => (Some(text), None),
        Err(_) => (None, Some(BASE64_URL.encode(key))),
    }
}

/// Decodes the key of an object from `key` or `key64`.
pub fn read_key(key: Option<Cow<'_, str>>, key64: Option<Cow<'_, str>>) -> Result<Bytes, String> {
    match (key, key64) {
        (Some(key), None) => Ok(Bytes::from(key.into_owned())),
        (None, Some(key)) => {
            let decoded = BASE64_URL.decode(key.as_bytes());
            decoded.map(Bytes::from).map_err(|error| format!("the key64 is not base64url: {error}"))
        }
        _ => Err("either `key` or `key64` is required".to_owned()),
    }
}

/// Encodes a value.
pub fn show_value(value: &[u8], content: ContentKind) -> (ValueJson<'_>, Encoding) {
    let json = if content == ContentKind::Json { parse_json(value) } else { None };
    match json {
        Some(json) if json.get().starts_with('"') => (ValueJson::Json(json), Encoding::Json),
        Some(json) => (ValueJson::Json(json), Encoding::Text),
        None => {
            let (text, encoding) = Encoding::encode(value);
            (ValueJson::Text(text), encoding)
        }
    }
}

/// Decodes a value and returns its content kind. JSON other than a string is stored unchanged.
pub fn read_value(value: &RawValue, encoding: Encoding) -> Result<(Bytes, ContentKind), String> {
    let is_string = value.get().starts_with('"');
    if encoding == Encoding::Json || (encoding == Encoding::Text && !is_string) {
        return Ok((Bytes::copy_from_slice(value.get().as_bytes()), ContentKind::Json));
    }
    if !is_string {
        return Err("a value in base64 must be a string".to_owned());
    }
    let text: String = serde_json::from_str(value.get())
        .map_err(|_| "the value has an unpaired surrogate, which is not valid text".to_owned())?;
    Ok((encoding.decode("value", text.into())?, ContentKind::Bytes))
}

/// Whether a value is a JSON object or array. Numbers and literals could also be plain text.
pub fn is_document(value: &[u8]) -> bool {
    parse_json(value).is_some_and(|json| json.get().starts_with(['{', '[']))
}

/// Parses the name of a content kind.
pub fn parse_content(name: &str) -> Result<ContentKind, String> {
    let all = [ContentKind::Bytes, ContentKind::Text, ContentKind::Json];
    let kind = all.into_iter().find(|kind| kind.name() == name);
    kind.ok_or_else(|| format!("unknown content kind {name:?}: use bytes, text or json"))
}

/// Whether a value is of this kind.
pub fn has_content(value: &[u8], content: ContentKind) -> bool {
    match content {
        ContentKind::Json => parse_json(value).is_some(),
        ContentKind::Text => str::from_utf8(value).is_ok(),
        _ => true,
    }
}

/// Parses JSON and puts it on a single line. Returns `None` if the bytes are not JSON or nested too
/// deeply.
fn parse_json(value: &[u8]) -> Option<Cow<'_, RawValue>> {
    let text = std::str::from_utf8(value).ok().filter(|_| !is_too_deep(value))?;
    let json: &RawValue = serde_json::from_str(text).ok()?;
    if !json.get().contains(['\n', '\r']) {
        return Some(Cow::Borrowed(json));
    }
    // Line breaks occur only between tokens, where a space is equivalent.
    RawValue::from_string(json.get().replace(['\n', '\r'], " ")).ok().map(Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &[u8], content: ContentKind) -> String {
        let key = Bytes::from("k");
        let value = Bytes::copy_from_slice(value);
        let item = Item { key, value, version: 3, content: content.into(), ..Item::default() };
        serde_json::to_string(&super::item(&item, true)).unwrap()
    }

    #[test]
    fn items_look_as_in_rest() {
        for (value, content, members) in [
            (&br#"{"b": 1.10}"#[..], ContentKind::Json, r#""value":{"b": 1.10}"#),
            (br#"{"b":1}"#, ContentKind::Bytes, r#""value":"{\"b\":1}""#),
            (br#""paid""#, ContentKind::Json, r#""value":"paid","encoding":"json""#),
            (b"text", ContentKind::Text, r#""value":"text""#),
            (&[0xff, 0], ContentKind::Bytes, r#""value":"/wA=","encoding":"base64""#),
            (b"{oops", ContentKind::Json, r#""value":"{oops""#),
            (b"{\n \"b\": 1\r\n}\n", ContentKind::Json, r#""value":{  "b": 1  }"#),
        ] {
            assert_eq!(shown(value, content), format!(r#"{{"key":"k",{members},"version":3,"ttl":null}}"#));
        }
        assert!(shown("[".repeat(1_000_000).as_bytes(), ContentKind::Json).contains(r#""value":"[["#));
        let key = Item { key: vec![0xff, 0].into(), ttl_ms: Some(1_500), ..Item::default() };
        assert_eq!(serde_json::to_string(&item(&key, false)).unwrap(), r#"{"key64":"_wA","ttl":1.5}"#);
    }

    #[test]
    fn parts_of_a_value_have_no_encoding() {
        let part = |value: &'static str| {
            let item = Item { value: value.into(), content: ContentKind::Json.into(), ..Item::default() };
            serde_json::to_string(&super::part(&item)).unwrap()
        };
        assert_eq!(part(r#""paid""#), r#"{"key":"","value":"paid","ttl":null}"#);
        assert_eq!(part(""), r#"{"key":"","ttl":null}"#);
    }

    #[test]
    fn only_objects_and_arrays_are_documents() {
        for (value, expected) in
            [("{}", true), (" [1]\n", true), ("1", false), ("\"a\"", false), ("null", false), ("{", false)]
        {
            assert_eq!(is_document(value.as_bytes()), expected, "{value}");
        }
    }
}
