//! Threads outside of tokio's thread pool.

use std::cell::Cell;
use std::io;
use std::sync::LazyLock;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::JoinError;

use super::simulation;

/// Such a thread gets a tenth of the processor time of a busy normal one, so it never starves.
const BACKGROUND_NICENESS: i32 = 10;

/// Idle threads for blocking work take turns, and each keeps about 1 MiB. With tokio's default of ten
/// seconds, a few operations a second keep all threads of the largest burst alive.
pub const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(200);
/// A limit on the reads in flight does not limit their threads. tokio starts another one while those that it has
/// woken wait for the processor, and a steady load keeps them all alive. Further reads wait in order.
const MAX_DISK_READ_THREADS: usize = 72;

thread_local! {
    /// Whether the thread runs an operation that may block.
    static IS_BLOCKING: Cell<bool> = const { Cell::new(false) };
}

/// Starts a named thread for blocking work that lasts as long as the node.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work)
}

/// Runs a blocking operation, such as a flush, on another thread.
///
/// A panic in it is a bug and is passed on.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if simulation::is_active() {
        return simulation::run_blocking(work);
    }
    output_of(tokio::task::spawn_blocking(|| as_blocking(work)).await).await
}

/// Like [`blocking`], for reads that wait for the disk. In a simulation, time passes before their result arrives.
pub async fn disk_read<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> T {
    static THREADS: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_current_thread()
            .max_blocking_threads(MAX_DISK_READ_THREADS)
            .thread_keep_alive(IDLE_THREAD_TIMEOUT)
            .thread_name("disk-read")
            .build()
            .expect("a runtime without drivers needs nothing from the system")
    });
    if simulation::is_active() {
        let output = simulation::run_blocking(read);
        simulation::wait_for_disk().await;
        return output;
    }
    output_of(THREADS.spawn_blocking(|| as_blocking(read)).await).await
}

/// The flag is also reset after a panic, because the thread may become a worker.
fn as_blocking<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_BLOCKING.set(self.0);
        }
    }
    let _restore = Restore(IS_BLOCKING.replace(true));
    work()
}

/// Whether heartbeats and other requests wait while this thread does.
pub fn is_worker() -> bool {
    !IS_BLOCKING.get() && has_workers()
}

async fn output_of<T>(joined: Result<T, JoinError>) -> T {
    match joined {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops the caller as well.
            Err(_) => std::future::pending().await,
        },
    }
}

/// Like [`blocking`], but with a low priority, so that requests get the processor first. A thread cannot
/// raise its priority again, so each operation has its own. It should take a millisecond or more.
pub async fn background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Other systems would lower the priority of the whole process.
    if simulation::is_active() || !cfg!(target_os = "linux") {
        return blocking(work).await;
    }
    let with_low_priority = || {
        // After an error, the operation runs with the normal priority.
        let _ = rustix::process::nice(BACKGROUND_NICENESS);
        work()
    };
    let result = blocking(|| std::thread::scope(|scope| scope.spawn(with_low_priority).join())).await;
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs an operation on this thread that may block for long. Other threads take over the tasks of
/// this one meanwhile.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if simulation::is_active() {
        return simulation::run_blocking(work);
    }
    if is_worker() { tokio::task::block_in_place(|| as_blocking(work)) } else { work() }
}

/// After [`block_in_place`], a task continues on a thread that may no longer be a worker. This ends that.
pub async fn return_to_worker() {
    if is_worker() {
        tokio::task::yield_now().await;
    }
}

/// The number of threads that poll the tasks of the current runtime.
pub fn worker_count() -> usize {
    Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers())
}

fn has_workers() -> bool {
    !simulation::is_active()
        && Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_burst_of_disk_reads_gets_a_limited_number_of_threads() {
        static RUNNING: AtomicUsize = AtomicUsize::new(0);
        let read = || {
            let running = RUNNING.fetch_add(1, Ordering::Relaxed) + 1;
            std::thread::sleep(Duration::from_millis(50));
            RUNNING.fetch_sub(1, Ordering::Relaxed);
            running
        };
        let running =
            futures::future::join_all((0..4 * MAX_DISK_READ_THREADS).map(|_| disk_read(read))).await;
        let most = running.into_iter().max().unwrap();
        assert!((2..=MAX_DISK_READ_THREADS).contains(&most), "{most} reads ran at once");
    }

    #[tokio::test]
    async fn only_the_background_operation_has_a_low_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let normal = niceness();
        assert_eq!(background(niceness).await, (normal + BACKGROUND_NICENESS).min(19));
        assert_eq!([niceness(), blocking(niceness).await], [normal; 2]);
    }
}
