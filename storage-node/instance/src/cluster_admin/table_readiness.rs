//! Waits until a new table is ready: all partitions have leaders, and all indexes are built.

use std::time::Duration;

use placement::convert;
use proto::v1::{DescribeTableResponse, Failure, Reason, index_status};
use runtime::seams::clock;
use tokio::time::Instant;

/// The time between two checks grows, because the description of a large table is expensive.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(20);
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until every partition of a new table has reported a leader and its indexes.
///
/// The error never asks for a retry: the caller would create the table again, and fail because it exists.
pub(crate) async fn wait_until_ready<F: Future<Output = Result<DescribeTableResponse, Failure>>>(
    table: &str,
    deadline: Instant,
    describe: impl Fn() -> F,
) -> Result<(), Failure> {
    let began = clock::now();
    let mut obstacle = "the metadata leader does not respond".to_owned();
    while clock::now() < deadline {
        match describe().await.as_ref().map(obstacle_of) {
            Ok(Some(current)) => obstacle = current,
            Ok(None) => return Ok(()),
            // The table has been dropped since.
            Err(failure) if failure.reason() == Reason::UnknownTable => return Ok(()),
            Err(_) => {}
        }
        let interval = (began.elapsed() / 8).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        tokio::time::sleep_until(deadline.min(clock::now() + interval)).await;
    }
    Err(Failure::new(
        Reason::TableNotReady,
        format!(
            "table {table} was created, but {obstacle}: `trilith table describe {table}` shows when it is ready"
        ),
    ))
}

/// Why a table is not ready. None: it is ready.
fn obstacle_of(description: &DescribeTableResponse) -> Option<String> {
    let partitions = &description.partitions;
    let leaders = partitions.iter().filter_map(|status| convert::leader_of(status.entry.as_ref()?));
    let without = partitions.len() - leaders.count();
    if without > 0 {
        return Some(format!("{without} of its {} partitions have no leader yet", partitions.len()));
    }
    // An empty table has its indexes as soon as its partitions know them.
    let is_indexing =
        description.indexes.iter().any(|status| status.state() == index_status::State::Building);
    is_indexing.then(|| "its indexes are not ready yet".to_owned())
}

#[cfg(test)]
mod tests {
    use control::meta_leader::{is_not_leader, not_leader};

    use super::*;

    /// Otherwise the caller would create the table again, and report that it already exists.
    #[tokio::test(start_paused = true)]
    async fn a_created_table_is_not_created_again_if_the_metadata_leader_changes() {
        let deadline = clock::now() + Duration::from_millis(300);
        let failure = wait_until_ready("orders", deadline, || async { Err(not_leader()) }).await.unwrap_err();
        assert!(!is_not_leader(&failure), "{failure:?}");
        assert!(failure.message.starts_with("table orders was created, but"), "{failure:?}");
        assert_eq!(failure.reason(), Reason::TableNotReady);
    }
}
