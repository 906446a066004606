//! Snapshots that arrive damaged or at the wrong replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use internal::snapshot_chunk::Chunk;
use internal::{SnapshotChunk, SnapshotEnd, SnapshotFile, SnapshotHead};
use openraft::errors::StreamingError;
use openraft::network::{NetSnapshot, RPCOption, RaftNetworkFactory};
use openraft::storage::Snapshot;
use placement::{PartitionId, ReplicaId};
use raft_log::type_config::{ReplicaLocation, SnapshotMeta, Vote};
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tonic::{Code, Status};

use super::exchange::Recorder;
use super::memory::Commands;
use super::{all_applied, eventually};
use crate::peers::AddressBook;
use crate::snapshot_files::SnapshotFiles;
use crate::testing::node::{Node, TestAddressBook, cluster, node_id};
use crate::{rpc, wire};

fn head() -> SnapshotHead {
    SnapshotHead {
        cluster: cluster().to_bytes().to_vec().into(),
        group: 1,
        from_replica: 1,
        to_replica: 2,
        vote: Some(wire::encode_vote(&Vote::new_committed(1, 1))),
        meta: wire::encode_snapshot_meta(&SnapshotMeta::default()),
        from_node: Bytes::copy_from_slice(&node_id(1).to_bytes()),
        ..SnapshotHead::default()
    }
}

fn file(name: &str, data: &'static [u8], crc32c: u32) -> [Chunk; 2] {
    let file = SnapshotFile { name: name.to_owned(), bytes: data.len() as u64, crc32c };
    [Chunk::File(file), Chunk::Data(Bytes::from_static(data))]
}

async fn send(book: &TestAddressBook, pieces: Vec<Chunk>) -> Result<(), Status> {
    let address = book.peer_address(node_id(2)).unwrap();
    let channel = rpc::connect(&address, Duration::from_secs(5)).await.unwrap();
    let pieces: Vec<_> = pieces.into_iter().map(|piece| SnapshotChunk { chunk: Some(piece) }).collect();
    rpc::client(channel).snapshot(futures::stream::iter(pieces)).await.map(drop)
}

#[tokio::test]
async fn only_a_complete_and_undamaged_snapshot_is_installed() {
    let book = Arc::new(TestAddressBook::default());
    let node = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder::default());
    node.add_replica(1, 2, recorder.clone());
    let data = b"some bytes";
    let crc32c = crc32c::crc32c(data);
    let end = |files| Chunk::End(SnapshotEnd { files });
    let whole = |head: SnapshotHead, file: [Chunk; 2], files| {
        let [announced, data] = file;
        vec![Chunk::Head(head), announced, data, end(files)]
    };

    let other_cluster = SnapshotHead { cluster: Bytes::from_static(&[9; 16]), ..head() };
    let absent = SnapshotHead { to_replica: 5, ..head() };
    let not_its_vote = SnapshotHead { from_replica: 3, ..head() };
    for (pieces, code) in [
        (whole(head(), file("a", data, crc32c + 1), 1), Code::DataLoss),
        (whole(head(), file("a", data, crc32c), 2), Code::DataLoss),
        (whole(head(), file("../a", data, crc32c), 1), Code::InvalidArgument),
        (whole(other_cluster, file("a", data, crc32c), 1), Code::FailedPrecondition),
        (whole(absent, file("a", data, crc32c), 1), Code::FailedPrecondition),
        (whole(not_its_vote, file("a", data, crc32c), 1), Code::InvalidArgument),
        (vec![Chunk::Head(head())], Code::Aborted),
        (vec![end(0)], Code::InvalidArgument),
    ] {
        let rejected = send(&book, pieces).await.unwrap_err();
        assert_eq!(rejected.code(), code, "{rejected}");
    }
    assert!(recorder.installed.lock().is_empty());

    send(&book, whole(head(), file("a", data, crc32c), 1)).await.unwrap();
    assert_eq!(*recorder.installed.lock(), [vec![data.to_vec()]]);

    node.peers.removed_nodes().add([node_id(1)]);
    let rejected = send(&book, whole(head(), file("a", data, crc32c), 1)).await.unwrap_err();
    assert_eq!(rejected.code(), Code::PermissionDenied, "{rejected}");
    assert_eq!(recorder.installed.lock().len(), 1);
}

