//! Runs the Lua scripts of Redis clients in Luau: see docs/internals/decisions/0072.
//!
//! ```text
//!   source ─▶ Program ─▶ Cache ─▶ Interpreter of the user ─┬─ sandbox.luau ─▶ redis.call ─▶ commands
//!                                        │                 └─ library: cjson, cmsgpack, struct, bit
//!                                      Budget ◀─ hooks
//! ```
//!
//! Scripts are not trusted. Start reading in `interpreter.rs`, then in `sandbox.luau`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use commands::scripts::{Invocation, Script, ScriptEngine};
use commands::{Error, Reply, Result};
use parking_lot::Mutex;

use crate::cache::Cache;
use crate::interpreter::Interpreter;
pub use crate::program::DIGEST_BYTES;
use crate::program::Program;

mod budget;
mod cache;
mod conversion;
mod hooks;
mod interpreter;
mod library;
mod number;
mod program;
#[cfg(test)]
mod tests;

/// The number of idle interpreters of all users. At the limit, the least recently used one is dropped.
const MAX_IDLE_INTERPRETERS: usize = 8;

/// Caches and runs scripts.
pub struct Engine {
    clock: budget::Clock,
    /// The seed of `math.random` in the next run.
    seed: AtomicU32,
    cache: Mutex<Cache>,
    /// With their users, the most recently used one last.
    idle: Mutex<Vec<(String, Interpreter)>>,
}

impl Engine {
    /// `clock` returns the time since any fixed instant, and is called for each step of a script. If it stands
    /// still, only the number of steps limits a script.
    pub fn new(clock: impl Fn() -> Duration + Send + Sync + 'static, seed: u32) -> Self {
        Self { clock: Arc::new(clock), seed: seed.into(), cache: Mutex::default(), idle: Mutex::default() }
    }

    /// Compiles and caches a script. Returns its digest.
    pub fn load(&self, source: &[u8]) -> Result<Bytes> {
        Ok(self.compile(source)?.digest.clone())
    }

    /// Whether a script is cached.
    pub fn has_source(&self, source: &[u8]) -> bool {
        self.source(program::digest(source).as_bytes()).is_some()
    }

    /// The source of a cached script.
    pub fn source(&self, digest: &[u8]) -> Option<Bytes> {
        self.cache.lock().get(digest).map(|program| program.source.clone())
    }

    /// Forgets all scripts.
    pub fn flush(&self) {
        *self.cache.lock() = Cache::default();
    }

    fn compile(&self, source: &[u8]) -> Result<Arc<Program>> {
        let digest = program::digest(source);
        if let Some(program) = self.cache.lock().get(digest.as_bytes()) {
            return Ok(program);
        }
        let program = Arc::new(Program::compile(digest.into(), source)?);
        self.cache.lock().insert(Arc::clone(&program));
        Ok(program)
    }

    fn take_idle(&self, user: &str) -> Option<(String, Interpreter)> {
        let mut idle = self.idle.lock();
        let position = idle.iter().rposition(|(owner, _)| owner == user)?;
        Some(idle.remove(position))
    }

    /// Returns the interpreter that it replaces, so that it is not dropped under the lock.
    fn keep_idle(&self, user: String, interpreter: Interpreter) -> Option<Interpreter> {
        let mut idle = self.idle.lock();
        idle.push((user, interpreter));
        (idle.len() > MAX_IDLE_INTERPRETERS).then(|| idle.remove(0).1)
    }
}

impl ScriptEngine for Engine {
    fn run(
        &self,
        invocation: Invocation<'_>,
        call: &mut dyn FnMut(&[Bytes]) -> Result<Reply>,
    ) -> Result<Reply> {
        let program = match invocation.script {
            Script::Source(source) => self.compile(source)?,
            Script::Digest(digest) => (self.cache.lock().get(digest))
                .ok_or_else(|| Error::with_code("NOSCRIPT No matching script. Please use EVAL."))?,
        };
        let (user, mut interpreter) = match self.take_idle(invocation.user) {
            Some(idle) => idle,
            None => (invocation.user.to_owned(), Interpreter::new(Arc::clone(&self.clock))?),
        };
        let result = interpreter.run(&program, invocation, self.seed.fetch_add(1, Ordering::Relaxed), call);
        if interpreter.shrink() {
            self.keep_idle(user, interpreter);
        }
        result
    }
}
