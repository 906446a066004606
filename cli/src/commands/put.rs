//! `trilith put`

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use trilith_client::{Condition, ContentKind, PutOptions};

use super::{bytes, input};
use crate::arguments::Global;
use crate::duration::parse_duration;
use crate::exit::Exit;
use crate::json::is_document;
use crate::output::{Output, note};

const EXAMPLES: &str = "\
Examples:
  trilith put greeting hello
  trilith put session abc --ttl 30m
  trilith put logo --file logo.png
  gzip < app.log | trilith put log         # the value is standard input
  trilith put owner me --if-absent         # exit status 3 if the key exists
  trilith put counter 8 --if-version 41    # only if the version is still 41";

/// Write a key.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Put {
    /// The key.
    key: OsString,
    /// The value. Standard input is read if it is missing or -.
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Read the value from a file.
    #[arg(short, long, value_name = "PATH", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// The time to live, for example 10s, 5m, 1h or 1d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    ttl: Option<Duration>,
    #[command(flatten)]
    condition: ConditionFlags,
}

/// The condition of a write. At most one can be given.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct ConditionFlags {
    /// Write only if the key does not exist.
    #[arg(long = "if-absent")]
    absent: bool,
    /// Write only if the key exists.
    #[arg(long = "if-exists")]
    exists: bool,
    /// Write only if the key has this version; 0: if it does not exist.
    #[arg(long = "if-version", value_name = "N")]
    version: Option<u64>,
}

impl ConditionFlags {
    /// Converts the flags to a condition of the client.
    pub fn condition(&self) -> Option<Condition> {
        match self {
            Self { absent: true, .. } => Some(Condition::Absent),
            Self { exists: true, .. } => Some(Condition::Exists),
            Self { version, .. } => version.map(Condition::Version),
        }
    }
}

impl Put {
    /// Whether the value is read from standard input.
    pub fn reads_standard_input(&self) -> bool {
        input::is_standard_input(self.value.as_deref(), self.file.as_deref())
    }

    /// Writes the key.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let value = input::read_value(self.value, self.file).await?;
        let condition = self.condition.condition();
        // REST and `-o json` show values of this kind as JSON.
        let content = if is_document(&value) { ContentKind::Json } else { ContentKind::Bytes };
        let options = PutOptions { ttl: self.ttl, condition, content, ..PutOptions::default() };
        let table = global.open_table().await?;
        let put = table.put(bytes(self.key), value, options).await?;
        Ok(show_result("written", put.applied, put.version, out)?)
    }
}

/// Prints whether a key was `written` or `patched`, and its version.
pub fn show_result(action: &str, applied: bool, version: u64, out: &mut Output) -> std::io::Result<Exit> {
    if out.is_json() {
        out.json(&json!({"applied": applied, "version": version}))?;
    } else if applied {
        out.line(format!("version {version}"))?;
    } else if version == 0 {
        note(format_args!("not {action}: the key does not exist"));
    } else {
        note(format_args!("not {action}: the key's version is {version}"));
    }
    Ok(if applied { Exit::Done } else { Exit::NotMet })
}
