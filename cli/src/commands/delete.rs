//! `trilith delete`

use std::ffi::OsString;

use clap::Args;
use serde_json::json;
use trilith_client::Condition;

use super::bytes;
use super::pages::hint_at_pattern;
use crate::arguments::Global;
use crate::exit::{Exit, UsageError};
use crate::output::{Output, note};

const EXAMPLES: &str = "\
Examples:
  trilith delete greeting                  # exit status 3 if the key does not exist
  trilith delete owner --if-version 17
  trilith delete --prefix session:         # not atomic; prints the number of keys";

/// Delete a key, or all keys with a prefix.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Delete {
    /// The key.
    #[arg(required_unless_present = "prefix")]
    key: Option<OsString>,
    /// Delete all keys with this prefix.
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["key", "if_version"])]
    prefix: Option<OsString>,
    /// Delete only if the key has this version.
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
}

impl Delete {
    /// Deletes the keys.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        if let Some(prefix) = self.prefix {
            return delete_prefix(prefix, global, out).await;
        }
        let table = global.open_table().await?;
        let answer = table
            .delete(bytes(self.key.unwrap_or_default()), self.if_version.map(Condition::Version))
            .await?;
        if out.is_json() {
            out.json(&json!({"deleted": answer.deleted, "version": answer.version}))?;
        } else if answer.deleted {
            out.line("deleted")?;
        } else if self.if_version.is_some() && answer.version > 0 {
            note(format_args!("not deleted: the key's version is {}", answer.version));
        } else {
            note("not found");
        }
        Ok(if answer.deleted { Exit::Done } else { Exit::NotMet })
    }
}

async fn delete_prefix(prefix: OsString, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
    if prefix.is_empty() {
        return Err(UsageError("--prefix must not be empty: it would delete all keys".to_owned()).into());
    }
    let prefix = bytes(prefix);
    let deleted = global.open_table().await?.delete_prefix(prefix.clone()).await?;
    if deleted == 0 {
        hint_at_pattern(&prefix);
    }
    let noun = if deleted == 1 { "key" } else { "keys" };
    out.show(|| format!("deleted {deleted} {noun}"), || json!({"count": deleted}))?;
    Ok(Exit::Done)
}
