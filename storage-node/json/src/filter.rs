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

use super::number::NormalizedNumber;
use super::path::{Path, PathError};
use super::text::{Json, Kind};
use super::work;

/// The most bytes of a filter.
pub(crate) const MAX_FILTER_BYTES: usize = 4096;
/// The most nested parentheses and `not` operators.
const MAX_NESTING: usize = 32;

/// A parsed filter.
#[derive(Debug, Clone, PartialEq)]
pub struct Filter {
    root: Expression,
    work_per_byte: usize,
}

#[derive(Debug, Clone, PartialEq)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Path, Operator, Literal),
    /// The literals are sorted.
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

/// A value that is decoded once, however often it is compared.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Scalar<'a> {
    Null,
    Bool(bool),
    Number(NormalizedNumber<'a>),
    String(Cow<'a, str>),
}

type Literal = Scalar<'static>;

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
        let mut reader = Parser { text, at: 0 };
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
        Ok(Self { work_per_byte: work::PARSE + root.work_per_byte(), root })
    }

    /// Whether a value matches the filter. A value that is not JSON never matches.
    pub fn matches(&self, value: &[u8]) -> bool {
        Json::parse(value).is_ok_and(|json| self.root.holds(json))
    }

    /// The most work for a value of this length.
    pub fn max_work(&self, length: usize) -> usize {
        length.saturating_mul(self.work_per_byte)
    }
}

impl Expression {
    fn holds(&self, json: Json<'_>) -> bool {
        match self {
            Self::Any(parts) => parts.iter().any(|part| part.holds(json)),
            Self::All(parts) => parts.iter().all(|part| part.holds(json)),
            Self::Not(inner) => !inner.holds(json),
            Self::Compare(path, Operator::NotEqual, literal) => {
                !path.any(json, |found| Operator::Equal.holds(found, literal))
            }
            Self::Compare(path, operator, literal) => path.any(json, |found| operator.holds(found, literal)),
            Self::In(path, literals) => path.any(json, |found| {
                Scalar::of(found)
                    .is_some_and(|found| literals.binary_search_by(|literal| literal.order(&found)).is_ok())
            }),
            Self::Exists(path) => path.any(json, |_| true),
            Self::StartsWith(path, start) => {
                path.any(json, |found| found.as_string().is_some_and(|text| text.starts_with(start.as_str())))
            }
            Self::Contains(path, literal) => path.any(json, |found| contains(found, literal)),
        }
    }

    fn work_per_byte(&self) -> usize {
        match self {
            Self::Any(parts) | Self::All(parts) => parts.iter().map(Self::work_per_byte).sum(),
            Self::Not(inner) => inner.work_per_byte(),
            Self::Exists(path) => path.work_per_byte(),
            Self::Compare(path, ..) | Self::StartsWith(path, _) | Self::Contains(path, _) => {
                path.work_per_byte() + work::COMPARE
            }
            Self::In(path, literals) => {
                path.work_per_byte() + work::COMPARE + work::SCAN * (literals.len().bit_width() as usize)
            }
        }
    }
}

impl Operator {
    fn holds(self, found: Json<'_>, literal: &Literal) -> bool {
        let order = Scalar::of(found).and_then(|found| found.compare(literal));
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

impl<'a> Scalar<'a> {
    /// None for an array or an object.
    fn of(json: Json<'a>) -> Option<Self> {
        match json.kind() {
            Kind::Null => Some(Self::Null),
            Kind::Bool(value) => Some(Self::Bool(value)),
            Kind::Number => Some(Self::Number(NormalizedNumber::of(json.text()))),
            Kind::String => json.as_string().map(Self::String),
            Kind::Array | Kind::Object => None,
        }
    }

    fn into_owned(self) -> Literal {
        match self {
            Self::Null => Scalar::Null,
            Self::Bool(value) => Scalar::Bool(value),
            Self::Number(number) => Scalar::Number(number.into_owned()),
            Self::String(text) => Scalar::String(text.into_owned().into()),
        }
    }

    /// None: they are unequal, and neither is less.
    fn compare(&self, other: &Self) -> Option<Ordering> {
        (self.rank() == other.rank()).then(|| self.order(other))
    }

    /// A total order, for a binary search.
    fn order(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Number(left), Self::Number(right)) => left.compare(right),
            (Self::String(left), Self::String(right)) => left.cmp(right),
            _ => self.rank().cmp(&other.rank()),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Bool(false) => 1,
            Self::Bool(true) => 2,
            Self::Number(_) => 3,
            Self::String(_) => 4,
        }
    }
}

/// Whether a string contains another string, or an array contains an element.
fn contains(found: Json<'_>, literal: &Literal) -> bool {
    match (found.kind(), literal) {
        (Kind::Array, _) => found.elements().any(|element| Operator::Equal.holds(element, literal)),
        (Kind::String, Scalar::String(part)) => found.as_string().is_some_and(|text| text.contains(&**part)),
        _ => false,
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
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
            literals.sort_by(Scalar::order);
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
        let literal = Json::parse(json.as_bytes()).ok().and_then(Scalar::of);
        let literal =
            literal.ok_or_else(|| self.expected("a quoted string, a number, true, false or null"))?;
        self.at += text.len();
        Ok(literal.into_owned())
    }

    fn string(&mut self) -> Result<String, FilterError> {
        let begin = self.at;
        match self.literal()? {
            Scalar::String(text) => Ok(text.into_owned()),
            _ => Err(Self { at: begin, ..*self }.error("expected a quoted string".to_owned())),
        }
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

    #[test]
    fn a_list_finds_literals_of_all_types_in_any_order() {
        let filter = Filter::parse(r#"$ in ["b", 10, true, 2.50, null, "\u0061", -1e1]"#).unwrap();
        for value in ["\"a\"", "\"b\"", "1e1", "2.5", "-10", "true", "null"] {
            assert!(filter.matches(value.as_bytes()), "{value}");
        }
        for value in ["\"c\"", "\"10\"", "2", "false", "[10]", "{}"] {
            assert!(!filter.matches(value.as_bytes()), "{value}");
        }
    }

    #[test]
    fn the_work_grows_with_steps_wildcards_and_literals() {
        let filters = ["$.a == 1", "$.a.b == 1", "$.*.b == 1", "$.*.b in [1, 2, 3, 4]"];
        let work = filters.map(|filter| Filter::parse(filter).unwrap().max_work(1));
        assert!(work.is_sorted_by(|less, more| less < more), "{work:?}");
    }
}
