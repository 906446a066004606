//! The data folder and the identity of a node: a UUID in the folder, never an address or an
//! ordinal.
//!
//! ```text
//! DIR/
//!   identity.yaml    format, node id, cluster id (once it belongs to one), addresses of other nodes,
//!                    lost nodes, cluster version, map revision, and what is left to do for `--create`
//!   settings.yaml    a copy of the cluster settings
//!   pod              on Kubernetes, the namespace and the name of the node's pod
//!   data-key         the key of the databases, encrypted with the key of the user
//!   lock             locked while the node runs; contains the last time at which it ran
//!   *.sock           sockets for clients on this machine
//!   raft/ state/     the databases
//!   scratch/         Raft snapshots in transfer; emptied at each start
//!   damage.yaml      damaged files and recent errors of the disk, see `storage::damage`
//!   damaged/         damaged databases, until all their replicas are repaired
//!   differences/     the keys in which replicas differed from the others
//!   retired/<uuid>/  the data of a removed node; deleted when the node joins a cluster again
//!   deleting/        the same data while it is being deleted
//! ```

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use encryption::{Cipher, KeyError, OpenedKey, UserKeys};
use parking_lot::Mutex;
use placement::{ClusterId, NodeId, Revision};
use runtime::config::cluster_settings::{CachedSettings, FILE_NAME as SETTINGS};
use runtime::config::{ADMIN_SOCKET, REDIS_SOCKET};
use runtime::seams::{random, threads};
use rustix::fs::OFlags;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::SUPPORTED_CLUSTER_VERSION;

const FORMAT: u32 = 1;
const IDENTITY: &str = "identity.yaml";
const DATA_KEY: &str = "data-key";
const LOCK: &str = "lock";
const POD: &str = "pod";
/// What the folder of a node without a cluster may contain. File systems have `lost+found`.
const EMPTY_FOLDER_FILES: [&str; 6] =
    [LOCK, DATA_KEY, ADMIN_SOCKET, REDIS_SOCKET, "certificates", "lost+found"];
const NODE_FILES: [&str; 6] = [IDENTITY, SETTINGS, "raft", "state", "scratch", "metrics"];

/// An error of the data folder.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// An I/O error.
    #[error("cannot access {path} in the data folder: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    /// Another process uses it.
    #[error("the data folder {path} is in use by another node process: each node needs its own folder", path = .0.display())]
    InUse(PathBuf),
    /// The identity file is invalid.
    #[error("{path} is damaged: {why}; restore it, or start the node with an empty folder, so that it joins as a new node", path = path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The folder was written by a release with another format.
    #[error("the data folder {path} has format {found}, but this release supports only format {FORMAT}: run the release that wrote it", path = path.display())]
    OtherFormat {
        /// The folder.
        path: PathBuf,
        /// Its format.
        found: u64,
    },
    /// The cluster version was raised above the one that this release supports.
    #[error("the data folder {path} needs cluster version {found}, but this release supports only {SUPPORTED_CLUSTER_VERSION}: run a newer release", path = path.display())]
    NewerClusterVersion {
        /// The folder.
        path: PathBuf,
        /// Its cluster version.
        found: u32,
    },
    /// There is data but no identity file.
    #[error("the data folder {path} has data but no {IDENTITY}: restore the file, or use an empty folder", path = .0.display())]
    NoIdentity(PathBuf),
    /// A cluster cannot be created in a folder with other files.
    #[error("--create needs an empty data folder, but {path} contains {file}: use another folder", path = path.display())]
    NotEmpty {
        /// The folder.
        path: PathBuf,
        /// One of the files.
        file: String,
    },
    /// The folder is encrypted, and there is no key.
    #[error("the data folder {path} is encrypted: set encryption_key to the file with its key", path = .0.display())]
    NoKey(PathBuf),
    /// The folder is not encrypted, but there is a key.
    #[error("the data folder {path} is not encrypted, so the node cannot use encryption_key: replace the node by a new one with an empty folder", path = .0.display())]
    NotEncrypted(PathBuf),
    /// The key file cannot be read.
    #[error("cannot read the encryption key {file}: {source}", file = file.display())]
    KeyFile { file: PathBuf, source: io::Error },
    /// The key is not valid for this folder.
    #[error("cannot use the encryption key {file}: {source}", file = file.display())]
    Key { file: PathBuf, source: KeyError },
    /// The folder is a copy of the volume of another pod, or was moved from there.
    #[error(
        "the volume has the data of pod {0}, and a copy would damage its cluster: use volumes only with their \
         original namespace and names, or restore a backup into a cluster with empty volumes"
    )]
    OtherPod(String),
    /// A running node has the node id of this folder.
    #[error(
        "the node of the data folder {path} already runs at {original}, and a copy would damage its cluster: use \
         an empty folder to add a node, or stop that node and copy its folder again to move it",
        path = path.display()
    )]
    Copy {
        /// The folder.
        path: PathBuf,
        /// The peer address of the running node.
        original: String,
    },
    /// The folder belongs to another cluster.
    #[error("the data folder {path} belongs to cluster {mine}, not to {other}: use a separate folder for each cluster", path = path.display())]
    OtherCluster {
        /// The folder.
        path: PathBuf,
        mine: ClusterId,
        /// The cluster that the node tried to use.
        other: ClusterId,
    },
}

