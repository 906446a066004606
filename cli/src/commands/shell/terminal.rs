//! An interactive terminal with history and TAB completion.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anstream::{AutoStream, ColorChoice};
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper};
use tokio::runtime::Handle;

use super::completion::Completion;
use super::lines::{Line, Lines};
use crate::arguments::Global;
use crate::exit::Exit;

/// The maximum number of commands in the history.
const MAX_HISTORY_ENTRIES: usize = 10_000;

/// An interactive terminal.
pub struct Terminal {
    editor: Editor<TabCompletion, FileHistory>,
    history: Option<PathBuf>,
    /// The remaining lines of a paste, which arrives as a single input.
    pasted: VecDeque<String>,
    lines_read: usize,
    coloured: bool,
}

/// The TAB completion for rustyline.
struct TabCompletion {
    completion: Completion,
    runtime: Handle,
}

impl Terminal {
    /// Opens the terminal of this process. There is no history if its folder cannot be created.
    pub fn new(global: &Global) -> anyhow::Result<Self> {
        let config = Config::builder()
            .max_history_size(MAX_HISTORY_ENTRIES)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            .build();
        let mut editor = Editor::with_config(config)?;
        editor.set_helper(Some(TabCompletion {
            completion: Completion::new(global),
            runtime: Handle::current(),
        }));
        let history = history_file();
        if let Some(history) = &history {
            // The file does not exist before the first session.
            let _ = editor.load_history(history);
        }
        let coloured = AutoStream::choice(&io::stderr()) != ColorChoice::Never;
        Ok(Self { editor, history, pasted: VecDeque::new(), lines_read: 0, coloured })
    }

    /// Prints the duration of a command, and its exit status if it is not 0.
    pub fn print_duration(&self, took: Duration, exit: Exit) {
        let milliseconds = took.as_secs_f64() * 1000.0;
        let status = if exit == Exit::Done { String::new() } else { format!(", status {}", exit.status()) };
        let (dim, plain) = if self.coloured { ("\x1b[2m", "\x1b[0m") } else { ("", "") };
        // A closed standard error is not a failure.
        let _ = writeln!(io::stderr(), "{dim}({milliseconds:.1} ms{status}){plain}");
    }

    /// Discards pasted lines that have not been run, after an interrupted command.
    pub fn discard_pasted(&mut self) {
        self.pasted.clear();
    }

    /// Updates the completion to the current session.
    pub fn update_session(&mut self, global: &Global) {
        if let Some(tab) = self.editor.helper_mut() {
            tab.completion = Completion::new(global);
        }
    }
}

impl Lines for Terminal {
    fn next_line(&mut self, prompt: &str) -> anyhow::Result<Line> {
        if self.pasted.is_empty() {
            match self.editor.readline(prompt) {
                Ok(text) => self.pasted.extend(text.split('\n').map(str::to_owned)),
                Err(ReadlineError::Interrupted) => return Ok(Line::Discarded),
                Err(ReadlineError::Eof) => return Ok(Line::End),
                Err(error) => return Err(error.into()),
            }
        }
        self.lines_read += 1;
        Ok(Line::Text(self.pasted.pop_front().unwrap_or_default().into_bytes()))
    }

    fn lines_read(&self) -> usize {
        self.lines_read
    }

    fn remember(&mut self, statement: &[u8]) {
        let statement = String::from_utf8_lossy(statement);
        // The file must not contain the password of a URL.
        if proto::redact::redact(&statement) != statement {
            return;
        }
        // The shell works without a history too.
        let _ = self.editor.add_history_entry(statement.as_ref());
        if let Some(history) = &self.history {
            let _ = self.editor.append_history(history);
        }
    }
}

/// The path of `trilith/history` in the user's state folder. Creates the folder if it does not
/// exist.
fn history_file() -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = set("XDG_STATE_HOME").or_else(|| Some(set("HOME")?.join(".local/state")))?;
    let folder = state.join("trilith");
    std::fs::create_dir_all(&folder).ok()?;
    Some(folder.join("history"))
}

impl Completer for TabCompletion {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _context: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let typed = line.get(..position).unwrap_or_default();
        let (from, found) = self.runtime.block_on(self.completion.complete(typed));
        let pair = |(display, replacement)| Pair { display, replacement };
        Ok((from, found.into_iter().map(pair).collect()))
    }
}

impl Helper for TabCompletion {}
impl Highlighter for TabCompletion {}
impl Validator for TabCompletion {}
impl Hinter for TabCompletion {
    type Hint = String;
}
