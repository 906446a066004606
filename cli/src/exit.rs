//! Exit statuses, and how errors and their hints are printed.

use std::io;
use std::process::ExitCode;

use serde_json::json;
use trilith_client::{ConnectErrorKind, Error};

use crate::output::{Format, note};

/// The exit status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Done,
    /// Failure.
    Failed,
    /// Wrong usage.
    Usage,
    /// Not found, or a condition was not met.
    NotMet,
    /// Outcome unknown: the write may or may not have been applied.
    Unknown,
    /// A status of `trilith lock`, which passes on that of another program.
    Other(u8),
}

/// Wrong usage that the command detects itself, after clap has accepted the arguments.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// The context of an error of a command that shows the cluster's status. Its hint must name another
/// command.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the cluster's status")]
pub struct StatusFailed;

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.status())
    }
}

impl Exit {
    /// The number that the process exits with.
    pub fn status(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotMet => 3,
            Self::Unknown => 4,
            Self::Other(status) => status,
        }
    }

    /// The more severe of two. From most to least severe: outcome unknown, failure, wrong usage,
    /// not found.
    #[must_use]
    pub fn more_severe(self, other: Self) -> Self {
        let severity = |exit: Self| match exit {
            Self::Done => 0,
            Self::NotMet => 1,
            Self::Usage => 2,
            Self::Failed | Self::Other(_) => 3,
            Self::Unknown => 4,
        };
        if severity(other) > severity(self) { other } else { self }
    }
}

/// Prints the error of a command, if there is one, and returns the exit status.
pub fn report(result: &anyhow::Result<Exit>, format: Format) -> Exit {
    match result {
        Ok(exit) => *exit,
        // The reader of the pipe closed it, as `head` does. That is not a failure.
        Err(error) if is_broken_pipe(error) => Exit::Done,
        Err(error) => {
            let exit = exit_of(error);
            let hint = hint_for(error);
            match format {
                Format::Text => {
                    note(format_args!("error: {error:#}"));
                    if let Some(hint) = hint {
                        note(format_args!("hint: {hint}"));
                    }
                }
                Format::Json => {
                    let object = json!({
                        "error": {"message": format!("{error:#}"), "hint": hint, "exitStatus": exit.status()}
                    });
                    note(object);
                }
            }
            exit
        }
    }
}

/// The exit status for an error.
pub fn exit_of(error: &anyhow::Error) -> Exit {
    if error.downcast_ref::<UsageError>().is_some() {
        return Exit::Usage;
    }
    match error.downcast_ref::<Error>() {
        Some(Error::OutcomeUnknown(_)) => Exit::Unknown,
        Some(
            Error::BadEndpoint { .. } | Error::NotGrpc { .. } | Error::BadCursor(_) | Error::BadToken(_),
        ) => Exit::Usage,
        Some(Error::NotFound(_)) => Exit::NotMet,
        _ => Exit::Failed,
    }
}

fn hint_for(error: &anyhow::Error) -> Option<&'static str> {
    match error.downcast_ref::<Error>()? {
        Error::Unreachable { endpoints, kind, .. } => Some(connection_hint(endpoints, *kind)),
        Error::UnknownTable(_) => {
            Some("`trilith table list` lists the tables; `trilith table create NAME` creates one")
        }
        Error::OutcomeUnknown(_) => {
            Some("the write may or may not have been applied: read the key, or retry if that is safe")
        }
        Error::Unavailable(_) | Error::DeadlineExceeded(_) if error.is::<StatusFailed>() => {
            Some("`trilith ping` shows which nodes respond; --timeout allows more time")
        }
        Error::Unavailable(_) | Error::DeadlineExceeded(_) => {
            Some("`trilith cluster status` shows the state of the cluster; --timeout allows more time")
        }
        Error::WrongType(_) => {
            Some("`trilith command TYPE KEY` shows its type; `trilith command --help` has examples")
        }
        Error::BadCursor(_) => Some("restart without --cursor, or use the same bounds as before"),
        Error::SnapshotExpired(_) => Some("restart without --cursor, or with a longer --snapshot"),
        Error::BadToken(_) => Some("restart the watch without --from"),
        Error::Compacted { .. } => {
            Some("restart the watch with --items instead of --from: it prints all items, then changes")
        }
        _ => None,
    }
}

