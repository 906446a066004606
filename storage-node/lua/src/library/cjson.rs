//! The library `cjson`, with its default settings. Unlike in `serde_json`, strings need not be UTF-8.

use mlua::{Error, MultiValue, Result, Table, Value};

use super::{Call, Functions, array_shape, type_name};
use crate::budget::MAX_DEPTH;
use crate::number;

pub(crate) const FUNCTIONS: Functions = &[("encode", encode), ("decode", decode)];

/// The characters after a backslash, and what they stand for.
const ESCAPES: [(u8, u8); 8] =
    [(b'"', b'"'), (b'\\', b'\\'), (b'/', b'/'), (b'b', 8), (b'f', 12), (b'n', 10), (b'r', 13), (b't', 9)];
/// The significant digits of an encoded number.
const DIGITS: usize = 14;

struct Encoder<'a> {
    call: &'a Call<'a>,
    text: Vec<u8>,
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    length: usize,
    rest: &'a [u8],
    /// The position of the last token, from 1.
    position: usize,
}

enum Token {
    Symbol(u8),
    Value(Value),
    End,
    Invalid(&'static str),
}

fn encode(call: &Call<'_>) -> Result<MultiValue> {
    let [value] = call.arguments else { return Err(call.bad_argument(0, "expected 1 argument")) };
    let mut encoder = Encoder { call, text: Vec::new() };
    encoder.value(value, 1)?;
    call.string_result(&encoder.text)
}

fn decode(call: &Call<'_>) -> Result<MultiValue> {
    let [_] = call.arguments else { return Err(call.bad_argument(0, "expected 1 argument")) };
    let text = call.string(0)?;
    let mut decoder = Decoder { call, length: text.len(), rest: &text, position: 0 };
    let first = decoder.token()?;
    let value = decoder.value(first, 1)?;
    match decoder.token()? {
        Token::End => call.result(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.budget.step()?;
        match value {
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Boolean(value) => self.text.extend(value.to_string().bytes()),
            Value::Table(table) => self.table(table, depth)?,
            _ if value.is_nil() || value.is_null() => self.text.extend(b"null"),
            _ => self.text.extend(number_text(value, "type not supported")?.bytes()),
        }
        self.call.check_result_size(self.text.len())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        if let Some((length @ 1.., count)) = array_shape(self.call.budget, table)? {
            if length > 10 && length > count * 2 {
                return Err(Error::runtime("Cannot serialise table: excessively sparse array"));
            }
            for index in 1..=length {
                self.text.push(if index == 1 { b'[' } else { b',' });
                self.value(&table.raw_get(index)?, depth + 1)?;
            }
            self.text.push(b']');
            return Ok(());
        }
        self.text.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            self.text.extend((index > 0).then_some(b','));
            match &key {
                Value::String(name) => self.string(&name.as_bytes())?,
                _ => self.string(number_text(&key, "table key must be a number or string")?.as_bytes())?,
            }
            self.text.push(b':');
            self.value(&value, depth + 1)?;
        }
        self.text.push(b'}');
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        self.text.push(b'"');
        for &byte in bytes {
            if !matches!(byte, ..b' ' | b'"' | b'\\' | b'/' | 0x7f) {
                self.text.push(byte);
                continue;
            }
            match ESCAPES.iter().find(|(_, meaning)| *meaning == byte) {
                Some((letter, _)) => self.text.extend([b'\\', *letter]),
                None => self.text.extend(format!("\\u{byte:04x}").bytes()),
            }
            self.call.budget.step()?;
            self.call.check_result_size(self.text.len())?;
        }
        self.text.push(b'"');
        Ok(())
    }
}

/// `otherwise` is the reason of the error for another type.
fn number_text(value: &Value, otherwise: &str) -> Result<String> {
    let why = match number::of(value) {
        Some(number) if number.is_finite() => return Ok(number::format(number, DIGITS)),
        Some(_) => "must not be NaN or Inf",
        None => otherwise,
    };
    Err(Error::runtime(format!("Cannot serialise {}: {why}", type_name(value))))
}

impl Decoder<'_> {
    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        let (end, expected_end) = match first {
            Token::Value(value) => return Ok(value),
            Token::Symbol(b'[') => (b']', "comma or array end"),
            Token::Symbol(b'{') => (b'}', "comma or object end"),
            other => return Err(self.unexpected("value", &other)),
        };
        if depth > MAX_DEPTH {
            let position = self.position;
            let message = format!("Found too many nested data structures ({depth}) at character {position}");
            return Err(Error::runtime(message));
        }
        let table = self.call.lua.create_table()?;
        for index in 1.. {
            let mut token = self.token()?;
            match token {
                Token::Symbol(symbol) if symbol == end => break,
                _ if index == 1 => {}
                Token::Symbol(b',') => token = self.token()?,
                other => return Err(self.unexpected(expected_end, &other)),
            }
            let mut key = Value::Integer(index);
            if end == b'}' {
                key = self.key(token)?;
                token = self.token()?;
            }
            table.raw_set(key, self.value(token, depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Also consumes the colon.
    fn key(&mut self, token: Token) -> Result<Value> {
        let Token::Value(key @ Value::String(_)) = token else {
            return Err(self.unexpected("object key string", &token));
        };
        match self.token()? {
            Token::Symbol(b':') => Ok(key),
            other => Err(self.unexpected("colon", &other)),
        }
    }

    fn token(&mut self) -> Result<Token> {
        self.call.budget.step()?;
        self.rest = self.rest.trim_ascii_start();
        self.position = self.length - self.rest.len() + 1;
        let (token, rest) = match self.rest {
            [] => (Token::End, self.rest),
            [symbol @ (b'[' | b']' | b'{' | b'}' | b',' | b':'), rest @ ..] => (Token::Symbol(*symbol), rest),
            [b't', b'r', b'u', b'e', rest @ ..] => (Token::Value(Value::Boolean(true)), rest),
            [b'f', b'a', b'l', b's', b'e', rest @ ..] => (Token::Value(Value::Boolean(false)), rest),
            [b'n', b'u', b'l', b'l', rest @ ..] => (Token::Value(Value::NULL), rest),
            [b'"', rest @ ..] => {
                self.rest = rest;
                return Ok(match self.string() {
                    Ok(text) => Token::Value(Value::String(self.call.lua.create_string(text)?)),
                    Err(why) => Token::Invalid(why),
                });
            }
            _ => return Ok(self.number()),
        };
        self.rest = rest;
        Ok(token)
    }

    /// As in Redis, `+1`, `01`, `0x1f`, `inf` and `nan` are numbers too.
    fn number(&mut self) -> Token {
        let length =
            self.rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
        let (word, rest) = self.rest.split_at(length.count());
        let word = std::str::from_utf8(word).unwrap_or_default();
        let number = match word.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16).ok().map(|number| number as f64),
            None => word.parse().ok().filter(|_| !word.starts_with('.')),
        };
        self.rest = rest;
        match number {
            Some(number) => Token::Value(Value::Number(number)),
            None if word.starts_with(|first| matches!(first, '+' | '-' | '0'..='9')) => {
                Token::Invalid("invalid number")
            }
            None => Token::Invalid("invalid token"),
        }
    }

    fn string(&mut self) -> std::result::Result<Vec<u8>, &'static str> {
        let mut text = Vec::new();
        loop {
            let plain = self.rest.iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
            let (plain, rest) = self.rest.split_at(plain);
            text.extend_from_slice(plain);
            self.rest = rest;
            let start = self.length - rest.len() + 1;
            let why = match rest {
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return Ok(text);
                }
                [b'\\', b'u', ..] => match self.character() {
                    Some(character) => {
                        text.extend(character.encode_utf8(&mut [0; 4]).bytes());
                        continue;
                    }
                    None => "invalid unicode escape code",
                },
                [b'\\', letter, rest @ ..] => match ESCAPES.iter().find(|(known, _)| known == letter) {
                    Some((_, meaning)) => {
                        text.push(*meaning);
                        self.rest = rest;
                        continue;
                    }
                    None => "invalid escape code",
                },
                [b'\\'] => "invalid escape code",
                _ => "unexpected end of string",
            };
            self.position = start;
            return Err(why);
        }
    }

    /// Consumes `\uXXXX`, or two of them for a surrogate pair.
    fn character(&mut self) -> Option<char> {
        let units = std::iter::from_fn(|| {
            let (digits, rest) = self.rest.strip_prefix(b"\\u")?.split_at_checked(4)?;
            self.rest = rest;
            digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
        });
        char::decode_utf16(units).next()?.ok()
    }

    fn unexpected(&self, expected: &str, token: &Token) -> Error {
        let found = match token {
            Token::Symbol(b'[') => "T_ARR_BEGIN",
            Token::Symbol(b']') => "T_ARR_END",
            Token::Symbol(b'{') => "T_OBJ_BEGIN",
            Token::Symbol(b'}') => "T_OBJ_END",
            Token::Symbol(b',') => "T_COMMA",
            Token::Symbol(_) => "T_COLON",
            Token::Value(Value::String(_)) => "T_STRING",
            Token::Value(Value::Number(_)) => "T_NUMBER",
            Token::Value(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Value(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        Error::runtime(format!("Expected {expected} but found {found} at character {}", self.position))
    }
}
