//! The input of an import: a file, a stream, or a running Redis.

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
use crate::item_file::{
    ChosenColumns, FileFormat, ItemReader, Location, Position, ReadError, Selection, databases_of_rdb,
};
use crate::output::note;
use crate::quantity::show_count;

/// What an import reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// A file or a stream.
    Items(FileFormat),
    /// A running Redis.
    Redis,
}

const RDB: SourceKind = SourceKind::Items(FileFormat::Rdb);

/// The import into one table. Each database of a Redis has its own.
#[derive(Debug, Clone, Copy)]
pub struct Pass {
    pub database: u64,
    pub is_first: bool,
    /// Whether the other databases are imported too.
    pub is_one_of_all: bool,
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

impl Pass {
    pub fn only(database: u64) -> Self {
        Self { database, is_first: true, is_one_of_all: false }
    }
}

impl SourceKind {
    /// Converts a position to the form shown to users.
    pub fn location(self, position: Position) -> Location {
        match self {
            Self::Items(format) => format.location(position),
            Self::Redis => Location::ScannedKeys(position.offset),
        }
    }
}

impl Import {
    /// Without a chosen database or table, all databases of a Redis are imported. A stream can be read only once.
    pub(super) fn passes(&self, global: &Global) -> anyhow::Result<Vec<Pass>> {
        let kind = self.kind()?;
        self.check_options(kind)?;
        let only = |database: Option<u64>| Ok(vec![Pass::only(database.unwrap_or(0))]);
        let mut databases = match kind {
            SourceKind::Redis => {
                let mut reader = RedisReader::connect(&self.file.to_string_lossy())?;
                if global.table_is_given || reader.named_database().is_some() {
                    return only(reader.named_database());
                }
                let listed = reader.databases().map_err(|error| {
                    anyhow::anyhow!(
                        "{}: cannot list the databases, so end the URL with one, such as /0: {error}",
                        reader.name()
                    )
                })?;
                listed.into_iter().map(|(database, _)| database).collect()
            }
            RDB if !global.table_is_given && self.db.is_none() && self.file.is_file() => {
                self.databases_of_file()?
            }
            SourceKind::Items(_) => return only(self.db),
        };
        if databases.is_empty() {
            databases.push(0);
        }
        let pass = |(index, database)| Pass { database, is_first: index == 0, is_one_of_all: true };
        Ok(databases.into_iter().enumerate().map(pass).collect())
    }

    /// The databases of an RDB file that are still to be imported.
    fn databases_of_file(&self) -> anyhow::Result<Vec<u64>> {
        let name = self.file.display();
        let file = File::open(&self.file).with_context(|| format!("cannot read {name}"))?;
        let mut databases = databases_of_rdb(file).with_context(|| name.to_string())?;
        if self.resume
            && let Some(table) = Checkpoint::table_of(&self.file)?
        {
            let stopped =
                databases.iter().position(|database| TableName::of_database(*database).as_str() == table);
            databases.drain(..stopped.unwrap_or(0));
        }
        Ok(databases)
    }

    /// Opens the input.
    pub(super) fn open(&self, pass: Pass, global: &Global) -> anyhow::Result<Source> {
        let kind = self.kind()?;
        let SourceKind::Items(format) = kind else {
            return connect(&self.file.to_string_lossy(), pass, global);
        };
        let columns = self.key.clone().map(|key| ChosenColumns { key, value: self.value.clone() });
        let selection = &Selection { columns, database: pass.database };
        let table = if kind == RDB { choose_table(pass.database, global) } else { global.table.clone() };
        if self.file == Path::new("-") {
            return self.stream(kind, "standard input", table, || format.read_standard_input(selection));
        }
        let name = self.file.display().to_string();
        let file = File::open(&self.file).with_context(|| format!("cannot read {name}"))?;
        let data = file.metadata().with_context(|| format!("cannot read {name}"))?;
        anyhow::ensure!(!data.is_dir(), "{name} is a folder");
        if !data.is_file() {
            return self.stream(kind, &name, table, || format.read_stream(BufReader::new(file), selection));
        }
        let only_database = (!pass.is_one_of_all).then_some(pass.database);
        let checkpoint = Checkpoint::new(&self.file, file.try_clone()?, &table, only_database);
        let from = (self.resume && pass.is_first).then(|| checkpoint.load()).transpose()?;
        if from.is_none() && checkpoint.exists() {
            note(format_args!(
                "starting from the beginning: use --resume to continue at the checkpoint in {}",
                checkpoint.path().display()
            ));
        }
        let reader = format.read_file(file, from, selection).with_context(|| name.clone())?;
        let from = from.unwrap_or_else(|| reader.position());
        let end = Some(data.len());
        Ok(Source {
            kind,
            name,
            table,
            reader,
            from,
            end,
            file: Some(SourceFile { checkpoint, is_resumable: true, follows_others: !pass.is_first }),
        })
    }

    fn kind(&self) -> Result<SourceKind, UsageError> {
        if self.file.to_string_lossy().contains("://") {
            return Ok(SourceKind::Redis);
        }
        let format = self.format.or_else(|| FileFormat::from_extension(&self.file));
        format.map(SourceKind::Items).ok_or_else(|| {
            UsageError("unknown file extension: set --format to jsonl, csv, binary or rdb".to_owned())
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
            (kind != RDB && self.db.is_some(), "--db works only with RDB files"),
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

fn connect(url: &str, pass: Pass, global: &Global) -> anyhow::Result<Source> {
    let mut reader = RedisReader::connect(url)?;
    let name = reader.name().to_owned();
    let from = reader.position();
    let end = reader.select(pass.database).map_err(|error| anyhow::anyhow!("{name}: {error}"))?;
    let table = choose_table(pass.database, global);
    if pass.is_first
        && let Ok(libraries @ 1..) = reader.libraries()
    {
        note(format_args!("not imported: the functions of FUNCTION LIST (libraries: {libraries})"));
    }
    match reader.databases() {
        Ok(_) if pass.is_one_of_all => {}
        Ok(all) => {
            for (database, count) in all.into_iter().filter(|(database, _)| *database != pass.database) {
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
