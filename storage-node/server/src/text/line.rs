//! Decoding and encoding of lines of fields.
//!
//! ```text
//!   PUT|a\|b|two\nlines⏎      fields  "PUT", "a|b", "two⏎lines"
//! ```
//!
//! A field consists of bytes. Separators and control characters are escaped:
//!
//! | byte | encoded | unescaped |
//! |---|---|---|
//! | `\|` | `\\\|` | ends a field |
//! | newline | `\n` | ends a line, also after a carriage return |
//! | backslash | `\\` | |
//! | carriage return | `\r` | |
//! | other control characters except tab | `\xHH` | invalid |
//! | all others | unchanged, UTF-8 or not | |
//!
//! The decoder also accepts `\t` and `\xHH` for any byte. The other escapes of JSON (`\"`, `\/`, `\b`,
//! `\f` and `\u`) are not decoded, so that most JSON can be sent as it is. An unescaped control
//! character is invalid: nothing after it is read.
//!
//! Bytes are decoded as they arrive. So a line is held in memory only once, and a line that is too
//! long is not held at all.

use super::json_escapes::JsonEscapes;

/// One line, split and decoded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Line {
    /// All fields, concatenated.
    pub bytes: Vec<u8>,
    /// The end of each field in `bytes`.
    pub ends: Vec<usize>,
    /// The indexes of the fields that are valid JSON as they were typed, but not after decoding.
    pub(crate) damaged_json: Vec<usize>,
}

/// Why a line is invalid. The following lines can still be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    #[error("the line is longer than {0} bytes")]
    TooLong(usize),
    /// The line has too many fields.
    #[error("the line has more than {0} fields")]
    TooManyFields(usize),
    /// An escape sequence is invalid.
    #[error(
        "invalid escape: a backslash must be followed by | \\ n r t \" / b f u, or by x and two hexadecimal digits"
    )]
    Escape,
}

/// The result of decoding a part of the input.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// A complete line, or why it is invalid.
    Line(Result<Line, LineError>),
    /// An unescaped control character. The input is not text, and nothing after it is read.
    InvalidByte(u8),
}

/// An incremental decoder for lines.
#[derive(Debug)]
pub struct LineReader {
    max_bytes: usize,
    max_fields: usize,
    line: Line,
    escapes: JsonEscapes,
    error: Option<LineError>,
    state: State,
    /// Whether a part of the current line has arrived.
    is_incomplete: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Plain,
    /// After a backslash.
    Escape,
    /// After `\x`.
    FirstDigit,
    /// After `\x` and a digit.
    SecondDigit(u8),
    /// After a carriage return, which only a newline may follow.
    Return,
    /// After an invalid byte. This state is final.
    Invalid(u8),
}

impl LineReader {
    /// Creates a decoder with limits for the decoded bytes and the fields of a line.
    pub fn new(max_bytes: usize, max_fields: usize) -> Self {
        Self {
            max_bytes,
            max_fields,
            line: Line::default(),
            escapes: JsonEscapes::default(),
            error: None,
            state: State::Plain,
            is_incomplete: false,
        }
    }

    /// Decodes up to the end of a line. Returns the number of consumed bytes and the event. Without
    /// an event, the whole input was consumed and the line is incomplete.
    pub fn feed(&mut self, input: &[u8]) -> (usize, Option<Event>) {
        let mut rest = input;
        while let Some((&byte, after)) = rest.split_first() {
            if self.state == State::Plain {
                // Copy consecutive plain bytes at once.
                let plain = rest.iter().take_while(|byte| is_plain(**byte)).count();
                let (plain, after) = rest.split_at(plain);
                if !plain.is_empty() {
                    self.is_incomplete = true;
                    self.append(plain);
                    rest = after;
                    continue;
                }
            }
            if let Some(event) = self.decode_byte(byte) {
                // An invalid byte is not consumed, so that it is reported again on the next call.
                let remaining = if matches!(event, Event::InvalidByte(_)) { rest } else { after };
                return (input.len() - remaining.len(), Some(event));
            }
            rest = after;
        }
        (input.len(), None)
    }

