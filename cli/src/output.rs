//! Standard output, as text or as JSON. Control characters are escaped only on a terminal.

use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};
use clap::ValueEnum;
use serde::Serialize;

use crate::columns::escape_coloured;
use crate::escape::{escape, escape_field};

/// Listings on a terminal truncate longer values.
const MAX_LISTED_BYTES: usize = 500;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Readable text.
    Text,
    /// JSON: one object per line for items and changes, a single object or array for everything
    /// else.
    Json,
}

/// A writer for results. Messages about them go to standard error, by [`note`].
#[derive(Debug)]
pub struct Output {
    format: Format,
    /// Whether standard output shows colours.
    coloured: bool,
    is_terminal: bool,
    stdout: BufWriter<Stdout>,
}

impl Output {
    /// Opens standard output.
    pub fn new(format: Format) -> Self {
        let coloured = AutoStream::choice(&io::stdout()) != ColorChoice::Never;
        let is_terminal = io::stdout().is_terminal();
        Self { format, coloured, is_terminal, stdout: BufWriter::new(io::stdout()) }
    }

    /// Whether the format is JSON.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints the text or the JSON, depending on the format. Colours are removed from the text if
    /// standard output does not show them. Do not print stored data this way: it would be changed.
    pub fn show<V: Serialize>(
        &mut self,
        text: impl FnOnce() -> String,
        json: impl FnOnce() -> V,
    ) -> io::Result<()> {
        if self.format == Format::Json {
            return self.json(&json());
        }
        let mut text = text();
        if !self.coloured {
            text = strip_str(&text).to_string();
        }
        if self.is_terminal {
            text = escape_coloured(&text);
        }
        writeln!(self.stdout, "{text}")
    }

    /// Prints a line of a listing, with tabs between the fields. On a terminal it is always a
    /// single line, and a long value is truncated.
    pub fn row(&mut self, fields: &[&[u8]], value: Option<&[u8]>) -> io::Result<()> {
        let fields = fields.iter().map(|field| (*field, usize::MAX));
        let value = value.map(|value| (value, MAX_LISTED_BYTES));
        for (at, (field, max)) in fields.chain(value).enumerate() {
            if at > 0 {
                self.stdout.write_all(b"\t")?;
            }
            match self.is_terminal {
                true => self.stdout.write_all(escape_field(field, max).as_bytes())?,
                false => self.stdout.write_all(field)?,
            }
        }
        self.stdout.write_all(b"\n")
    }

    /// Prints a line.
    pub fn line(&mut self, text: impl AsRef<[u8]>) -> io::Result<()> {
        self.raw(text.as_ref())?;
        self.raw(b"\n")
    }

    /// Prints bytes without adding anything.
    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.is_terminal {
            true => self.stdout.write_all(escape(bytes).as_bytes()),
            false => self.stdout.write_all(bytes),
        }
    }

    /// Prints a value as JSON on one line.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line(serde_json::to_vec(value)?)
    }

    /// Erases a terminal, and moves its cursor to the top.
    pub fn clear_screen(&mut self) -> io::Result<()> {
        self.stdout.write_all(b"\x1b[H\x1b[2J")
    }

    /// Flushes the buffer.
    pub fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}

/// Tells a person at a terminal why the command prints nothing yet.
pub fn note_waiting(text: &str) {
    if io::stderr().is_terminal() {
        note(text);
    }
}

/// Prints a message to standard error. Write errors are ignored.
pub fn note(text: impl std::fmt::Display) {
    let mut text = proto::redact::redact(&text.to_string()).into_owned();
    if io::stderr().is_terminal() {
        text = escape(text.as_bytes());
    }
    let _ = writeln!(io::stderr(), "{text}");
}
