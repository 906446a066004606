//! The JSON lines format: one JSON object per line, as in REST and `trilith scan -o json`.

use std::borrow::Cow;
use std::io::BufRead;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use trilith_client::ContentKind;

use super::lines::{Line, Lines};
use super::position::{Location, Position, ReadError};
use super::{COLLECTION_TYPES, Element, FileItem, ItemReader, ItemWriter, Part};
use crate::json::{self, Encoding, Ttl, ValueJson};

/// A line in the output. The encoding and the content kind are omitted if the value implies them.
#[derive(Debug, Serialize)]
struct OutputLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueJson<'a>>,
    #[serde(skip_serializing_if = "Encoding::is_text")]
    encoding: Encoding,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    part: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    elements: Option<Vec<ElementJson>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<f64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct InputLine<'a> {
    #[serde(borrow, default)]
    key: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    key64: Option<Cow<'a, str>>,
    #[serde(borrow, default, deserialize_with = "any_json")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    elements: Option<Vec<ElementJson>>,
    #[serde(default)]
    part: u64,
    #[serde(default)]
    more: bool,
    #[serde(default)]
    encoding: Encoding,
    #[serde(borrow, default)]
    content: Option<Cow<'a, str>>,
    #[serde(default)]
    ttl: Option<Ttl>,
    /// Accepted because a scan prints it, and ignored: an import assigns new versions.
    #[serde(default, rename = "version")]
    _version: IgnoredAny,
}

/// An element of a collection.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "an element is a string, or an array of strings")]
enum ElementJson {
    Word(String),
    Words(Vec<String>),
}

/// A reader of the JSON lines format.
#[derive(Debug)]
pub struct JsonLineReader<R> {
    lines: Lines<R>,
}

/// A writer of the JSON lines format.
#[derive(Debug)]
pub struct JsonLineWriter;

impl<R: BufRead> JsonLineReader<R> {
    /// Creates a reader for an input that is at this position.
    pub fn at(input: R, position: Position) -> Self {
        Self { lines: Lines::at(input, position) }
    }
}

impl<R: BufRead + Send> ItemReader for JsonLineReader<R> {
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        loop {
            let position = self.lines.position();
            let at = Location::Line(position.number);
            match self.lines.next_line()? {
                Line::End => return Ok(None),
                Line::TooLong => {
                    let why = "the line is longer than the largest item".to_owned();
                    return Err(ReadError::Item { at, why });
                }
                Line::Text(text) if text.trim_ascii().is_empty() => {}
                Line::Text(text) => {
                    let item = parse(text.trim_ascii()).map_err(|why| ReadError::Item { at, why })?;
                    return Ok(Some((position, item)));
                }
            }
        }
    }

    fn position(&self) -> Position {
        self.lines.position()
    }

    fn skip_to_line(&mut self, line: u64) -> Result<(), ReadError> {
        while self.lines.position().number < line && self.lines.next_line()? != Line::End {}
        Ok(())
    }
}

impl ItemWriter for JsonLineWriter {
    fn begin(&mut self, _out: &mut Vec<u8>) {}

    fn write(&mut self, item: &FileItem, out: &mut Vec<u8>) {
        let (key, key64) = json::show_key(&item.key);
        let mut line = OutputLine {
            key,
            key64,
            value: None,
            encoding: Encoding::Text,
            content: Some(item.content.name()),
            part: None,
            more: None,
            elements: None,
            ttl: item.ttl_ms.map(views::seconds),
        };
        match &item.part {
            Some(part) => line.set_part(part),
            None => line.set_value(item),
        }
        serde_json::to_writer(&mut *out, &line).expect("strings and numbers are always written to memory");
        out.push(b'\n');
    }

    fn flush(&mut self, _out: &mut Vec<u8>) {}

    fn finish(&mut self, _out: &mut Vec<u8>) {}
}

impl<'a> OutputLine<'a> {
    fn set_value(&mut self, item: &'a FileItem) {
        let (mut value, mut encoding) = json::show_value(&item.value, item.content);
        // JSON with line breaks is written as a string, because only that preserves every byte.
        if matches!(&value, ValueJson::Json(json) if json.get().as_bytes() != item.value) {
            (value, encoding) = json::show_value(&item.value, ContentKind::Bytes);
        }
        let implied = match value {
            ValueJson::Json(_) => ContentKind::Json,
            ValueJson::Text(_) => ContentKind::Bytes,
        };
        self.content = self.content.filter(|_| item.content != implied);
        self.value = Some(value);
        self.encoding = encoding;
    }

