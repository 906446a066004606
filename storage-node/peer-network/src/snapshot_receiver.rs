//! Receives a snapshot from a peer file by file, and has a replica install it.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use encryption::{Cipher, DataFile};
use internal::snapshot_chunk::Chunk;
use internal::{SnapshotChunk, SnapshotFile, SnapshotHead, SnapshotResponse};
use openraft::raft::{AppendEntriesRequest, AppendError};
use placement::NodeId;
use raft_log::type_config::{LogId, Vote};
use runtime::seams::threads;
use scopeguard::ScopeGuard;
use tonic::{Code, Request, Response, Status, Streaming};

use super::connection::Route;
use super::counters::Counters;
use super::endpoint::{Endpoint, Replicas};
use super::inbound::{removed_node, wrong_cluster};
use super::peers::{Identity, PeerSettings};
use super::removed_nodes::RemovedNodes;
use super::scratch::{Scratch, ScratchFolder};
use super::snapshot_admission::SnapshotAdmission;
use super::snapshot_files::{ReceivedFiles, SnapshotFiles, is_file_name};
use super::wire;

/// The maximum number of files in a snapshot: 4 TiB at 64 MiB each.
const MAX_FILES: usize = 65_536;
/// The number of bytes that are written between syncs. With more, a slow disk would block for so
/// long that the sender times out.
const SYNC_INTERVAL_BYTES: u64 = 4 << 20;
/// A transfer does not continue after these. A broken connection has one of several other codes.
const FINAL_CODES: [Code; 4] =
    [Code::InvalidArgument, Code::DataLoss, Code::Aborted, Code::ResourceExhausted];

/// Receives snapshots from peers.
pub(crate) struct SnapshotReceiver {
    pub identity: Identity,
    pub replicas: Arc<dyn Replicas>,
    pub files: FileReceiver,
    pub admission: Arc<SnapshotAdmission>,
    pub removed_nodes: Arc<RemovedNodes>,
}

/// Receives the files of a snapshot.
pub(crate) struct FileReceiver {
    pub settings: PeerSettings,
    pub scratch: Arc<Scratch>,
    pub counters: Arc<Counters>,
}

impl SnapshotReceiver {
    /// Receives and installs one snapshot.
    pub(crate) async fn receive(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        let mut pieces = request.into_inner();
        let head = self.files.head(&mut pieces).await?;
        let SnapshotHead { cluster, group, from_replica, to_replica, vote, meta, from_node, .. } =
            head.clone();
        if cluster[..] != self.identity.cluster.to_bytes() {
            return Err(wrong_cluster(self.identity.cluster, &cluster));
        }
        self.check_sender(&from_node)?;
        let bad = |error: wire::BadMessage| Status::invalid_argument(error.to_string());
        let vote = wire::decode_vote(vote).map_err(bad)?;
        let meta = wire::decode_snapshot_meta(&meta).map_err(bad)?;
        if vote.leader_id().voted_for != from_replica {
            return Err(Status::invalid_argument("the vote is not the vote of the sending replica"));
        }
        let not_here = || {
            Status::failed_precondition(format!("replica {to_replica} of group {group} is not on this node"))
        };
        let running = self.replicas.endpoint(group, to_replica);
        if running.is_none() && !self.replicas.record_offer(group, to_replica) {
            return Err(not_here());
        }
        let route = Route { group, from: from_replica, to: to_replica };
        let _permit =
            self.admission.begin(route).map_err(|none| Status::resource_exhausted(none.to_string()))?;
        let files = self.receive_files(route, &head, &mut pieces).await?;
        // The node may have been removed during the transfer.
        self.check_sender(&from_node)?;
        let vote = if let Some(endpoint) = running {
            endpoint.install_snapshot(vote, meta, SnapshotFiles::Received(Arc::new(files))).await
        } else {
            Arc::clone(&self.replicas).start_from(head, files).await.map_err(Status::internal)?;
            let endpoint = self.replicas.endpoint(group, to_replica).ok_or_else(not_here)?;
            acknowledge(&*endpoint, vote, meta.last_log_id).await
        };
        let vote = vote.map_err(Status::internal)?;
        Ok(Response::new(SnapshotResponse { vote: Some(wire::encode_vote(&vote)) }))
    }

