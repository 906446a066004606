//! Replaces files atomically: after a crash, a file has its old contents or its new ones.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use anyhow::Context as _;

/// Replaces or creates a file.
pub fn write(path: &Path, contents: &str) -> anyhow::Result<()> {
    replace(path, contents, 0o666).with_context(|| format!("cannot write {}", path.display()))
}

/// Replaces or creates a file with a secret, which only its owner can read. Creates its folder.
pub fn write_private(path: &Path, contents: &str) -> anyhow::Result<()> {
    path.parent()
        .map_or(Ok(()), |folder| DirBuilder::new().recursive(true).mode(0o700).create(folder))
        .and_then(|()| replace(path, contents, 0o600))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn replace(path: &Path, contents: &str, mode: u32) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    // A file that an interrupted write left behind may have other permissions.
    if let Err(error) = fs::remove_file(&temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    file.write_all(contents.as_bytes())?;
    file.sync_data()?;
    fs::rename(&temporary, path)
}
