//! Reads lines of bounded length, and tracks their positions.

use std::io::{self, BufRead, Read as _};

use super::MAX_TEXT_BYTES;
use super::position::Position;

/// The lines of an input.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    text: Vec<u8>,
    position: Position,
}

/// The next line.
#[derive(Debug, PartialEq, Eq)]
pub enum Line<'a> {
    /// A line, including its line ending.
    Text(&'a [u8]),
    /// A line that is longer than the largest item. It was skipped without being held in memory.
    TooLong,
    /// The end of the input.
    End,
}

impl<R: BufRead> Lines<R> {
    /// Reads the lines of an input that is at this position.
    pub fn at(input: R, position: Position) -> Self {
        Self { input, text: Vec::new(), position }
    }

    /// The position of the next line.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Sets the position, and returns the input so that the caller can seek to it.
    pub fn set_position(&mut self, position: Position) -> &mut R {
        self.position = position;
        &mut self.input
    }

    pub fn next_line(&mut self) -> io::Result<Line<'_>> {
        self.text.clear();
        let mut taken = self.read_bounded()?;
        let too_long = taken > MAX_TEXT_BYTES as u64;
        let mut length = taken;
        while taken > MAX_TEXT_BYTES as u64 && !self.text.ends_with(b"\n") {
            self.text.clear();
            taken = self.read_bounded()?;
            length += taken;
        }
        if length == 0 {
            return Ok(Line::End);
        }
        self.position.offset += length;
        self.position.number += 1;
        if too_long {
            // Free the memory of the long line.
            self.text = Vec::new();
            return Ok(Line::TooLong);
        }
        Ok(Line::Text(&self.text))
    }

    /// Reads to the end of the line, at most one byte more than the maximum length of a line.
    fn read_bounded(&mut self) -> io::Result<u64> {
        let mut bounded = (&mut self.input).take(MAX_TEXT_BYTES as u64 + 1);
        Ok(bounded.read_until(b'\n', &mut self.text)? as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_positions_and_the_last_may_lack_its_ending() {
        let mut lines = Lines::at(&b"a\n\nbcd"[..], Position::FIRST);
        assert_eq!(lines.next_line().unwrap(), Line::Text(b"a\n"));
        assert_eq!(lines.next_line().unwrap(), Line::Text(b"\n"));
        assert_eq!(lines.position(), Position { offset: 3, number: 3 });
        assert_eq!(lines.next_line().unwrap(), Line::Text(b"bcd"));
        assert_eq!(lines.next_line().unwrap(), Line::End);
        assert_eq!(lines.position(), Position { offset: 6, number: 4 });
    }

    #[test]
    fn a_line_that_is_too_long_is_skipped() {
        let long = vec![b'x'; 2 * MAX_TEXT_BYTES + 5];
        let input = [&long[..], b"\nnext\n"].concat();
        let mut lines = Lines::at(&input[..], Position::FIRST);
        assert_eq!(lines.next_line().unwrap(), Line::TooLong);
        assert_eq!(lines.position(), Position { offset: long.len() as u64 + 1, number: 2 });
        assert_eq!(lines.next_line().unwrap(), Line::Text(b"next\n"));
    }
}