    /// Continues after the files of an earlier attempt. If the connection breaks, the complete files are kept.
    async fn receive_files(
        &self,
        route: Route,
        head: &SnapshotHead,
        pieces: &mut Streaming<SnapshotChunk>,
    ) -> Result<ReceivedFiles, Status> {
        let interrupted = &self.admission.interrupted;
        let files = match interrupted.take(route, head.transfer) {
            Some(kept) => kept,
            None => self.files.empty_folder().await?,
        };
        if files.files().len() != head.kept_files as usize {
            return Err(Status::failed_precondition("the first files of the snapshot are no longer here"));
        }
        // The server cancels this call if it notices the broken connection first.
        let mut files = scopeguard::guard(files, |files| interrupted.keep(route, head.transfer, files));
        match self.files.receive(pieces, &mut files).await {
            Err(broken) if !FINAL_CODES.contains(&broken.code()) => Err(broken),
            outcome => {
                let files = ScopeGuard::into_inner(files);
                outcome.map(|()| files)
            }
        }
    }

    /// Rejects the snapshot of a removed node.
    fn check_sender(&self, node: &[u8]) -> Result<(), Status> {
        let removed = NodeId::from_bytes(node).filter(|node| self.removed_nodes.contains(*node));
        removed.map_or(Ok(()), |node| Err(Status::permission_denied(removed_node(node))))
    }
}

/// Has Raft accept the sender as its leader, and confirm that its log reaches the snapshot. Returns its vote.
async fn acknowledge(endpoint: &dyn Endpoint, vote: Vote, last: Option<LogId>) -> Result<Vote, String> {
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
    match endpoint.append(heartbeat).await? {
        Ok(_) => Ok(vote),
        Err(AppendError::HigherVote(higher)) => Ok(higher),
        Err(AppendError::Conflict { .. }) => Err("the log does not continue the snapshot".to_owned()),
    }
}

impl FileReceiver {
    /// Receives the first message.
    pub(crate) async fn head(&self, pieces: &mut Streaming<SnapshotChunk>) -> Result<SnapshotHead, Status> {
        match self.next(pieces).await? {
            Some(Chunk::Head(head)) => Ok(head),
            _ => Err(Status::invalid_argument("the first message of a snapshot must be its head")),
        }
    }

    async fn next(&self, pieces: &mut Streaming<SnapshotChunk>) -> Result<Option<Chunk>, Status> {
        let stall = self.settings.snapshot_timeout;
        match tokio::time::timeout(stall, pieces.message()).await {
            Ok(piece) => Ok(piece?.and_then(|piece| piece.chunk)),
            Err(_) => {
                Err(Status::deadline_exceeded(format!("no data of the snapshot received for {stall:?}")))
            }
        }
    }

    pub(crate) async fn empty_folder(&self) -> Result<ReceivedFiles, Status> {
        let scratch = Arc::clone(&self.scratch);
        let folder = threads::blocking(move || scratch.folder("receive")).await.map_err(storage_error)?;
        Ok(ReceivedFiles::new(Vec::new(), Arc::new(folder)))
    }

