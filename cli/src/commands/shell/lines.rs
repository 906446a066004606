//! The sources of lines: a script or a terminal.

use std::io::BufRead;

/// A source of lines.
pub trait Lines {
    /// Reads the next line, without its line ending.
    fn next_line(&mut self, prompt: &str) -> anyhow::Result<Line>;
    /// The number of lines read so far.
    fn lines_read(&self) -> usize;
    /// Adds a complete command to the history, if there is one.
    fn remember(&mut self, _statement: &[u8]) {}
}

/// The result of reading a line.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    /// A line.
    Text(Vec<u8>),
    /// The user discarded the line with Ctrl-C.
    Discarded,
    /// The end of the input.
    End,
}

/// A script. It has no prompts and no history.
#[derive(Debug)]
pub struct Script<R> {
    input: R,
    taken: usize,
}

impl<R: BufRead> Script<R> {
    /// Creates a script from an input.
    pub fn new(input: R) -> Self {
        Self { input, taken: 0 }
    }
}

impl<R: BufRead> Lines for Script<R> {
    fn next_line(&mut self, _prompt: &str) -> anyhow::Result<Line> {
        let mut line = Vec::new();
        match self.input.read_until(b'\n', &mut line) {
            Ok(0) => return Ok(Line::End),
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }
        self.taken += 1;
        for end in *b"\n\r" {
            if line.last() == Some(&end) {
                line.pop();
            }
        }
        Ok(Line::Text(line))
    }

    fn lines_read(&self) -> usize {
        self.taken
    }
}