    /// The memory that the incomplete line takes.
    pub fn held_bytes(&self) -> usize {
        let ends = self.line.ends.capacity() * size_of::<usize>();
        self.line.bytes.capacity() + ends + self.escapes.held_bytes()
    }

    /// Whether the current line is incomplete.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    fn decode_byte(&mut self, byte: u8) -> Option<Event> {
        if let State::Invalid(invalid) = self.state {
            return Some(Event::InvalidByte(invalid));
        }
        // A newline always ends the line, so that an invalid escape affects only one line.
        if byte == b'\n' {
            return Some(Event::Line(self.end()));
        }
        self.is_incomplete = true;
        if self.state == State::Return || is_invalid(byte) {
            self.state = State::Invalid(if self.state == State::Return { b'\r' } else { byte });
            self.discard_line();
            return self.decode_byte(byte);
        }
        if byte == b'\r' {
            if self.state != State::Plain {
                self.fail(LineError::Escape);
            }
            self.state = State::Return;
            return None;
        }
        if self.state == State::Escape {
            match byte {
                b'"' | b'/' | b'b' | b'f' | b'u' => {
                    self.state = State::Plain;
                    self.append(&[b'\\', byte]);
                    return None;
                }
                b'\\' | b'n' | b'r' | b't' if self.error.is_none() => {
                    self.escapes.insert(self.line.bytes.len());
                }
                _ => {}
            }
        }
        let (next, decoded) = match (self.state, byte) {
            (State::Plain, b'\\') => (State::Escape, None),
            (State::Plain, b'|') => {
                self.end_field();
                (State::Plain, None)
            }
            (State::Escape, b'|' | b'\\') => (State::Plain, Some(byte)),
            (State::Escape, b'n') => (State::Plain, Some(b'\n')),
            (State::Escape, b'r') => (State::Plain, Some(b'\r')),
            (State::Escape, b't') => (State::Plain, Some(b'\t')),
            (State::Escape, b'x') => (State::FirstDigit, None),
            (State::FirstDigit, digit) if digit.is_ascii_hexdigit() => {
                (State::SecondDigit(hexadecimal(digit)), None)
            }
            (State::SecondDigit(first), digit) if digit.is_ascii_hexdigit() => {
                (State::Plain, Some(first << 4 | hexadecimal(digit)))
            }
            (State::Plain, other) => (State::Plain, Some(other)),
            _ => {
                self.fail(LineError::Escape);
                (State::Plain, None)
            }
        };
        self.state = next;
        if let Some(decoded) = decoded {
            self.append(&[decoded]);
        }
        None
    }

    fn append(&mut self, decoded: &[u8]) {
        if self.error.is_some() {
            return;
        }
        if self.line.bytes.len() + self.line.ends.len() + decoded.len() > self.max_bytes {
            self.fail(LineError::TooLong(self.max_bytes));
            return;
        }
        self.line.bytes.extend_from_slice(decoded);
    }

    fn end_field(&mut self) {
        if self.error.is_some() {
            return;
        }
        if self.line.ends.len() + 1 >= self.max_fields {
            self.fail(LineError::TooManyFields(self.max_fields));
            return;
        }
        self.line.ends.push(self.line.bytes.len());
    }

    /// Marks the line as invalid and frees it. The rest of it is skipped.
    fn fail(&mut self, fault: LineError) {
        if self.error.is_none() {
            self.error = Some(fault);
            self.discard_line();
        }
    }

    fn discard_line(&mut self) {
        self.line = Line::default();
        self.escapes = JsonEscapes::default();
    }

    fn end(&mut self) -> Result<Line, LineError> {
        if !matches!(self.state, State::Plain | State::Return) {
            self.fail(LineError::Escape);
        }
        self.state = State::Plain;
        self.is_incomplete = false;
        let mut line = std::mem::take(&mut self.line);
        let escapes = std::mem::take(&mut self.escapes);
        match self.error.take() {
            Some(fault) => Err(fault),
            None => {
                line.ends.push(line.bytes.len());
                line.damaged_json = escapes.damaged_fields(line.fields());
                Ok(line)
            }
        }
    }
}

