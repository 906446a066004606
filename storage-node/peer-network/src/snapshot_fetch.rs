//! Snapshots that the receiver requests, because it has deleted its state.
//!
//! Raft sends no snapshot to a replica whose log is complete. So that replica fetches one, from any
//! healthy replica. The messages are those of other snapshots, and so are the limits.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use internal::{FetchSnapshotRequest, SnapshotChunk, SnapshotHead};
use placement::NodeId;
use runtime::observability::causes::with_causes;
use runtime::seams::threads;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::connection::Route;
use super::peers::Peers;
use super::snapshot_admission::AdmittedSnapshot;
use super::snapshot_files::{ReceivedFiles, SnapshotFiles, SnapshotSource};
use super::snapshot_receiver::FileReceiver;
use super::snapshot_sender::{MAX_BUFFERED_PIECES, SendError, SnapshotSender};

const PIECE_BYTES: usize = 1 << 20;

/// The response to `FetchSnapshot`.
pub type SnapshotStream = BoxStream<'static, Result<SnapshotChunk, Status>>;

/// A snapshot that another node has begun to send.
pub struct IncomingSnapshot {
    /// Its last entry, its descriptor and its size.
    pub head: SnapshotHead,
    receiver: FileReceiver,
    pieces: Streaming<SnapshotChunk>,
    _admission: AdmittedSnapshot,
}

impl IncomingSnapshot {
    /// Receives its files.
    pub async fn receive(mut self) -> Result<ReceivedFiles, Status> {
        let mut files = self.receiver.empty_folder().await?;
        self.receiver.receive(&mut self.pieces, &mut files).await.map(|()| files)
    }
}

impl Peers {
    /// Requests a snapshot from a node. `RESOURCE_EXHAUSTED` means that the node can send it later, or that
    /// this one has no room for it now.
    pub async fn fetch_snapshot(
        &self,
        node: NodeId,
        request: FetchSnapshotRequest,
    ) -> Result<IncomingSnapshot, Status> {
        let shared = &self.shared;
        let request = FetchSnapshotRequest {
            cluster: shared.identity.cluster.to_bytes().to_vec().into(),
            node: shared.identity.node.to_bytes().to_vec().into(),
            ..request
        };
        let mut client = self.dial(node).await.ok_or_else(|| Status::unavailable("it is unreachable"))?;
        let call =
            tokio::time::timeout(shared.settings.snapshot_timeout, client.fetch_snapshot(request)).await;
        let mut pieces = call.map_err(|_| Status::unavailable("it does not respond"))??.into_inner();
        let scratch = Arc::clone(&shared.scratch);
        let counters = Arc::clone(&shared.counters);
        let receiver = FileReceiver { settings: shared.settings, scratch, counters };
        let head = receiver.head(&mut pieces).await?;
        let route = Route { group: head.group, from: head.from_replica, to: head.to_replica };
        let admission = &shared.snapshot_admission;
        let admitted = admission.reserve(route, head.bytes).and_then(|()| admission.begin(route));
        let admitted = admitted.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        Ok(IncomingSnapshot { head, receiver, pieces, _admission: admitted })
    }

    /// Sends a snapshot to the node that has requested it.
    pub fn serve_snapshot(
        &self,
        to: NodeId,
        head: SnapshotHead,
        source: Arc<dyn SnapshotSource>,
    ) -> SnapshotStream {
        let route = Route { group: head.group, from: head.from_replica, to: head.to_replica };
        let sender = SnapshotSender { peer: self.peer(to), route, piece: PIECE_BYTES };
        let (pieces, receiver) = mpsc::channel(MAX_BUFFERED_PIECES);
        let sending = tokio::spawn(async move {
            tokio::select! {
                sent = sender.respond(head, SnapshotFiles::Lazy(source), pieces.clone()) => sent,
                () = pieces.closed() => Ok(()),
            }
        });
        let error = stream::once(sending).filter_map(async |sent| {
            Some(Err(match sent.ok()?.err()? {
                error @ SendError::NotAdmitted { .. } => Status::resource_exhausted(error.to_string()),
                error => Status::aborted(with_causes(&error)),
            }))
        });
        ReceiverStream::new(receiver).map(Ok).chain(error).boxed()
    }

    /// Writes the files of a snapshot from a state on this node, as if they had been received.
    pub async fn export_snapshot(&self, source: Arc<dyn SnapshotSource>) -> io::Result<ReceivedFiles> {
        let scratch = Arc::clone(&self.shared.scratch);
        threads::blocking(move || {
            let folder = Arc::new(scratch.folder("export")?);
            let files = source.files(folder.path(), &Bytes::new())?;
            let files = files.map(|file| Ok(file?.path)).collect::<io::Result<_>>()?;
            Ok(ReceivedFiles::new(files, folder))
        })
        .await
    }
}
