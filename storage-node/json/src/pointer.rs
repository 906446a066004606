//! JSON Pointers (RFC 6901), the paths of JSON Patch.

use std::fmt;

use super::text::MAX_DEPTH;

/// The most bytes of a pointer.
const MAX_POINTER_BYTES: usize = 4096;

/// A parsed pointer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pointer {
    tokens: Vec<Token>,
}

/// A reference token: the name of a member, or the index of an array element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Token {
    text: String,
}

impl Pointer {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_POINTER_BYTES {
            return Err(format!("a pointer has at most {MAX_POINTER_BYTES} bytes"));
        }
        let Some(rest) = text.strip_prefix('/') else {
            return match text {
                "" => Ok(Self { tokens: Vec::new() }),
                _ => Err(format!("{text:?} is not a JSON Pointer: it must be empty or start with /")),
            };
        };
        if rest.split('/').count() > MAX_DEPTH {
            return Err(format!("a pointer has at most {MAX_DEPTH} steps"));
        }
        let tokens = rest.split('/').map(Token::parse).collect::<Result<_, _>>()?;
        Ok(Self { tokens })
    }

    /// The number of tokens.
    pub(crate) fn steps(&self) -> usize {
        self.tokens.len()
    }

    /// The last token and those before it; `None` if the pointer refers to the whole value.
    pub(crate) fn split_last(&self) -> Option<(&Token, &[Token])> {
        self.tokens.split_last()
    }

    /// Whether `other` refers to a value inside of the value that this pointer refers to.
    pub(crate) fn encloses(&self, other: &Self) -> bool {
        other.tokens.len() > self.tokens.len() && other.tokens.starts_with(&self.tokens)
    }
}

impl Token {
    fn parse(text: &str) -> Result<Self, String> {
        let mut parts = text.split('~');
        let mut decoded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (letter, rest) = match (part.strip_prefix('0'), part.strip_prefix('1')) {
                (Some(rest), _) => ('~', rest),
                (_, Some(rest)) => ('/', rest),
                _ => return Err(format!("invalid escape in {text:?}: a ~ must be followed by 0 or 1")),
            };
            decoded.push(letter);
            decoded.push_str(rest);
        }
        Ok(Self { text: decoded })
    }

    /// The decoded text.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The token as an array index, if it is an integer without leading zeros.
    pub(crate) fn as_index(&self) -> Option<u64> {
        let number: u64 = self.text.parse().ok()?;
        (number.to_string() == self.text).then_some(number)
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tokens.is_empty() {
            return to.write_str("the whole value");
        }
        self.tokens
            .iter()
            .try_for_each(|token| write!(to, "/{}", token.text.replace('~', "~0").replace('/', "~1")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_are_parsed_and_displayed() {
        for text in ["/", "/a/b", "/a~1b/m~0n", "/0/-", "/ /é", "//"] {
            assert_eq!(Pointer::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Pointer::parse("").unwrap().steps(), 0);
        assert_eq!(Pointer::parse("/~01").unwrap().tokens[0].text(), "~1");
        for invalid in ["a", "#/a", "/~", "/~2", "/a~"] {
            assert!(Pointer::parse(invalid).is_err(), "{invalid}");
        }
        assert!(Pointer::parse(&"/a".repeat(MAX_POINTER_BYTES)).is_err());
    }

    #[test]
    fn an_index_has_no_leading_zeros_or_signs() {
        let number = |text: &str| Pointer::parse(text).unwrap().tokens[0].as_index();
        assert_eq!(number("/10"), Some(10));
        for text in ["/01", "/-1", "/+1", "/1e0", "/", "/-", "/99999999999999999999"] {
            assert_eq!(number(text), None, "{text}");
        }
    }
}
