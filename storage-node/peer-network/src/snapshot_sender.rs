//! Sends a snapshot to a peer over its own connection.
//!
//! Files are created one by one, each after the previous one was sent. Each file is unlinked once
//! it is open. So a partition can be moved away from a disk that is nearly full.
//!
//! If the connection breaks, the sender offers the same state again, and continues after the files that the
//! receiver has kept.

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use encryption::{Cipher, DataFile};
use internal::message::Body;
use internal::snapshot_chunk::Chunk;
use internal::{SnapshotChunk, SnapshotEnd, SnapshotFile, SnapshotHead, SnapshotOffer};
use placement::NodeId;
use raft_log::type_config::{SnapshotMeta, Vote};
use runtime::seams::{clock, random, threads};
use state_machine::engine::ExportedFile;
use tokio::sync::{SemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::connection::{ConnectionKind, Route};
use super::interrupted_snapshots::RESUME_TIMEOUT;
use super::peer_stream::CallError;
use super::peers::{Peer, Shared};
use super::scratch::{Scratch, ScratchFolder};
use super::snapshot_files::{SnapshotFileIterator, SnapshotFiles};
use super::snapshot_transfers::SnapshotTransfer;
use super::{rpc, wire};

/// The number of pieces that are buffered for the connection. A piece has at most 1 MiB, so this
/// limits the memory for one snapshot.
pub(super) const MAX_BUFFERED_PIECES: usize = 4;

/// How often an admission is renewed within its timeout.
const RENEWALS_PER_TIMEOUT: u32 = 4;
/// The time between two offers after a broken connection.
const RESUME_INTERVAL: Duration = Duration::from_millis(500);

/// Why a snapshot could not be sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The files could not be written or read.
    #[error("the files of the snapshot could not be created")]
    Files(#[source] io::Error),
    /// This node or the peer has reached its limit for snapshots, or the peer has no disk space.
    #[error("no snapshot can be sent to node {node} now: {why}")]
    NotAdmitted {
        /// The peer.
        node: NodeId,
        why: String,
    },
    /// The peer is unreachable or has rejected the snapshot.
    #[error("node {node} did not accept the snapshot: {why}")]
    Rejected {
        /// The peer.
        node: NodeId,
        why: String,
    },
    /// The peer stopped reading, or takes too long to install the snapshot.
    #[error("no progress for {0:?}")]
    Stalled(Duration),
}

/// Sends one snapshot.
pub(super) struct SnapshotSender {
    pub peer: Arc<Peer>,
    pub route: Route,
    /// The size of the pieces of a file.
    pub piece: usize,
}

/// What all attempts to send one snapshot share.
struct Transfer {
    offer: SnapshotOffer,
    snapshot: SnapshotFiles,
    /// The end and the size of each file that was sent.
    sent: Vec<(Bytes, u64)>,
}

impl Transfer {
    fn new(snapshot: SnapshotFiles, bytes: u64) -> Self {
        let offer = SnapshotOffer { bytes, withdrawn: false, transfer: random::next_u64() };
        Self { offer, snapshot, sent: Vec::new() }
    }

    /// Prepares the files after those that were sent. The result may block.
    fn remaining_files(&self, scratch: &Arc<Scratch>) -> impl FnOnce() -> io::Result<RemainingFiles> + use<> {
        let snapshot = self.snapshot.clone();
        let scratch = Arc::clone(scratch);
        let skipped = self.sent.len();
        let from = self.sent.last().map_or_default(|(end, _)| end.clone());
        move || RemainingFiles::begin(snapshot, scratch, skipped, &from)
    }
}

impl SnapshotSender {
    /// Sends a snapshot. Returns the receiver's vote after the installation, or at once if that
    /// vote is higher.
    pub(crate) async fn send(
        &self,
        vote: Vote,
        meta: &SnapshotMeta,
        snapshot: SnapshotFiles,
    ) -> Result<Vote, SendError> {
        let shared = self.shared();
        let bytes = snapshot.approximate_bytes();
        let mut transfer = Transfer::new(snapshot, bytes);
        // First, so that a peer that is down or accepts no snapshot does not use up the local
        // limit.
        self.offer(transfer.offer).await?;
        let Ok(mut turn) = shared.outgoing_snapshots.try_acquire() else {
            // Raft retries with its current state. A snapshot that waited here would be outdated.
            self.withdraw().await;
            return Err(self.not_admitted("this node is sending the maximum number of snapshots"));
        };
        // It lasts until the snapshot is installed.
        let progress = shared.snapshot_transfers.begin(self.route, bytes);
        loop {
            let skipped = transfer.sent.len();
            let error = match self.attempt(vote, meta, &mut transfer, &progress).await {
                Err(error @ (SendError::Rejected { .. } | SendError::Stalled(_))) => error,
                outcome => return outcome,
            };
            // Other snapshots need not wait for a peer that may be down.
            drop(turn);
            let may_have_more = transfer.sent.len() > skipped;
            let resumed = if may_have_more { self.offer_again(transfer.offer).await } else { None };
            let Some((kept_files, next_turn)) = resumed else { return Err(error) };
            if kept_files <= skipped || kept_files > transfer.sent.len() {
                self.withdraw().await;
                return Err(error);
            }
            tracing::info!(group = self.route.group, to = self.route.to, kept_files, %error, "a snapshot continues");
            transfer.sent.truncate(kept_files);
            progress.set_sent(transfer.sent.iter().map(|(_, bytes)| bytes).sum());
            turn = next_turn;
        }
    }

    /// Waits until both nodes admit the snapshot again. Returns the number of files that the peer has kept.
    async fn offer_again(&self, offer: SnapshotOffer) -> Option<(usize, SemaphorePermit<'_>)> {
        let deadline = clock::now() + RESUME_TIMEOUT;
        while clock::now() < deadline {
            if let Ok(kept_files) = self.offer(offer).await
                && let Ok(turn) = self.shared().outgoing_snapshots.try_acquire()
            {
                return Some((kept_files, turn));
            }
            tokio::time::sleep(RESUME_INTERVAL).await;
        }
        None
    }

    /// Sends the remaining files over a new connection.
    async fn attempt(
        &self,
        vote: Vote,
        meta: &SnapshotMeta,
        transfer: &mut Transfer,
        progress: &SnapshotTransfer<'_>,
    ) -> Result<Vote, SendError> {
        let shared = self.shared();
        let (first, rest) = self.first_file(transfer).await?;
        let address = shared.addresses.peer_address(self.peer.node());
        let address = address.ok_or_else(|| self.rejected("its address is unknown"))?;
        let channel =
            shared.links.connect(&address).await.map_err(|error| self.rejected(error.to_string()))?;
        let head = SnapshotHead {
            cluster: shared.identity.cluster.to_bytes().to_vec().into(),
            group: self.route.group,
            from_replica: self.route.from,
            to_replica: self.route.to,
            vote: Some(wire::encode_vote(&vote)),
            meta: wire::encode_snapshot_meta(meta),
            from_node: shared.identity.node.to_bytes().to_vec().into(),
            descriptor: transfer.snapshot.descriptor().map(|owned| owned.to_message()),
            bytes: transfer.offer.bytes,
            transfer: transfer.offer.transfer,
            kept_files: transfer.sent.len() as u32,
        };
        let (pieces, receiver) = mpsc::channel(MAX_BUFFERED_PIECES);
        let mut client = rpc::client(channel);
        let call = client.snapshot(ReceiverStream::new(receiver));
        tokio::pin!(call);
        // The call may end early: the receiver rejects the snapshot, or has a higher vote.
        let called = tokio::select! {
            called = &mut call => called,
            fed = async {
                self.send_piece(&pieces, Chunk::Head(head)).await?;
                self.send_files(transfer, progress, first, rest, pieces).await
            } => {
                fed?;
                let timeout = shared.settings.install_timeout;
                tokio::time::timeout(timeout, call).await.map_err(|_| SendError::Stalled(timeout))?
            }
        };
        let answer = called.map_err(|status| self.rejected(status.message().to_owned()))?.into_inner();
        wire::decode_vote(answer.vote).map_err(|error| self.rejected(error.to_string()))
    }

    /// Sends a snapshot that the peer has requested, as the response to its call.
    pub(crate) async fn respond(
        &self,
        head: SnapshotHead,
        snapshot: SnapshotFiles,
        pieces: mpsc::Sender<SnapshotChunk>,
    ) -> Result<(), SendError> {
        let shared = self.shared();
        let Ok(_turn) = shared.outgoing_snapshots.try_acquire() else {
            return Err(self.not_admitted("this node is sending the maximum number of snapshots"));
        };
        let progress = shared.snapshot_transfers.begin(self.route, head.bytes);
        let mut transfer = Transfer::new(snapshot, head.bytes);
        self.send_piece(&pieces, Chunk::Head(head)).await?;
        let all = threads::blocking(transfer.remaining_files(&shared.scratch)).await;
        let (first, rest) = self.next_file(all.map_err(SendError::Files)?, &pieces).await?;
        self.send_files(&mut transfer, &progress, first, rest, pieces).await
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.peer.shared
    }

    fn rejected(&self, why: impl Into<String>) -> SendError {
        SendError::Rejected { node: self.peer.node(), why: why.into() }
    }

    fn not_admitted(&self, why: impl Into<String>) -> SendError {
        SendError::NotAdmitted { node: self.peer.node(), why: why.into() }
    }

    /// Creates the first file, and renews the admission at the peer meanwhile.
    async fn first_file(
        &self,
        transfer: &Transfer,
    ) -> Result<(Option<PreparedFile>, RemainingFiles), SendError> {
        let rejected = async {
            loop {
                tokio::time::sleep(self.shared().settings.snapshot_timeout / RENEWALS_PER_TIMEOUT).await;
                // A failed renewal is repeated.
                if let Err(rejected @ SendError::NotAdmitted { .. }) = self.offer(transfer.offer).await {
                    return rejected;
                }
            }
        };
        let remaining = transfer.remaining_files(&self.shared().scratch);
        let first = threads::background(move || remaining()?.next());
        let first = tokio::select! {
            first = first => first,
            rejected = rejected => return Err(rejected),
        };
        if first.is_err() {
            self.withdraw().await;
        }
        first.map_err(SendError::Files)
    }

    /// Creates the next file, and sends empty pieces meanwhile, so that the peer does not time out.
    async fn next_file(
        &self,
        rest: RemainingFiles,
        pieces: &mpsc::Sender<SnapshotChunk>,
    ) -> Result<(Option<PreparedFile>, RemainingFiles), SendError> {
        let next = threads::background(move || rest.next());
        tokio::pin!(next);
        loop {
            tokio::select! {
                next = &mut next => return next.map_err(SendError::Files),
                () = tokio::time::sleep(self.shared().settings.snapshot_timeout / RENEWALS_PER_TIMEOUT) => {
                    self.send_piece(pieces, Chunk::Data(Bytes::new())).await?;
                }
            }
        }
    }

    /// Releases the admission at the peer. If the message is lost, the admission expires.
    async fn withdraw(&self) {
        let _ = self.send_offer(SnapshotOffer { withdrawn: true, ..SnapshotOffer::default() }).await;
    }

    /// Returns once the peer has admitted a snapshot, with the number of its files that the peer has already.
    async fn offer(&self, offer: SnapshotOffer) -> Result<usize, SendError> {
        match self.send_offer(offer).await {
            Ok(Body::SnapshotOfferResponse(answer)) if !answer.rejection.is_empty() => {
                Err(self.not_admitted(answer.rejection))
            }
            Ok(Body::SnapshotOfferResponse(answer)) => Ok(answer.kept_files as usize),
            Ok(_) => Ok(0),
            Err(error) => Err(self.rejected(error.to_string())),
        }
    }

    async fn send_offer(&self, offer: SnapshotOffer) -> Result<Body, CallError> {
        let call = self.peer.connection(ConnectionKind::Control).call(self.route, Body::SnapshotOffer(offer));
        let timeout = self.shared().settings.snapshot_timeout / RENEWALS_PER_TIMEOUT;
        let late = |_| CallError::Unknown(format!("no response for {timeout:?}"));
        tokio::time::timeout(timeout, call).await.map_err(late)?
    }

    async fn send_files(
        &self,
        transfer: &mut Transfer,
        progress: &SnapshotTransfer<'_>,
        first: Option<PreparedFile>,
        rest: RemainingFiles,
        pieces: mpsc::Sender<SnapshotChunk>,
    ) -> Result<(), SendError> {
        let mut next = first;
        let mut rest = rest;
        while let Some(PreparedFile { announced, mut file, end }) = next {
            let bytes = announced.bytes;
            let mut left = bytes;
            self.send_piece(&pieces, Chunk::File(announced)).await?;
            while left > 0 {
                let most = left.min(self.piece as u64) as usize;
                let (data, back) =
                    threads::blocking(move || read_piece(file, most)).await.map_err(SendError::Files)?;
                file = back;
                left -= data.len() as u64;
                self.shared().throttle.take(data.len()).await;
                self.shared().counters.snapshot_sent(data.len());
                progress.add_sent(data.len());
                self.send_piece(&pieces, Chunk::Data(data)).await?;
            }
            drop(file);
            transfer.sent.push((end, bytes));
            (next, rest) = self.next_file(rest, &pieces).await?;
        }
        self.send_piece(&pieces, Chunk::End(SnapshotEnd { files: transfer.sent.len() as u32 })).await?;
        // This ends the stream. The receiver waits for that.
        drop(pieces);
        Ok(())
    }

    async fn send_piece(&self, pieces: &mpsc::Sender<SnapshotChunk>, piece: Chunk) -> Result<(), SendError> {
        let stall = self.shared().settings.snapshot_timeout;
        match pieces.send_timeout(SnapshotChunk { chunk: Some(piece) }, stall).await {
            Ok(()) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => Err(SendError::Stalled(stall)),
            // The call has ended and returns its own result, which counts.
            Err(mpsc::error::SendTimeoutError::Closed(_)) => std::future::pending().await,
        }
    }
}

/// A file that is ready to be sent.
struct PreparedFile {
    announced: SnapshotFile,
    file: DataFile,
    end: Bytes,
}

/// The files of a snapshot that are still to be created or read.
struct RemainingFiles {
    files: SnapshotFileIterator,
    /// The folder of the created files. None for files that were received from a peer, which are
    /// kept.
    scratch_folder: Option<ScratchFolder>,
    scratch: Arc<Scratch>,
    /// The position of the next file in the snapshot. It is the name of the file.
    number: usize,
}

impl RemainingFiles {
    /// Begins after `skipped` files, the last of which ends at `from`.
    fn begin(
        snapshot: SnapshotFiles,
        scratch: Arc<Scratch>,
        skipped: usize,
        from: &Bytes,
    ) -> io::Result<Self> {
        let (files, scratch_folder): (SnapshotFileIterator, _) = match snapshot {
            SnapshotFiles::Received(received) => {
                let numbers = skipped..received.files().len();
                let paths = numbers.filter_map(move |number| received.files().get(number).cloned());
                (Box::new(paths.map(|path| Ok(ExportedFile { path, end: Bytes::new() }))), None)
            }
            SnapshotFiles::Lazy(source) => {
                let folder = scratch.folder("send")?;
                (source.files(folder.path(), from)?, Some(folder))
            }
        };
        Ok(Self { files, scratch_folder, scratch, number: skipped })
    }

    fn next(mut self) -> io::Result<(Option<PreparedFile>, Self)> {
        if self.scratch_folder.is_some() && !self.scratch.disk().has_room_for_file() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let Some(ExportedFile { path, end }) = self.files.next().transpose()? else {
            return Ok((None, self));
        };
        let cipher = self.scratch.cipher();
        let announced = announce(&path, self.number, cipher)?;
        let made = PreparedFile { announced, file: DataFile::open(&path, cipher)?, end };
        self.number += 1;
        if self.scratch_folder.is_some() {
            // An open file can still be read, and its space is freed once it is closed.
            fs::remove_file(&path)?;
        }
        Ok((Some(made), self))
    }
}

/// The header of a file. The file is read once for its checksum and again to send it, the second
/// time from the page cache.
fn announce(path: &Path, number: usize, cipher: Option<&Cipher>) -> io::Result<SnapshotFile> {
    let mut file = DataFile::open(path, cipher)?;
    let mut buffer = vec![0; 256 << 10];
    let mut bytes = 0;
    let mut crc32c = 0;
    loop {
        let read = file.read(&mut buffer)?;
        let Some(data) = buffer.get(..read).filter(|data| !data.is_empty()) else { break };
        bytes += read as u64;
        crc32c = crc32c::crc32c_append(crc32c, data);
    }
    Ok(SnapshotFile { name: format!("{number:06}.sst"), bytes, crc32c })
}

fn read_piece(mut file: DataFile, bytes: usize) -> io::Result<(Bytes, DataFile)> {
    let mut data = BytesMut::zeroed(bytes);
    file.read_exact(&mut data)?;
    Ok((data.freeze(), file))
}