/// The identity of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    /// The cluster id, once the node belongs to a cluster.
    pub cluster: Option<ClusterId>,
    /// The last known addresses of the other nodes. The node uses them to find its cluster after a
    /// restart.
    pub known_nodes: Vec<KnownNode>,
    /// The node is creating the cluster, and may not have finished yet.
    pub is_creating_cluster: bool,
    /// The longest leader lease that the node's replicas may have granted before the last start.
    pub granted_lease_ms: u64,
    /// The nodes that were removed from the cluster or declared lost. This node accepts no Raft
    /// messages from them, also while it has no partition map.
    pub lost_nodes: BTreeSet<NodeId>,
    /// What the node still has to do with the table `default`, because it was started with `--create`.
    pub default_table: Option<DefaultTable>,
    /// The change to a new id, because the log is damaged.
    pub replacement: Option<Replacement>,
    /// The highest cluster version that the node has seen; 0: none yet. A release that does not support it
    /// must not open the databases.
    pub cluster_version: u32,
    /// The revision of a map that lists this node, and is at least as new as the last change of its replicas.
    /// 0: there was none yet. It shows that the metadata was set back.
    pub map_revision: Revision,
}

/// The stage of the change to a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "stage")]
pub enum Replacement {
    /// The node asks the metadata leader to register this id.
    Requested {
        /// The new id.
        successor: Uuid,
    },
    /// The node has the new id. The databases may still be those of the old one, and must not be opened.
    Permitted {
        /// The old id.
        predecessor: Uuid,
    },
}

/// The stage of the table `default` of a cluster that was created with `--create`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DefaultTable {
    /// It must be created.
    Planned,
    /// It has one replica, and gets three once three nodes serve.
    SingleReplica,
}

/// Another node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownNode {
    /// The id of the node.
    pub node: Uuid,
    /// Its address for other nodes.
    pub peer: String,
}

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    node: Uuid,
    cluster: Option<Uuid>,
    known_nodes: Vec<KnownNode>,
    is_creating_cluster: bool,
    granted_lease_ms: u64,
    lost_nodes: BTreeSet<Uuid>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    default_table: Option<DefaultTable>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replacement: Option<Replacement>,
    #[serde(default)]
    cluster_version: u32,
    #[serde(default)]
    map_revision: u64,
}

