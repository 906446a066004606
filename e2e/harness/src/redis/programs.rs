//! Runs third-party clients.

use std::ffi::OsStr;

use tokio::process::Command;

use crate::commands::CommandResult;
use crate::programs::run_to_end;

/// Runs a program from the PATH with this standard input.
pub async fn run<Word: AsRef<OsStr>>(
    program: impl AsRef<OsStr>,
    arguments: &[Word],
    input: &[u8],
) -> anyhow::Result<CommandResult> {
    let program = program.as_ref();
    let words = std::iter::once(program).chain(arguments.iter().map(AsRef::as_ref));
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output = run_to_end(&line, Command::new(program).args(arguments), input).await?;
    Ok(CommandResult::from_output(line, &output))
}
