//! Background tasks. Each has a name, and the node stops if one of them panics or ends too early.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::{fatal, simulation};

/// Tasks that are stopped together.
#[derive(Default)]
pub struct Tasks(Mutex<Vec<JoinHandle<()>>>);

impl Tasks {
    /// Spawns a task that runs until the shutdown. A node without it would only seem healthy.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_finite(name, task.map(move |()| fatal::stop("a background task has ended", &name)));
    }

    /// Spawns a task that ends when its work is done.
    pub fn spawn_finite(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.0.lock().push(tokio::spawn(run(name, Box::pin(task))));
    }

    /// Aborts all tasks, and waits until they have ended.
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *self.0.lock());
        tasks.iter().for_each(JoinHandle::abort);
        futures::future::join_all(tasks).await;
    }
}

/// With one type for all tasks, the code of tokio that runs them is compiled once.
async fn run(name: &'static str, task: BoxFuture<'static, ()>) {
    // A simulation has recorded the reason already, and another panic would end it.
    if AssertUnwindSafe(task).catch_unwind().await.is_err() && !simulation::is_active() {
        fatal::stop("a background task has panicked", &name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_early_end_of_a_task_stops_the_node() {
        simulation::begin(1, simulation::Network { open: |_| unreachable!() });
        let tasks = Tasks::default();
        tasks.spawn("scheduler", std::future::pending());
        tasks.spawn_finite("catch-up", async {});
        tasks.spawn("reporter", async {});
        while tasks.0.lock().iter().filter(|task| task.is_finished()).count() < 2 {
            tokio::task::yield_now().await;
        }
        tasks.stop().await;
        assert_eq!(simulation::take_stops(), ["a background task has ended: reporter"]);
    }
}
