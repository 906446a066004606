//! Parses lines into the words of a command. Words are quoted as in other shells. A command
//! continues on the next line inside quotes, after a backslash, and in a here-document (`<<END`).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use super::lines::{Line, Lines};

/// The prompt for further lines of a command.
const CONTINUATION_PROMPT: &str = "> ";

/// A command.
#[derive(Debug, PartialEq, Eq)]
pub struct Statement {
    /// The words of the command. There is at least one.
    pub words: Vec<OsString>,
    /// The number of its first line, from 1.
    pub line: usize,
}

/// The result of reading a command.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// A command.
    Statement(Statement),
    /// The line is empty, or the user discarded it.
    Discarded,
    /// The input ends within a command.
    Unfinished {
        /// The first line of the command.
        line: usize,
        /// The reason why it is incomplete.
        why: &'static str,
    },
    /// The end of the input.
    End,
}

/// Reads a command of one or more lines.
pub fn next_statement(lines: &mut impl Lines, table: &str) -> anyhow::Result<ReadOutcome> {
    let mut text = match lines.next_line(&format!("{table}> "))? {
        Line::Text(text) => text,
        Line::Discarded => return Ok(ReadOutcome::Discarded),
        Line::End => return Ok(ReadOutcome::End),
    };
    let line = lines.lines_read();
    let (words, why) = loop {
        // Outside quotes, a backslash and the line break after it are removed.
        let mut joined = false;
        let why = if let Some((before, end)) = here_document(&text) {
            match read_until(lines, end)? {
                Line::Text(document) => {
                    break (words_of(before).map(|words| with_argument(words, document)), "");
                }
                Line::Discarded => return Ok(ReadOutcome::Discarded),
                Line::End => break (None, "the text after << is not terminated"),
            }
        } else if ends_with_backslash(&text) && !text.get(..text.len() - 1).is_some_and(ends_in_comment) {
            joined = text.get(..text.len() - 1).is_some_and(|before| words_of(before).is_some());
            "the last line ends with a backslash"
        } else {
            match words_of(&text) {
                Some(words) => break (Some(words), ""),
                None => "a quote is not closed",
            }
        };
        match lines.next_line(CONTINUATION_PROMPT)? {
            Line::Text(more) => {
                if joined {
                    text.pop();
                } else {
                    text.push(b'\n');
                }
                text.extend_from_slice(&more);
            }
            Line::Discarded => return Ok(ReadOutcome::Discarded),
            Line::End => break (None, why),
        }
    };
    lines.remember(&text);
    Ok(match words {
        None => ReadOutcome::Unfinished { line, why },
        Some(words) if words.is_empty() => ReadOutcome::Discarded,
        Some(words) => ReadOutcome::Statement(Statement { words, line }),
    })
}

fn words_of(text: &[u8]) -> Option<Vec<OsString>> {
    let words = shlex::bytes::split(text)?;
    Some(words.into_iter().map(OsString::from_vec).collect())
}

fn with_argument(mut words: Vec<OsString>, document: Vec<u8>) -> Vec<OsString> {
    words.push(OsString::from_vec(document));
    words
}

/// Splits a line that ends with `<<END` into the text before it and the terminator. Returns `None`
/// for other lines, and if `<<` is inside quotes or a comment.
fn here_document(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = text.windows(2).rposition(|pair| pair == b"<<")?;
    let before = text.get(..at)?;
    let end = text.get(at + 2..)?.trim_ascii_end();
    let is_word = !end.is_empty() && end.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let apart = before.last().is_some_and(|byte| byte.is_ascii_whitespace());
    (is_word && apart && words_of(before).is_some() && !ends_in_comment(before)).then_some((before, end))
}

/// Whether the text ends within a comment. In that case, appending a word does not change the
/// result.
fn ends_in_comment(text: &[u8]) -> bool {
    let count = |text: &[u8]| words_of(text).map(|words| words.len());
    count(text).is_some() && count(text) == count(&[text, b" x"].concat())
}

/// Reads the lines up to the terminator `end`, without the last newline.
fn read_until(lines: &mut impl Lines, end: &[u8]) -> anyhow::Result<Line> {
    let mut document: Vec<Vec<u8>> = Vec::new();
    loop {
        match lines.next_line(CONTINUATION_PROMPT)? {
            Line::Text(line) if line == end => return Ok(Line::Text(document.join(&b'\n'))),
            Line::Text(line) => document.push(line),
            other => return Ok(other),
        }
    }
}

/// Whether the text ends with an unescaped backslash, that is, with an odd number of backslashes.
fn ends_with_backslash(text: &[u8]) -> bool {
    text.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::super::lines::Script;
    use super::*;

    fn read(script: &str) -> Vec<ReadOutcome> {
        let mut lines = Script::new(script.as_bytes());
        let mut found = Vec::new();
        loop {
            match next_statement(&mut lines, "t").unwrap() {
                ReadOutcome::End => return found,
                ReadOutcome::Discarded => {}
                next => found.push(next),
            }
        }
    }

    fn statement(line: usize, words: &[&str]) -> ReadOutcome {
        ReadOutcome::Statement(Statement { words: words.iter().map(OsString::from).collect(), line })
    }

    #[test]
    fn words_are_quoted_as_in_other_shells() {
        assert_eq!(
            read("put 'a b' \"c\\\"d\" e\\ f ''\n\n# nothing\nget k # why\r\n"),
            [statement(1, &["put", "a b", "c\"d", "e f", ""]), statement(4, &["get", "k"])]
        );
    }

    #[test]
    fn a_command_can_span_lines() {
        assert_eq!(
            read("put k 'two\nlines'\nping\n"),
            [statement(1, &["put", "k", "two\nlines"]), statement(3, &["ping"])]
        );
        assert_eq!(read("put \\\n k \\\nv\n"), [statement(1, &["put", "k", "v"])]);
        assert_eq!(read("put k v\\\\\nping"), [statement(1, &["put", "k", "v\\"]), statement(2, &["ping"])]);
        assert_eq!(
            read("put k <<END\n a 'b\n\nEND \nEND\nping\n"),
            [statement(1, &["put", "k", " a 'b\n\nEND "]), statement(6, &["ping"])]
        );
        assert_eq!(read("put k <<E \nE\n"), [statement(1, &["put", "k", ""])]);
        assert_eq!(
            read("put k '<<E'\nput k a<<E\n"),
            [statement(1, &["put", "k", "<<E"]), statement(2, &["put", "k", "a<<E"])]
        );
    }

    #[test]
    fn a_comment_ends_with_its_line() {
        for comment in ["# put poem <<END", "# files are in C:\\data\\", "ping # and <<E", "ping # so \\"] {
            let found = read(&format!("{comment}\nput a 1\n"));
            assert_eq!(found.last(), Some(&statement(2, &["put", "a", "1"])), "{comment}");
        }
        assert_eq!(read("put a#b <<E\nv\nE\n"), [statement(1, &["put", "a#b", "v"])]);
    }

    #[test]
    fn an_incomplete_command_is_not_run() {
        for (script, part) in
            [("ping\nput k 'v", "quote"), ("ping\nput k v\\", "backslash"), ("ping\nput k <<END\nv\n", "<<")]
        {
            let found = read(script);
            let Some(ReadOutcome::Unfinished { line: 2, why }) = found.last() else {
                panic!("{script}: {found:?}")
            };
            assert!(why.contains(part), "{script}: {why}");
        }
    }
}
