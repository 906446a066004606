//! JSON as text. It is validated once and then traversed without copying, so selected and unchanged
//! parts keep their bytes.

use std::borrow::Cow;
use std::fmt;

use thiserror::Error;

use super::path::{PathTarget, resolve_index};

/// The most nesting levels of a value. The limit is needed because some code processes values
/// recursively.
pub(crate) const MAX_DEPTH: usize = 128;
const MAX_EXCERPT_BYTES: usize = 1024;

/// A validated JSON value as text, without surrounding whitespace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Json<'a> {
    text: &'a str,
}

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    Number,
    String,
    Array,
    Object,
}

/// A syntax error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{why} at byte {at}")]
pub struct JsonError {
    /// The position in bytes, from 0.
    pub at: usize,
    why: &'static str,
}

impl<'a> Json<'a> {
    /// Validates bytes that contain exactly one value.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, JsonError> {
        let text = std::str::from_utf8(bytes)
            .map_err(|error| JsonError { at: error.valid_up_to(), why: "not UTF-8" })?;
        let mut check = Validator { bytes, at: 0 };
        check.skip_blanks();
        let begin = check.at;
        check.value()?;
        let end = check.at;
        check.skip_blanks();
        if check.at < bytes.len() {
            return Err(check.error("more than one value"));
        }
        Ok(Self { text: text.get(begin..end).unwrap_or_default() })
    }

    /// The text of the value.
    pub fn text(self) -> &'a str {
        self.text
    }

    /// The type of the value.
    pub(crate) fn kind(self) -> Kind {
        match self.text.as_bytes().first() {
            Some(b'{') => Kind::Object,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::String,
            Some(b't') => Kind::Bool(true),
            Some(b'f') => Kind::Bool(false),
            Some(b'n') => Kind::Null,
            _ => Kind::Number,
        }
    }

    /// The elements of an array. Other values have none.
    pub(crate) fn elements(self) -> impl Iterator<Item = Json<'a>> {
        let mut walk = ValueIter::into(self.text, b'[');
        std::iter::from_fn(move || walk.next_value())
    }

    /// The members of an object in their original order: the name as a JSON string, and the value.
    pub(crate) fn members(self) -> impl Iterator<Item = (Json<'a>, Json<'a>)> {
        let mut walk = ValueIter::into(self.text, b'{');
        std::iter::from_fn(move || Some((walk.next_value()?, walk.next_value()?)))
    }

    /// The decoded content of a string.
    pub(crate) fn as_string(self) -> Option<Cow<'a, str>> {
        let inner = self.text.strip_prefix('"')?.strip_suffix('"')?;
        if !inner.contains('\\') {
            return Some(Cow::Borrowed(inner));
        }
        serde_json::from_str(self.text).ok().map(Cow::Owned)
    }

    /// The members in the order of their names. The last member with a name counts.
    pub(crate) fn members_by_name(self) -> impl ExactSizeIterator<Item = (String, Json<'a>)> {
        let (names, members) = self.member_spans();
        members.into_iter().map(move |(name, value)| (text_at(&names, name).to_owned(), self.at(value)))
    }

    /// Each name at its first position with its last value, sorted by name. The spans of the names are in the
    /// returned text, where they are decoded only once. A hash map would take several times as much memory.
    fn member_spans(self) -> (String, Vec<(Span, Span)>) {
        let mut names = String::new();
        let spans = |(name, value): (Self, Self)| {
            let name_start = names.len();
            names.push_str(&name.as_string().unwrap_or_default());
            let start = value.text.as_ptr().addr() - self.text.as_ptr().addr();
            ((name_start as u32, names.len() as u32), (start as u32, (start + value.text.len()) as u32))
        };
        let mut members: Vec<_> = self.members().map(spans).collect();
        let name = |(start, end): Span| names.as_bytes().get(start as usize..end as usize);
        members.sort_unstable_by_key(|member| (name(member.0), member.1));
        members.dedup_by(|later, first| {
            let is_same = name(later.0) == name(first.0);
            if is_same {
                first.1 = later.1;
            }
            is_same
        });
        (names, members)
    }

    fn at(self, span: Span) -> Self {
        Self { text: text_at(self.text, span) }
    }

    /// The number of nesting levels; 0 for a scalar.
    pub(crate) fn depth(self) -> usize {
        let mut depth = 0_usize;
        let mut max = 0;
        for byte in self.bytes_outside_strings() {
            match byte {
                b'[' | b'{' => {
                    depth += 1;
                    max = max.max(depth);
                }
                b']' | b'}' => depth = depth.saturating_sub(1),
                _ => {}
            }
        }
        max
    }

    /// The text without the content of strings.
    pub(crate) fn bytes_outside_strings(self) -> impl Iterator<Item = u8> {
        let mut in_string = false;
        let mut escaped = false;
        self.text.bytes().filter(move |byte| {
            match byte {
                _ if escaped => escaped = false,
                b'\\' if in_string => escaped = true,
                b'"' => in_string = !in_string,
                _ => {}
            }
            !in_string
        })
    }

    /// Whether this is a string with this content.
    pub(crate) fn string_equals(self, expected: &str) -> bool {
        let Some(inner) = self.text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) else {
            return false;
        };
        if inner.contains('\\') {
            self.as_string().is_some_and(|content| content == expected)
        } else {
            inner == expected
        }
    }
}