impl Line {
    /// The fields. A decoded line has at least one.
    pub fn fields(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| {
            let field = self.bytes.get(start..*end).unwrap_or_default();
            start = *end;
            field
        })
    }
}

/// Encodes a field.
pub fn escape(field: &[u8], out: &mut Vec<u8>) {
    let mut rest = field;
    while !rest.is_empty() {
        let (plain, after) = rest.split_at(rest.iter().take_while(|byte| is_plain(**byte)).count());
        out.extend_from_slice(plain);
        let Some((&byte, after)) = after.split_first() else { return };
        match byte {
            b'|' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            other => {
                let digit = |value: u8| if value < 10 { b'0' + value } else { b'a' + value - 10 };
                out.extend_from_slice(&[b'\\', b'x', digit(other >> 4), digit(other & 15)]);
            }
        }
        rest = after;
    }
}

/// The length of a field after [`escape`]: up to four times its own.
pub(crate) fn escaped_len(field: &[u8]) -> usize {
    let length = |byte: &u8| match byte {
        b'|' | b'\\' | b'\n' | b'\r' => 2,
        _ if is_plain(*byte) => 1,
        _ => 4,
    };
    field.iter().map(length).sum()
}

/// Whether a byte is encoded as itself.
fn is_plain(byte: u8) -> bool {
    !matches!(byte, b'|' | b'\\') && (byte >= b' ' || byte == b'\t')
}

/// Whether a byte is invalid unless it is escaped.
fn is_invalid(byte: u8) -> bool {
    byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r')
}