    /// One word that is not UTF-8 puts all words of the line in base64.
    fn set_part(&mut self, part: &Part) {
        let is_text = part.elements.iter().flatten().all(|word| std::str::from_utf8(word).is_ok());
        let text = |word: &Bytes| match is_text {
            true => String::from_utf8_lossy(word).into_owned(),
            false => STANDARD.encode(word),
        };
        let elements = part.elements.iter().map(|element| match &element[..] {
            [word] => ElementJson::Word(text(word)),
            words => ElementJson::Words(words.iter().map(text).collect()),
        });
        self.elements = Some(elements.collect());
        self.encoding = if is_text { Encoding::Text } else { Encoding::Base64 };
        self.part = (part.number > 0).then_some(part.number);
        self.more = part.has_more.then_some(true);
    }
}

impl ElementJson {
    fn decode(self, encoding: Encoding) -> Result<Element, String> {
        let words = match self {
            Self::Word(word) => vec![word],
            Self::Words(words) => words,
        };
        words.into_iter().map(|word| encoding.decode("element", word.into())).collect()
    }
}

fn parse(text: &[u8]) -> Result<FileItem, String> {
    let line: InputLine<'_> = serde_json::from_slice(text).map_err(|error| describe_error(&error))?;
    let ttl_ms = line.ttl.map(|ttl| ttl.milliseconds()).transpose()?;
    let key = json::read_key(line.key, line.key64)?;
    let content = line.content.as_deref();
    let encoding = line.encoding;
    let item = match (line.value, line.elements) {
        (Some(value), None) if line.part == 0 && !line.more => {
            let (value, implied) = json::read_value(value, encoding)?;
            let content = content.map(json::parse_content).transpose()?.unwrap_or(implied);
            FileItem { key, value, content, ttl_ms, expires_at_ms: None, part: None }
        }
        (None, Some(elements)) => {
            let (content, _) = COLLECTION_TYPES
                .into_iter()
                .find(|(kind, _)| Some(kind.name()) == content)
                .ok_or("the `content` of a collection must be hash, list, set, sorted_set or stream")?;
            // An import of it would delete the key.
            if elements.is_empty() && line.part == 0 {
                return Err("a collection needs at least one element".to_owned());
            }
            let elements = elements.into_iter().map(|element| element.decode(encoding));
            let elements = elements.collect::<Result<_, _>>()?;
            let part = Part { number: line.part, has_more: line.more, elements };
            FileItem { key, value: Bytes::new(), content, ttl_ms, expires_at_ms: None, part: Some(part) }
        }
        (None, None) => return Err("not an item: missing field `value`".to_owned()),
        (Some(_), _) => return Err("an item with a `value` has no `elements`, `part` or `more`".to_owned()),
    };
    item.validated()
}

/// Unlike the default for an option, this takes `null` as a value.
fn any_json<'de, D: Deserializer<'de>>(input: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(input).map(Some)
}

