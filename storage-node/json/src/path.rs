//! Paths into JSON values: the subset of `JSONPath` (RFC 9535) with a predictable cost.
//!
//! ```text
//!   $                  the whole value
//!   $.name  $['name']  a member of an object
//!   $[0]  $[-1]        an element of an array, counted from its start or its end
//!   $[*]  $.*          all elements of an array, or all member values of an object
//! ```
//!
//! A path without a match selects nothing; that is not an error. A path visits every part of a
//! value at most once. Recursive descent (`..`) could visit parts repeatedly and is not supported.
//! Filters, slices and unions are not supported either.

use std::fmt;
use std::str::FromStr;

use serde_json::Value;
use thiserror::Error;

use super::work;

/// The most bytes of a path.
pub(crate) const MAX_PATH_BYTES: usize = 1024;
/// The most steps of a path.
pub(crate) const MAX_PATH_STEPS: usize = 32;
/// The largest index. RFC 9535 limits it to integers that a 64-bit float can represent exactly.
const MAX_INDEX: i64 = (1 << 53) - 1;

/// A parsed path.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Path {
    steps: Vec<Step>,
}

/// One step of a path.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// The member of an object with this name.
    Member(String),
    /// The element of an array with this index; -1 is the last.
    Element(i64),
    /// All elements of an array, or all member values of an object.
    All,
}

/// A syntax error in a path.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("at character {at} of the path: {expected}")]
pub struct PathError {
    /// The position in characters, from 1.
    pub at: usize,
    pub expected: String,
}

/// A JSON value that paths can be evaluated on.
pub trait PathTarget: Copy {
    /// The member with this name, if this is an object that has it.
    fn member(self, name: &str) -> Option<Self>;
    /// The element with this index, if this is an array that has it; -1 is the last.
    fn element(self, number: i64) -> Option<Self>;
    /// Whether an element or a member value passes the test. They are tested in order.
    fn any_part(self, test: impl FnMut(Self) -> bool) -> bool;
}

impl Path {
    pub fn parse(text: &str) -> Result<Self, PathError> {
        let (path, end) = Self::parse_prefix(text)?;
        if end < text.len() {
            return Err(Parser { text, at: end }.expected("`.name`, `[...]` or the end of the path"));
        }
        Ok(path)
    }

    /// Parses the path at the start of a text. Also returns its length in bytes.
    pub(crate) fn parse_prefix(text: &str) -> Result<(Self, usize), PathError> {
        let mut reader = Parser { text, at: 0 };
        let mut steps = Vec::new();
        if !reader.take('$') {
            return Err(reader.expected("`$` at the start of the path"));
        }
        let mut end = reader.at;
        while let Some(step) = reader.step()? {
            if steps.len() == MAX_PATH_STEPS {
                return Err(reader.error(format!("a path has at most {MAX_PATH_STEPS} steps")));
            }
            steps.push(step);
            end = reader.at;
            if end > MAX_PATH_BYTES {
                return Err(reader.error(format!("a path has at most {MAX_PATH_BYTES} bytes")));
            }
        }
        Ok((Self { steps }, end))
    }

    /// Whether a selected value passes the test. They are tested in document order, and never collected:
    /// a list of them can be much larger than their text.
    pub(crate) fn any<F: PathTarget>(&self, value: F, mut test: impl FnMut(F) -> bool) -> bool {
        fn follow<F: PathTarget>(steps: &[Step], value: F, test: &mut impl FnMut(F) -> bool) -> bool {
            let Some((step, rest)) = steps.split_first() else { return test(value) };
            match step {
                Step::Member(name) => value.member(name).is_some_and(|part| follow(rest, part, test)),
                Step::Element(at) => value.element(*at).is_some_and(|part| follow(rest, part, test)),
                Step::All => value.any_part(|part| follow(rest, part, test)),
            }
        }
        follow(&self.steps, value, &mut test)
    }

