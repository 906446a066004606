//! The data folder of a local cluster. Only one `trilith dev` at a time can use it.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{Read as _, Seek as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, test_kill_process};

use super::layout::Layout;
use crate::output::note;

/// How long to wait until nodes of an earlier run have exited.
const PREVIOUS_NODES_TIMEOUT: Duration = Duration::from_secs(10);
const PORT_OFFSET_FILE: &str = "port-offset";

/// A locked data folder. The operating system releases the lock when this process exits.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    /// The number of nodes whose data is in the folder.
    node_count: u16,
    _claim: File,
}

impl Folder {
    /// Locks a folder for a number of nodes. Creates the folder if it does not exist.
    pub fn claim(path: &Path, nodes: u16) -> anyhow::Result<Self> {
        create(path)?;
        let path = path.canonicalize().with_context(|| format!("cannot open {}", path.display()))?;
        let claim = lock(&path)?;
        let known = highest_node_number(&path)?;
        if known > nodes {
            anyhow::bail!(
                "{} has the data of {known} nodes, but --nodes is {nodes}: start with --nodes {known}, or use \
                 another --data. To shrink the cluster, run `trilith node drain` and `trilith node remove`, \
                 and then delete the folders of the removed nodes",
                path.display()
            );
        }
        Ok(Self { path, node_count: known, _claim: claim })
    }

    /// The port offset to use. An existing cluster must keep its offset, because its nodes have
    /// saved each other's addresses.
    pub fn port_offset(&self, requested: Option<u16>) -> anyhow::Result<u16> {
        let saved = fs::read_to_string(self.path.join(PORT_OFFSET_FILE)).ok();
        let saved = saved.and_then(|text| text.trim().parse().ok()).filter(|_| self.node_count > 1);
        match (saved, requested) {
            (Some(saved), Some(requested)) if saved != requested => anyhow::bail!(
                "the cluster in {} was created with --port-offset {saved}: use the same, or another --data",
                self.path.display()
            ),
            (saved, requested) => Ok(saved.or(requested).unwrap_or(0)),
        }
    }

    /// Saves the port offset of the cluster.
    pub fn save_port_offset(&self, port_offset: u16) -> anyhow::Result<()> {
        let path = self.path.join(PORT_OFFSET_FILE);
        fs::write(&path, format!("{port_offset}\n"))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// The absolute path of the folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Waits until the nodes of an earlier run have exited, at most [`PREVIOUS_NODES_TIMEOUT`].
    /// They exit by themselves if `trilith dev` was killed.
    pub async fn await_previous_nodes(&self, layout: &Layout) {
        let deadline = Instant::now() + PREVIOUS_NODES_TIMEOUT;
        for node in layout.nodes() {
            while is_node_alive(&node.folder) {
                if Instant::now() >= deadline {
                    note(format_args!("{} of an earlier run is still running", node.name));
                    return;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Creates a folder that only its owner can access, unless it exists.
pub fn create(path: &Path) -> anyhow::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.with_context(|| format!("cannot create the folder {}", path.display()))
}

fn lock(path: &Path) -> anyhow::Result<File> {
    let file = path.join("dev.pid");
    let mut claim = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&file)?;
    if flock(&claim, FlockOperation::NonBlockingLockExclusive).is_err() {
        let mut pid = String::new();
        claim.read_to_string(&mut pid)?;
        anyhow::bail!(
            "another `trilith dev` (process {}) uses {}: stop it, or use another --data and --port-offset",
            pid.trim(),
            path.display()
        );
    }
    claim.set_len(0)?;
    claim.rewind()?;
    writeln!(claim, "{}", std::process::id())?;
    Ok(claim)
}

/// The highest N of the existing folders `node-N`.
fn highest_node_number(path: &Path) -> anyhow::Result<u16> {
    let mut highest = 0;
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix("node-")).and_then(|n| n.parse().ok());
        highest = highest.max(number.unwrap_or(0));
    }
    Ok(highest)
}

/// Whether the PID in the folder belongs to a running node. PIDs are reused, so the name of the
/// process is checked too if `/proc` exists.
fn is_node_alive(folder: &Path) -> bool {
    let Ok(text) = fs::read_to_string(folder.join("pid")) else { return false };
    let Some(pid) = text.trim().parse().ok().and_then(Pid::from_raw) else { return false };
    if test_kill_process(pid).is_err() {
        return false;
    }
    let name = fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero()));
    name.map_or(true, |name| name.trim() == "trilith-node")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_folder_is_locked_once() {
        let folder = tempfile::tempdir().unwrap();
        let first = Folder::claim(folder.path(), 3).unwrap();
        let error = Folder::claim(folder.path(), 3).unwrap_err().to_string();
        assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
        drop(first);
        Folder::claim(folder.path(), 3).unwrap();
    }

    #[test]
    fn other_users_cannot_access_a_new_folder() {
        let temp = tempfile::tempdir().unwrap();
        let folder = Folder::claim(&temp.path().join("new"), 3).unwrap();
        assert_eq!(fs::metadata(folder.path()).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn fewer_nodes_than_in_the_folder_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("node-5")).unwrap();
        let error = Folder::claim(folder.path(), 3).unwrap_err().to_string();
        assert!(error.contains("--nodes 5"), "{error}");
        Folder::claim(folder.path(), 5).unwrap();
    }

    #[test]
    fn an_existing_cluster_keeps_its_port_offset() {
        let path = tempfile::tempdir().unwrap();
        let fresh = Folder::claim(path.path(), 3).unwrap();
        assert_eq!(fresh.port_offset(Some(100)).unwrap(), 100);
        fresh.save_port_offset(100).unwrap();
        drop(fresh);
        fs::create_dir(path.path().join("node-3")).unwrap();
        let again = Folder::claim(path.path(), 3).unwrap();
        assert_eq!(again.port_offset(None).unwrap(), 100);
        let error = again.port_offset(Some(0)).unwrap_err().to_string();
        assert!(error.contains("--port-offset 100"), "{error}");
    }

    #[test]
    fn a_reused_pid_is_not_taken_for_a_node() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!is_node_alive(folder.path()));
        fs::write(folder.path().join("pid"), std::process::id().to_string()).unwrap();
        assert!(!is_node_alive(folder.path()));
    }
}
