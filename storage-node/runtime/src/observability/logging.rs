//! Logging to standard error: readable text on a terminal, JSON for log collectors.

use std::fmt;
use std::io::{self, IsTerminal};

use proto::redact::redact;
use tracing::Subscriber;
use tracing_subscriber::{EnvFilter, reload};

use crate::config::LogFormat;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logging {
    /// The format of a log line.
    pub format: LogFormat,
    /// Levels by module, in the syntax of tracing's `EnvFilter`.
    pub filter: String,
}

/// Why logging could not be started.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter is invalid.
    #[error("log_level: {0}")]
    Filter(#[from] tracing_subscriber::filter::ParseError),
    /// Logging is already set up in this process.
    #[error("logging is already set up: {0}")]
    Started(#[from] tracing::subscriber::SetGlobalDefaultError),
}

/// Changes the log levels at run time.
#[derive(Default)]
pub struct Levels {
    change: Option<Box<dyn Fn(EnvFilter) + Send + Sync>>,
}

impl fmt::Debug for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Levels").finish_non_exhaustive()
    }
}

impl Levels {
    /// Sets the log levels. The filter was validated before.
    pub fn set(&self, filter: &str) {
        if let (Some(change), Ok(filter)) = (&self.change, with_audit(filter)) {
            change(filter);
        }
    }
}

/// Hides the secrets of URLs. Each write is a whole line of the log.
struct RedactingWriter<W>(W);

impl<W: io::Write> io::Write for RedactingWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.write_all(redact(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Sets up logging. Can be called once per process.
pub fn start(logging: &Logging) -> Result<Levels, LoggingError> {
    let terminal = std::io::stderr().is_terminal();
    let (subscriber, levels) = subscriber(logging, terminal, std::io::stderr)?;
    tracing::subscriber::set_global_default(subscriber)?;
    Ok(levels)
}

/// Creates a subscriber that writes to `writer`. Colours are only used on a terminal.
fn subscriber<W: io::Write + 'static>(
    logging: &Logging,
    terminal: bool,
    writer: impl Fn() -> W + Send + Sync + 'static,
) -> Result<(Box<dyn Subscriber + Send + Sync>, Levels), LoggingError> {
    let filter = with_audit(&logging.filter)?;
    let json = match logging.format {
        LogFormat::Json => true,
        LogFormat::Human => false,
        LogFormat::Auto => !terminal,
    };
    let writer = move || RedactingWriter(writer());
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(terminal).with_writer(writer);
    Ok(if json {
        let lines = lines.json().flatten_event(true).with_filter_reloading();
        let levels = levels(lines.reload_handle());
        (Box::new(lines.finish()), levels)
    } else {
        let lines = lines.with_filter_reloading();
        let levels = levels(lines.reload_handle());
        (Box::new(lines.finish()), levels)
    })
}

/// Parses a filter. No filter switches the audit log off.
fn with_audit(filter: &str) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    Ok(EnvFilter::builder().parse(filter)?.add_directive("audit=info".parse()?))
}

fn levels<S: 'static>(handle: reload::Handle<EnvFilter, S>) -> Levels {
    let change = move |filter| {
        // This fails only if the subscriber is gone.
        let _ = handle.reload(filter);
    };
    Levels { change: Some(Box::new(change)) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(format: LogFormat, terminal: bool) -> String {
        let lines = Lines::default();
        let writer = lines.clone();
        let logging = Logging { format, filter: "info".to_owned() };
        let (subscriber, levels) = subscriber(&logging, terminal, move || writer.clone()).unwrap();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(partition = 7, store = "s3://ann:marked@bucket", "visible");
            tracing::debug!("below the level");
            levels.set("warn");
            tracing::info!("below the new level");
        });
        String::from_utf8(lines.0.lock().clone()).unwrap()
    }

    #[test]
    fn the_automatic_format_is_json_except_on_a_terminal() {
        for json in [logged(LogFormat::Auto, false), logged(LogFormat::Json, true)] {
            let line: serde_json::Value = serde_json::from_str(&json).unwrap();
            assert_eq!(line["message"], "visible");
            assert_eq!(line["partition"], 7);
        }
        for plain in [logged(LogFormat::Auto, true), logged(LogFormat::Human, false)] {
            assert!(!plain.starts_with('{') && plain.contains("visible"), "{plain}");
        }
    }

    #[test]
    fn passwords_in_urls_are_not_logged() {
        for format in [LogFormat::Json, LogFormat::Human] {
            assert!(logged(format, false).contains("s3://***@bucket"));
        }
    }

    #[test]
    fn text_in_a_file_has_no_colours() {
        assert!(!logged(LogFormat::Human, false).contains('\u{1b}'));
    }
}