/// Checks that a node can start with `--create`: the folder belongs to a node already, or is empty.
pub fn check_before_creation(path: &Path) -> Result<(), FolderError> {
    if path.join(IDENTITY).exists() {
        return Ok(());
    }
    let failed = |source| FolderError::Io { path: path.to_owned(), source };
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let name = entry.map_err(failed)?.file_name();
        if !EMPTY_FOLDER_FILES.iter().any(|known| name == *known) {
            let file = name.to_string_lossy().into_owned();
            return Err(FolderError::NotEmpty { path: path.to_owned(), file });
        }
    }
    Ok(())
}

/// The locked data folder of this process.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    lock: File,
    /// Serializes changes of the identity file.
    writing: Mutex<()>,
}

impl DataFolder {
    /// Locks the folder, and creates it if it does not exist. A new folder is accessible only to
    /// its owner.
    pub fn open(path: &Path) -> Result<Self, FolderError> {
        let failed = |source| FolderError::Io { path: path.to_owned(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        if is_accessible_to_others(path).map_err(failed)? {
            tracing::warn!(
                folder = %path.display(),
                "all users of this machine can access the data folder: run chmod o-rwx to restrict it"
            );
        }
        let file = path.join(LOCK);
        // In an existing folder, another user may have replaced this file by a symbolic link to a
        // file with contents.
        let lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .custom_flags(OFlags::NOFOLLOW.bits() as i32)
            .open(&file)
            .map_err(|source| FolderError::Io { path: file, source })?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), lock, writing: Mutex::default() }),
            Err(fs::TryLockError::WouldBlock) => Err(FolderError::InUse(path.to_owned())),
            Err(fs::TryLockError::Error(source)) => Err(failed(source)),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records the pod that uses the folder, and fails if the folder has a node of another pod. A copy of a volume
    /// has the node id and the peer addresses of the original, so it would take part in the original's groups.
    pub fn bind_to_pod(&self, pod: &str) -> Result<(), FolderError> {
        let path = self.path.join(POD);
        match fs::read_to_string(&path) {
            Ok(recorded) if recorded == pod => Ok(()),
            Ok(recorded) if self.identity()?.is_some() => Err(FolderError::OtherPod(recorded)),
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(FolderError::Io { path, source }),
            _ => self.replace_file(POD, pod.as_bytes()),
        }
    }

    /// Stores that the node runs at this time. It is not flushed, because it only dates an event.
    pub fn store_last_run(&self, now_ms: u64) -> io::Result<()> {
        self.lock.write_all_at(&now_ms.to_le_bytes(), 0)
    }

    /// The last time at which the node ran, in milliseconds since 1970. None: it is not known.
    pub fn last_run_ms(&self) -> Option<u64> {
        let mut bytes = [0; 8];
        self.lock.read_exact_at(&mut bytes, 0).ok()?;
        // After a power loss, the file may contain zeros.
        Some(u64::from_le_bytes(bytes)).filter(|time_ms| *time_ms > 0)
    }

    /// The folder of the Raft log.
    pub fn log(&self) -> PathBuf {
        self.path.join("raft")
    }

    pub fn state(&self) -> PathBuf {
        self.path.join("state")
    }

    /// The folder for Raft snapshots in transfer.
    pub fn scratch(&self) -> PathBuf {
        self.path.join("scratch")
    }

    /// The folder for the metrics of the last two weeks.
    pub fn metrics(&self) -> PathBuf {
        self.path.join("metrics")
    }

    /// Opens the cipher of the databases with the key of the user. A folder without data gets a new
    /// data key. None: the folder is not encrypted.
    pub fn open_cipher(&self, key_file: Option<&Path>) -> Result<Option<Cipher>, FolderError> {
        let path = self.path.join(DATA_KEY);
        let stored = match fs::read(&path) {
            Ok(stored) => Some(stored),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(source) => return Err(FolderError::Io { path, source }),
        };
        let Some(file) = key_file else {
            return if stored.is_none() { Ok(None) } else { Err(FolderError::NoKey(self.path.clone())) };
        };
        if stored.is_none() && (self.log().exists() || self.state().exists()) {
            return Err(FolderError::NotEncrypted(self.path.clone()));
        }
        let keys = fs::read(file).map_err(|source| FolderError::KeyFile { file: file.to_owned(), source })?;
        let opened = UserKeys::parse(&keys).and_then(|keys| match stored {
            Some(stored) => OpenedKey::open(&stored, &keys),
            None => OpenedKey::create(&keys),
        });
        let opened = opened.map_err(|source| FolderError::Key { file: file.to_owned(), source })?;
        if let Some(unsaved) = opened.unsaved {
            self.replace_file(DATA_KEY, &unsaved)?;
        }
        Ok(Some(opened.cipher))
    }

