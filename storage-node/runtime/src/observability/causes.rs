//! Formats errors with their causes. The message of many errors alone is of little use, such as
//! "transport error".

use std::error::Error;

/// The message of an error, followed by those of its causes.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Some errors repeat the message of their cause.
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot use the log file some/file")]
    struct LogError(#[source] io::Error);

    #[test]
    fn each_cause_appears_once() {
        let error = LogError(io::Error::other("no space left"));
        assert_eq!(with_causes(&error), "cannot use the log file some/file: no space left");
        assert_eq!(with_causes(&io::Error::other(error)), "cannot use the log file some/file: no space left");
    }
}
