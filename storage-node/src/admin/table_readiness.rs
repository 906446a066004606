//! Waits until a new table is ready: all partitions have leaders, and all indexes are built.

use std::time::Duration;

use prost::Message;
use proto::Code;
use proto::convert;
use proto::failure;
use proto::v1::error_detail::Detail;
use proto::v1::{DescribeTableRequest, DescribeTableResponse, Failure, TableEntry, index_status};
use tokio::time::Instant;

use super::{ClusterAdmin, is_not_leader};
use crate::control::meta_client::Idempotence;
use crate::seams::clock;

/// The maximum time between two checks. Only the metadata leader is notified of reports.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl ClusterAdmin {
    /// Waits until every partition of a new table has reported a leader and its indexes.
    ///
    /// If the metadata leader changes, the new one is asked. The error is never `not_leader`, because
    /// the caller would then create the table again, and fail because it exists.
    pub(crate) async fn wait_until_ready(
        &self,
        table: &TableEntry,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let request = DescribeTableRequest { name: table.name.clone(), ..DescribeTableRequest::default() };
        let mut obstacle = "the metadata leader does not respond".to_owned();
        loop {
            let new_report = self.meta.report_received.notified();
            match self.describe_on_leader(&request, deadline).await {
                Ok(description) => match obstacle_of(&description) {
                    Some(current) => obstacle = current,
                    None => return Ok(()),
                },
                // The table has been dropped since.
                Err(failure) if matches!(failure.reason(), Some(Detail::UnknownTable(_))) => return Ok(()),
                Err(_) => {}
            }
            if clock::now() >= deadline {
                let message = format!(
                    "table {0} was created, but {obstacle}: `trilith table describe {0}` shows when it is ready",
                    table.name
                );
                // With `DeadlineExceeded`, clients would report an unknown outcome.
                return Err(Failure::new(Code::FailedPrecondition, message, None));
            }
            let next_check = deadline.min(clock::now() + CHECK_INTERVAL);
            let _ = tokio::time::timeout_at(next_check, new_report).await;
        }
    }

    async fn describe_on_leader(
        &self,
        request: &DescribeTableRequest,
        deadline: Instant,
    ) -> Result<DescribeTableResponse, Failure> {
        match self.describe_table(request.clone()).await {
            Err(failure) if is_not_leader(&failure) => {
                let bytes = request.encode_to_vec().into();
                let call = self.meta_client.call("DescribeTable", bytes, Idempotence::ReadOnly, deadline);
                DescribeTableResponse::decode(call.await?)
                    .map_err(|error| failure::internal(error.to_string()))
            }
            result => result,
        }
    }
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
    use std::sync::Arc;

    use placement::ClusterId;
    use state_machine::access::SecurityMode;
    use tokio::sync::watch;

    use super::*;
    use crate::admin::compaction::{CompactionTurn, Compactor};
    use crate::backup::increments::Increments;
    use crate::backup::monitor::BackupMonitor;
    use crate::backup::{RealStores, Saver, Stores};
    use crate::config::Backup;
    use crate::control::meta_client::MetaClient;
    use crate::control::meta_leader::MetaLeader;
    use crate::control::node_calls::NodeCalls;
    use crate::control::node_clock::NodeClock;
    use crate::observability::history::History;
    use crate::observability::metrics::Registry;
    use crate::observability::slow::SlowOperations;
    use crate::raft::tests::host::Host;
    use crate::repair::scrub::{NodeScrub, Scrubber};
    use crate::seams::clock::WallClock;
    use crate::security::access::AccessControl;
    use crate::storage::disk::DiskMonitor;
    use crate::storage::{RocksState, RocksStateOptions};

    fn admin_of(host: &Host, folder: &std::path::Path) -> ClusterAdmin {
        let (node, groups) = (host.node.id, &host.groups);
        let map = watch::Sender::new(Arc::default()).subscribe();
        let addresses = ("127.0.0.1:2".to_owned(), vec!["127.0.0.1:1".to_owned()]);
        let cluster = ClusterId::from_bytes(&[1; 16]).unwrap();
        let meta_client = MetaClient::new(cluster, node, Arc::clone(groups), map, addresses);
        let stores = Stores::new(Arc::new(RealStores), Backup::default());
        let disk = Arc::new(DiskMonitor::new(folder, 0).unwrap());
        let throttle = Arc::clone(&host.node.throttle);
        let saver = Saver::new(Arc::clone(groups), Arc::clone(&stores), throttle, Arc::clone(&disk));
        let compactor = Compactor::new(Arc::clone(groups.engine()), Arc::clone(&disk));
        let files = RocksState::open(&folder.join("state"), RocksStateOptions::default()).unwrap();
        let differences = folder.join("differences");
        let scrub = NodeScrub { groups: Arc::clone(groups), files, disk, differences, cipher: None };
        let (link, replicas) = (Arc::clone(&meta_client), Arc::clone(groups));
        let node_calls = Arc::new(NodeCalls {
            node,
            meta_client: link,
            groups: replicas,
            saver,
            compactor,
            scrub,
            history: Arc::new(History::open(folder, None, 0)),
            slow: Arc::new(SlowOperations::new(None, &Registry::default(), WallClock::default())),
        });
        let meta = MetaLeader::new(Arc::clone(groups));
        let increments = Increments::new(Arc::clone(&meta), Arc::clone(&node_calls), Arc::clone(&stores));
        let clocks = NodeClock::new(WallClock::default());
        ClusterAdmin {
            backup_monitor: BackupMonitor::new(
                Arc::clone(&meta),
                Arc::clone(&stores),
                Arc::clone(&increments),
            ),
            scrubber: Scrubber::new(
                Arc::clone(&meta),
                Arc::clone(&node_calls),
                clocks.clone(),
                Arc::default(),
            ),
            replacement_turn: tokio::sync::Mutex::default(),
            node,
            meta_client,
            meta,
            clocks,
            access: AccessControl::new(SecurityMode::Open),
            node_calls,
            stores,
            job_progress: Arc::default(),
            increments,
            compaction_turn: CompactionTurn::default(),
            balance: parking_lot::Mutex::default(),
        }
    }

    /// Otherwise the caller would create the table again, and report that it already exists.
    #[tokio::test]
    async fn a_created_table_is_not_created_again_if_the_metadata_leader_changes() {
        let folder = tempfile::tempdir().unwrap();
        let host = Host::start(1, &Arc::default()).await;
        let admin = admin_of(&host, folder.path());
        let table = TableEntry { name: "orders".to_owned(), ..TableEntry::default() };
        // This node has created the table, and is no longer the metadata leader.
        let result = admin.wait_until_ready(&table, clock::now() + Duration::from_millis(300)).await;
        let failure = result.unwrap_err();
        assert!(!is_not_leader(&failure), "{failure:?}");
        assert!(failure.message.starts_with("table orders was created, but"), "{failure:?}");
        assert_eq!(failure.status_code(), Code::FailedPrecondition, "clients report an unknown outcome");
        host.stop().await;
    }
}
