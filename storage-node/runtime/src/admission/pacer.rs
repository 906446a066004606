//! Paces the long work that clients cause on the threads of the runtime: glob patterns, and reports such as the
//! metrics. Heartbeats and probes would otherwise wait for it once for each connection.
//!
//! The steps of a match count towards the budget that tokio gives a task. So a task yields after a time slice,
//! however its work is divided into keys, patterns and commands.

use std::convert::Infallible;

use redis_commands::glob::Pattern;
use tokio::sync::Mutex;
use tokio::task::coop::consume_budget;

/// The steps between two yields. They take about 0.1 ms.
pub const TIME_SLICE_STEPS: usize = 32 << 10;
/// The budget of a task has 128 units.
const STEPS_PER_BUDGET_UNIT: usize = TIME_SLICE_STEPS / 128;

/// Paces the long work of a node.
#[derive(Debug, Default)]
pub struct Pacer {
    /// Work that exceeds a time slice waits here, and not in the queues of the runtime.
    turn: Mutex<()>,
}

/// Counts the steps of code that cannot wait, such as code under a lock. Its patterns must have a common limit.
#[derive(Debug, Default)]
#[must_use = "the steps must be charged"]
pub struct StepCount(pub usize);

impl Pacer {
    /// Whether a text matches.
    pub async fn matches(&self, pattern: &Pattern, text: &[u8]) -> bool {
        self.admit(pattern.steps(text.len())).await;
        let mut steps = StepCount::default();
        let is_match = steps.matches(pattern, text);
        steps.charge().await;
        is_match
    }

    /// Waits until this many steps may run without a pause. Cancel safe.
    pub async fn admit(&self, steps: usize) {
        if steps > TIME_SLICE_STEPS {
            self.wait_for_turn().await;
        }
    }

    /// Call this before work that may exceed a time slice. Cancel safe.
    pub async fn wait_for_turn(&self) {
        let _turn = self.turn.lock().await;
        tokio::task::yield_now().await;
    }
}

impl StepCount {
    /// Whether a text matches.
    pub fn matches(&mut self, pattern: &Pattern, text: &[u8]) -> bool {
        let Ok(is_match) = pattern.matches(text, |steps| {
            self.0 += steps;
            Ok::<(), Infallible>(())
        });
        is_match
    }

    /// Yields if these steps end the time slice of the task.
    pub async fn charge(self) {
        for _ in 0..self.0.min(TIME_SLICE_STEPS).div_ceil(STEPS_PER_BUDGET_UNIT) {
            consume_budget().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn many_short_matches_yield() {
        let pacer = Pacer::default();
        let pattern = Pattern::parse("*a*".into()).unwrap();
        let ready = (0..1000).map_while(|_| pacer.matches(&pattern, &[0; 1000]).now_or_never()).count();
        assert!((1..=TIME_SLICE_STEPS / 1000).contains(&ready), "{ready}");
    }

    #[tokio::test]
    async fn another_task_runs_between_the_turns_of_many_connections() {
        let pacer = Arc::new(Pacer::default());
        let turns = Arc::new(AtomicUsize::new(0));
        for _ in 0..400 {
            let pacer = Arc::clone(&pacer);
            let turns = Arc::clone(&turns);
            tokio::spawn(async move {
                pacer.wait_for_turn().await;
                turns.fetch_add(1, Ordering::Relaxed);
            });
        }
        let mut before = 0;
        while before < 400 {
            tokio::task::yield_now().await;
            let now = turns.load(Ordering::Relaxed);
            assert!(now <= before + 2, "{before}, then {now}");
            before = now;
        }
    }

    #[tokio::test]
    async fn only_long_matches_wait_for_their_turn() {
        let pacer = Pacer::default();
        let pattern = Pattern::parse("*[0123456789]*".into()).unwrap();
        let _turn = pacer.turn.lock().await;
        assert_eq!(pacer.matches(&pattern, &[b'1'; 4000]).now_or_never(), None);
        assert_eq!(pacer.matches(&pattern, b"1").now_or_never(), Some(true));
    }
}
