//! Converts values between JSON and their stored form. A string is stored as text, other JSON is
//! stored byte for byte, and other bytes are sent in base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use internal::json::{MAX_DEPTH, is_too_deep};
use proto::v1::{ContentKind, Item};
use router::read_snapshots;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use views::{is_binary, key_members, seconds};

use super::problem::{Kind, Problem};
use super::short_errors;
use super::url::Query;

/// The maximum time to live, 100 years. A larger number is probably in the wrong unit.
const MAX_TTL_SECONDS: f64 = 3_153_600_000.0;

/// The encoding of a JSON string that is not stored as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    /// The string is base64 with padding. The decoded bytes are stored.
    Base64,
    /// The string is stored as JSON, with its quotes.
    Json,
}

/// A value in its stored form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredValue {
    pub bytes: Bytes,
    /// The type of the content.
    pub content: ContentKind,
}

/// An item.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Item)]
pub(crate) struct ItemView {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The value: JSON as it is stored, text as a string, and other bytes as a string in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub value: Option<Box<RawValue>>,
    /// How a string in `value` is encoded. Missing for plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
    /// Present in place of `value` if the key holds a collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collection: Option<CollectionView>,
    /// The version of the key, which grows with each change and is also its entity tag. Missing if
    /// only an index was read.
    #[serde(skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub version: u64,
    /// The remaining time to live in seconds; null if the item does not expire.
    pub ttl: Option<f64>,
}