    /// Visits the selected values in document order.
    pub fn for_each<F: PathTarget>(&self, value: F, mut visit: impl FnMut(F)) {
        self.any(value, |found| {
            visit(found);
            false
        });
    }

    /// The selected values.
    pub fn select<F: PathTarget>(&self, value: F) -> Vec<F> {
        let mut all = Vec::new();
        self.for_each(value, |found| all.push(found));
        all
    }

    /// The most work for each byte of a value. Each step scans what the step before it has selected.
    pub(crate) fn work_per_byte(&self) -> usize {
        self.steps.iter().map(|step| if *step == Step::All { work::VISIT } else { work::SCAN }).sum()
    }

    /// Whether the path can select more than one value.
    pub(crate) fn may_select_many(&self) -> bool {
        self.steps.contains(&Step::All)
    }

    /// Whether a value selected by `other` can be, or be inside of, a value selected by this path.
    pub(crate) fn may_contain(&self, other: &Self) -> bool {
        let may_match = |(left, right): (&Step, &Step)| match (left, right) {
            (Step::Element(left), Step::Element(right)) => left == right || (*left < 0) != (*right < 0),
            (Step::All, _) | (_, Step::All) => true,
            (left, right) => left == right,
        };
        self.steps.len() <= other.steps.len() && self.steps.iter().zip(&other.steps).all(may_match)
    }

    /// The types of the steps. Two different paths with the same step types never select the same
    /// value.
    pub(crate) fn step_types(&self) -> Vec<u8> {
        let kind = |step: &Step| match step {
            Step::Member(_) => 0,
            Step::Element(0..) => 1,
            Step::Element(_) => 2,
            Step::All => 3,
        };
        self.steps.iter().map(kind).collect()
    }

    /// The steps, from the outermost to the innermost.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }
}

impl FromStr for Path {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        Self::parse(text)
    }
}

/// The canonical form of a path: names after a dot if possible, else in single quotes. Parsing it
/// returns the same path.
impl fmt::Display for Path {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("$")?;
        for step in &self.steps {
            match step {
                Step::Member(name) if is_plain(name) => write!(to, ".{name}")?,
                Step::Member(name) => write_quoted(to, name)?,
                Step::Element(at) => write!(to, "[{at}]")?,
                Step::All => to.write_str("[*]")?,
            }
        }
        Ok(())
    }
}

impl PathTarget for &Value {
    fn member(self, name: &str) -> Option<Self> {
        self.as_object()?.get(name)
    }

    fn element(self, number: i64) -> Option<Self> {
        let elements = self.as_array()?;
        elements.get(resolve_index(number, elements.len())?)
    }

    fn any_part(self, test: impl FnMut(Self) -> bool) -> bool {
        match self {
            Value::Array(elements) => elements.iter().any(test),
            Value::Object(members) => members.values().any(test),
            _ => false,
        }
    }
}

/// Resolves an index into an array of `count` elements. Negative indexes count from the end.
pub(crate) fn resolve_index(number: i64, count: usize) -> Option<usize> {
    match usize::try_from(number) {
        Ok(index) => (index < count).then_some(index),
        Err(_) => count.checked_sub(usize::try_from(number.unsigned_abs()).ok()?),
    }
}

