//! The filter language of scans, which selects items by their JSON values.
//!
//! ```text
//!   any      = all *( "or" all )
//!   all      = one *( "and" one )
//!   one      = "not" one / "(" any ")" / test
//!   test     = path ("==" / "!=" / "<" / "<=" / ">" / ">=") literal
//!            / path "in" "[" literal *( "," literal ) "]"
//!            / "exists" "(" path ")"
//!            / "starts_with" "(" path "," string ")"
//!            / "contains" "(" path "," literal ")"
//!   literal  = string / number / "true" / "false" / "null"
//! ```
//!
//! If a path selects several values, a test is true if it is true for one of them. If a path
//! selects nothing, a test is false. `!=` is always the negation of `==`. Numbers are compared by
//! their exact value, and strings by their characters. Values of different types are unequal, and
//! neither is less.

use std::borrow::Cow;
use std::cmp::Ordering;

use thiserror::Error;

use super::equal::equal;
use super::number;
use super::path::{Path, PathError};
use super::text::{Json, Kind};

/// The most bytes of a filter.
pub(crate) const MAX_FILTER_BYTES: usize = 4096;
/// The most nested parentheses and `not` operators.
const MAX_NESTING: usize = 32;

/// A parsed filter.
#[derive(Debug, Clone, PartialEq)]
pub struct Filter {
    root: Expression,
    tests: usize,
}

#[derive(Debug, Clone, PartialEq)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Path, Operator, Literal),
    In(Path, Vec<Literal>),
    Exists(Path),
    StartsWith(Path, String),
    Contains(Path, Literal),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A literal, encoded as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Literal(String);

/// A syntax error in a filter.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("at character {at} of the filter: {why}")]
pub struct FilterError {
    /// The position in characters, from 1.
    pub at: usize,
    why: String,
}

impl Filter {
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let mut reader = Parser { text, at: 0, tests: 0 };
        if text.len() > MAX_FILTER_BYTES {
            reader.at = MAX_FILTER_BYTES;
            while !text.is_char_boundary(reader.at) {
                reader.at -= 1;
            }
            return Err(reader.error(format!("a filter has at most {MAX_FILTER_BYTES} bytes")));
        }
        let root = reader.any(0)?;
        reader.skip_blanks();
        if reader.at < text.len() {
            return Err(reader.expected("`and`, `or` or the end of the filter"));
        }
        Ok(Self { root, tests: reader.tests })
    }

    /// Whether a value matches the filter. A value that is not JSON never matches.
    pub fn matches(&self, value: &[u8]) -> bool {
        Json::parse(value).is_ok_and(|json| self.root.holds(json))
    }

    /// The most bytes that matching a value of this length reads.
    pub fn max_bytes_read(&self, length: usize) -> usize {
        length.saturating_mul(self.tests + 1)
    }
}

impl Expression {
    fn holds(&self, json: Json<'_>) -> bool {
        match self {
            Self::Any(parts) => parts.iter().any(|part| part.holds(json)),
            Self::All(parts) => parts.iter().all(|part| part.holds(json)),
            Self::Not(inner) => !inner.holds(json),
            Self::Compare(path, Operator::NotEqual, literal) => {
                !path.any(json, |found| Operator::Equal.holds(found, literal.json()))
            }
            Self::Compare(path, operator, literal) => {
                path.any(json, |found| operator.holds(found, literal.json()))
            }
            Self::In(path, literals) => path.any(json, |found| {
                literals.iter().any(|literal| Operator::Equal.holds(found, literal.json()))
            }),
            Self::Exists(path) => path.any(json, |_| true),
            Self::StartsWith(path, start) => {
                path.any(json, |found| found.as_string().is_some_and(|text| text.starts_with(start.as_str())))
            }
            Self::Contains(path, literal) => path.any(json, |found| contains(found, literal.json())),
        }
    }
}

impl Operator {
    fn holds(self, found: Json<'_>, literal: Json<'_>) -> bool {
        let order = match (found.kind(), literal.kind()) {
            (Kind::Number, Kind::Number) => Some(number::compare(found.text(), literal.text())),
            (Kind::String, Kind::String) => match (found.as_string(), literal.as_string()) {
                (Some(found), Some(literal)) => Some(found.cmp(&literal)),
                _ => None,
            },
            _ => equal(found, literal).then_some(Ordering::Equal),
        };
        match self {
            Self::Equal => order.is_some_and(Ordering::is_eq),
            Self::NotEqual => !order.is_some_and(Ordering::is_eq),
            Self::Less => order.is_some_and(Ordering::is_lt),
            Self::LessOrEqual => order.is_some_and(Ordering::is_le),
            Self::Greater => order.is_some_and(Ordering::is_gt),
            Self::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        }
    }
}

