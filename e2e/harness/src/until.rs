//! Waits for conditions instead of sleeping.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The timeout of everything that a test waits for. It only ends hangs: see [`crate::limit`].
pub const TIMEOUT: Duration = Duration::from_secs(240);
/// The pause between two attempts.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(40);

/// Calls `attempt` until it succeeds, and returns its result. After [`TIMEOUT`], the last error is
/// returned.
pub fn until<T>(
    condition: &str,
    attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> impl Future<Output = anyhow::Result<T>> {
    until_every(condition, POLL_INTERVAL, attempt)
}

/// Like [`until`], with another interval, for expensive checks.
pub fn until_every<T>(
    condition: &str,
    interval: Duration,
    attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> impl Future<Output = anyhow::Result<T>> {
    poll(condition, TIMEOUT, interval, attempt)
}

/// Like [`until_every`], for a caller that expects the timeout. This function is compiled for each caller, so
/// the rest is in `pause`.
pub async fn poll<T>(
    condition: &str,
    timeout: Duration,
    interval: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + timeout;
    let mut last = anyhow::anyhow!("no attempt was made");
    loop {
        last = match timeout_at(deadline, attempt()).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(error)) => error,
            Err(_) => last.context("the last attempt did not finish"),
        };
        last = pause(condition, timeout, interval, deadline, last).await?;
    }
}

/// Waits until the next attempt, and returns the last error. Fails with it at the deadline.
async fn pause(
    condition: &str,
    timeout: Duration,
    interval: Duration,
    deadline: Instant,
    last: anyhow::Error,
) -> anyhow::Result<anyhow::Error> {
    if Instant::now() + interval >= deadline {
        let why = format!("timeout after {} s: {condition}", timeout.as_secs_f64());
        return Err(last.context(why));
    }
    sleep(interval).await;
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_error_is_returned() {
        let mut attempts = 0;
        let found = until("three attempts", async || {
            attempts += 1;
            anyhow::ensure!(attempts == 3, "only {attempts}");
            Ok(attempts)
        });
        assert_eq!(found.await.unwrap(), 3);
        let never = until("rain", async || -> anyhow::Result<()> { anyhow::bail!("the sun shines") });
        let why = format!("{:#}", never.await.unwrap_err());
        assert!(why.contains("rain") && why.contains("the sun shines"), "{why}");
    }
}
