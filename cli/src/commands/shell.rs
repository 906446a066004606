//! `trilith shell`: runs commands of the command line one after the other.
//!
//! ```text
//!   lines (terminal or script) ─▶ statement ─▶ words ─▶ the same arguments ─▶ the same commands
//! ```
//!
//! All commands of a session share one connection.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use futures::FutureExt as _;
use proto::v1::ListTablesRequest;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use self::lines::{Lines, Script};
use self::statement::{ReadOutcome, Statement, next_statement};
use self::terminal::Terminal;
use crate::arguments::{Global, Session};
use crate::commands::Command;
use crate::exit::{Exit, UsageError, report};
use crate::interrupt::take_received;
use crate::output::note;

mod completion;
mod grammar;
mod lines;
mod statement;
mod terminal;

const EXAMPLES: &str = "\
Examples:
  trilith shell
  trilith shell < script                   # stops at the first command that fails
  trilith shell --keep-going < script      # continues, and exits with the most severe status

In the shell:
  put greeting 'hello world'               # quoting works as in other shells
  use orders                               # selects the table for the next commands
  help put                                 # explains a command
  exit                                     # or Ctrl-D

After a line that ends with <<END, the lines up to END are the last argument.
TAB completes commands, tables and keys. Ctrl-C discards the line or interrupts the running
command. The history is in $XDG_STATE_HOME/trilith/history (default: ~/.local/state).";

/// Run commands from a prompt or a script.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Shell {
    /// Continue a script after a command that failed.
    #[arg(long)]
    keep_going: bool,
}

enum LineResult {
    /// The command ended with this status.
    Exited(Exit),
    /// The user leaves the shell.
    Quit,
}

impl Shell {
    /// Runs the shell until the end of its input.
    pub async fn run(self, global: &Global) -> anyhow::Result<Exit> {
        let session = Session::new(global);
        let global = Global { session: Some(Arc::clone(&session)), ..global.clone() };
        if io::stdin().is_terminal() {
            let mut terminal = Terminal::new(&global)?;
            run_interactive(&mut terminal, global).await
        } else {
            self.run_script(&mut Script::new(io::stdin().lock()), global).await
        }
    }

    /// Runs a script, without prompts.
    async fn run_script(&self, lines: &mut impl Lines, mut global: Global) -> anyhow::Result<Exit> {
        let mut worst = Exit::Done;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let reading = exit_on_interrupt_while_reading()?;
        loop {
            reading.send_replace(Some(worst));
            let interrupted = interrupt.recv().now_or_never().is_some();
            let next = if interrupted { ReadOutcome::End } else { next_statement(lines, &global.table)? };
            reading.send_replace(None);
            let (line, exit) = match next {
                // Ctrl-C may also have interrupted the program that writes the script.
                ReadOutcome::End if interrupted || interrupt.recv().now_or_never().is_some() => {
                    return Ok(worst.more_severe(Exit::Failed));
                }
                ReadOutcome::End => return Ok(worst),
                ReadOutcome::Discarded => continue,
                ReadOutcome::Unfinished { line, why } => {
                    (line, report(&Err(UsageError(why.to_owned()).into()), global.output))
                }
                ReadOutcome::Statement(statement) => {
                    let line = statement.line;
                    match run_until_interrupted(statement, &mut global, &mut interrupt).await {
                        (LineResult::Quit, _) => return Ok(worst),
                        (LineResult::Exited(exit), false) => (line, exit),
                        (LineResult::Exited(exit), true) => {
                            note(format_args!("stopped at line {line}"));
                            return Ok(worst.more_severe(exit).more_severe(Exit::Failed));
                        }
                    }
                }
            };
            worst = worst.more_severe(exit);
            if exit != Exit::Done {
                let status = exit.status();
                if !self.keep_going {
                    note(format_args!("stopped at line {line}: exit status {status}"));
                    return Ok(exit);
                }
                note(format_args!("line {line}: exit status {status}"));
            }
        }
    }
}

/// Exits on Ctrl-C while the next line of a script is being read. That read blocks, and Ctrl-C no
/// longer ends the process by itself, because the shell listens for it. The channel holds the exit
/// status of the lines so far, or `None` while no line is being read.
fn exit_on_interrupt_while_reading() -> io::Result<watch::Sender<Option<Exit>>> {
    let (reading, status) = watch::channel(None);
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        while interrupt.recv().await.is_some() {
            let worst: Option<Exit> = *status.borrow();
            if let Some(worst) = worst {
                note("interrupted");
                std::process::exit(worst.more_severe(Exit::Failed).status().into());
            }
        }
    });
    Ok(reading)
}