impl Literal {
    /// The literal as JSON. The parser has validated it.
    fn json(&self) -> Json<'_> {
        Json::literal(&self.0)
    }
}

/// Whether a string contains another string, or an array contains an element.
fn contains(found: Json<'_>, literal: Json<'_>) -> bool {
    match found.kind() {
        Kind::Array => found.elements().any(|element| Operator::Equal.holds(element, literal)),
        Kind::String => match (found.as_string(), literal.as_string()) {
            (Some(found), Some(part)) => found.contains(&*part),
            _ => false,
        },
        _ => false,
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    tests: usize,
}

impl Parser<'_> {
    fn any(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut parts = vec![self.all(depth)?];
        while self.word("or") {
            parts.push(self.all(depth)?);
        }
        Ok(single_or(parts, Expression::Any))
    }

    fn all(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut parts = vec![self.one(depth)?];
        while self.word("and") {
            parts.push(self.one(depth)?);
        }
        Ok(single_or(parts, Expression::All))
    }

    fn one(&mut self, depth: usize) -> Result<Expression, FilterError> {
        self.skip_blanks();
        if depth > MAX_NESTING {
            return Err(
                self.error(format!("parentheses and `not` can be nested at most {MAX_NESTING} levels deep"))
            );
        }
        if self.word("not") {
            return Ok(Expression::Not(Box::new(self.one(depth + 1)?)));
        }
        if self.take("(") {
            let inner = self.any(depth + 1)?;
            self.must_take(")")?;
            return Ok(inner);
        }
        self.tests += 1;
        if self.rest().starts_with('$') {
            return self.comparison();
        }
        for (name, read) in TESTS {
            if self.word(name) {
                self.must_take("(")?;
                let path = self.path()?;
                let test = read(self, path)?;
                self.must_take(")")?;
                return Ok(test);
            }
        }
        Err(self.expected("a path (`$…`), `not`, `(`, exists(…), starts_with(…) or contains(…)"))
    }

    fn comparison(&mut self) -> Result<Expression, FilterError> {
        let path = self.path()?;
        if self.word("in") {
            self.must_take("[")?;
            let mut literals = Vec::new();
            loop {
                literals.push(self.literal()?);
                if !self.take(",") {
                    break;
                }
            }
            self.must_take("]")?;
            return Ok(Expression::In(path, literals));
        }
        // Longer operators first, because `<` is a prefix of `<=`.
        let operators = [
            ("==", Operator::Equal),
            ("!=", Operator::NotEqual),
            ("<=", Operator::LessOrEqual),
            (">=", Operator::GreaterOrEqual),
            ("<", Operator::Less),
            (">", Operator::Greater),
        ];
        for (sign, operator) in operators {
            if self.take(sign) {
                return Ok(Expression::Compare(path, operator, self.literal()?));
            }
        }
        Err(self.expected("==, !=, <, <=, >, >= or `in` after the path"))
    }

    fn path(&mut self) -> Result<Path, FilterError> {
        self.skip_blanks();
        let begin = self.at;
        match Path::parse_prefix(self.rest()) {
            Ok((path, end)) => {
                self.at += end;
                Ok(path)
            }
            Err(PathError { at, expected }) => {
                let before = self.text.get(..begin).unwrap_or_default().chars().count();
                Err(FilterError { at: before + at, why: expected })
            }
        }
    }

    /// A JSON literal. Strings may also be in single quotes.
    fn literal(&mut self) -> Result<Literal, FilterError> {
        self.skip_blanks();
        let rest = self.text.get(self.at..).unwrap_or_default();
        let quote = rest.chars().next().filter(|quote| matches!(quote, '"' | '\''));
        let length = match quote {
            Some(quote) => quoted_length(rest, quote),
            None => rest.find(|letter: char| !letter.is_ascii_alphanumeric() && !"+-.".contains(letter)),
        };
        if quote.is_some() && length.is_none() {
            return Err(self.error("the string has no closing quote".to_owned()));
        }
        let text = rest.get(..length.unwrap_or(rest.len())).unwrap_or_default();
        let json = match quote {
            Some('\'') => Cow::Owned(single_quoted_to_json(text)),
            _ => Cow::Borrowed(text),
        };
        match Json::parse(json.as_bytes()) {
            Ok(parsed) if !matches!(parsed.kind(), Kind::Array | Kind::Object) => {
                self.at += text.len();
                Ok(Literal(json.into_owned()))
            }
            _ => Err(self.expected("a quoted string, a number, true, false or null")),
        }
    }

    fn string(&mut self) -> Result<String, FilterError> {
        let begin = self.at;
        let literal = self.literal()?;
        let text = literal.json().as_string().map(Cow::into_owned);
        text.ok_or_else(|| Self { at: begin, ..*self }.error("expected a quoted string".to_owned()))
    }

    /// Consumes a word, unless it is only a prefix of a longer one.
    fn word(&mut self, word: &str) -> bool {
        self.skip_blanks();
        let Some(after) = self.rest().strip_prefix(word) else { return false };
        let is_prefix = after.starts_with(|letter: char| letter.is_alphanumeric() || letter == '_');
        if !is_prefix {
            self.at += word.len();
        }
        !is_prefix
    }

    fn take(&mut self, sign: &str) -> bool {
        self.skip_blanks();
        let found = self.rest().starts_with(sign);
        if found {
            self.at += sign.len();
        }
        found
    }

    fn must_take(&mut self, sign: &str) -> Result<(), FilterError> {
        if self.take(sign) { Ok(()) } else { Err(self.expected(&format!("`{sign}`"))) }
    }

    fn skip_blanks(&mut self) {
        let rest = self.rest();
        self.at += rest.len() - rest.trim_start_matches([' ', '\t', '\n', '\r']).len();
    }

    fn rest(&self) -> &str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn expected(&self, what: &str) -> FilterError {
        match self.rest().chars().next() {
            Some(found) => self.error(format!("expected {what}, found `{found}`")),
            None => self.error(format!("expected {what}, found the end of the filter")),
        }
    }

    fn error(&self, why: String) -> FilterError {
        FilterError { at: self.text.get(..self.at).unwrap_or_default().chars().count() + 1, why }
    }
}