/// A collection. Its elements are read with commands.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Collection)]
pub(crate) struct CollectionView {
    /// `hash`, `list`, `set`, `sorted_set` or `stream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The number of elements.
    pub length: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(version: &u64) -> bool {
    *version == 0
}

/// Converts an item, with or without its value.
pub(crate) fn item_view(item: &Item, with_value: bool) -> ItemView {
    let (key, key64) = key_members(&item.key);
    let content = item.content();
    let collection = content
        .is_collection()
        .then(|| CollectionView { kind: content.name().to_owned(), length: item.size });
    let (value, encoding) = match with_value && collection.is_none() {
        true => value_members(item),
        false => (None, None),
    };
    ItemView { key, key64, value, encoding, collection, version: item.version, ttl: item.ttl_ms.map(seconds) }
}

/// Converts an item whose value may be the result of paths. It has no value if no path exists in
/// it. The result of a path is always JSON, so it needs no `encoding`.
pub(crate) fn partial_item_view(item: &Item, with_value: bool, by_path: bool) -> ItemView {
    let shown = item_view(item, with_value && !(by_path && item.value.is_empty()));
    let encoding = shown.encoding.filter(|encoding| !by_path || *encoding != Encoding::Json);
    ItemView { encoding, ..shown }
}

fn value_members(item: &Item) -> (Option<Box<RawValue>>, Option<Encoding>) {
    let quoted = |text: &str| serde_json::value::to_raw_value(text).ok();
    let text = std::str::from_utf8(&item.value).ok();
    // Other protocols do not check that a value marked as JSON is valid.
    let json = text.filter(|_| item.content() == ContentKind::Json && !is_too_deep(&item.value));
    if let Some(json) = json.and_then(|text| serde_json::from_str::<&RawValue>(text).ok()) {
        return (Some(json.to_owned()), is_string(json).then_some(Encoding::Json));
    }
    match text.filter(|text| !is_binary(text)) {
        Some(text) => (quoted(text), None),
        None => {
            // With its exact size, because a growing buffer takes three times the memory.
            let mut json = String::with_capacity(item.value.len().div_ceil(3) * 4 + 2);
            json.push('"');
            STANDARD.encode_string(&item.value, &mut json);
            json.push('"');
            (RawValue::from_string(json).ok(), Some(Encoding::Base64))
        }
    }
}

/// Converts a value from a request to its stored form.
pub(crate) fn store(value: &RawValue, encoding: Option<Encoding>) -> Result<StoredValue, Problem> {
    let text = is_string(value).then(|| serde_json::from_str::<String>(value.get()));
    match (text.transpose().map_err(bad_json)?, encoding) {
        (_, Some(Encoding::Json)) | (None, None) => Ok(StoredValue {
            bytes: Bytes::copy_from_slice(value.get().as_bytes()),
            content: ContentKind::Json,
        }),
        (Some(text), None) => Ok(StoredValue { bytes: text.into(), content: ContentKind::Text }),
        (Some(text), Some(Encoding::Base64)) => {
            let bytes = STANDARD.decode(text);
            let bytes =
                bytes.map_err(|error| Problem::invalid(format!("the value is not base64: {error}")))?;
            Ok(StoredValue { bytes: bytes.into(), content: ContentKind::Bytes })
        }
        (None, Some(Encoding::Base64)) => Err(Problem::invalid("a value in base64 must be a string")),
    }
}

fn is_string(json: &RawValue) -> bool {
    json.get().starts_with('"')
}

/// Converts a time to live from seconds to milliseconds.
pub(crate) fn ttl_ms(seconds: f64) -> Result<u64, Problem> {
    let is_valid = (0.001..=MAX_TTL_SECONDS).contains(&seconds);
    is_valid.then(|| (seconds * 1_000.0).round() as u64).ok_or_else(|| {
        Problem::invalid(format!(
            "the time to live must be between 0.001 and {MAX_TTL_SECONDS} seconds: leave it out for items that do \
             not expire"
        ))
    })
}

/// Parses the lifetime of a read snapshot in milliseconds; 0 means no snapshot.
pub(crate) fn snapshot_ms(query: &Query) -> Result<u64, Problem> {
    let Some(seconds) = query.parsed::<f64>("snapshot", "a number of seconds")? else { return Ok(0) };
    let longest = read_snapshots::MAX_SNAPSHOT_TTL.as_secs_f64();
    let is_valid = (0.001..=longest).contains(&seconds);
    is_valid.then(|| (seconds * 1_000.0).round() as u64).ok_or_else(|| {
        Problem::invalid(format!(
            "the lifetime of a snapshot must be between 0.001 and {longest} seconds: leave it out to read without one"
        ))
    })
}

/// Parses a JSON body.
pub(crate) fn read_json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Problem> {
    if is_too_deep(body) {
        let detail =
            format!("the JSON is nested more than {MAX_DEPTH} levels deep: store it as a string or as bytes");
        return Err(Problem::new(Kind::JsonTooDeep, detail).with("limit", MAX_DEPTH));
    }
    let text = std::str::from_utf8(body)
        .map_err(|error| Problem::new(Kind::InvalidJson, format!("the body is not UTF-8: {error}")))?;
    short_errors::from_str(text).map_err(bad_json)
}

fn bad_json(error: serde_json::Error) -> Problem {
    Problem::new(Kind::InvalidJson, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(json: &str) -> StoredValue {
        store(read_json::<&RawValue>(json.as_bytes()).unwrap(), None).unwrap()
    }

    #[test]
    fn a_collection_has_its_type_and_length_in_place_of_a_value() {
        let item =
            Item { key: "k".into(), content: ContentKind::SortedSet.into(), size: 3, ..Item::default() };
        let json = serde_json::to_string(&item_view(&item, true)).unwrap();
        assert_eq!(json, r#"{"key":"k","collection":{"type":"sorted_set","length":3},"ttl":null}"#);
    }

    fn shown(value: &[u8], content: ContentKind) -> String {
        let key = Bytes::from("k");
        let value = Bytes::copy_from_slice(value);
        let item =
            Item { key, value, version: 3, content: content.into(), ttl_ms: Some(1_500), ..Item::default() };
        serde_json::to_string(&item_view(&item, true)).unwrap()
    }

    #[test]
    fn json_is_stored_byte_for_byte() {
        let json = r#"{"b": 1.10,  "a":[1e3, "é"]}"#;
        assert_eq!(stored(json), StoredValue { bytes: json.to_owned().into(), content: ContentKind::Json });
        assert_eq!(stored("null").content, ContentKind::Json);
        assert_eq!(
            stored(r#""a\u00e9\n""#),
            StoredValue { bytes: "aé\n".into(), content: ContentKind::Text }
        );
        let back = shown(json.as_bytes(), ContentKind::Json);
        assert_eq!(back, format!(r#"{{"key":"k","value":{json},"version":3,"ttl":1.5}}"#));
    }

    #[test]
    fn other_bytes_are_sent_in_base64() {
        let value = read_json::<&RawValue>(br#""/wA=""#).unwrap();
        let stored = store(value, Some(Encoding::Base64)).unwrap();
        assert_eq!((&stored.bytes[..], stored.content), (&[255, 0][..], ContentKind::Bytes));
        let back = shown(&[255, 0], ContentKind::Bytes);
        assert!(back.contains(r#""value":"/wA=","encoding":"base64""#), "{back}");
        assert!(shown(b"text", ContentKind::Bytes).contains(r#""value":"text""#));
        assert!(store(read_json::<&RawValue>(b"7").unwrap(), Some(Encoding::Base64)).is_err());
    }

    #[test]
    fn a_string_stored_as_json_stays_json() {
        let back = shown(br#""paid""#, ContentKind::Json);
        assert!(back.contains(r#""value":"paid","encoding":"json""#), "{back}");
        let value = read_json::<&RawValue>(br#""paid""#).unwrap();
        let stored = store(value, Some(Encoding::Json)).unwrap();
        assert_eq!((&stored.bytes[..], stored.content), (&br#""paid""#[..], ContentKind::Json));
        // The result of a path is always JSON.
        let part = Item { value: r#""paid""#.into(), content: ContentKind::Json.into(), ..Item::default() };
        assert_eq!(partial_item_view(&part, true, true).encoding, None);
    }

    #[test]
    fn invalid_json_is_returned_as_text() {
        assert!(shown(b"{oops", ContentKind::Json).contains(r#""value":"{oops""#));
        let deep = "[".repeat(1_000_000);
        assert!(shown(deep.as_bytes(), ContentKind::Json).contains(r#""value":"[["#));
    }

    #[test]
    fn invalid_and_deeply_nested_json_are_told_apart() {
        let kind = |body: &[u8]| read_json::<&RawValue>(body).unwrap_err().kind;
        assert_eq!(kind(b"{"), Kind::InvalidJson);
        assert_eq!(kind(b"\"\xff\""), Kind::InvalidJson);
        assert_eq!(kind("[".repeat(1_000_000).as_bytes()), Kind::JsonTooDeep);
        assert!(store(read_json::<&RawValue>(br#""\ud800""#).unwrap(), None).is_err());
        let brackets_in_text = format!("\"{}\"", "[\\\"".repeat(1_000));
        assert!(read_json::<&RawValue>(brackets_in_text.as_bytes()).is_ok());
    }

    #[test]
    fn a_time_to_live_has_a_precision_of_one_millisecond() {
        assert_eq!(ttl_ms(1.5), Ok(1_500));
        assert_eq!(ttl_ms(0.001), Ok(1));
        for bad in [0.0, -1.0, f64::NAN, f64::INFINITY, 1e300] {
            assert!(ttl_ms(bad).is_err(), "{bad}");
        }
    }
}
