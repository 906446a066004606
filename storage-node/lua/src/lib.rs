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
use parking_lot::Mutex;
use redis_commands::scripts::{CommandRunner, Invocation, Script, ScriptEngine};
use redis_commands::{Error, Reply, Result};

use crate::cache::Cache;
use crate::interpreter::Interpreter;
use crate::program::Program;
pub use crate::program::{DIGEST_BYTES, compilation_bytes, digest};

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
    /// The most recently used one is last.
    idle: Mutex<Vec<IdleInterpreter>>,
    max_idle_bytes: usize,
}

struct IdleInterpreter {
    user: String,
    interpreter: Interpreter,
    bytes: usize,
}

impl Engine {
    /// `clock` returns the time since any fixed instant, and is called for each step of a script. If it stands
    /// still, only the number of steps limits a script.
    ///
    /// The cache and the idle interpreters each get half of `max_bytes`.
    pub fn new(clock: impl Fn() -> Duration + Send + Sync + 'static, seed: u32, max_bytes: usize) -> Self {
        Self {
            clock: Arc::new(clock),
            seed: seed.into(),
            cache: Mutex::new(Cache::new(max_bytes / 2)),
            idle: Mutex::default(),
            max_idle_bytes: max_bytes / 2,
        }
    }

    /// The memory of the cache and the idle interpreters.
    pub fn used_bytes(&self) -> usize {
        let cached_bytes = self.cache.lock().used_bytes();
        cached_bytes + idle_bytes(&self.idle.lock())
    }

    /// Compiles a script and caches it for a user. Returns its digest.
    pub fn load(&self, user: &str, source: &[u8]) -> Result<Bytes> {
        Ok(self.compile(user, source, None)?.digest.clone())
    }

    /// The source of a cached script.
    pub fn source(&self, user: &str, digest: &[u8]) -> Option<Bytes> {
        self.cache.lock().get(user, digest).map(|program| program.source.clone())
    }

    /// Forgets the scripts of a user.
    pub fn flush(&self, user: &str) {
        self.cache.lock().flush(user);
    }

    fn compile(&self, user: &str, source: &[u8], memory_bytes: Option<usize>) -> Result<Arc<Program>> {
        let digest = program::digest(source);
        if let Some(program) = self.cache.lock().get(user, digest.as_bytes()) {
            return Ok(program);
        }
        if memory_bytes.is_some_and(|limit| compilation_bytes(source) > limit) {
            return Err(Error::Interrupted);
        }
        let program = Arc::new(Program::compile(digest.into(), source)?);
        self.cache.lock().insert(user, Arc::clone(&program));
        Ok(program)
    }

    fn take_idle(&self, user: &str) -> Option<IdleInterpreter> {
        let mut idle = self.idle.lock();
        let position = idle.iter().rposition(|idle| idle.user == user)?;
        Some(idle.remove(position))
    }

    /// Returns the interpreters that it replaces, so that they are not dropped under the lock.
    fn keep_idle(&self, user: String, interpreter: Interpreter) -> Vec<IdleInterpreter> {
        let mut idle = self.idle.lock();
        idle.push(IdleInterpreter { user, bytes: interpreter.used_bytes(), interpreter });
        let mut evicted = Vec::new();
        while idle.len() > MAX_IDLE_INTERPRETERS || idle_bytes(&idle) > self.max_idle_bytes {
            evicted.push(idle.remove(0));
        }
        evicted
    }
}

impl ScriptEngine for Engine {
    fn run(&self, invocation: Invocation<'_>, call: CommandRunner<'_>) -> Result<Reply> {
        let program = match invocation.script {
            Script::Source(source) => self.compile(invocation.user, source, invocation.memory_bytes)?,
            Script::Digest(digest) => (self.cache.lock().get(invocation.user, digest))
                .ok_or_else(|| Error::with_code("NOSCRIPT No matching script. Please use EVAL."))?,
        };
        let (user, mut interpreter) = match self.take_idle(invocation.user) {
            Some(idle) => (idle.user, idle.interpreter),
            None => (invocation.user.to_owned(), Interpreter::new(Arc::clone(&self.clock))?),
        };
        let result = interpreter.run(&program, invocation, self.seed.fetch_add(1, Ordering::Relaxed), call);
        if interpreter.shrink(self.max_idle_bytes) {
            self.keep_idle(user, interpreter);
        }
        result
    }
}

fn idle_bytes(interpreters: &[IdleInterpreter]) -> usize {
    interpreters.iter().map(|idle| idle.bytes).sum()
}
