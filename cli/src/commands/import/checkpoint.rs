//! `FILE.import`: the checkpoint of an import. All items before it are in the table.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::checkpoint_file;
use crate::exit::UsageError;
use crate::item_file::Position;

/// The number of bytes before the checkpoint that must be unchanged on resume.
const COMPARED_BYTES: u64 = 64 << 10;

/// The checkpoint of a file.
#[derive(Debug)]
pub struct Checkpoint {
    path: PathBuf,
    file: File,
    table: String,
    /// None: all databases are imported.
    only_database: Option<u64>,
    saved: Option<Position>,
}

#[derive(Debug, Serialize, Deserialize)]
struct State {
    table: String,
    only_database: Option<u64>,
    #[serde(flatten)]
    position: Position,
    /// CRC32C of the last [`COMPARED_BYTES`] before the position.
    before: u32,
}

impl Checkpoint {
    /// Creates a checkpoint for an import of a file into a table. Nothing is written yet.
    pub fn new(path: &Path, file: File, table: &str, only_database: Option<u64>) -> Self {
        Self {
            path: path.with_added_extension("import"),
            file,
            table: table.to_owned(),
            only_database,
            saved: None,
        }
    }

    /// The path of the checkpoint file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether there is a checkpoint of an earlier import.
    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// The table of an earlier import of a file.
    pub fn table_of(path: &Path) -> anyhow::Result<Option<String>> {
        Ok(checkpoint_file::load::<State>(&path.with_added_extension("import"))?.map(|state| state.table))
    }

    /// Loads the position at which an earlier import stopped. Fails if the table or the file is
    /// another one.
    pub fn load(&self) -> anyhow::Result<Position> {
        let path = self.path.display();
        let Some(state) = checkpoint_file::load::<State>(&self.path)? else {
            return Err(UsageError(format!("there is no {path}: import without --resume")).into());
        };
        if state.table != self.table {
            let why =
                format!("{path} belongs to an import into the table {:?}, not {:?}", state.table, self.table);
            return Err(UsageError(why).into());
        }
        if state.only_database != self.only_database {
            let option = state
                .only_database
                .map_or("neither --db nor --table".to_owned(), |number| format!("--db {number}"));
            return Err(UsageError(format!("{path} belongs to an import with {option}")).into());
        }
        let same = self.file.metadata()?.len() >= state.position.offset
            && checksum_before(&self.file, state.position.offset)? == state.before;
        anyhow::ensure!(
            same,
            "the imported part of the file has changed: import it from the beginning, without --resume"
        );
        Ok(state.position)
    }

    /// Saves a position, unless it is the saved one.
    pub fn save(&mut self, position: Position) -> anyhow::Result<()> {
        if self.saved != Some(position) {
            let before = checksum_before(&self.file, position.offset)?;
            let state =
                State { table: self.table.clone(), only_database: self.only_database, position, before };
            checkpoint_file::save(&self.path, &state)?;
            self.saved = Some(position);
        }
        Ok(())
    }

    /// Removes the checkpoint file.
    pub fn remove(&self) -> anyhow::Result<()> {
        checkpoint_file::remove(&self.path)
    }
}

fn checksum_before(file: &File, offset: u64) -> io::Result<u32> {
    let start = offset.saturating_sub(COMPARED_BYTES);
    let mut bytes = vec![0; (offset - start) as usize];
    file.read_exact_at(&mut bytes, start)?;
    Ok(crc32c::crc32c(&bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_an_import_of_the_same_file_is_resumed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("items.jsonl");
        let open = |table| Checkpoint::new(&path, File::open(&path).unwrap(), table, Some(3));
        fs::write(&path, "one\ntwo\nthr").unwrap();
        let position = Position { offset: 8, number: 3 };
        assert!(open("t").load().unwrap_err().to_string().contains("without --resume"));
        open("t").save(position).unwrap();
        fs::write(&path, "one\ntwo\nthree\nfour\n").unwrap();
        assert_eq!(open("t").load().unwrap(), position);
        assert!(open("other").load().unwrap_err().to_string().contains("the table \"t\""));
        let of_all = Checkpoint { only_database: None, ..open("t") };
        assert!(of_all.load().unwrap_err().to_string().contains("with --db 3"));
        for changed in ["one\nTWO\nthree\n", "one\n"] {
            fs::write(&path, changed).unwrap();
            assert!(open("t").load().unwrap_err().to_string().contains("has changed"));
        }
        open("t").remove().unwrap();
        assert!(!open("t").exists());
    }
}
