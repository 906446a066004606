//! Threads outside of tokio's thread pool.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::{Handle, RuntimeFlavor};

use super::simulation;

/// Such a thread gets a tenth of the processor time of a busy normal one, so it never starves.
const BACKGROUND_NICENESS: i32 = 10;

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
        return work();
    }
    match tokio::task::spawn_blocking(work).await {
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
    let has_others =
        Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_others && !simulation::is_active() { tokio::task::block_in_place(work) } else { work() }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_background_operation_has_a_low_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let normal = niceness();
        assert_eq!(background(niceness).await, (normal + BACKGROUND_NICENESS).min(19));
        assert_eq!([niceness(), blocking(niceness).await], [normal; 2]);
    }
}