type ReadTest = fn(&mut Parser<'_>, Path) -> Result<Expression, FilterError>;

/// The tests in function syntax, with the parsers for the rest of their arguments.
const TESTS: [(&str, ReadTest); 3] = [
    ("exists", |_, path| Ok(Expression::Exists(path))),
    ("starts_with", |reader, path| {
        reader.must_take(",")?;
        Ok(Expression::StartsWith(path, reader.string()?))
    }),
    ("contains", |reader, path| {
        reader.must_take(",")?;
        Ok(Expression::Contains(path, reader.literal()?))
    }),
];

fn single_or(mut parts: Vec<Expression>, several: fn(Vec<Expression>) -> Expression) -> Expression {
    match parts.pop() {
        Some(only) if parts.is_empty() => only,
        Some(last) => {
            parts.push(last);
            several(parts)
        }
        None => several(parts),
    }
}

/// The length of a quoted string, including its quotes.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    for (at, letter) in text.char_indices().skip(1) {
        match letter {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            letter if letter == quote => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Converts a string in single quotes to JSON.
fn single_quoted_to_json(text: &str) -> String {
    let inner = text.strip_prefix('\'').and_then(|text| text.strip_suffix('\'')).unwrap_or(text);
    let mut json = String::from("\"");
    let mut letters = inner.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '"' => json.push_str("\\\""),
            '\\' => match letters.next() {
                Some('\'') => json.push('\''),
                Some(other) => json.extend(['\\', other]),
                None => json.push('\\'),
            },
            letter => json.push(letter),
        }
    }
    json.push('"');
    json
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PERSON: &str = r#"{"name":"Ann","age":42,"email":null,"big":9007199254740993,
        "tags":["a","b"],"stops":[{"city":"Bern","km":3.50},{"city":"Genf","km":12}],"o'k":true}"#;

    fn holds(filter: &str) -> bool {
        Filter::parse(filter).unwrap_or_else(|error| panic!("{filter}: {error}")).matches(PERSON.as_bytes())
    }

    #[test]
    fn filters_match_values() {
        for filter in [
            "$.name == \"Ann\"",
            "$.name == 'Ann'",
            "$.name=='Ann'",
            "$['o\\'k'] == true",
            "$.age >= 42 and $.age <= 42.0 and $.age < 4.3e1 and $.age > -1",
            "$.big == 9007199254740993",
            "$.big > 9007199254740992",
            "$.email == null",
            "exists($.email)",
            "not exists($.left)",
            "$.left != 1",
            "$.name != 42",
            "$.tags[*] == 'b'",
            "$.tags[-1] == 'b'",
            "$.tags[*] != 'c'",
            "$.stops[*].km > 10",
            "$.stops[*].city in ['Zug', \"Genf\"]",
            "$.age in [1, 42]",
            "starts_with($.name, 'A')",
            "starts_with($.stops[*].city, 'Ge')",
            "contains($.name, 'nn')",
            "contains($.tags, 'a')",
            "$.name < 'B'",
            "$.age == 1 or $.age == 42",
            "$.age == 1 and $.age == 2 or $.age == 42",
            "not ($.age == 1 or $.name == 'x')",
            "not not $.age == 42",
            "(($.age == 42))",
        ] {
            assert!(holds(filter), "{filter}");
        }
        for filter in [
            "$.name == 'ann'",
            "$.age == '42'",
            "$.age < 'x'",
            "$.age > 'x'",
            "$.left == null",
            "$.left < 1",
            "$.left in [null]",
            "$.name != 'Ann'",
            "$.tags[*] != 'b'",
            "$.tags == 'a'",
            "starts_with($.age, '4')",
            "contains($.age, 4)",
            "contains($.tags, 'ab')",
            "exists($.stops[2])",
            "$.age == 42 and ($.age == 1 or $.age == 2)",
        ] {
            assert!(!holds(filter), "{filter}");
        }
    }

    #[test]
    fn a_value_that_is_not_json_never_matches() {
        let filter = Filter::parse("not exists($.x)").unwrap();
        assert!(filter.matches(b"{}") && filter.matches(b"1"));
        for value in [&b""[..], b"text", b"{", b"\xff"] {
            assert!(!filter.matches(value));
        }
    }

    #[test]
    fn syntax_errors_have_a_position_and_a_reason() {
        for (filter, at, why) in [
            ("", 1, "found the end"),
            ("$.a", 4, "==, !="),
            ("$.a = 1", 5, "==, !="),
            ("$.a == ", 8, "found the end"),
            ("$.a == x", 8, "a quoted string"),
            ("$.a == [1]", 8, "a quoted string"),
            ("$.a == 'x", 8, "no closing quote"),
            ("$.a == \"x", 8, "no closing quote"),
            ("$.a == 01", 8, "a number"),
            ("$.a == 1 2", 10, "`and`, `or` or the end"),
            ("$.a == 1 and", 13, "a path"),
            ("$.a == 1 && $.b == 2", 10, "found `&`"),
            ("($.a == 1", 10, "`)`"),
            ("$.a == 1)", 9, "found `)`"),
            ("$..a == 1", 3, "`..` is not supported"),
            ("not $.x[ == 1", 10, "an integer"),
            ("exists $.a", 8, "`(`"),
            ("exists($.a == 1)", 12, "`)`"),
            ("starts_with($.a, 1)", 17, "a quoted string"),
            ("starts_with($.a)", 16, "`,`"),
            ("$.a in []", 9, "a quoted string"),
            ("$.a in [1,]", 11, "a quoted string"),
            ("$.a in 1", 8, "`[`"),
            ("name == 1", 1, "a path"),
            ("1 == $.a", 1, "a path"),
        ] {
            let error = Filter::parse(filter).expect_err(filter);
            assert_eq!(error.at, at, "{filter}: {error}");
            assert!(error.to_string().contains(why), "{filter}: {error}");
        }
    }

    #[test]
    fn the_size_and_depth_of_filters_are_limited() {
        let nested = |depth: usize| format!("{}$.a == 1{}", "(".repeat(depth), ")".repeat(depth));
        assert!(Filter::parse(&nested(MAX_NESTING)).is_ok());
        assert!(
            Filter::parse(&nested(MAX_NESTING + 1)).unwrap_err().to_string().contains("at most 32 levels")
        );
        assert!(
            Filter::parse(&"not ".repeat(MAX_NESTING + 2)).unwrap_err().to_string().contains("32 levels")
        );
        let long = format!("$.a == '{}'", "é".repeat(MAX_FILTER_BYTES));
        assert!(Filter::parse(&long).unwrap_err().to_string().contains("at most 4096 bytes"));
    }

    proptest! {
        #[test]
        fn parsing_any_text_does_not_panic(text in "[$.a\\[\\]()'\"\\\\=!<>, 0-9éinotdrexs]{0,40}") {
            if let Ok(filter) = Filter::parse(&text) {
                filter.matches(PERSON.as_bytes());
            }
        }
    }
}
