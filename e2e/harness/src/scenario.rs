//! A running scenario. A seed makes it repeatable.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

/// A running scenario.
#[derive(Debug)]
pub struct Scenario {
    name: &'static str,
    seed: u64,
    began: Instant,
}

impl Scenario {
    /// Prints the seed. It is random unless `E2E_SEED` is set.
    pub fn start(name: &'static str) -> anyhow::Result<Self> {
        let seed = seed()?;
        let scenario = Self { name, seed, began: Instant::now() };
        scenario.log(format_args!("seed {seed} (repeat with make and SEED={seed})"));
        Ok(scenario)
    }

    /// The seed of all random decisions.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Logs a message with the time since the start.
    pub fn log(&self, message: impl Display) {
        eprintln!("[{} {:6.2} s] {message}", self.name, self.began.elapsed().as_secs_f64());
    }

    /// A random generator derived from the seed. Each `purpose` has its own, so that additional
    /// calls for one do not change the others.
    pub fn random(&self, purpose: u64) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(purpose))
    }
}

/// The seed of all random decisions: `E2E_SEED`, or a random one.
pub fn seed() -> anyhow::Result<u64> {
    match std::env::var("E2E_SEED") {
        Ok(text) => text.parse().with_context(|| format!("E2E_SEED is {text:?}, which is not a number")),
        Err(_) => Ok(rand::random_range(0..1_000_000)),
    }
}

/// The size of a scenario: the number in an environment variable, or the given default.
pub fn size_or(variable: &str, default: u64) -> anyhow::Result<u64> {
    let Ok(text) = std::env::var(variable) else { return Ok(default) };
    text.parse().with_context(|| format!("{variable} is {text:?}, which is not a number"))
}

/// The duration of random faults or of an outage: `E2E_SECONDS`, or the given default.
pub fn duration_or(default: u64) -> Duration {
    let configured = std::env::var("E2E_SECONDS").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(configured.unwrap_or(default))
}
