//! Runs the product's command-line programs.

use std::process::Output;

use tokio::process::Command;

use crate::programs;

#[derive(Debug)]
pub struct CommandResult {
    /// The command line, for messages.
    pub line: String,
    /// The exit status; `None` if a signal ended the command.
    pub status: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Runs `trilith` against these endpoints.
pub async fn trilith(endpoints: &str, arguments: &[&str]) -> anyhow::Result<CommandResult> {
    run("trilith", arguments, &[("TRILITH_ENDPOINT", endpoints)]).await
}

/// Runs a line of a document in a shell, with `trilith` for these endpoints.
pub async fn shell(endpoints: &str, line: &str) -> anyhow::Result<CommandResult> {
    let folder = programs::find("trilith")?.with_file_name("");
    let mut command = Command::new("bash");
    command.args(["-e", "-o", "pipefail", "-c", line]).env("TRILITH_ENDPOINT", endpoints);
    command.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH")?));
    Ok(CommandResult::from_output(line.to_owned(), &programs::run_to_end(line, &mut command, b"").await?))
}

/// Runs one of the product's programs.
pub async fn run(
    program: &str,
    arguments: &[&str],
    environment: &[(&str, &str)],
) -> anyhow::Result<CommandResult> {
    let line = format!("{program} {}", arguments.join(" "));
    let mut command = Command::new(programs::find(program)?);
    command.args(arguments).envs(environment.iter().copied());
    let output = programs::run_to_end(&line, &mut command, b"").await?;
    Ok(CommandResult::from_output(line, &output))
}

impl CommandResult {
    /// Converts the output of a process to text.
    pub fn from_output(line: String, output: &Output) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            line,
            status: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    /// Standard output, if the command exited with status 0.
    pub fn success(self) -> anyhow::Result<String> {
        self.exited_with(0)?;
        Ok(self.stdout)
    }

    /// Checks that the command exited with this status and did not panic.
    pub fn exited_with(&self, status: i32) -> anyhow::Result<()> {
        let Self { line, stdout: out, stderr: err, .. } = self;
        anyhow::ensure!(
            self.status == Some(status) && !err.contains("panicked"),
            "`{line}` exited with {:?}, not {status}\n{out}\n{err}",
            self.status
        );
        Ok(())
    }

    /// Checks that the command exited with this status and that standard error contains the phrase.
    pub fn failed_with(&self, status: i32, phrase: &str) -> anyhow::Result<()> {
        self.exited_with(status)?;
        anyhow::ensure!(
            self.stderr.contains(phrase),
            "`{}` did not print {phrase:?}:\n{}",
            self.line,
            self.stderr
        );
        Ok(())
    }
}
