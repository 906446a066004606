//! The quarantine: damaged databases that a node keeps until all their replicas are repaired.
//!
//! ```text
//!   damaged/state-<n>/     a state; a replica without another source is copied from it
//!   damaged/node-<uuid>/   the log and the state of the node's former id
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use control::identity::DataFolder;
use placement::NodeId;
use state_machine::engine::StateResult;
use storage::StateFiles;

const FOLDER: &str = "damaged";

/// A folder with damaged data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quarantine {
    /// A state. Newer ones have higher numbers.
    State(u64),
    /// Both databases of a former id.
    Node(NodeId),
}

impl Quarantine {
    /// All that a data folder has, the newest state first.
    pub(crate) fn list(folder: &DataFolder) -> Vec<Self> {
        let entries = fs::read_dir(folder.path().join(FOLDER)).into_iter().flatten().flatten();
        let mut all: Vec<Self> =
            entries.filter_map(|entry| Self::parse(entry.file_name().to_str()?)).collect();
        all.sort_unstable_by(|one, other| other.cmp(one));
        all
    }

    /// The name for another state.
    pub fn next_state(folder: &DataFolder) -> Self {
        let numbers = Self::list(folder).into_iter().filter_map(|quarantined| match quarantined {
            Self::State(number) => Some(number),
            Self::Node(_) => None,
        });
        Self::State(numbers.max().unwrap_or(0) + 1)
    }

    pub fn path(self, folder: &DataFolder) -> PathBuf {
        folder.path().join(FOLDER).join(match self {
            Self::State(number) => format!("state-{number}"),
            Self::Node(node) => format!("node-{node}"),
        })
    }

    fn parse(name: &str) -> Option<Self> {
        match name.split_once('-')? {
            ("state", number) => number.parse().ok().map(Self::State),
            ("node", node) => node.parse().ok().map(Self::Node),
            _ => None,
        }
    }
}

/// Keeps a checkpoint of the state in the quarantine. Returns its folder. This blocks the thread.
pub fn keep_checkpoint(folder: &DataFolder, files: &dyn StateFiles) -> StateResult<PathBuf> {
    let path = Quarantine::next_state(folder).path(folder);
    // The checkpoint fails with the same error.
    let _ = create_parent(&path);
    files.checkpoint(&path)?;
    Ok(path)
}

/// Creates the folder that is to contain a path.
fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

/// Moves a folder durably, if it exists.
pub fn move_folder(from: &Path, to: &Path) -> io::Result<()> {
    if !from.try_exists()? {
        return Ok(());
    }
    create_parent(to)?;
    fs::rename(from, to)?;
    // At most `damaged` and the folder of a node are new.
    to.ancestors().skip(1).take(2).chain(from.parent()).try_for_each(|folder| File::open(folder)?.sync_all())
}