#[tokio::test]
async fn a_snapshot_can_be_rejected_or_cancelled() {
    let book = Arc::new(TestAddressBook::default());
    let sender = Node::start(1, &book).await;
    let receiver = Node::start(2, &book).await;
    let mut factory = sender.peers.factory(PartitionId(1), ReplicaId(1), all_applied());
    let location = ReplicaLocation { node: node_id(2) };
    let mut network = factory.new_snapshot_client(2, &location).await;
    let commands = (0..1000).map(|number| Bytes::from(format!("{number}"))).collect();
    let files = SnapshotFiles::Lazy(Arc::new(Commands(commands)));
    let snapshot = || Snapshot { meta: SnapshotMeta::default(), snapshot: files.clone() };
    let option = || RPCOption::new(Duration::from_secs(1));
    let vote = Vote::new_committed(1, 1);

    let never = std::future::pending();
    let rejected = network.full_snapshot(vote, snapshot(), never, option()).await.unwrap_err();
    assert!(matches!(&rejected, StreamingError::Unreachable(_)), "{rejected}");
    assert!(rejected.to_string().contains("is not on this node"), "{rejected}");

    receiver.add_replica(1, 2, Arc::new(Recorder::default()));
    // Slow enough to take several seconds.
    sender.throttle.set(1000);
    let peers = Arc::clone(&sender.peers);
    let cancel = async move {
        eventually("a file is being sent", || peers.counters().read().snapshot_bytes_sent > 0).await;
        openraft::errors::ReplicationClosed::new("no longer wanted")
    };
    let cancelled = network.full_snapshot(vote, snapshot(), cancel, option()).await;
    assert!(matches!(cancelled, Err(StreamingError::Closed(_))), "{cancelled:?}");
    for node in [&sender, &receiver] {
        eventually("nothing of the snapshot is left", || node.scratch_is_empty()).await;
    }
}

/// Forwards connections, and breaks the first one that has carried more than this.
async fn unreliable_proxy(target: String, max_bytes: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let has_broken = Arc::new(AtomicBool::new(false));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&target).await.unwrap();
            let has_broken = Arc::clone(&has_broken);
            tokio::spawn(async move {
                let (requests, mut to_client) = client.split();
                let (mut responses, mut to_server) = server.split();
                let mut requests =
                    requests.take(if has_broken.load(Ordering::SeqCst) { u64::MAX } else { max_bytes });
                tokio::select! {
                    _ = copy(&mut requests, &mut to_server) => has_broken.store(true, Ordering::SeqCst),
                    _ = copy(&mut responses, &mut to_client) => {}
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn a_broken_transfer_continues_after_the_complete_files() {
    const FILES: usize = 40;
    const FILE_BYTES: usize = 1_000_000;
    let book = Arc::new(TestAddressBook::default());
    let sender = Node::start(1, &book).await;
    let receiver = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder::default());
    receiver.add_replica(1, 2, recorder.clone());
    let proxy = unreliable_proxy(book.peer_address(node_id(2)).unwrap(), 30_500_000).await;
    book.0.lock().insert(node_id(2), proxy);
    let commands: Vec<Bytes> = (0..100 * FILES).map(|number| format!("{number:09999}").into()).collect();
    let expected: Vec<_> = commands.chunks(100).map(|commands| commands.join(&b'\n')).collect();

    let mut factory = sender.peers.factory(PartitionId(1), ReplicaId(1), all_applied());
    let mut network = factory.new_snapshot_client(2, &ReplicaLocation { node: node_id(2) }).await;
    let snapshot = Snapshot {
        meta: SnapshotMeta::default(),
        snapshot: SnapshotFiles::Lazy(Arc::new(Commands(commands))),
    };
    let option = RPCOption::new(Duration::from_secs(1));
    network.full_snapshot(Vote::new_committed(1, 1), snapshot, std::future::pending(), option).await.unwrap();

    assert_eq!(*recorder.installed.lock(), [expected]);
    let sent_files = sender.peers.counters().read().snapshot_bytes_sent as usize / FILE_BYTES;
    assert!((FILES..FILES + 20).contains(&sent_files), "{sent_files} files were sent");
    assert!(
        sender.peers.counters().read().snapshot_bytes_sent as usize > FILES * FILE_BYTES,
        "nothing has broken"
    );
    eventually("nothing of the snapshot is left", || receiver.scratch_is_empty()).await;
}
