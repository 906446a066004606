use std::ops::Range;

use futures::future::try_join_all;
use proto::v1::{IndexSettings, TableSettings};
use raft::testing::eventually;
use raft::testing::host::{Host, open_groups};
use raft::testing::replica_node::{GROUP, members, put, record};
use state_machine::engine::StateView as _;
use state_machine::keys::{self, GroupRecord};
use storage::testing::ObservedState;

use super::*;

#[tokio::test]
async fn a_small_log_is_flushed_early_only_if_its_replay_would_read_much_from_a_slow_disk() {
    let host = Host::start(1, &Arc::default()).await;
    host.stop().await;
    host.log.put_replica_record(record(1)).await.unwrap();
    let slow_disk = ObservedState::over(Arc::clone(&host.state), |_, _| ());
    let groups = open_groups(&host.node, &host.log, &slow_disk).await;
    let group = groups.get(GROUP).unwrap();
    group.initialize(members([1])).await.unwrap();
    eventually("it is the leader", || group.lease_holds()).await;
    let limit = tokio::spawn(limit_replay(Arc::clone(&groups)));

    let write = async |keys: Range<u32>, value: &str| {
        let puts = keys.map(|key| group.propose(put(&key.to_string(), value), None));
        try_join_all(puts).await.unwrap();
    };
    let is_flushed_soon = async || {
        tokio::time::sleep(2 * REPLAY_CHECK_INTERVAL).await;
        let progress = keys::group_record(GROUP, GroupRecord::Progress);
        host.state.get_flushed(&progress).unwrap() == host.state.get(&progress).unwrap()
    };
    write(0..10_500, "{}").await;
    assert!(!is_flushed_soon().await, "plain puts read nothing");

    let index = IndexSettings {
        id: 1,
        name: "rank".to_owned(),
        path: "$.rank".to_owned(),
        sparse: true,
        ..IndexSettings::default()
    };
    let settings = TableSettings { version: 1, indexes: vec![index], ..TableSettings::default() };
    group.configure(settings.into()).await.unwrap();
    while group.applied().building().is_some() {
        group.build_index().await.unwrap();
    }
    assert!(is_flushed_soon().await, "the build has read all items");

    for _ in 0..11 {
        write(0..1_000, "{}").await;
    }
    assert!(!is_flushed_soon().await, "a replay would read each of these keys only once");
    write(1_000..10_500, "{}").await;
    assert!(is_flushed_soon().await, "each put reads the value that it replaces");
    limit.abort();
    groups.stop().await;
}

#[test]
fn only_the_largest_users_of_memory_are_limited() {
    assert_eq!(largest_share(vec![50, 10, 40], 100), None);
    assert_eq!(largest_share(vec![50, 10, 45], 100), Some(45));
    assert_eq!(largest_share(vec![900, 10, 900, 0], 100), Some(45));
    assert_eq!(largest_share(vec![1, 1, 1], 0), Some(0));
    assert_eq!(largest_share(Vec::new(), 0), None);
}

#[test]
fn only_the_user_above_its_share_loses_sessions() {
    let usage = |bytes| SessionUsage { bytes, ..SessionUsage::default() };
    let partitions = [("a", [(1, usage(40)), (2, usage(30))].into()), ("b", [(2, usage(500))].into())];
    assert_eq!(
        session_limits(partitions.into_iter(), 80),
        [("a", 2, usage(30), 20), ("b", 2, usage(500), 20)]
    );
}
