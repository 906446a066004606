//! The limits of one run of a script.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use mlua::Lua;
use parking_lot::Mutex;
use redis_commands::Error;

/// The memory of an interpreter, together with the reply, command or encoded text that is built outside of it.
pub(crate) const MAX_MEMORY_BYTES: usize = 64 << 20;
/// The depth of nested tables in replies, JSON and `MessagePack`. Each level takes a part of the native stack.
pub(crate) const MAX_DEPTH: usize = 128;
const MAX_TIME: Duration = Duration::from_secs(1);
/// A step is a call, a return, an iteration, an attempt to match a pattern, or a converted value.
const MAX_STEPS: u64 = 20_000_000;
/// The clock is read when the operations since its last reading may have processed this many bytes.
const MAX_UNTIMED_BYTES: usize = 16 << 20;

pub(crate) type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Counts the work of a script. Only one thread uses it at a time.
pub(crate) struct Budget {
    clock: Clock,
    deadline_us: AtomicU64,
    /// 0 after an abort. So each further step fails, and a script cannot continue after it has caught the error.
    steps_left: AtomicU64,
    untimed_bytes: AtomicUsize,
    /// Below [`MAX_MEMORY_BYTES`], a script that needs more is only interrupted.
    memory_bytes: AtomicUsize,
    /// The memory of all caught errors, which is outside of the interpreter. They may be alive or garbage.
    error_bytes: AtomicUsize,
    abort: Mutex<Option<Error>>,
}

impl Budget {
    pub(crate) fn new(clock: Clock) -> Self {
        let deadline_us = u64::MAX.into();
        let steps_left = MAX_STEPS.into();
        Self {
            clock,
            deadline_us,
            steps_left,
            untimed_bytes: 0.into(),
            memory_bytes: MAX_MEMORY_BYTES.into(),
            error_bytes: 0.into(),
            abort: Mutex::default(),
        }
    }

    /// Begins a run.
    pub(crate) fn reset(&self, memory_bytes: usize) {
        self.memory_bytes.store(memory_bytes, Relaxed);
        self.deadline_us.store(((self.clock)() + MAX_TIME).as_micros() as u64, Relaxed);
        self.steps_left.store(MAX_STEPS, Relaxed);
    }

    /// The time since the run began.
    pub(crate) fn elapsed(&self) -> Duration {
        ((self.clock)() + MAX_TIME).saturating_sub(Duration::from_micros(self.deadline_us.load(Relaxed)))
    }

    /// Counts a step. One step on long strings takes as long as a million others, so each reads the clock.
    pub(crate) fn step(&self) -> mlua::Result<()> {
        let steps_left = self.steps_left.load(Relaxed);
        if steps_left == 0 || self.is_late() {
            return Err(self.out_of_time());
        }
        self.steps_left.store(steps_left - 1, Relaxed);
        Ok(())
    }

    /// Whether an instruction or a built-in function may run. Its work is at most proportional to the memory in use,
    /// so a script with little memory rarely reads the clock.
    pub(crate) fn allows_operation(&self, memory_bytes: usize) -> bool {
        let untimed_bytes = self.untimed_bytes.load(Relaxed) + memory_bytes;
        let is_timed = untimed_bytes > MAX_UNTIMED_BYTES;
        self.untimed_bytes.store(if is_timed { 0 } else { untimed_bytes }, Relaxed);
        if self.steps_left.load(Relaxed) == 0 || is_timed && self.is_late() {
            drop(self.out_of_time());
            return false;
        }
        true
    }

    /// Checks that something outside of the interpreter fits beside it.
    pub(crate) fn check_size(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        if lua.used_memory() + bytes > self.available_bytes() { Err(self.out_of_memory()) } else { Ok(()) }
    }

    /// Runs an action during which this much memory is in use outside of the interpreter.
    pub(crate) fn with_reserved<T>(
        &self,
        lua: &Lua,
        bytes: usize,
        action: impl FnOnce() -> mlua::Result<T>,
    ) -> mlua::Result<T> {
        self.check_size(lua, bytes)?;
        let limit = lua.set_memory_limit(self.available_bytes() - bytes)?;
        let result = action();
        lua.set_memory_limit(limit)?;
        result
    }

    /// Counts an error of this size until the interpreter is dropped.
    pub(crate) fn count_error(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        self.error_bytes.fetch_add(bytes, Relaxed);
        self.check_size(lua, 0)?;
        lua.set_memory_limit(self.available_bytes()).map(drop)
    }

    pub(crate) fn error_bytes(&self) -> usize {
        self.error_bytes.load(Relaxed)
    }

    fn available_bytes(&self) -> usize {
        self.memory_bytes.load(Relaxed).saturating_sub(self.error_bytes())
    }

    pub(crate) fn out_of_time(&self) -> mlua::Error {
        self.abort(Error::over_limit("the script takes too long, and has changed nothing: split its work"))
    }

    pub(crate) fn out_of_memory(&self) -> mlua::Error {
        if self.memory_bytes.load(Relaxed) < MAX_MEMORY_BYTES {
            return self.abort(Error::Interrupted);
        }
        let limit = MAX_MEMORY_BYTES >> 20;
        self.abort(Error::over_limit(format!(
            "the script needs more than {limit} MiB of memory, and has changed nothing"
        )))
    }

    /// Ends the run with this result, unless it was aborted before. Returns the error that unwinds the script.
    pub(crate) fn abort(&self, error: Error) -> mlua::Error {
        self.steps_left.store(0, Relaxed);
        self.abort.lock().get_or_insert(error);
        mlua::Error::runtime("the script was aborted")
    }

    /// Ends a run. Returns why it was aborted.
    pub(crate) fn take_abort(&self) -> Option<Error> {
        self.abort.lock().take()
    }

    fn is_late(&self) -> bool {
        (self.clock)().as_micros() as u64 > self.deadline_us.load(Relaxed)
    }
}
