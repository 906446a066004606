//! Shared read barriers. One leadership check serves all reads that were waiting when it started,
//! and none that arrived later.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Runs one check at a time and shares its result among all waiting reads.
pub(crate) struct SharedBarrier<E> {
    state: Arc<Mutex<State<E>>>,
}

struct State<E> {
    waiting: Vec<oneshot::Sender<Result<(), E>>>,
    running: bool,
}

impl<E> Default for SharedBarrier<E> {
    fn default() -> Self {
        Self { state: Arc::new(Mutex::new(State { waiting: Vec::new(), running: false })) }
    }
}

impl<E: Clone + Send + 'static> SharedBarrier<E> {
    /// Waits for a check that starts after this call. None: the check did not finish.
    pub(crate) async fn pass<F>(&self, check: impl Fn() -> F + Send + 'static) -> Option<Result<(), E>>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let start = {
            let mut state = self.state.lock();
            state.waiting.push(sender);
            !std::mem::replace(&mut state.running, true)
        };
        if start {
            // A separate task: the read that starts the check may be cancelled while others wait.
            tokio::spawn(run(Arc::clone(&self.state), check));
        }
        result.await.ok()
    }
}

async fn run<E: Clone, F: Future<Output = Result<(), E>>>(
    state: Arc<Mutex<State<E>>>,
    check: impl Fn() -> F,
) {
    loop {
        let waiting = {
            let mut state = state.lock();
            if state.waiting.is_empty() {
                state.running = false;
                return;
            }
            std::mem::take(&mut state.waiting)
        };
        let outcome = check().await;
        for sender in waiting {
            let _ = sender.send(outcome.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn waiting_reads_share_a_check_that_starts_after_them() {
        let barrier = Arc::new(SharedBarrier::<()>::default());
        let checks = Arc::new(AtomicUsize::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let pass = || {
            let barrier = Arc::clone(&barrier);
            let checks = Arc::clone(&checks);
            let gate = Arc::clone(&gate);
            tokio::spawn(async move {
                let check = move || {
                    let checks = Arc::clone(&checks);
                    let gate = Arc::clone(&gate);
                    async move {
                        checks.fetch_add(1, Ordering::SeqCst);
                        gate.acquire().await.unwrap().forget();
                        Ok(())
                    }
                };
                barrier.pass(check).await
            })
        };
        let first = pass();
        while checks.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let later: Vec<_> = (0..10).map(|_| pass()).collect();
        while barrier.state.lock().waiting.len() < 10 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(1);
        assert_eq!(first.await.unwrap(), Some(Ok(())));
        assert!(later.iter().all(|waiting| !waiting.is_finished()));
        gate.add_permits(1);
        for waiting in later {
            assert_eq!(waiting.await.unwrap(), Some(Ok(())));
        }
        assert_eq!(checks.load(Ordering::SeqCst), 2);
    }
}