/// The parser state.
struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl Parser<'_> {
    fn step(&mut self) -> Result<Option<Step>, PathError> {
        self.skip_blanks();
        match self.peek() {
            Some('.') => {
                self.at += 1;
                self.after_dot().map(Some)
            }
            Some('[') => {
                self.at += 1;
                self.in_brackets().map(Some)
            }
            _ => Ok(None),
        }
    }

    fn after_dot(&mut self) -> Result<Step, PathError> {
        match self.peek() {
            Some('*') => {
                self.at += 1;
                Ok(Step::All)
            }
            Some('.') => Err(self.error("`..` is not supported".to_owned())),
            Some(first) if begins_name(first) => {
                let rest = self.rest();
                let end = rest.find(|letter| !is_in_name(letter)).unwrap_or(rest.len());
                let name = rest.get(..end).unwrap_or_default().to_owned();
                self.at += end;
                Ok(Step::Member(name))
            }
            _ => Err(self.expected("`*` or a name of letters, digits and _ (write other names as ['name'])")),
        }
    }

    fn in_brackets(&mut self) -> Result<Step, PathError> {
        self.skip_blanks();
        let step = match self.peek() {
            Some('*') => {
                self.at += 1;
                Step::All
            }
            Some(quote @ ('\'' | '"')) => {
                self.at += 1;
                Step::Member(self.quoted(quote)?)
            }
            Some('-' | '0'..='9') => Step::Element(self.number()?),
            Some('?') => {
                return Err(self.error("filters are not supported in a path".into()));
            }
            _ => return Err(self.expected("a quoted name, an integer or `*`")),
        };
        self.skip_blanks();
        match self.peek() {
            Some(']') => {
                self.at += 1;
                Ok(step)
            }
            Some(':') => Err(self.error("slices are not supported".to_owned())),
            Some(',') => Err(self.error("unions are not supported: use several paths".to_owned())),
            _ => Err(self.expected("`]`")),
        }
    }

    fn number(&mut self) -> Result<i64, PathError> {
        let begin = self.at;
        self.take('-');
        let digits = self.rest().bytes().take_while(u8::is_ascii_digit).count();
        self.at += digits;
        let text = self.text.get(begin..self.at).unwrap_or_default();
        let number = text.parse::<i64>().ok().filter(|number| (-MAX_INDEX..=MAX_INDEX).contains(number));
        number.filter(|number| number.to_string() == text).ok_or_else(|| {
            Self { at: begin, ..*self }
                .error("the index must be an integer without leading zeros, of at most 2^53 - 1".to_owned())
        })
    }

    /// A quoted name with JSON escapes, after the opening quote.
    fn quoted(&mut self, quote: char) -> Result<String, PathError> {
        let mut name = String::new();
        loop {
            let Some(letter) = self.peek() else {
                return Err(self.expected("the closing quote of the name"));
            };
            match letter {
                letter if letter == quote => {
                    self.at += 1;
                    return Ok(name);
                }
                '\\' => {
                    self.at += 1;
                    name.push(self.escaped(quote)?);
                }
                letter if letter < ' ' => {
                    return Err(self.error("control characters must be escaped, such as \\n".to_owned()));
                }
                letter => {
                    self.at += letter.len_utf8();
                    name.push(letter);
                }
            }
        }
    }

    fn escaped(&mut self, quote: char) -> Result<char, PathError> {
        let letter = match self.peek() {
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some(plain @ ('/' | '\\')) => plain,
            Some(other) if other == quote => quote,
            Some('u') => {
                self.at += 1;
                return self.by_number();
            }
            _ => return Err(self.expected("one of b f n r t / \\ u or the quote after a \\")),
        };
        self.at += 1;
        Ok(letter)
    }

    /// A `\u` escape after the `u`. Characters beyond 16 bits are surrogate pairs.
    fn by_number(&mut self) -> Result<char, PathError> {
        let begin = self.at;
        let high = self.four_digits()?;
        let mut units = vec![high];
        if (0xd800..0xdc00).contains(&high) && self.rest().starts_with("\\u") {
            self.at += 2;
            units.push(self.four_digits()?);
        }
        let mut letters = char::decode_utf16(units);
        match (letters.next(), letters.next()) {
            (Some(Ok(letter)), None) => Ok(letter),
            _ => Err(Self { at: begin, ..*self }.error("unpaired surrogate in a \\u escape".to_owned())),
        }
    }

    fn four_digits(&mut self) -> Result<u16, PathError> {
        let digits =
            self.rest().get(..4).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let number = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
        let number = number.ok_or_else(|| self.expected("four hexadecimal digits"))?;
        self.at += 4;
        Ok(number)
    }

    fn take(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.at += wanted.len_utf8();
        }
        found
    }

    fn skip_blanks(&mut self) {
        let rest = self.rest();
        self.at += rest.len() - rest.trim_start_matches([' ', '\t', '\n', '\r']).len();
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn rest(&self) -> &str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn expected(&self, what: &str) -> PathError {
        self.error(match self.peek() {
            Some(found) => format!("expected {what}, found `{found}`"),
            None => format!("expected {what}, found the end of the path"),
        })
    }

    fn error(&self, expected: String) -> PathError {
        let at = self.text.get(..self.at).unwrap_or_default().chars().count() + 1;
        PathError { at, expected }
    }
}