/// Runs commands from a terminal until the user leaves.
async fn run_interactive(terminal: &mut Terminal, mut global: Global) -> anyhow::Result<Exit> {
    note(format_args!("trilith {}: `help` lists the commands, Ctrl-D exits", env!("CARGO_PKG_VERSION")));
    loop {
        // Reading blocks this thread, while TAB completion needs the runtime to call the cluster.
        let next = tokio::task::block_in_place(|| next_statement(terminal, &global.table))?;
        let statement = match next {
            ReadOutcome::End => return Ok(Exit::Done),
            ReadOutcome::Discarded => continue,
            ReadOutcome::Unfinished { why, .. } => {
                note(format_args!("error: {why}"));
                continue;
            }
            ReadOutcome::Statement(statement) => statement,
        };
        let started = Instant::now();
        let mut interrupt = signal(SignalKind::interrupt())?;
        let (after, interrupted) = run_until_interrupted(statement, &mut global, &mut interrupt).await;
        if interrupted {
            terminal.discard_pasted();
        }
        match after {
            LineResult::Quit => return Ok(Exit::Done),
            LineResult::Exited(exit) => terminal.print_duration(started.elapsed(), exit),
        }
        terminal.update_session(&global);
    }
}

/// Runs one command until it ends or is interrupted. Returns true if it was interrupted. The caller
/// must then discard the commands that follow.
async fn run_until_interrupted(
    statement: Statement,
    global: &mut Global,
    interrupt: &mut Signal,
) -> (LineResult, bool) {
    tokio::select! {
        // A watch handles Ctrl-C itself, and ends.
        biased;
        after = run_statement(statement, global) => {
            (after, take_received() || interrupt.recv().now_or_never().is_some())
        }
        _ = interrupt.recv() => {
            note("\ninterrupted: a write in progress may or may not have been applied");
            (LineResult::Exited(Exit::Unknown), true)
        }
    }
}

/// Runs one command and prints its error.
async fn run_statement(mut statement: Statement, global: &mut Global) -> LineResult {
    // Allow pasted command lines, which begin with the name of the program.
    if statement.words.len() > 1 && statement.words.first().is_some_and(|word| word == "trilith") {
        statement.words.remove(0);
    }
    let mut words = statement.words.iter().map(|word| word.to_str());
    match (words.next().flatten(), words.next().flatten(), words.next()) {
        (Some("exit" | "quit"), None, None) => LineResult::Quit,
        (Some("help"), ..) => LineResult::Exited(report(&grammar::help(&statement.words), global.output)),
        (Some("use"), Some(table), None) => {
            let result = use_table(table, global).await;
            LineResult::Exited(report(&result, global.output))
        }
        (Some("use"), ..) => {
            let usage = UsageError("`use` needs one argument: use TABLE".to_owned());
            LineResult::Exited(report(&Err(usage.into()), global.output))
        }
        _ => LineResult::Exited(run_command(statement.words, global).await),
    }
}

async fn run_command(words: Vec<OsString>, global: &Global) -> Exit {
    let arguments = match grammar::parse(words, global) {
        Ok(arguments) => arguments,
        // clap returns the text of --help as an error too.
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage } else { Exit::Done };
        }
    };
    let reads_input = match &arguments.command {
        Command::Put(put) => put.reads_standard_input(),
        Command::Patch(patch) => patch.reads_standard_input(),
        Command::Batch(batch) => batch.reads_standard_input(),
        Command::User(user) => user.reads_standard_input(),
        Command::Login(_) => true,
        _ => false,
    };
    let unsupported = match &arguments.command {
        _ if reads_input => Some(
            "the shell reads its commands from standard input: use a value or a file, or run this outside",
        ),
        Command::Shell(_) => Some("the shell is already running"),
        Command::Dev(_) => Some("`trilith dev` does not work in the shell: run it in another terminal"),
        Command::Lock(_) => Some("`trilith lock` does not work in the shell: run it as a command of its own"),
        Command::Import(_) | Command::Export(_) => {
            Some("import and export do not work in the shell: run them as commands of their own")
        }
        _ => None,
    };
    if let Some(why) = unsupported {
        return report(&Err(UsageError(why.to_owned()).into()), global.output);
    }
    let format = arguments.global.output;
    // The future is boxed because a command that runs commands is recursive.
    report(&Box::pin(super::run(arguments)).await, format)
}

/// Selects the table for the next commands, if it exists.
async fn use_table(table: &str, global: &mut Global) -> anyhow::Result<Exit> {
    let tables = global.connect().await?.admin().list_tables(ListTablesRequest {}).await?.tables;
    if !tables.iter().any(|entry| entry.name == table) {
        return Err(trilith_client::Error::UnknownTable(table.to_owned()).into());
    }
    table.clone_into(&mut global.table);
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests;