/// Formats an error without serde's line number. It is always 1 here and would be mistaken for the
/// line of the file.
fn describe_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.split_once(" at line ") {
        Some((why, _)) => format!("not an item: {why} at column {}", error.column()),
        None => format!("not an item: {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<Result<FileItem, String>> {
        let mut reader = JsonLineReader::at(text.as_bytes(), Position::FIRST);
        let next = std::iter::from_fn(move || reader.next_item().transpose());
        next.map(|found| found.map(|(_, item)| item).map_err(|fault| fault.to_string())).collect()
    }

    #[test]
    fn the_content_kind_of_a_string_can_be_given() {
        let text = r#"{"key":"k","value":"v","content":"text","ttl":"10s"}

{"key":"k","value":"{\"b\":1}","content":"json"}
{"key":"k","value":"{\"b\":1}"}"#;
        let item = |value: &'static [u8], content, ttl_ms| {
            Ok(FileItem {
                key: "k".into(),
                value: value.into(),
                content,
                ttl_ms,
                expires_at_ms: None,
                part: None,
            })
        };
        assert_eq!(
            read(text),
            [
                item(b"v", ContentKind::Text, Some(10_000)),
                item(br#"{"b":1}"#, ContentKind::Json, None),
                item(br#"{"b":1}"#, ContentKind::Bytes, None),
            ]
        );
    }

    #[test]
    fn items_in_the_format_of_rest_are_parsed() {
        let text = r#"{"key":"k","value":{"b": 1.10},"version":3,"ttl":1.5}
{"key":"k","value":"paid","encoding":"json","version":3,"ttl":null}
{"key64":"_wA","value":"/wA=","encoding":"base64","version":3,"ttl":null}
{"key":"k","value":null}"#;
        let values: Vec<_> = read(text).into_iter().map(|item| item.unwrap()).collect();
        let found: Vec<_> = values.iter().map(|item| (&item.value[..], item.content, item.ttl_ms)).collect();
        assert_eq!(
            found,
            [
                (&br#"{"b": 1.10}"#[..], ContentKind::Json, Some(1_500)),
                (br#""paid""#, ContentKind::Json, None),
                (b"\xff\0", ContentKind::Bytes, None),
                (b"null", ContentKind::Json, None),
            ]
        );
        assert_eq!(values[2].key[..], [0xff, 0]);
    }

    #[test]
    fn an_invalid_line_is_reported_and_the_next_is_read() {
        for (line, part) in [
            ("{", "line 1: not an item: EOF while parsing an object at column 1"),
            ("{\"key\":\"k}", "at column 10"),
            ("{\"key\":1}", "invalid type"),
            ("{\"value\":1}", "either `key` or `key64`"),
            ("{\"key\":\"k\",\"value\":1,\"encoding\":\"base64\"}", "must be a string"),
            ("{\"key\":\"k\",\"value\":\"\\ud800\"}", "surrogate"),
            ("{\"key\":\"k\",\"value\":1,\"ttl\":true}", "number of seconds"),
            ("{\"key\":\"k\",\"value\":1,\"ttl\":-1}", "negative"),
            ("{\"key\":\"k\"}", "missing field `value`"),
            ("{\"key\":\"\",\"value\":\"v\"}", "the key is empty"),
            ("{\"key\":\"k\",\"value\":\"?\",\"encoding\":\"base64\"}", "not base64"),
            ("{\"key\":\"k\",\"value\":\"v\",\"content\":\"xml\"}", "xml"),
            ("{\"key\":\"k\",\"value\":\"v\",\"tll\":\"1s\"}", "unknown field"),
            ("{\"key\":\"k\",\"elements\":[]}", "the `content` of a collection"),
            ("{\"key\":\"k\",\"content\":\"set\",\"elements\":[]}", "at least one element"),
            ("{\"key\":\"k\",\"content\":\"set\",\"elements\":[1]}", "an element is a string"),
            ("{\"key\":\"k\",\"value\":1,\"more\":true}", "has no `elements`"),
            ("\u{0}\u{1}", "line 1: not an item"),
        ] {
            let found = read(&format!("{line}\n{{\"key\":\"k\",\"value\":\"v\"}}\n"));
            let error = found[0].clone().unwrap_err();
            assert!(error.contains(part) && !error.contains("at line"), "{line}: {error}");
            assert!(found[1].is_ok() && found.len() == 2, "{line}");
        }
    }

    #[test]
    fn the_lines_of_collections_are_stable() {
        for line in [
            r#"{"key":"k","content":"list","elements":["a","b"],"ttl":1.5}"#,
            r#"{"key":"k","content":"sorted_set","part":2,"more":true,"elements":[["a","1"]]}"#,
            r#"{"key":"k","encoding":"base64","content":"hash","elements":[["YQ==","/w=="]]}"#,
        ] {
            let mut out = Vec::new();
            JsonLineWriter.write(&parse(line.as_bytes()).unwrap(), &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), format!("{line}\n"));
        }
    }

    #[test]
    fn implied_members_are_omitted() {
        for (value, content, line) in [
            ("ä\n", ContentKind::Bytes, r#"{"key":"k","value":"ä\n"}"#),
            ("ä", ContentKind::Text, r#"{"key":"k","value":"ä","content":"text"}"#),
            (r#"{"b":1}"#, ContentKind::Bytes, r#"{"key":"k","value":"{\"b\":1}"}"#),
            (r#"{"b":1}"#, ContentKind::Json, r#"{"key":"k","value":{"b":1}}"#),
            // The line break must be preserved.
            ("[\n1]", ContentKind::Json, r#"{"key":"k","value":"[\n1]","content":"json"}"#),
        ] {
            let mut out = Vec::new();
            let item = FileItem { key: "k".into(), value: value.into(), content, ..FileItem::default() };
            JsonLineWriter.write(&item, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), format!("{line}\n"));
        }
    }
}