    /// Receives all messages after the first one. Each file is added to `files` once it is complete.
    pub(crate) async fn receive(
        &self,
        pieces: &mut Streaming<SnapshotChunk>,
        files: &mut ReceivedFiles,
    ) -> Result<(), Status> {
        let mut open: Option<OpenFile> = None;
        loop {
            match self.next(pieces).await? {
                Some(Chunk::File(announced)) => {
                    finish(open.take(), files).await?;
                    let path = files.folder().path().join(&announced.name);
                    if !is_file_name(&announced.name) || files.files().contains(&path) {
                        return Err(Status::invalid_argument(
                            "a file of the snapshot has an invalid or duplicate name",
                        ));
                    }
                    if files.files().len() >= MAX_FILES {
                        return Err(Status::invalid_argument("the snapshot has too many files"));
                    }
                    let folder = Arc::clone(files.folder());
                    open = Some(OpenFile::create(announced, path, folder, self.scratch.cipher()).await?);
                }
                // The sender is still creating a file.
                Some(Chunk::Data(data)) if data.is_empty() => {}
                Some(Chunk::Data(data)) => {
                    self.counters.snapshot_received(data.len());
                    let Some(file) = open.take() else {
                        return Err(Status::invalid_argument("data without a file"));
                    };
                    open = Some(file.write(data).await?);
                }
                Some(Chunk::End(end)) => {
                    finish(open.take(), files).await?;
                    if end.files as usize != files.files().len() {
                        return Err(Status::data_loss("the snapshot is incomplete: files are missing"));
                    }
                    let folder = Arc::clone(files.folder());
                    return threads::blocking(move || sync_folder(folder.path()))
                        .await
                        .map_err(storage_error);
                }
                Some(Chunk::Head(_)) => {
                    return Err(Status::invalid_argument("the snapshot has a second head"));
                }
                None => return Err(Status::aborted("the sender aborted the snapshot")),
            }
        }
    }
}

/// A file that is being received.
struct OpenFile {
    announced: SnapshotFile,
    path: PathBuf,
    file: DataFile,
    written: u64,
    crc32c: u32,
}

impl OpenFile {
    async fn create(
        announced: SnapshotFile,
        path: PathBuf,
        folder: Arc<ScratchFolder>,
        cipher: Option<&Cipher>,
    ) -> Result<Self, Status> {
        let cipher = cipher.cloned();
        let create = move || {
            // An interrupted attempt may have left a part of it.
            let _ = std::fs::remove_file(&path);
            let file = DataFile::create(&path, cipher.as_ref()).map(|file| (file, path));
            // Dropping the last reference deletes the folder. If that happened while the file is
            // created, the file could remain.
            drop(folder);
            file
        };
        let (file, path) = threads::blocking(create).await.map_err(storage_error)?;
        Ok(Self { announced, path, file, written: 0, crc32c: 0 })
    }

    async fn write(mut self, data: Bytes) -> Result<Self, Status> {
        let before = self.written / SYNC_INTERVAL_BYTES;
        self.written += data.len() as u64;
        if self.written > self.announced.bytes {
            return Err(Status::data_loss(format!("{} is longer than announced", self.announced.name)));
        }
        threads::blocking(move || {
            self.crc32c = crc32c::crc32c_append(self.crc32c, &data);
            self.file.write_all(&data)?;
            if self.written / SYNC_INTERVAL_BYTES > before {
                self.file.sync_data()?;
            }
            Ok(self)
        })
        .await
        .map_err(storage_error)
    }
}

/// Checks the length and the checksum of a file and syncs it.
async fn finish(file: Option<OpenFile>, files: &mut ReceivedFiles) -> Result<(), Status> {
    let Some(OpenFile { announced, path, file, written, crc32c }) = file else { return Ok(()) };
    if written != announced.bytes {
        return Err(Status::data_loss(format!("{} is shorter than announced", announced.name)));
    }
    if crc32c != announced.crc32c {
        return Err(Status::data_loss(format!(
            "{} was damaged in transit: checksum {crc32c:08x}, announced {:08x}",
            announced.name, announced.crc32c
        )));
    }
    threads::blocking(move || file.sync_all()).await.map_err(storage_error)?;
    files.push(path, written);
    Ok(())
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn storage_error(error: io::Error) -> Status {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Status::resource_exhausted(format!("no disk space for the snapshot: {error}"))
        }
        _ => Status::internal(format!("the snapshot cannot be stored: {error}")),
    }
}