impl fmt::Debug for Json<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.text)
    }
}

/// The start and the end of a part in the text of a value.
type Span = (u32, u32);

/// The start of a text from a request, for an error. Its escapes would multiply the size of a long one.
pub(crate) fn excerpt(text: &str) -> &str {
    text.get(..text.floor_char_boundary(MAX_EXCERPT_BYTES)).unwrap_or_default()
}

fn text_at(text: &str, (start, end): Span) -> &str {
    text.get(start as usize..end as usize).unwrap_or("null")
}

/// The last member with a name counts, as in most JSON parsers.
impl PathTarget for Json<'_> {
    fn member(self, name: &str) -> Option<Self> {
        self.members().filter(|(found, _)| found.string_equals(name)).last().map(|(_, value)| value)
    }

    fn element(self, number: i64) -> Option<Self> {
        if let Ok(index) = usize::try_from(number) {
            return self.elements().nth(index);
        }
        self.elements().nth(resolve_index(number, self.elements().count())?)
    }

    fn any_part(self, test: impl FnMut(Self) -> bool) -> bool {
        if self.kind() != Kind::Object {
            return self.elements().any(test);
        }
        let (_, mut members) = self.member_spans();
        members.sort_unstable();
        members.into_iter().map(|(_, value)| self.at(value)).any(test)
    }
}

/// An iterator over the values in a validated array or object.
struct ValueIter<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> ValueIter<'a> {
    /// Iterates over a container that starts with `open`. Any other value is treated as empty.
    fn into(text: &'a str, open: u8) -> Self {
        let at = if text.as_bytes().first() == Some(&open) { 1 } else { text.len() };
        Self { text, at }
    }

    fn next_value(&mut self) -> Option<Json<'a>> {
        let bytes = self.text.as_bytes();
        while matches!(bytes.get(self.at), Some(b' ' | b'\n' | b'\r' | b'\t' | b',' | b':')) {
            self.at += 1;
        }
        let begin = self.at;
        match bytes.get(begin)? {
            b']' | b'}' => return None,
            b'"' => self.skip_string(bytes),
            b'[' | b'{' => self.skip_container(bytes),
            _ => {
                while matches!(
                    bytes.get(self.at),
                    Some(b'+' | b'-' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'E')
                ) {
                    self.at += 1;
                }
            }
        }
        // Cannot happen in valid JSON. Stop instead of looping forever.
        if self.at == begin {
            self.at = bytes.len();
        }
        Some(Json { text: self.text.get(begin..self.at)? })
    }

    fn skip_string(&mut self, bytes: &[u8]) {
        self.at += 1;
        while let Some(byte) = bytes.get(self.at) {
            self.at += 1;
            match byte {
                b'\\' => self.at += 1,
                b'"' => return,
                _ => {}
            }
        }
    }

    fn skip_container(&mut self, bytes: &[u8]) {
        let mut depth = 0_usize;
        while let Some(byte) = bytes.get(self.at) {
            match byte {
                b'"' => {
                    self.skip_string(bytes);
                    continue;
                }
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                _ => {}
            }
            self.at += 1;
            if depth == 0 {
                return;
            }
        }
    }
}

/// A validator for JSON (RFC 8259). It uses an explicit stack instead of recursion.
struct Validator<'a> {
    bytes: &'a [u8],
    at: usize,
}

/// The next expected token.
enum ExpectedToken {
    Value,
    /// After a value: a comma or the end of the enclosing container.
    After,
}

