//! Errors of the log. Their messages tell an operator what to do.

use std::io;
use std::path::PathBuf;

use encryption::NoRandomness;
use placement::{PartitionId, ReplicaId};
use runtime::observability::causes::with_causes;
use storage::damage::{Damage, LogDamage, is_disk_error};

use super::keys::FORMAT;
use crate::entry::BadEntry;

/// Why the log could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// Another process has locked the folder.
    #[error("the log in {} is in use by another process: stop that process first", path.display())]
    InUse {
        /// The log's folder.
        path: PathBuf,
    },
    /// A file system call failed.
    #[error("cannot use the log file {}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A write-ahead file is damaged before acknowledged entries.
    #[error(
        "the log file {} is damaged at byte {offset} ({what}), and acknowledged records follow: nothing was \
         changed", file.display()
    )]
    Damaged {
        /// The damaged file.
        file: PathBuf,
        /// The position of the damage.
        offset: u64,
        /// The kind of damage.
        what: &'static str,
    },
    #[error("the log file {} is missing, and it held acknowledged records", file.display())]
    MissingFile { file: PathBuf },
    /// RocksDB could not open the database. Its message names a damaged file.
    #[error("cannot open the log in {}", path.display())]
    Open {
        /// The log's folder.
        path: PathBuf,
        /// The error of RocksDB.
        source: rocksdb::Error,
    },
    /// The log was written by a newer version.
    #[error(
        "the log in {} has format {found}, but this program knows only format {FORMAT}: upgrade this node",
        path.display()
    )]
    Format {
        /// The log's folder.
        path: PathBuf,
        /// The format of the log.
        found: u32,
    },
    /// The folder holds another database.
    #[error("{} holds a database that is not a log: point the node at its own data folder", path.display())]
    NotALog {
        /// The folder.
        path: PathBuf,
    },
    /// Reading failed. RocksDB's message names the file.
    #[error("cannot read the log: {0}")]
    Read(#[source] rocksdb::Error),
    /// Writing or syncing failed. The process ends, because the contents of the disk are now
    /// unknown.
    #[error("cannot write the log: {0}")]
    Write(#[source] rocksdb::Error),
    /// A batch could not be encrypted.
    #[error("cannot encrypt the log: {0}")]
    Encryption(#[source] NoRandomness),
    /// The checkpoint, which tells which segments are in the database, is damaged or missing.
    #[error("the log's checkpoint record is damaged or missing")]
    Checkpoint,
    /// A record cannot be decoded.
    #[error("damaged record of replica {replica} in the log: {what}")]
    Record {
        /// The replica of the record.
        replica: ReplicaId,
        /// The record.
        what: &'static str,
    },
    /// An entry cannot be decoded.
    #[error("entry {index} of replica {replica} in the log cannot be decoded")]
    Entry {
        /// The replica of the entry.
        replica: ReplicaId,
        index: u64,
        source: BadEntry,
    },
    /// Entries that must be in the log are missing.
    #[error("the log of replica {replica} has lost entry {index}: replace this node")]
    Missing {
        /// The replica of the entry.
        replica: ReplicaId,
        /// The first missing index.
        index: u64,
    },
    /// An append would leave a gap, or overwrite entries without truncation.
    #[error("replica {replica} cannot append entry {found}: entry {expected} is next")]
    Gap {
        replica: ReplicaId,
        /// The next index.
        expected: u64,
        /// The index of the rejected entry.
        found: u64,
    },
    /// The replica has no record: it was never created here, or was destroyed.
    #[error("replica {replica} has no record on this node")]
    UnknownReplica {
        /// The requested replica.
        replica: ReplicaId,
    },
    /// The replica's record names another group.
    #[error("replica {replica} belongs to group {recorded}, not to group {asked}")]
    WrongGroup {
        replica: ReplicaId,
        /// The group in its record.
        recorded: PartitionId,
        /// The requested group.
        asked: PartitionId,
    },
    /// The replica is being destroyed, or is not marked for that although it must be.
    #[error("replica {replica} is {state}")]
    WrongState {
        replica: ReplicaId,
        /// Its current state.
        state: &'static str,
    },
    /// The writer thread could not be started.
    #[error("cannot start the thread that writes the log")]
    Thread(#[source] io::Error),
    /// The log was shut down.
    #[error("the log is shut down")]
    Closed,
}

impl LogError {
    /// Records the error if it is damage, or an error of the disk.
    pub fn record_in(&self, damage: &Damage, when: LogDamage) {
        let is_damage = match self {
            Self::Damaged { .. } | Self::MissingFile { .. } | Self::Checkpoint | Self::Record { .. } => true,
            Self::Open { source, .. } | Self::Read(source) | Self::Write(source) => {
                source.kind() == rocksdb::ErrorKind::Corruption
            }
            _ => false,
        };
        let cause = with_causes(self);
        if is_damage {
            damage.record_log(when, &cause);
        } else if is_disk_error(&cause) {
            damage.record_disk_error(&cause);
        }
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::Gap { .. } => io::ErrorKind::InvalidInput,
            LogError::Closed => io::ErrorKind::BrokenPipe,
            LogError::Damaged { .. }
            | LogError::MissingFile { .. }
            | LogError::Record { .. }
            | LogError::Entry { .. }
            | LogError::Missing { .. } => io::ErrorKind::InvalidData,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
