//! Checks RocksDB's write-ahead files before RocksDB reads them.
//!
//! RocksDB must cut off a record that a crash tore, and must never cut off one that was
//! acknowledged. Its own recovery cannot always distinguish them. With
//! `TolerateCorruptedTailRecords`, a changed length in the last 32 KiB of a file silently ends
//! recovery, zeros silently drop the rest of their block, and a changed type can end recovery or
//! make it loop forever. With `AbsoluteConsistency`, a torn record is an error.
//!
//! So this module reads the files first. Its rule follows from how the log is written: each batch
//! is synced before the next one begins. Only the last record of the last file can be torn, and it
//! is cut off. Damage in an earlier file, or damage that is followed by a later record, is an
//! error. The files are then clean, and RocksDB opens them with `AbsoluteConsistency` as a second
//! check. One thing cannot be known: whether a damaged *very last* record had been synced.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use encryption::{Cipher, DataFile, PREFIX_BYTES};

use self::damage::examine;
use super::error::LogError;

pub mod damage;

/// Checks all write-ahead files of a closed database, and cuts a torn record off the last one.
pub(crate) fn check_and_cut(folder: &Path, cipher: Option<&Cipher>) -> Result<(), LogError> {
    let prefix = if cipher.is_some() { PREFIX_BYTES as u64 } else { 0 };
    let files = write_ahead_files(folder)?;
    let count = files.len();
    for (at, file) in files.into_iter().enumerate() {
        let failed = |source| LogError::File { path: file.clone(), source };
        let mut contents = DataFile::open(&file, cipher).map_err(failed)?;
        let Some(damage) = examine(&mut contents).map_err(failed)? else { continue };
        let offset = prefix + damage.offset;
        let record_start = prefix + damage.record_start;
        if damage.later_record || at + 1 < count {
            return Err(LogError::Damaged { file, offset, what: damage.what });
        }
        tracing::warn!(
            file = %file.display(), offset = record_start, what = damage.what,
            "cutting off the last record of the log, which a crash left unfinished"
        );
        let open = OpenOptions::new().write(true).open(&file).map_err(failed)?;
        open.set_len(record_start).and_then(|()| open.sync_all()).map_err(failed)?;
    }
    Ok(())
}

/// The write-ahead files of a database, oldest first.
pub(crate) fn write_ahead_files(folder: &Path) -> Result<Vec<PathBuf>, LogError> {
    let failed = |source| LogError::File { path: folder.to_owned(), source };
    let mut files = Vec::new();
    for item in fs::read_dir(folder).map_err(failed)? {
        let path = item.map_err(failed)?.path();
        let number =
            path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse::<u64>().ok());
        if let (Some(number), Some("log")) = (number, path.extension().and_then(|end| end.to_str())) {
            files.push((number, path));
        }
    }
    files.sort();
    Ok(files.into_iter().map(|(_, path)| path).collect())
}