fn begins_name(letter: char) -> bool {
    letter.is_ascii_alphabetic() || letter == '_' || !letter.is_ascii()
}

fn is_in_name(letter: char) -> bool {
    begins_name(letter) || letter.is_ascii_digit()
}

fn is_plain(name: &str) -> bool {
    name.starts_with(begins_name) && name.chars().all(is_in_name)
}

fn write_quoted(to: &mut fmt::Formatter<'_>, name: &str) -> fmt::Result {
    to.write_str("['")?;
    for letter in name.chars() {
        match letter {
            '\'' => to.write_str("\\'")?,
            '\\' => to.write_str("\\\\")?,
            '\u{8}' => to.write_str("\\b")?,
            '\u{c}' => to.write_str("\\f")?,
            '\n' => to.write_str("\\n")?,
            '\r' => to.write_str("\\r")?,
            '\t' => to.write_str("\\t")?,
            letter if letter < ' ' => write!(to, "\\u{:04x}", u32::from(letter))?,
            letter => write!(to, "{letter}")?,
        }
    }
    to.write_str("']")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn selected(path: &str, value: &Value) -> Vec<Value> {
        Path::parse(path).unwrap().select(value).into_iter().cloned().collect()
    }

    #[test]
    fn paths_select_values() {
        let value = json!({
            "name": "Ann", "o'clock": 1, "größe": 2,
            "tags": ["a", "b", "c"],
            "stops": [{"city": "Bern"}, {"town": "x"}, {"city": "Genf"}],
            "by": {"x": 1, "y": 2},
        });
        let all = [
            ("$", vec![value.clone()]),
            ("$.name", vec![json!("Ann")]),
            ("$['name']", vec![json!("Ann")]),
            ("$[ \"name\" ]", vec![json!("Ann")]),
            ("$['o\\'clock']", vec![json!(1)]),
            ("$.größe", vec![json!(2)]),
            ("$['gr\\u00f6ße']", vec![json!(2)]),
            ("$.tags[0]", vec![json!("a")]),
            ("$.tags[-1]", vec![json!("c")]),
            ("$.tags[-3]", vec![json!("a")]),
            ("$.tags[-4]", vec![]),
            ("$.tags[3]", vec![]),
            ("$.tags[*]", vec![json!("a"), json!("b"), json!("c")]),
            ("$.stops[*].city", vec![json!("Bern"), json!("Genf")]),
            ("$.stops.*.city", vec![json!("Bern"), json!("Genf")]),
            ("$ .stops [1] .town", vec![json!("x")]),
            ("$.by[*]", vec![json!(1), json!(2)]),
            ("$.name[0]", vec![]),
            ("$.tags.name", vec![]),
            ("$.tags['0']", vec![]),
            ("$.absent.deeper", vec![]),
        ];
        for (path, expected) in all {
            assert_eq!(selected(path, &value), expected, "{path}");
        }
    }

    #[test]
    fn syntax_errors_have_a_position_and_a_reason() {
        let all = [
            ("", 1, "`$` at the start"),
            ("name", 1, "found `n`"),
            ("$name", 2, "`.name`, `[...]` or the end"),
            ("$.", 3, "found the end"),
            ("$.1a", 3, "a name"),
            ("$.a-b", 4, "the end of the path"),
            ("$..a", 3, "`..` is not supported"),
            ("$.ä[x]", 5, "an integer or `*`"),
            ("$[", 3, "found the end"),
            ("$[]", 3, "found `]`"),
            ("$[1", 4, "`]`"),
            ("$[01]", 3, "must be an integer"),
            ("$[-0]", 3, "must be an integer"),
            ("$[-]", 3, "must be an integer"),
            ("$[9007199254740992]", 3, "must be an integer"),
            ("$[99999999999999999999]", 3, "must be an integer"),
            ("$[0:2]", 4, "slices"),
            ("$[0,1]", 4, "several paths"),
            ("$[?@.a]", 3, "filters"),
            ("$['a", 5, "the closing quote"),
            ("$['a\\x']", 6, "after a \\"),
            ("$['\\ud800']", 6, "surrogate"),
            ("$['\\u12']", 6, "four hexadecimal"),
            ("$['a\nb']", 5, "must be escaped"),
            ("$.a ", 4, "found ` `"),
        ];
        for (path, at, part) in all {
            let error = Path::parse(path).expect_err(path);
            assert_eq!(error.at, at, "{path}: {error}");
            assert!(error.to_string().contains(part), "{path}: {error}");
        }
    }

    #[test]
    fn the_size_of_paths_is_limited() {
        assert!(Path::parse(&format!("${}", ".a".repeat(MAX_PATH_STEPS))).is_ok());
        let error = Path::parse(&format!("${}", ".a".repeat(MAX_PATH_STEPS + 1))).unwrap_err();
        assert!(error.to_string().contains("at most 32 steps"), "{error}");
        assert!(Path::parse(&format!("$.{}", "a".repeat(MAX_PATH_BYTES - 2))).is_ok());
        let error = Path::parse(&format!("$.{}", "a".repeat(MAX_PATH_BYTES))).unwrap_err();
        assert!(error.to_string().contains("at most 1024 bytes"), "{error}");
    }

    #[test]
    fn paths_have_a_canonical_form() {
        let all = [
            ("$", "$"),
            ("$['name'][\"x\"]", "$.name.x"),
            ("$.*", "$[*]"),
            ("$['a b']['']", "$['a b']['']"),
            ("$[\"it's\"]", "$['it\\'s']"),
            ("$['\\u0001\\n\\\\']", "$['\\u0001\\n\\\\']"),
            ("$ [ 1 ] .x", "$[1].x"),
        ];
        for (path, canonical) in all {
            assert_eq!(Path::parse(path).unwrap().to_string(), canonical, "{path}");
        }
    }

    #[test]
    fn a_path_can_be_parsed_from_the_start_of_a_text() {
        let (path, end) = Path::parse_prefix("$.a[0] == 1").unwrap();
        assert_eq!((path.to_string().as_str(), end), ("$.a[0]", 6));
        assert!(!path.may_select_many());
        assert!(Path::parse("$.a[*].b").unwrap().may_select_many());
    }

    fn any_step() -> impl Strategy<Value = Step> {
        prop_oneof![
            ".{0,8}".prop_map(Step::Member),
            (-MAX_INDEX..=MAX_INDEX).prop_map(Step::Element),
            Just(Step::All),
        ]
    }

    proptest! {
        #[test]
        fn the_canonical_form_parses_to_the_same_path(steps in prop::collection::vec(any_step(), 0..8)) {
            let path = Path { steps };
            prop_assert_eq!(Path::parse(&path.to_string()).unwrap(), path);
        }

        #[test]
        fn parsing_any_text_does_not_panic(text in "[$.\\[\\]'\"*a0\\-\\\\u ä]{0,24}") {
            let _ = Path::parse(&text);
        }
    }
}
