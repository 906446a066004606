//! Progress of a long command, shown on standard error.

use std::collections::VecDeque;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use units::{show_bytes, show_duration};

use crate::quantity::show_count;

/// How often the progress line of a terminal is updated.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
/// How often a line is printed without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);
/// The rates are averages over this time.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// When to show progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ShowProgress {
    /// If standard error is a terminal.
    Auto,
    /// Also in a file or pipe, as a line every two seconds.
    Always,
    /// Never.
    Never,
}

/// The work done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct WorkDone {
    /// The number of items. 0: not shown.
    pub items: u64,
    /// The bytes of their keys and values.
    pub bytes: u64,
    /// The completed fraction of the whole, from 0 to 1, if the whole is known.
    pub fraction: Option<f64>,
}

/// A progress display.
#[derive(Debug)]
pub struct Progress {
    style: ProgressStyle,
    last_update: Option<Instant>,
    /// Samples of the last [`RATE_WINDOW`], from which the rates are computed.
    samples: VecDeque<(Instant, WorkDone)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProgressStyle {
    /// One line of a terminal, overwritten each time.
    Terminal,
    Lines,
    Hidden,
}

impl Progress {
    /// Creates a display that has shown nothing yet.
    pub fn new(when: ShowProgress) -> Self {
        let style = match (when, io::stderr().is_terminal()) {
            (ShowProgress::Never, _) | (ShowProgress::Auto, false) => ProgressStyle::Hidden,
            (ShowProgress::Always, false) => ProgressStyle::Lines,
            (ShowProgress::Always | ShowProgress::Auto, true) => ProgressStyle::Terminal,
        };
        Self { style, last_update: None, samples: VecDeque::new() }
    }

    /// Updates the display, if its interval has passed.
    pub fn show(&mut self, now: Instant, done: WorkDone) {
        let every = match self.style {
            ProgressStyle::Terminal => TERMINAL_INTERVAL,
            ProgressStyle::Lines => LINE_INTERVAL,
            ProgressStyle::Hidden => return,
        };
        if self.last_update.is_some_and(|last| now.duration_since(last) < every) {
            return;
        }
        self.last_update = Some(now);
        let text = self.describe(now, done);
        // A closed standard error is not a failure.
        let _ = match self.style {
            ProgressStyle::Terminal => write!(io::stderr(), "\r{text}\x1b[K"),
            _ => writeln!(io::stderr(), "{text}"),
        };
    }

    /// Removes the progress line from the terminal.
    pub fn clear(&mut self) {
        if self.style == ProgressStyle::Terminal && self.last_update.take().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    fn describe(&mut self, now: Instant, done: WorkDone) -> String {
        self.samples.push_back((now, done));
        while self.samples.len() > 2
            && self.samples.get(1).is_some_and(|(when, _)| now.duration_since(*when) >= RATE_WINDOW)
        {
            self.samples.pop_front();
        }
        let has_items = done.items > 0;
        let mut parts = Vec::new();
        if has_items {
            parts.push(format!("{} items", show_count(done.items)));
        }
        parts.push(show_bytes(done.bytes));
        let (since, before) = self.samples.front().copied().unwrap_or((now, done));
        let seconds = now.duration_since(since).as_secs_f64();
        if seconds > 0.0 {
            let items = (done.items - before.items.min(done.items)) as f64 / seconds;
            let bytes = (done.bytes - before.bytes.min(done.bytes)) as f64 / seconds;
            if has_items {
                parts.push(format!("{}/s", show_count(items as u64)));
            }
            parts.push(format!("{}/s", show_bytes(bytes as u64)));
        }
        if let (Some(fraction), Some(fraction_before)) = (done.fraction, before.fraction) {
            parts.push(format!("{:.0} %", 100.0 * fraction));
            let advanced = fraction - fraction_before;
            if advanced > 0.0 && seconds > 0.0 {
                let left = (1.0 - fraction).max(0.0) * seconds / advanced;
                // A stalled transfer would otherwise give an estimate that a `Duration` cannot
                // hold.
                let left = Duration::from_secs(left.min(1e9) as u64);
                parts.push(format!("{} left", show_duration(left)));
            }
        }
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_percentage_and_remaining_time_are_shown() {
        let started = Instant::now();
        let mut progress =
            Progress { style: ProgressStyle::Hidden, last_update: None, samples: VecDeque::new() };
        let done = |items: u64| WorkDone { items, bytes: 100 * items, fraction: Some(items as f64 / 1e6) };
        assert_eq!(progress.describe(started, done(0)), "0 B, 0 %");
        let later = started + Duration::from_secs(2);
        assert_eq!(
            progress.describe(later, done(200_000)),
            "200,000 items, 19 MiB, 100,000/s, 9.5 MiB/s, 20 %, 8s left"
        );
        // The rate has dropped. Samples older than the rate window do not count.
        let slower = started + Duration::from_secs(12);
        assert_eq!(
            progress.describe(slower, done(300_000)),
            "300,000 items, 29 MiB, 10,000/s, 977 KiB/s, 30 %, 1m10s left"
        );
        let unknown = WorkDone { fraction: None, ..done(300_000) };
        assert_eq!(progress.describe(slower, unknown), "300,000 items, 29 MiB, 10,000/s, 977 KiB/s");
        let only_bytes = WorkDone { items: 0, ..done(300_000) };
        assert_eq!(progress.describe(slower, only_bytes), "29 MiB, 977 KiB/s, 30 %, 1m10s left");
    }
}
