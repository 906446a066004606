//! `trilith get`

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use trilith_client::GetOptions;

use super::bytes;
use crate::arguments::Global;
use crate::duration::parse_duration;
use crate::exit::Exit;
use crate::json;
use crate::output::{Output, note};

const EXAMPLES: &str = "\
Examples:
  trilith get greeting
  trilith get greeting -o json             # with version and time to live
  trilith get user:7 -o json | jq .value.name
  trilith get logo --raw > logo.png        # the exact bytes
  trilith get greeting --stale             # from any replica, possibly stale
  trilith get user:7 --path '$.address.city'
  trilith get session --touch 30m          # and extend its time to live to 30 minutes";

/// Print the value of a key and a newline.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Get {
    /// The key.
    key: OsString,
    /// Print the exact bytes of the value, without a newline at the end.
    #[arg(long)]
    raw: bool,
    /// Read from any replica, which may return an older value.
    #[arg(long)]
    stale: bool,
    /// Print only the part of a JSON value at this path. With several paths, print an object.
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    /// Extend the TTL of the item to at least this time. Items that do not expire stay as they are.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "stale")]
    touch: Option<Duration>,
}

impl Get {
    /// Reads the key.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let table = global.open_table().await?;
        let key = bytes(self.key);
        let by_path = !self.paths.is_empty();
        let as_json = out.is_json() && !self.raw;
        let options = GetOptions { stale: self.stale, paths: self.paths, touch: self.touch };
        match table.get_with(key, options).await? {
            Some(item) if by_path && item.value.is_empty() => {
                if as_json {
                    out.json(&json!({"found": false, "version": item.version}))?;
                } else {
                    note("the path does not match anything in the value");
                }
                return Ok(Exit::NotMet);
            }
            Some(item) if as_json && by_path => out.json(&json::part(&item))?,
            Some(item) if as_json => out.json(&json::item(&item, true))?,
            Some(item) if self.raw => out.raw(&item.value)?,
            Some(item) => out.line(&item.value)?,
            None => {
                if as_json {
                    out.json(&json!({"found": false}))?;
                } else {
                    note("not found");
                }
                return Ok(Exit::NotMet);
            }
        }
        Ok(Exit::Done)
    }
}
