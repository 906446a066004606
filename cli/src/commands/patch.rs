//! `trilith patch`

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use trilith_client::Patch as Change;

use super::put::{ConditionFlags, show_result};
use super::{bytes, input};
use crate::arguments::Global;
use crate::exit::Exit;
use crate::output::Output;

const EXAMPLES: &str = "\
Examples:
  trilith patch user:7 '{\"address\":{\"city\":\"Bern\"},\"fax\":null}'       # sets the city, removes fax
  trilith patch user:7 --file change.json
  trilith patch user:7 --json-patch '[{\"op\":\"add\",\"path\":\"/tags/-\",\"value\":\"new\"}]'
  trilith patch user:7 '{\"seen\":true}' --if-version 41                # only if the version is still 41";

/// Change parts of a JSON value atomically.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Patch {
    /// The key.
    key: OsString,
    /// The patch, a JSON Merge Patch (RFC 7396). It creates the key if it does not exist. Standard
    /// input is read if the patch is missing or -.
    #[arg(value_name = "PATCH")]
    changes: Option<OsString>,
    /// Read the patch from a file.
    #[arg(short, long, value_name = "PATH", conflicts_with = "changes")]
    file: Option<PathBuf>,
    /// The patch is a JSON Patch (RFC 6902), a list of operations.
    #[arg(long = "json-patch")]
    by_operations: bool,
    #[command(flatten)]
    condition: ConditionFlags,
}

impl Patch {
    /// Whether the patch is read from standard input.
    pub fn reads_standard_input(&self) -> bool {
        input::is_standard_input(self.changes.as_deref(), self.file.as_deref())
    }

    /// Patches the value.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let patch = input::read_value(self.changes, self.file).await?;
        let change = if self.by_operations { Change::Json(patch) } else { Change::Merge(patch) };
        let table = global.open_table().await?;
        let done = table.patch(bytes(self.key), change, self.condition.condition()).await?;
        Ok(show_result("patched", done.applied, done.version, out)?)
    }
}