impl Validator<'_> {
    fn value(&mut self) -> Result<(), JsonError> {
        let mut open: Vec<u8> = Vec::new();
        let mut next = ExpectedToken::Value;
        loop {
            self.skip_blanks();
            match next {
                ExpectedToken::Value => match self.peek() {
                    Some(b'[') => {
                        self.open(&mut open, b']')?;
                        if self.take(b']') {
                            open.pop();
                            next = ExpectedToken::After;
                        }
                    }
                    Some(b'{') => {
                        self.open(&mut open, b'}')?;
                        if self.take(b'}') {
                            open.pop();
                            next = ExpectedToken::After;
                        } else {
                            self.name()?;
                        }
                    }
                    _ => {
                        self.scalar()?;
                        next = ExpectedToken::After;
                    }
                },
                ExpectedToken::After => match (open.last().copied(), self.peek()) {
                    (None, _) => return Ok(()),
                    (Some(end), Some(found)) if end == found => {
                        self.at += 1;
                        open.pop();
                    }
                    (Some(end), Some(b',')) => {
                        self.at += 1;
                        if end == b'}' {
                            self.skip_blanks();
                            self.name()?;
                        }
                        next = ExpectedToken::Value;
                    }
                    (Some(b'}'), _) => return Err(self.error("expected `,` or `}`")),
                    (Some(_), _) => return Err(self.error("expected `,` or `]`")),
                },
            }
            // A top-level value ends here.
            if open.is_empty() && matches!(next, ExpectedToken::After) {
                return Ok(());
            }
        }
    }

    fn open(&mut self, open: &mut Vec<u8>, end: u8) -> Result<(), JsonError> {
        if open.len() == MAX_DEPTH {
            return Err(self.error("more than 128 levels"));
        }
        open.push(end);
        self.at += 1;
        self.skip_blanks();
        Ok(())
    }

    fn name(&mut self) -> Result<(), JsonError> {
        if self.peek() != Some(b'"') {
            return Err(self.error("expected a name in double quotes"));
        }
        self.string()?;
        self.skip_blanks();
        if self.take(b':') { Ok(()) } else { Err(self.error("expected `:`")) }
    }

    fn scalar(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b't') => self.word(b"true"),
            Some(b'f') => self.word(b"false"),
            Some(b'n') => self.word(b"null"),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(_) => Err(self.error("expected a value")),
            None => Err(self.error("unexpected end of a value")),
        }
    }

    fn word(&mut self, word: &[u8]) -> Result<(), JsonError> {
        if !self.bytes.get(self.at..).is_some_and(|rest| rest.starts_with(word)) {
            return Err(self.error("expected a value"));
        }
        self.at += word.len();
        Ok(())
    }

    fn number(&mut self) -> Result<(), JsonError> {
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            let _ = self.take(b'+') || self.take(b'-');
            self.digits()?;
        }
        Ok(())
    }

    fn digits(&mut self) -> Result<(), JsonError> {
        let begin = self.at;
        while matches!(self.peek(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at == begin { Err(self.error("expected a digit")) } else { Ok(()) }
    }

    fn string(&mut self) -> Result<(), JsonError> {
        self.at += 1;
        loop {
            match self.peek() {
                None => return Err(self.error("unexpected end of a string")),
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => {
                    self.at += 1;
                    self.escape()?;
                }
                Some(0..0x20) => return Err(self.error("unescaped control character in a string")),
                Some(_) => self.at += 1,
            }
        }
    }

    fn escape(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.at += 1;
                Ok(())
            }
            Some(b'u') => {
                let half = self.unit()?;
                match half {
                    0xd800..0xdc00 => {
                        let second = self.peek() == Some(b'\\') && {
                            self.at += 1;
                            self.peek() == Some(b'u')
                        };
                        if second && (0xdc00..0xe000).contains(&self.unit()?) {
                            return Ok(());
                        }
                        Err(self.error("unpaired surrogate"))
                    }
                    0xdc00..0xe000 => Err(self.error("unpaired surrogate")),
                    _ => Ok(()),
                }
            }
            _ => Err(self.error("invalid escape")),
        }
    }

    /// The `u` of an escape and its four digits.
    fn unit(&mut self) -> Result<u16, JsonError> {
        let digits =
            self.bytes.get(self.at + 1..self.at + 5).and_then(|digits| std::str::from_utf8(digits).ok());
        let digits = digits.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
        let unit = unit.ok_or_else(|| self.error("expected four hexadecimal digits"))?;
        self.at += 5;
        Ok(unit)
    }

    fn skip_blanks(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            self.at += 1;
        }
    }

    fn take(&mut self, expected: u8) -> bool {
        let found = self.peek() == Some(expected);
        self.at += usize::from(found);
        found
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn error(&self, why: &'static str) -> JsonError {
        JsonError { at: self.at, why }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::super::path::Path;
    use super::*;

    fn selected(path: &str, text: &str) -> Vec<String> {
        let json = Json::parse(text.as_bytes()).unwrap();
        Path::parse(path).unwrap().select(json).into_iter().map(|found| found.text().to_owned()).collect()
    }

    #[test]
    fn selected_values_keep_their_bytes() {
        let text = r#" { "a" : [ 1.10, 1e400 ,{"b": "\u00e9" } ], "c":-0, "a b":[[] , {}] } "#;
        assert_eq!(selected("$.a", text), ["[ 1.10, 1e400 ,{\"b\": \"\\u00e9\" } ]"]);
        assert_eq!(selected("$.a[0]", text), ["1.10"]);
        assert_eq!(selected("$.a[-2]", text), ["1e400"]);
        assert_eq!(selected("$.a[2].b", text), ["\"\\u00e9\""]);
        assert_eq!(selected("$.c", text), ["-0"]);
        assert_eq!(selected("$['a b'][*]", text), ["[]", "{}"]);
        assert_eq!(selected("$", text), [text.trim()]);
        assert!(selected("$.a[3]", text).is_empty());
    }

    #[test]
    fn the_last_member_with_a_name_counts() {
        let text = r#"{"a":1,"b":2,"\u0061":3}"#;
        assert_eq!(selected("$.a", text), ["3"]);
        assert_eq!(selected("$[*]", text), ["3", "2"]);
    }

    #[test]
    fn syntax_errors_have_a_position_and_a_reason() {
        let all: &[(&[u8], usize, &str)] = &[
            (b"", 0, "unexpected end of a value"),
            (b" ", 1, "unexpected end"),
            (b"nul", 0, "a value"),
            (b"1 2", 2, "more than one value"),
            (b"[1,]", 3, "a value"),
            (b"[1 2]", 3, "`,` or `]`"),
            (b"{\"a\":1,}", 7, "a name"),
            (b"{a:1}", 1, "a name"),
            (b"{\"a\" 1}", 5, "`:`"),
            (b"{\"a\":1]", 6, "`,` or `}`"),
            (b"[1}", 2, "`,` or `]`"),
            (b"01", 1, "more than one value"),
            (b"-", 1, "a digit"),
            (b"1.", 2, "a digit"),
            (b"1e+", 3, "a digit"),
            (b"\"a", 2, "unexpected end of a string"),
            (b"\"\n\"", 1, "control character"),
            (b"\"\\x\"", 2, "invalid escape"),
            (b"\"\\u12g4\"", 2, "four hexadecimal"),
            (b"\"\\ud800\"", 7, "unpaired surrogate"),
            (b"\"\\udc00\"", 7, "unpaired surrogate"),
            (b"\"\xff\"", 1, "not UTF-8"),
            (b"\xef\xbb\xbf1", 0, "a value"),
        ];
        for (text, at, why) in all {
            let error = Json::parse(text).expect_err(&String::from_utf8_lossy(text));
            assert_eq!(error.at, *at, "{}: {error}", String::from_utf8_lossy(text));
            assert!(error.to_string().contains(why), "{}: {error}", String::from_utf8_lossy(text));
        }
    }

    #[test]
    fn the_number_of_levels_is_limited() {
        let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        let deepest = nested(MAX_DEPTH);
        assert_eq!(Json::parse(deepest.as_bytes()).unwrap().depth(), MAX_DEPTH);
        assert!(Json::parse(nested(MAX_DEPTH + 1).as_bytes()).is_err());
        assert!(Json::parse("[".repeat(10_000_000).as_bytes()).is_err());
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            (-1e9..1e9).prop_map(Value::from),
            ".{0,6}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 24, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                prop::collection::btree_map(".{0,3}", inner, 0..5).prop_map(Value::from_iter),
            ]
        })
    }

    /// Rebuilds a value from its parts.
    fn rebuilt(json: Json<'_>) -> Value {
        match json.kind() {
            Kind::Array => json.elements().map(rebuilt).collect(),
            Kind::Object => json
                .members()
                .map(|(name, value)| (name.as_string().unwrap().into_owned(), rebuilt(value)))
                .collect(),
            _ => serde_json::from_str(json.text()).unwrap(),
        }
    }

    proptest! {
        #[test]
        fn traversal_finds_every_part(value in any_json(), pretty in any::<bool>()) {
            let text = if pretty { serde_json::to_string_pretty(&value) } else { serde_json::to_string(&value) };
            let text = text.unwrap();
            prop_assert_eq!(rebuilt(Json::parse(text.as_bytes()).unwrap()), value);
        }

        #[test]
        fn validation_agrees_with_serde_json(text in "[\\[\\]{}:,\"\\\\a0-9eE.+\\- tnu]{0,16}") {
            let expected = match serde_json::from_str::<Value>(&text) {
                Ok(_) => true,
                // serde_json rejects numbers outside the range of a float. Here they are valid
                // text.
                Err(error) if error.to_string().contains("out of range") => return Ok(()),
                Err(_) => false,
            };
            prop_assert_eq!(Json::parse(text.as_bytes()).is_ok(), expected, "{}", text);
        }
    }
}
