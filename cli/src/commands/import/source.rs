//! The input of an import: a file, a stream, or a running Redis.

use std::ffi::OsStr;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use anyhow::Context as _;
use placement::TableName;

use super::checkpoint::Checkpoint;
use super::redis::RedisReader;
use super::{Import, SourceFile};
use crate::arguments::Global;
use crate::exit::UsageError;
use crate::item_file::{ChosenColumns, FileFormat, ItemReader, Location, Position, ReadError, read_rdb};
use crate::output::note;
use crate::quantity::show_count;

/// What an import reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// Items in one of our formats.
    Items(FileFormat),
    /// An RDB file of Redis.
    Rdb,
    /// A running Redis.
    Redis,
}

/// An open input.
pub struct Source {
    pub kind: SourceKind,
    /// Its name in messages.
    pub name: String,
    /// The table that gets the items.
    pub table: String,
    pub reader: Box<dyn ItemReader>,
    /// Where reading begins.
    pub from: Position,
    /// The offset of its end, if it is known.
    pub end: Option<u64>,
    /// Set for a regular file, from which the import can be resumed.
    pub file: Option<SourceFile>,
}

impl SourceKind {
    /// Converts a position to the form shown to users.
    pub fn location(self, place: Position) -> Location {
        match self {
            Self::Items(format) => format.location(place),
            Self::Rdb => Location::Byte(place.offset),
            Self::Redis => Location::ScannedKeys(place.offset),
        }
    }
}

impl Import {
    /// Opens the input.
    pub(super) fn open(&self, global: &Global) -> anyhow::Result<Source> {
        let kind = self.kind()?;
        self.check_options(kind)?;
        let columns = self.key.clone().map(|key| ChosenColumns { key, value: self.value.clone() });
        let format = match kind {
            SourceKind::Redis => return connect(&self.file.to_string_lossy(), global),
            SourceKind::Rdb => None,
            SourceKind::Items(format) => Some(format),
        };
        let table =
            if kind == SourceKind::Rdb { choose_table(self.db, global) } else { global.table.clone() };
        if let Some(format) = format.filter(|_| self.file == Path::new("-")) {
            return self
                .stream(kind, "standard input", table, || format.read_standard_input(columns.as_ref()));
        }
        let name = self.file.display().to_string();
        let file = File::open(&self.file).with_context(|| format!("cannot read {name}"))?;
        let data = file.metadata().with_context(|| format!("cannot read {name}"))?;
        anyhow::ensure!(!data.is_dir(), "{name} is a folder");
        if !data.is_file() {
            return self.stream(kind, &name, table, || match format {
                Some(format) => format.read_stream(BufReader::new(file), columns.as_ref()),
                None => read_rdb(file, self.db, None),
            });
        }
        let checkpoint = Checkpoint::new(&self.file, file.try_clone()?, &table);
        let from = self.resume.then(|| checkpoint.load()).transpose()?;
        if from.is_none() && checkpoint.exists() {
            note(format_args!(
                "starting from the beginning: use --resume to continue at the checkpoint in {}",
                checkpoint.path().display()
            ));
        }
        let reader = match format {
            Some(format) => format.read_file(file, from, columns.as_ref()),
            None => read_rdb(file, self.db, from),
        };
        let reader = reader.with_context(|| name.clone())?;
        let from = from.unwrap_or_else(|| reader.position());
        let end = Some(data.len());
        Ok(Source {
            kind,
            name,
            table,
            reader,
            from,
            end,
            file: Some(SourceFile { checkpoint, is_resumable: true }),
        })
    }

    fn kind(&self) -> Result<SourceKind, UsageError> {
        if self.file.to_string_lossy().contains("://") {
            return Ok(SourceKind::Redis);
        }
        if self.format.is_none() && self.file.extension() == Some(OsStr::new("rdb")) {
            return Ok(SourceKind::Rdb);
        }
        let format = self.format.or_else(|| FileFormat::from_extension(&self.file));
        format.map(SourceKind::Items).ok_or_else(|| {
            UsageError("unknown file extension: set --format to jsonl, csv or binary".to_owned())
        })
    }

    fn check_options(&self, kind: SourceKind) -> Result<(), UsageError> {
        let is_binary = kind == SourceKind::Items(FileFormat::Binary);
        let has_lines = matches!(kind, SourceKind::Items(format) if format.has_lines());
        let wrong = [
            (
                is_binary && (self.from_line.is_some() || self.skip_bad),
                "--from-line and --skip-bad do not work with binary files, which have no lines",
            ),
            (!has_lines && self.from_line.is_some(), "--from-line works only with JSON lines and CSV"),
            (kind != SourceKind::Items(FileFormat::Csv) && self.key.is_some(), "--key works only with CSV"),
            (kind != SourceKind::Rdb && self.db != 0, "--db works only with RDB files"),
            (kind == SourceKind::Redis && self.resume, "--resume requires a file: repeat the import instead"),
        ];
        match wrong.into_iter().find(|(is_wrong, _)| *is_wrong) {
            Some((_, why)) => Err(UsageError(why.to_owned())),
            None => Ok(()),
        }
    }

    /// Opens an input that can be read only once.
    fn stream(
        &self,
        kind: SourceKind,
        name: &str,
        table: String,
        read: impl FnOnce() -> Result<Box<dyn ItemReader>, ReadError>,
    ) -> anyhow::Result<Source> {
        anyhow::ensure!(!self.resume, UsageError("--resume requires a file: use --from-line".to_owned()));
        let reader = read().with_context(|| name.to_owned())?;
        Ok(Source {
            kind,
            name: name.to_owned(),
            table,
            from: reader.position(),
            reader,
            end: None,
            file: None,
        })
    }
}

fn connect(url: &str, global: &Global) -> anyhow::Result<Source> {
    let mut reader = RedisReader::connect(url)?;
    let (name, from) = (reader.name().to_owned(), reader.position());
    let end = reader.key_count().map_err(|error| anyhow::anyhow!("{name}: {error}"))?;
    let table = choose_table(reader.database(), global);
    match reader.other_databases() {
        Ok(others) => {
            for (database, count) in others {
                let keys = if count == 1 { "key" } else { "keys" };
                note(format_args!("not imported: {} {keys} in database {database}", show_count(count)));
            }
        }
        Err(error) => note(format_args!("cannot check whether other databases have keys: {error}")),
    }
    Ok(Source {
        kind: SourceKind::Redis,
        name,
        table,
        reader: Box::new(reader),
        from,
        end: Some(end),
        file: None,
    })
}

/// Chooses the table for a Redis database, and prints it. By default, it is the one that SELECT chooses.
fn choose_table(database: u64, global: &Global) -> String {
    let table = if global.table_is_given {
        global.table.clone()
    } else {
        TableName::of_database(database).to_string()
    };
    note(format_args!("importing database {database} into table {table}"));
    table
}