fn connection_hint(endpoints: &str, kind: ConnectErrorKind) -> &'static str {
    let is_local = ["127.", "localhost:", "[::1]", "unix:"].iter().any(|start| endpoints.starts_with(start));
    match kind {
        ConnectErrorKind::WrongName => {
            "connect to a name in the node's certificate, or add this one: in spec.listeners.alternativeNames of \
             a KVCluster, or with `trilith cert node`"
        }
        ConnectErrorKind::OutsideValidity => {
            "check the clock of this machine, or renew the node's certificate"
        }
        ConnectErrorKind::Untrusted => {
            "use the current ca.crt of this cluster: in TRILITH_USER_FOLDER, or with `trilith login --ca`"
        }
        ConnectErrorKind::UnusableFile => "correct the file, or select another one with `trilith login`",
        ConnectErrorKind::Other if is_local => {
            "is a cluster running? `trilith dev` starts one; or give --endpoint HOST:PORT"
        }
        ConnectErrorKind::Other => {
            "check the address and the port, and that a node runs there and this machine may connect to it"
        }
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |cause: &(dyn std::error::Error + 'static)| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    error.chain().any(broken)
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn errors_map_to_the_documented_exit_status() {
        let status = |error: Error| exit_of(&anyhow::Error::from(error)).status();
        assert_eq!(status(Error::Unavailable("x".into())), 1);
        assert_eq!(status(Error::BadEndpoint { endpoint: "x".into(), why: "y".into() }), 2);
        assert_eq!(status(Error::NotFound("x".into())), 3);
        assert_eq!(status(Error::OutcomeUnknown("x".into())), 4);
        let usage = anyhow::Error::from(UsageError("x".into()));
        assert_eq!(exit_of(&usage), Exit::Usage);
        let wrapped = Err::<(), _>(Error::OutcomeUnknown("x".into())).context("put k").unwrap_err();
        assert_eq!(exit_of(&wrapped), Exit::Unknown);
    }

    #[test]
    fn a_hint_does_not_name_the_command_that_failed() {
        let failed = || anyhow::Error::from(Error::Unavailable("x".into()));
        assert!(hint_for(&failed()).unwrap().contains("trilith cluster status"));
        let status = Err::<(), _>(failed()).context(StatusFailed).unwrap_err();
        assert!(hint_for(&status).unwrap().contains("trilith ping"));
    }

    #[test]
    fn the_hint_for_a_failed_connection_fits_its_cause() {
        let hint = |endpoints: &str, kind| {
            hint_for(&Error::Unreachable { endpoints: endpoints.to_owned(), kind, why: String::new() }.into())
                .unwrap()
        };
        for (kind, advice) in [
            (ConnectErrorKind::WrongName, "alternativeNames"),
            (ConnectErrorKind::OutsideValidity, "renew"),
            (ConnectErrorKind::Untrusted, "ca.crt"),
        ] {
            let hint = hint("localhost:7400", kind);
            assert!(hint.contains(advice), "{hint}");
        }
        assert!(hint("127.0.0.1:7400", ConnectErrorKind::Other).contains("trilith dev"));
        assert!(!hint("kv.example.com:7400", ConnectErrorKind::Other).contains("trilith dev"));
    }

    #[test]
    fn a_broken_pipe_is_not_a_failure() {
        let error = anyhow::Error::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(is_broken_pipe(&error));
        assert!(!is_broken_pipe(&anyhow::anyhow!("x")));
    }
}
