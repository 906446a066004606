//! Checks rejected gRPC calls.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit;
use tonic::{Code, Response, Status};

/// A call must be rejected within this time.
const MAX_REJECTION_TIME: Duration = Duration::from_secs(15);

/// Checks that a call fails in time with this code, and that the message contains the phrase.
pub async fn expect_error<T>(
    description: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
    code: Code,
    phrase: &str,
) -> anyhow::Result<()> {
    let response = tokio::time::timeout(limit::timeout(MAX_REJECTION_TIME), call)
        .await
        .with_context(|| format!("{description} did not finish in time"))?;
    let Err(status) = response else { anyhow::bail!("{description} succeeded") };
    ensure!(
        status.code() == code && status.message().contains(phrase),
        "{description} failed with {:?} {:?}, expected {code:?} and {phrase:?}",
        status.code(),
        status.message()
    );
    Ok(())
}
