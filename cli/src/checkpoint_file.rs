//! Checkpoint files: small JSON files beside an export or import, which record where to resume it.

use std::path::Path;
use std::{fs, io};

use anyhow::Context as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::atomic_file;

/// The version of the file format. It is checked before anything else is parsed.
const FORMAT_VERSION: u32 = 1;

/// The content of a checkpoint file.
#[derive(Debug, Serialize, Deserialize)]
struct CheckpointFile<T> {
    format: u32,
    #[serde(flatten)]
    state: T,
}

#[derive(Debug, Deserialize)]
struct FormatField {
    format: u32,
}

/// Writes a checkpoint file atomically.
pub fn save<T: Serialize>(path: &Path, state: &T) -> anyhow::Result<()> {
    let text = serde_json::to_string(&CheckpointFile { format: FORMAT_VERSION, state })?;
    atomic_file::write(path, &format!("{text}\n"))
}

/// Reads a checkpoint file. Returns `None` if it does not exist.
pub fn load<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    let damaged = || format!("{} is damaged: delete it and restart without --resume", path.display());
    let stamp: FormatField = serde_json::from_slice(&text).with_context(damaged)?;
    anyhow::ensure!(
        stamp.format == FORMAT_VERSION,
        "{} has format {}, but this program supports only format {FORMAT_VERSION}",
        path.display(),
        stamp.format
    );
    let stamped: CheckpointFile<T> = serde_json::from_slice(&text).with_context(damaged)?;
    Ok(Some(stamped.state))
}

/// Removes a checkpoint file, if it exists.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct State {
        offset: u64,
    }

    #[test]
    fn a_saved_checkpoint_is_loaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("items.csv.import");
        assert_eq!(load::<State>(&path).unwrap(), None);
        save(&path, &State { offset: 7 }).unwrap();
        save(&path, &State { offset: 8 }).unwrap();
        assert_eq!(load(&path).unwrap(), Some(State { offset: 8 }));
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[test]
    fn unsupported_formats_and_damage_are_distinguished() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        for (text, part) in
            [("{\"format\":2,\"x\":1}", "format 2"), ("{\"format\":1}", "damaged"), ("", "damaged")]
        {
            fs::write(&path, text).unwrap();
            let error = format!("{:#}", load::<State>(&path).unwrap_err());
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
