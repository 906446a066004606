//! The commands of the shell: those of the command line, and a few built-in ones.

use std::ffi::OsString;

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;

use crate::arguments::Global;
use crate::commands::Arguments;
use crate::exit::{Exit, UsageError};
use crate::output::Output;

/// The built-in commands with their descriptions.
pub const BUILT_IN: [(&str, &str); 4] = [
    ("use", "Select the table for the next commands: use TABLE"),
    ("help", "List the commands, or explain one: help COMMAND"),
    ("exit", "Leave the shell, like Ctrl-D"),
    ("quit", "Leave the shell, like Ctrl-D"),
];
/// Commands that do not work in the shell.
pub const UNSUPPORTED: [&str; 7] = ["shell", "dev", "completions", "import", "export", "lock", "login"];

/// The grammar of the command line, without the name of the program. The shell has its own `help`.
pub fn command() -> clap::Command {
    Arguments::command().no_binary_name(true).disable_help_subcommand(true)
}

/// Parses a line. Global flags that the line does not set come from the session, and not from
/// environment variables.
pub fn parse(words: Vec<OsString>, session: &Global) -> Result<Arguments, clap::Error> {
    let (mut arguments, matches) = Arguments::read(command(), words).map_err(with_help)?;
    let is_set = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
    let global = &mut arguments.global;
    let session = session.clone();
    if !is_set("endpoint") && !is_set("context") {
        global.endpoint = session.endpoint;
        global.access = session.access;
    }
    if !is_set("table") {
        global.table = session.table;
    }
    if !is_set("output") {
        global.output = session.output;
    }
    if !is_set("timeout") {
        global.timeout = session.timeout;
    }
    global.session = session.session;
    Ok(arguments)
}

/// Adds a tip on how to find a command.
fn with_help(mut error: clap::Error) -> clap::Error {
    if error.kind() == ErrorKind::InvalidSubcommand {
        let mut tips = match error.remove(ContextKind::Suggested) {
            Some(ContextValue::StyledStrs(tips)) => tips,
            _ => Vec::new(),
        };
        tips.push("`help` lists the commands".into());
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

/// Runs `help`, `help COMMAND` or `help COMMAND SUBCOMMAND`.
pub fn help(words: &[OsString]) -> anyhow::Result<Exit> {
    let mut out = Output::new(crate::output::Format::Text);
    let path = words.get(1..).unwrap_or_default();
    let mut command = Arguments::command().disable_help_flag(true).disable_help_subcommand(true);
    command.build();
    if path.is_empty() {
        for (name, about) in list(&command) {
            out.line(format!("{name:<12} {about}"))?;
        }
        out.line("\nAll commands accept flags such as -t TABLE and -o json: see `help put`")?;
    } else {
        let mut selected = &mut command;
        for word in path {
            let name = word.to_string_lossy().into_owned();
            if let Some((_, about)) = BUILT_IN.iter().find(|(own, _)| *own == name && path.len() == 1) {
                out.line(about)?;
                out.flush()?;
                return Ok(Exit::Done);
            }
            selected = selected
                .find_subcommand_mut(&name)
                .ok_or_else(|| UsageError(format!("there is no command {name:?}: `help` lists them")))?;
        }
        out.line(selected.render_help().to_string().trim_end())?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn list(command: &clap::Command) -> impl Iterator<Item = (String, String)> {
    let commands = command.get_subcommands().filter(|command| !UNSUPPORTED.contains(&command.get_name()));
    let commands = commands.map(|command| {
        let about = command.get_about().map_or_default(ToString::to_string);
        let aliases = command.get_visible_aliases().collect::<Vec<_>>().join(", ");
        let about = if aliases.is_empty() { about } else { format!("{about} [aliases: {aliases}]") };
        (command.get_name().to_owned(), about)
    });
    commands.chain(BUILT_IN.map(|(name, about)| (name.to_owned(), about.to_owned())))
}
