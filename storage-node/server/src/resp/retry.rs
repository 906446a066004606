//! Lets a command wait during a transient failure. Its connection runs nothing else meanwhile.

use std::time::Duration;

use proto::v1::{Failure, Reason};
use runtime::seams::{clock, random};
use safety_rules::Rule;
use tokio::time::Instant;

use super::errors::CommandError;
use crate::Operations;

/// The connection closes if a command has waited for this long. Its client may then reach a better node.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// No attempt begins with less time left. Its outcome would probably be unknown.
const MIN_ATTEMPT_TIME: Duration = Duration::from_secs(1);
/// The jitter does not grow with the attempts, because new commands would then starve those that wait.
const MIN_JITTER_MS: u64 = 10;
const MAX_JITTER_MS: u64 = 100;

/// The time that is left for the attempts at one command.
pub(crate) struct Retries {
    timeout: Duration,
    deadline: Instant,
}

impl Retries {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, deadline: clock::now() + timeout }
    }

    /// Waits until the command may run again after this error. Returns the final error if it may not.
    pub(crate) async fn wait(
        &mut self,
        operations: &Operations,
        error: CommandError,
    ) -> Result<(), CommandError> {
        let CommandError::Transient(failure) = error else { return Err(error) };
        let jitter = Duration::from_millis(random::between(MIN_JITTER_MS, MAX_JITTER_MS));
        let retry_at = clock::now() + failure.retry_delay().unwrap_or_default().min(self.timeout) + jitter;
        // A rate limit only slows a client down. A new connection would not help it.
        if matches!(failure.reason(), Reason::RateLimit | Reason::RateQuota) {
            self.deadline = retry_at + self.timeout;
        }
        if retry_at + MIN_ATTEMPT_TIME > self.deadline {
            return Err(CommandError::Close(failure));
        }
        tokio::time::sleep_until(retry_at).await;
        if operations.is_abandoned() { Err(CommandError::Close(failure)) } else { Ok(()) }
    }
}

/// Repeats a request while it has transient failures. `attempt` gets the deadline.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    operations: &Operations,
    timeout: Duration,
    mut attempt: impl FnMut(Instant) -> F,
) -> Result<T, CommandError> {
    let mut retries = Retries::new(timeout);
    loop {
        match attempt(retries.deadline).await {
            Ok(response) => return Ok(response),
            Err(failure) => {
                let error = CommandError::from(failure).under_rule(Rule::PipelinesEndAtFailure);
                retries.wait(operations, error).await?;
            }
        }
    }
}
