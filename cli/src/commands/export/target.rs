//! The target of an export: standard output, or a file that gets its final name when it is
//! complete.

use std::fs::{self, File, OpenOptions};
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::checkpoint_file;
use crate::exit::UsageError;
use crate::item_file::FileFormat;
use crate::output::{Format, Output, note};

/// The target of an export.
#[derive(Debug)]
pub enum Target {
    /// Standard output. Such an export cannot be resumed.
    Output(Output),
    File(PartialFile),
}

/// A file that is not complete yet.
#[derive(Debug)]
pub struct PartialFile {
    /// The final path of the file.
    path: PathBuf,
    file: File,
    bytes: u64,
}

/// The parameters and the position of an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportPosition {
    /// The exported table.
    pub table: String,
    pub format: FileFormat,
    /// The prefix of the exported keys.
    pub prefix: Bytes,
    /// The number of exported items.
    pub items: u64,
    /// The cursor of the scan. Empty before the first page.
    pub cursor: Bytes,
}

/// The checkpoint in `FILE.progress`.
#[derive(Debug, Serialize, Deserialize)]
struct State {
    table: String,
    written_as: FileFormat,
    /// In base64.
    prefix: String,
    items: u64,
    /// The length of the file with these items. Data after it is discarded on resume.
    bytes: u64,
    /// In base64.
    cursor: String,
}

impl Target {
    /// Writes to standard output.
    pub fn standard_output() -> Self {
        Self::Output(Output::new(Format::Text))
    }

    /// Creates a new file.
    pub fn create(path: &Path) -> anyhow::Result<Self> {
        anyhow::ensure!(!path.is_dir(), "{} is a folder", path.display());
        checkpoint_file::remove(&checkpoint_path(path))?;
        let partial = partial_path(path);
        let file = File::create(&partial).with_context(|| format!("cannot write {}", partial.display()))?;
        Ok(Self::File(PartialFile { path: path.to_owned(), file, bytes: 0 }))
    }

    /// Opens the file of an interrupted export, and returns its last checkpoint. The table, format
    /// and prefix must be those of `wanted`.
    pub fn reopen(path: &Path, wanted: &ExportPosition) -> anyhow::Result<(Self, ExportPosition)> {
        let progress = checkpoint_path(path);
        let Some(state) = checkpoint_file::load::<State>(&progress)? else {
            let why = format!("there is no {}: export without --resume", progress.display());
            return Err(UsageError(why).into());
        };
        let bytes = state.bytes;
        let stopped = state.into_position().with_context(|| format!("{} is damaged", progress.display()))?;
        if (&stopped.table, stopped.format, &stopped.prefix) != (&wanted.table, wanted.format, &wanted.prefix)
        {
            let why = format!(
                "{} belongs to another export, with a different table, prefix or format",
                progress.display()
            );
            return Err(UsageError(why).into());
        }
        let partial = partial_path(path);
        let file = OpenOptions::new().write(true).open(&partial);
        let mut file = file.with_context(|| format!("cannot write {}", partial.display()))?;
        anyhow::ensure!(
            file.metadata()?.len() >= bytes,
            "{} is shorter than recorded in {}: export without --resume",
            partial.display(),
            progress.display()
        );
        file.set_len(bytes)?;
        file.seek(SeekFrom::End(0))?;
        Ok((Self::File(PartialFile { path: path.to_owned(), file, bytes }), stopped))
    }

    /// Appends bytes.
    pub fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::Output(output) => Ok(output.raw(bytes)?),
            Self::File(partial) => {
                let written = partial.file.write_all(bytes);
                written.with_context(|| format!("cannot write {}", partial_path(&partial.path).display()))?;
                partial.bytes += bytes.len() as u64;
                Ok(())
            }
        }
    }

    /// Syncs the file and saves a checkpoint.
    pub fn save(&mut self, at: &ExportPosition) -> anyhow::Result<()> {
        let Self::File(partial) = self else { return Ok(()) };
        partial.file.sync_data()?;
        let state = State {
            table: at.table.clone(),
            written_as: at.format,
            prefix: STANDARD.encode(&at.prefix),
            items: at.items,
            bytes: partial.bytes,
            cursor: STANDARD.encode(&at.cursor),
        };
        checkpoint_file::save(&checkpoint_path(&partial.path), &state)
    }

    /// Completes the export: renames the file and removes the checkpoint.
    pub fn finish(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Output(output) => Ok(output.flush()?),
            Self::File(partial) => {
                partial.file.sync_all()?;
                let named = fs::rename(partial_path(&partial.path), &partial.path);
                named.with_context(|| format!("cannot write {}", partial.path.display()))?;
                checkpoint_file::remove(&checkpoint_path(&partial.path))
            }
        }
    }

    /// Prints how to resume the export, or removes the file if it is empty.
    pub fn print_resume_hint(&self) {
        let Self::File(partial) = self else { return };
        let name = partial_path(&partial.path);
        let progress = checkpoint_path(&partial.path);
        if progress.exists() {
            note(format_args!(
                "the partial export is in {}; to continue, run the same command with --resume",
                name.display()
            ));
        } else if partial.bytes == 0
            && let Err(error) = checkpoint_file::remove(&name)
        {
            note(format_args!("{error:#}"));
        }
    }
}

impl State {
    fn into_position(self) -> anyhow::Result<ExportPosition> {
        Ok(ExportPosition {
            table: self.table,
            format: self.written_as,
            prefix: STANDARD.decode(self.prefix)?.into(),
            items: self.items,
            cursor: STANDARD.decode(self.cursor)?.into(),
        })
    }
}

fn partial_path(path: &Path) -> PathBuf {
    path.with_added_extension("partial")
}

fn checkpoint_path(path: &Path) -> PathBuf {
    path.with_added_extension("progress")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(items: u64, cursor: &'static [u8]) -> ExportPosition {
        let cursor = Bytes::from_static(cursor);
        ExportPosition {
            table: "t".into(),
            format: FileFormat::Csv,
            prefix: Bytes::from_static(b"p\xff"),
            items,
            cursor,
        }
    }

    #[test]
    fn data_after_the_last_checkpoint_is_discarded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("all.csv");
        let mut target = Target::create(&path).unwrap();
        target.write(b"one,").unwrap();
        target.save(&at(1, b"\x00c")).unwrap();
        target.write(b"lost").unwrap();
        drop(target);
        let (mut target, stopped) = Target::reopen(&path, &at(0, b"")).unwrap();
        assert_eq!(stopped, at(1, b"\x00c"));
        target.write(b"two").unwrap();
        assert!(!path.exists());
        target.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"one,two");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn only_the_same_export_is_resumed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("all.csv");
        let error = |wanted: &ExportPosition| Target::reopen(&path, wanted).unwrap_err().to_string();
        assert!(error(&at(0, b"")).contains("without --resume"));
        let mut target = Target::create(&path).unwrap();
        target.write(b"one").unwrap();
        target.save(&at(1, b"c")).unwrap();
        assert!(error(&ExportPosition { table: "u".into(), ..at(0, b"") }).contains("another export"));
        fs::write(partial_path(&path), b"o").unwrap();
        assert!(error(&at(0, b"")).contains("shorter"));
        Target::create(&path).unwrap();
        assert!(error(&at(0, b"")).contains("there is no"));
    }
}