    /// Reads the identity; none: the folder is empty.
    pub fn identity(&self) -> Result<Option<Identity>, FolderError> {
        let path = self.path.join(IDENTITY);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let empty = !self.log().exists() && !self.state().exists();
                return if empty { Ok(None) } else { Err(FolderError::NoIdentity(self.path.clone())) };
            }
            Err(source) => return Err(FolderError::Io { path, source }),
        };
        let damaged = |why: String| FolderError::Damaged { path: path.clone(), why };
        let value: serde_yaml::Value =
            serde_yaml::from_str(&text).map_err(|error| damaged(error.to_string()))?;
        let found = value.get("format").and_then(serde_yaml::Value::as_u64);
        match found {
            Some(format) if format == u64::from(FORMAT) => {}
            Some(found) => return Err(FolderError::OtherFormat { path: self.path.clone(), found }),
            None => return Err(damaged("the format is missing".to_owned())),
        }
        let stored: IdentityFile =
            serde_yaml::from_value(value).map_err(|error| damaged(error.to_string()))?;
        if stored.cluster_version > SUPPORTED_CLUSTER_VERSION {
            let path = self.path.clone();
            let found = stored.cluster_version;
            return Err(FolderError::NewerClusterVersion { path, found });
        }
        Ok(Some(Identity {
            node: NodeId(stored.node),
            cluster: stored.cluster.map(ClusterId),
            known_nodes: stored.known_nodes,
            is_creating_cluster: stored.is_creating_cluster,
            granted_lease_ms: stored.granted_lease_ms,
            lost_nodes: stored.lost_nodes.into_iter().map(NodeId).collect(),
            default_table: stored.default_table,
            replacement: stored.replacement,
            cluster_version: stored.cluster_version,
            map_revision: Revision(stored.map_revision),
        }))
    }

    pub fn write_identity(&self, identity: &Identity) -> Result<(), FolderError> {
        let _writing = self.writing.lock();
        self.write(identity)
    }

    /// Changes the identity, if there is one.
    pub fn change_identity(&self, change: impl FnOnce(&mut Identity)) -> Result<(), FolderError> {
        let _writing = self.writing.lock();
        let Some(known) = self.identity()? else { return Ok(()) };
        let mut next = known.clone();
        change(&mut next);
        if next == known { Ok(()) } else { self.write(&next) }
    }

    fn write(&self, identity: &Identity) -> Result<(), FolderError> {
        let stored = IdentityFile {
            format: FORMAT,
            node: identity.node.0,
            cluster: identity.cluster.map(|cluster| cluster.0),
            known_nodes: identity.known_nodes.clone(),
            is_creating_cluster: identity.is_creating_cluster,
            granted_lease_ms: identity.granted_lease_ms,
            lost_nodes: identity.lost_nodes.iter().map(|node| node.0).collect(),
            default_table: identity.default_table,
            replacement: identity.replacement,
            cluster_version: identity.cluster_version,
            map_revision: identity.map_revision.0,
        };
        self.replace(IDENTITY, serde_yaml::to_string(&stored))
    }

    /// Writes the copy of the cluster settings.
    pub fn write_settings(&self, kept: &CachedSettings) -> Result<(), FolderError> {
        self.replace(SETTINGS, kept.to_text())
    }

    fn replace(&self, name: &str, text: Result<String, serde_yaml::Error>) -> Result<(), FolderError> {
        let damaged = |error: serde_yaml::Error| FolderError::Damaged {
            path: self.path.join(name),
            why: error.to_string(),
        };
        self.replace_file(name, text.map_err(damaged)?.as_bytes())
    }

    /// Replaces a file atomically: after a crash, it has the old contents or the new ones.
    fn replace_file(&self, name: &str, contents: &[u8]) -> Result<(), FolderError> {
        let path = self.path.join(name);
        let write = || -> io::Result<()> {
            let next = self.path.join(format!("{name}.next"));
            // The file may be left over from a crash, or a symbolic link from another user. It is
            // removed, never written to.
            match fs::remove_file(&next) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let mut file = File::create_new(&next)?;
            file.write_all(contents)?;
            file.sync_all()?;
            fs::rename(&next, &path)?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(|source| FolderError::Io { path: path.clone(), source })
    }

    /// Whether the log must exist. A node learns the map only after it has created its log, and a crash during
    /// [`Self::retire`] leaves an identity without one.
    pub fn must_have_log(&self, identity: &Identity) -> bool {
        identity.map_revision > Revision(0)
            && !self.path.join("retired").join(identity.node.to_string()).exists()
    }

    /// Moves the data of a removed node to the `retired` folder. Only the last one is kept.
    pub fn retire(&self, identity: &Identity) -> Result<PathBuf, FolderError> {
        let all = self.path.join("retired");
        let path = all.join(identity.node.to_string());
        let retire = || -> io::Result<()> {
            if all.exists() {
                fs::remove_dir_all(&all)?;
            }
            fs::create_dir_all(&path)?;
            // The identity is moved last. After a crash before that, the next start finds the node
            // to be removed, and moves the rest.
            for name in NODE_FILES.iter().rev() {
                let from = self.path.join(name);
                if from.exists() {
                    fs::rename(&from, path.join(name))?;
                }
            }
            File::open(&self.path)?.sync_all()
        };
        retire().map_err(|source| FolderError::Io { path: path.clone(), source })?;
        Ok(path)
    }

    /// Deletes the data of a removed node in a separate thread, because it may be large. Returns
    /// none if there is nothing to delete.
    pub fn delete_retired(&self) -> Option<JoinHandle<()>> {
        let all = self.path.join("retired");
        let going = self.path.join("deleting");
        if all.exists() {
            // Rename it first, so that data that is retired from now on is not deleted.
            let name = going.join(random::uuid().to_string());
            let moved = fs::create_dir_all(&going).and_then(|()| fs::rename(&all, name));
            moved
                .inspect_err(|error| tracing::warn!(%error, "cannot delete the data of the removed node yet"))
                .ok()?;
        }
        if !going.exists() {
            return None;
        }
        let delete = move || match fs::remove_dir_all(&going) {
            Ok(()) => tracing::info!("the data of the removed node was deleted"),
            Err(error) => {
                tracing::warn!(%error, path = %going.display(), "cannot delete the data of the removed node");
            }
        };
        let spawned = threads::spawn("retired", delete);
        spawned
            .inspect_err(|error| tracing::warn!(%error, "cannot delete the data of the removed node yet"))
            .ok()
    }
}

/// Revokes the access of other users if the folder is empty. Returns whether they still have
/// access, because a folder with data is left unchanged.
fn is_accessible_to_others(path: &Path) -> io::Result<bool> {
    let found = fs::metadata(path)?;
    let mode = found.permissions().mode();
    let of_others = mode & 0o007;
    // Kubernetes volumes belong to root, so the node's user cannot change their permissions.
    if of_others == 0 || found.uid() != geteuid().as_raw() {
        return Ok(false);
    }
    let empty = fs::read_dir(path)?.next().is_none();
    if empty {
        fs::set_permissions(path, Permissions::from_mode(mode & !of_others))?;
    }
    Ok(!empty)
}

#[cfg(test)]
mod tests;
