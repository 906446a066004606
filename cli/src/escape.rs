//! Escapes stored data for terminals. Control characters in it could rewrite the screen, or imitate
//! the output of a command.

use std::fmt::Write as _;

use units::show_bytes;

/// Escapes control characters other than newlines and tabs as JSON does, such as `\u001b`. Bytes
/// that are not UTF-8 become `\xff`.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() && !matches!(character, '\n' | '\t') {
                // Writing to a string does not fail.
                let _ = write!(text, "\\u{:04x}", u32::from(character));
            } else {
                text.push(character);
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Like [`escape`], and also escapes newlines and tabs. A field of more than `max` bytes is
/// truncated, and its size is added.
pub fn escape_field(bytes: &[u8], max: usize) -> String {
    let is_inside = |at: usize| bytes.get(at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let end = (max.saturating_sub(3)..=max).rev().find(|at| !is_inside(*at)).unwrap_or(max);
    let (shown, size) = match bytes.get(..end).filter(|_| bytes.len() > max) {
        Some(start) => (start, format!("… {}", show_bytes(bytes.len() as u64))),
        None => (bytes, String::new()),
    };
    escape(shown).replace('\n', "\\n").replace('\t', "\\t") + &size
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape("a\tb\nä €".as_bytes()), "a\tb\nä €");
        assert_eq!(escape(b"\x1b[31m\x07\r\x7f\0"), "\\u001b[31m\\u0007\\u000d\\u007f\\u0000");
        // A terminal treats U+009B like ESC [, both in UTF-8 and as a single byte.
        assert_eq!(escape("\u{9b}2J".as_bytes()), "\\u009b2J");
        assert_eq!(escape(b"\x9b2J"), "\\x9b2J");
    }

    #[test]
    fn a_field_is_one_line_and_truncated() {
        assert_eq!(escape_field(b"a\n\tb", 4), "a\\n\\tb");
        assert_eq!(escape_field(b"abcde", 4), "abcd… 5 B");
        assert_eq!(escape_field("abc€".as_bytes(), 4), "abc… 6 B");
        assert_eq!(escape_field(&[0x80; 9], 2), "\\x80\\x80… 9 B");
        assert_eq!(escape_field(&vec![b'v'; 3 << 20], 1), "v… 3.0 MiB");
        assert_eq!(escape_field(b"a", usize::MAX), "a");
    }
}
