//! Reads during a split.

use internal::command;
use raft::ReadOutcome;
use raft::testing::cluster::{CHILD, PARENT, TestCluster, key_of};
use state_machine::partition::Descriptor;
use tokio::runtime::Handle;

use crate::local::reads::while_owned;

/// A key that belongs to this partition after the split.
/// A read may wait for the group to catch up. By then its key may belong to another partition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_has_no_result_if_its_key_is_split_off_meanwhile() {
    let mut world = TestCluster::new(3).await;
    let split = world.order_split();
    world.apply_map().await;
    let leader = world.leader(PARENT).await;
    let read = |key: &str| {
        let owns = |owned: &Descriptor| owned.bucket_of(key.as_bytes()).is_some();
        let found = while_owned(&leader, owns, |_| {
            let splitting = leader.reshape(command::Command::Split(split.clone()));
            tokio::task::block_in_place(|| Handle::current().block_on(splitting)).unwrap();
            Ok(ReadOutcome::Read(()))
        });
        match found.unwrap() {
            ReadOutcome::Read(found) => found.is_some(),
            ReadOutcome::Due => panic!("nothing is due"),
        }
    };
    assert!(!read(&key_of(CHILD)));
    assert!(read(&key_of(PARENT)));
    world.stop().await;
}
