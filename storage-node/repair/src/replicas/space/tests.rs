use placement::{Bucket, BucketRange, TableId};
use rand::RngExt as _;
use state_machine::engine::Changes;
use state_machine::keys;
use storage::{RocksState, RocksStateOptions};

use super::*;

#[test]
fn only_current_and_intact_voters_are_a_majority() {
    let follower = GroupReport { replica: 2, is_current: true, ..GroupReport::default() };
    let leader = GroupReport { replica: 1, is_leader: true, voters: vec![1, 2, 3], ..follower.clone() };
    let with_follower = |follower| others_by(&[leader.clone(), follower]);
    assert_eq!(with_follower(follower.clone()), OtherReplicas::Majority);
    assert_eq!(with_follower(GroupReport { is_current: false, ..follower.clone() }), OtherReplicas::Source);
    assert_eq!(with_follower(GroupReport { is_damaged: true, ..follower.clone() }), OtherReplicas::Source);
    assert_eq!(with_follower(GroupReport { replica: 4, ..follower.clone() }), OtherReplicas::Source);
    let with_leader = |leader| others_by(&[leader, follower.clone()]);
    assert_eq!(with_leader(GroupReport { joint: true, ..leader.clone() }), OtherReplicas::Source);
    assert_eq!(
        with_leader(GroupReport { voters: vec![1, 2, 3, 4], ..leader.clone() }),
        OtherReplicas::Source
    );
    assert_eq!(with_leader(GroupReport { is_leader: false, ..leader.clone() }), OtherReplicas::NoSource);
}

#[tokio::test]
async fn a_compaction_frees_deleted_keys_once_no_pinned_state_reads_them() {
    const BUCKET_BYTES: usize = 4 << 20;
    let key = |bucket, number: usize| keys::item(TableId(1), Bucket(bucket), &number.to_be_bytes());
    // The larger values are in blob files.
    for value_bytes in [1 << 10, 64 << 10] {
        let folder = tempfile::tempdir().unwrap();
        let disk = DiskMonitor::new(folder.path(), 0).unwrap();
        let state = RocksState::open(&folder.path().join("state"), RocksStateOptions::default()).unwrap();
        let engine: Arc<dyn StateEngine> = state.clone();
        for bucket in 0..3 {
            let mut changes = Changes::default();
            for number in 0..BUCKET_BYTES / value_bytes {
                let mut value = vec![0_u8; value_bytes];
                rand::rng().fill(&mut value[..]);
                changes.put(key(bucket, number), value.into());
            }
            engine.write(changes).unwrap();
            engine.flush().unwrap();
        }
        let pinned = engine.pin();
        let deleted = keys::data_of(TableId(1), BucketRange { first: Bucket(0), last: Bucket(1) });
        let mut changes = Changes::default();
        changes.delete_range(deleted.clone());
        engine.write(changes).unwrap();
        engine.flush().unwrap();

        compact(&engine, &disk, deleted.clone()).await.unwrap();
        assert!(pinned.get(&key(1, 0)).unwrap().is_some());
        drop(pinned);
        compact(&engine, &disk, deleted).await.unwrap();
        let bytes = state.file_bytes();
        assert!(bytes < BUCKET_BYTES as u64 * 5 / 4, "{bytes} bytes are left of values of {value_bytes}");
        assert!(engine.get(&key(2, 0)).unwrap().is_some());
    }
}
