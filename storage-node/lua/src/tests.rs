//! Runs scripts through EVAL. The expected replies are those of Redis 7.0, except in `sandbox`.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use redis_commands::memory::MemoryStore;
use redis_commands::reply::Version;
use redis_commands::{Environment, Error, Reply, Result};

use crate::Engine;

mod calls;
mod compatibility;
mod deep_sources;
mod sandbox;

struct Server {
    engine: Engine,
    store: MemoryStore,
}

impl Server {
    /// Its clock stands still, so that a busy machine does not abort scripts.
    fn new() -> Self {
        Self::with_clock(|| Duration::ZERO)
    }

    /// Its clock runs this many times as fast as the real one.
    #[expect(clippy::disallowed_methods, reason = "this tests the limit in real time")]
    fn with_speed(factor: u32) -> Self {
        let start = Instant::now();
        Self::with_clock(move || start.elapsed() * factor)
    }

    /// Its clock advances only when it is read, and a script is late at this reading.
    fn with_readings(readings: u32) -> Self {
        let count = AtomicU32::new(0);
        Self::with_clock(move || Duration::from_secs(1) / readings * count.fetch_add(1, Relaxed))
    }

    fn with_clock(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { engine: Engine::new(clock, 1, 32 << 20), store: MemoryStore::default() }
    }

    fn run(&mut self, words: &[&str]) -> Result<Reply> {
        self.run_in(MemoryStore::environment(None), words)
    }

    fn run_in(&mut self, environment: Environment<'_>, words: &[&str]) -> Result<Reply> {
        let words: Vec<Bytes> = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        self.store.run(Environment { scripts: Some(&self.engine), ..environment }, &words)
    }

    fn eval(&mut self, script: &str) -> String {
        text(self.run(&["EVAL", script, "0"]))
    }
}

/// The reply in RESP3, on one line, without the digest in errors. An aborted one begins with `aborted`.
fn text(result: Result<Reply>) -> String {
    let prefix = if matches!(result, Err(Error::Aborted(_))) { "aborted " } else { "" };
    let mut bytes = BytesMut::new();
    result.unwrap_or_else(Error::into_reply).write(Version::Resp3, &mut bytes);
    let line = String::from_utf8_lossy(&bytes).replace("\r\n", " ");
    format!("{prefix}{}", line.split(" script: ").next().unwrap().trim_end())
}
