//! Damages the files of nodes, and measures disk usage.

use std::cmp::Reverse;
use std::fs::{self, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The files of a folder with this extension, the largest first.
pub fn with_extension(folder: &Path, extension: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|other| other == extension) {
            found.push((entry.metadata()?.len(), entry.path()));
        }
    }
    found.sort_by(|one, other| other.cmp(one));
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// The disk usage of a folder. Files that disappear meanwhile are not counted.
pub fn disk_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let found = entry.metadata().ok()?;
        Some(if found.is_dir() { disk_bytes(&entry.path()) } else { found.blocks() * 512 })
    });
    sizes.sum()
}

/// Inverts the byte in the middle of a file, and returns its offset.
pub fn flip_in_the_middle(file: &Path) -> anyhow::Result<u64> {
    let middle = fs::metadata(file)?.len() / 2;
    flip(file, middle)?;
    Ok(middle)
}

/// Inverts the first byte of a text in the first file that contains it, and returns the file and
/// the offset.
pub fn flip_text(files: &[PathBuf], text: &str) -> anyhow::Result<(PathBuf, u64)> {
    for file in files {
        let bytes = fs::read(file)?;
        if let Some(at) = bytes.windows(text.len()).position(|part| part == text.as_bytes()) {
            flip(file, at as u64)?;
            return Ok((file.clone(), at as u64));
        }
    }
    anyhow::bail!("none of {files:?} holds {text:?}")
}

/// Inverts the first byte of a text in the newest log segment of a data folder that contains it, and returns
/// the file.
pub fn flip_text_in_log(data: &Path, text: &str) -> anyhow::Result<PathBuf> {
    let mut segments = with_extension(&data.join("raft/segments"), "segment")?;
    segments.sort_by_key(|file| Reverse(file.metadata().and_then(|found| found.modified()).ok()));
    Ok(flip_text(&segments, text)?.0)
}

/// Inverts a byte of the index block of an SST file. That block precedes the properties.
pub fn flip_index_block(file: &Path) -> anyhow::Result<()> {
    const FIRST_PROPERTY: &[u8] = b"rocksdb.block.based.table.";
    let at = fs::read(file)?.windows(FIRST_PROPERTY.len()).position(|part| part == FIRST_PROPERTY);
    flip(file, at.context("the file has no properties")? as u64 - 200)
}

/// The name of a file, without its folder.
pub fn name_of(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Inverts a byte. Doing it twice restores the file.
pub fn flip(file: &Path, offset: u64) -> anyhow::Result<()> {
    let mut open = OpenOptions::new().read(true).write(true).open(file)?;
    let mut byte = [0];
    open.seek(SeekFrom::Start(offset))?;
    open.read_exact(&mut byte)?;
    open.seek(SeekFrom::Start(offset))?;
    open.write_all(&[!byte[0]])?;
    Ok(open.sync_all()?)
}

/// Replaces a text in a file, which must contain it.
pub fn replace_text(file: &Path, from: &str, to: &str) -> anyhow::Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    anyhow::ensure!(text.contains(from), "{} does not hold {from:?}:\n{text}", file.display());
    Ok(fs::write(file, text.replace(from, to))?)
}