fn hexadecimal(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        _ => (digit | 0x20).saturating_sub(b'a') + 10,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(input: &[u8]) -> Vec<Event> {
        let mut reader = LineReader::new(64, 5);
        read_with(&mut reader, input)
    }

    fn read_with(reader: &mut LineReader, mut input: &[u8]) -> Vec<Event> {
        let mut events = Vec::new();
        while !input.is_empty() {
            let (taken, event) = reader.feed(input);
            input = &input[taken..];
            let invalid = matches!(event, Some(Event::InvalidByte(_)));
            events.extend(event);
            if invalid {
                break;
            }
        }
        events
    }

    fn line(fields: &[&[u8]]) -> Event {
        let mut line = Line::default();
        for field in fields {
            line.bytes.extend_from_slice(field);
            line.ends.push(line.bytes.len());
        }
        Event::Line(Ok(line))
    }

    #[test]
    fn fields_are_split_and_decoded() {
        assert_eq!(read(b"PUT|k|v\n"), [line(&[b"PUT", b"k", b"v"])]);
        assert_eq!(read(b"PUT|a\\|b|two\\nlines\\\\\r\n"), [line(&[b"PUT", b"a|b", b"two\nlines\\"])]);
        assert_eq!(read(b"\\x00\\xfF\\r\\t\t|\xff\xc3\xa9\n"), [line(&[b"\x00\xff\r\t\t", b"\xff\xc3\xa9"])]);
        assert_eq!(read(b"\n||\n"), [line(&[b""]), line(&[b"", b"", b""])]);
        let Event::Line(Ok(found)) = line(&[b"", b"ab", b"c"]) else { panic!() };
        assert_eq!(found.fields().collect::<Vec<_>>(), [&b""[..], b"ab", b"c"]);
    }

    #[test]
    fn json_is_kept_or_reported_as_damaged() {
        let whole: &[u8] = br#"{"a":"\"x\" \/ \b\f\u00e9"}"#;
        assert_eq!(read(&[whole, b"\n"].concat()), [line(&[whole])]);
        let damaged = |typed: &str| match read(&[typed.as_bytes(), b"\n"].concat()).as_slice() {
            [Event::Line(Ok(line))] => line.damaged_json.clone(),
            other => panic!("{other:?}"),
        };
        for typed in [r#"{"a":"x\ny"}"#, r#" ["\t"]"#, r#""\r""#, r#"{"a":"C:\\"}"#] {
            assert_eq!(damaged(&format!("k|{typed}|v")), [1], "{typed}");
        }
        // Valid after decoding, or never valid.
        for typed in
            [r#"{"a":"x\\ny"}"#, r#"{"a":\n1}"#, r#"{"a":"x\x0ay"}"#, r"x\ny", r#"{"a\n"#, r#"{"a":1}"#]
        {
            assert!(damaged(typed).is_empty(), "{typed}");
        }
    }

    #[test]
    fn an_invalid_line_does_not_affect_the_next_one() {
        let next = || line(&[b"PING"]);
        for (input, fault) in [
            (&b"a\\q"[..], LineError::Escape),
            (b"a\\", LineError::Escape),
            (b"a\\x", LineError::Escape),
            (b"a\\x4", LineError::Escape),
            (b"a\\xg0", LineError::Escape),
            (b"a\\x4g", LineError::Escape),
            (b"a\\\r", LineError::Escape),
            (b"1|2|3|4|5|6", LineError::TooManyFields(5)),
            (&[b'a'; 65], LineError::TooLong(64)),
            (&[b'|'; 65], LineError::TooManyFields(5)),
        ] {
            let input = [input, b"\nPING\n"].concat();
            assert_eq!(read(&input), [Event::Line(Err(fault)), next()], "{}", input.escape_ascii());
        }
        assert_eq!(read(&[&[b'a'; 64][..], b"\n"].concat()), [line(&[&[b'a'; 64]])]);
    }

    #[test]
    fn a_line_that_is_too_long_is_not_held() {
        let mut reader = LineReader::new(64, 5);
        for _ in 0..100 {
            assert_eq!(reader.feed(&[b'x'; 1000]), (1000, None));
            assert!(reader.held_bytes() < 1000 && reader.is_incomplete());
        }
        assert_eq!(reader.feed(b"\nrest"), (1, Some(Event::Line(Err(LineError::TooLong(64))))));
        assert!(!reader.is_incomplete());
        // The limit applies to decoded bytes.
        assert_eq!(read(&[b"\\x00".repeat(64), b"\n".to_vec()].concat()), [line(&[&[0; 64]])]);
    }

    #[test]
    fn invalid_bytes_are_reported_and_not_consumed() {
        for (input, invalid) in [
            (&b"GET|a\0b\n"[..], 0),
            (b"\x16\x03\x01", 0x16),
            (b"a\rb\n", b'\r'),
            (b"a\r\r\n", b'\r'),
            (b"a\x1b[A\n", 0x1b),
        ] {
            let mut reader = LineReader::new(64, 5);
            let (taken, event) = reader.feed(input);
            assert_eq!(event, Some(Event::InvalidByte(invalid)), "{}", input.escape_ascii());
            assert!(taken < input.len());
            assert_eq!(reader.feed(b"PING\n"), (0, Some(Event::InvalidByte(invalid))));
            assert_eq!(reader.held_bytes(), 0);
        }
        // Also in a line that is skipped.
        let long = [&[b'a'; 100][..], b"\0"].concat();
        assert_eq!(read(&long), [Event::InvalidByte(0)]);
    }

    proptest! {
        #[test]
        fn encoded_fields_are_decoded_to_the_same_bytes(
            fields in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..6)
        ) {
            let mut encoded = Vec::new();
            for (index, field) in fields.iter().enumerate() {
                if index > 0 {
                    encoded.push(b'|');
                }
                escape(field, &mut encoded);
            }
            prop_assert!(!encoded.iter().any(|byte| *byte == b'\n' || is_invalid(*byte)));
            encoded.push(b'\n');
            let fields: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
            prop_assert_eq!(read_with(&mut LineReader::new(1000, 6), &encoded), [line(&fields)]);
        }

        #[test]
        fn fragmentation_does_not_change_the_result(
            input in prop::collection::vec(
                prop_oneof![5 => any::<u8>(), 5 => prop::sample::select(&b"a|\\nx0\r\n"[..])],
                0..200,
            ),
            piece in 1..7_usize,
        ) {
            let whole = read(&input);
            let mut reader = LineReader::new(64, 5);
            let mut pieces = Vec::new();
            for piece in input.chunks(piece) {
                pieces.extend(read_with(&mut reader, piece));
                if matches!(pieces.last(), Some(Event::InvalidByte(_))) {
                    break;
                }
            }
            prop_assert_eq!(whole, pieces);
        }
    }
}
