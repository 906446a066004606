//! The trace of a run: readable lines, and a checksum that is equal for equal runs.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    now: Cell<Duration>,
    /// Each tick sets this. The thread that waits for the run clears it, and so detects a hang.
    has_advanced: Arc<AtomicBool>,
    lines: RefCell<Vec<String>>,
    /// The checksum of all events. `DefaultHasher::default` uses constant keys.
    checksum: RefCell<DefaultHasher>,
}

impl Trace {
    pub fn new(has_advanced: Arc<AtomicBool>) -> Self {
        Self { has_advanced, ..Self::default() }
    }

    /// Sets the current simulated time.
    pub fn at(&self, now: Duration) {
        self.now.set(now);
        self.has_advanced.store(true, Ordering::Relaxed);
    }

    /// Adds a line.
    pub fn log(&self, what: impl Display) {
        let line = format!("{:7.3} s  {what}", self.now.get().as_secs_f64());
        line.hash(&mut *self.checksum.borrow_mut());
        self.lines.borrow_mut().push(line);
    }

    /// Adds an event only to the checksum.
    pub fn note(&self, what: impl Hash) {
        what.hash(&mut *self.checksum.borrow_mut());
    }

    /// Returns the lines and the checksum.
    pub fn end(&self) -> (Vec<String>, u64) {
        (self.lines.take(), self.checksum.borrow().finish())
    }
}
