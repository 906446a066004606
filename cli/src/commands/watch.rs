//! `trilith watch`

use std::ffi::OsString;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use clap::Args;
use serde::Serialize;
use serde_json::json;
use trilith_client::{Changes, Error, Event, EventKind, Interest, Keys, WatchOptions};

use super::bytes;
use super::pages::hint_at_pattern;
use crate::arguments::Global;
use crate::exit::{Exit, UsageError};
use crate::interrupt::Interrupt;
use crate::json::{self, ItemJson};
use crate::output::{Output, note, note_waiting};

const EXAMPLES: &str = "\
Examples:
  trilith watch                            # all changes of the table
  trilith watch user:                      # changes of keys with the prefix user:
  trilith watch --key stock                # changes of one key
  trilith watch --items                    # the existing items first, then changes
  trilith watch --from TOKEN               # resumes an earlier watch without gaps
  trilith watch -o json --limit 1          # the next change and its token

Each line has the event, the key and the value, separated by tabs. At the end, a resume token is
printed. A table whose history is off cannot be watched.";

/// Print changes as they happen.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate flag")]
pub struct Watch {
    /// Watch only keys with this prefix.
    prefix: Option<OsString>,
    /// Watch only this key.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["prefix", "start", "end"])]
    key: Option<OsString>,
    /// The start of a range of keys (inclusive).
    #[arg(long, value_name = "KEY", conflicts_with = "prefix")]
    start: Option<OsString>,
    /// The end of a range of keys (exclusive).
    #[arg(long, value_name = "KEY", conflicts_with = "prefix")]
    end: Option<OsString>,
    /// Resume an earlier watch of the table.
    #[arg(long, value_name = "TOKEN", conflicts_with = "items", allow_hyphen_values = true)]
    from: Option<String>,
    /// Print all existing items first.
    #[arg(long)]
    items: bool,
    /// If the changes since the token are no longer available, restart with all items.
    #[arg(long)]
    restart_if_compacted: bool,
    /// Print only keys.
    #[arg(long)]
    keys_only: bool,
    /// Add the previous item to each change. Requires `-o json`, and a table with --history-before.
    #[arg(long)]
    before: bool,
    /// Stop after this number of changes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

/// A change.
#[derive(Debug, Serialize)]
struct EventJson<'a> {
    event: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_slot: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_slot: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<ItemJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<ItemJson<'a>>,
    revision: u64,
    partition: u64,
    clock_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

impl Watch {
    /// Watches until the limit is reached or the command is interrupted.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let values = !self.keys_only;
        let limit = self.limit;
        let prefix = self.prefix.clone().map_or_default(bytes);
        let mut watch = global.open_table().await?.watch(self.options()?);
        let mut token = Bytes::new();
        let mut left = limit.unwrap_or(u64::MAX);
        watch.begin().await?;
        hint_at_pattern(&prefix);
        let mut interrupt = Interrupt::listen()?;
        note_waiting("watching for changes; Ctrl-C stops");
        let watching = async {
            while left > 0 {
                let changes = tokio::select! {
                    changes = watch.next() => changes?,
                    () = interrupt.received() => break,
                };
                left = left.saturating_sub(changes.events.len() as u64);
                show(&changes, values, out)?;
                out.flush()?;
                token = changes.token;
            }
            Ok(Exit::Done)
        };
        let result: anyhow::Result<Exit> = watching.await;
        let error = result.as_ref().err().and_then(|error| error.downcast_ref());
        let is_token_lost = matches!(error, Some(Error::Compacted { .. } | Error::UnknownTable(_)));
        if !token.is_empty() && !is_token_lost {
            note(format_args!("to resume, use --from {}", URL_SAFE_NO_PAD.encode(&token)));
        }
        result
    }

    fn options(self) -> Result<WatchOptions, UsageError> {
        let token = match self.from {
            Some(text) => URL_SAFE_NO_PAD.decode(&text).map_err(|_| {
                UsageError(format!("{text:?} is not a token: use one that an earlier watch printed"))
            })?,
            None => Vec::new(),
        };
        let keys = match (self.key, self.prefix, self.start, self.end) {
            (Some(key), ..) => Keys::Key(bytes(key)),
            (_, Some(prefix), ..) => Keys::Prefix(bytes(prefix)),
            (_, _, None, None) => Keys::All,
            (_, _, start, end) => Keys::Range(start.map_or_default(bytes), end.map_or_default(bytes)),
        };
        let interest = Interest { id: 0, keys, values: !self.keys_only, before: self.before };
        Ok(WatchOptions {
            interests: vec![interest],
            token: token.into(),
            with_items: self.items,
            restart_if_compacted: self.restart_if_compacted,
            // With one event per response, the token is exactly at the last printed change.
            max_events: self.limit.map(|_| 1),
            ..WatchOptions::default()
        })
    }
}

/// Prints changes.
fn show(changes: &Changes, values: bool, out: &mut Output) -> anyhow::Result<()> {
    if changes.restarted {
        match out.is_json() {
            true => out.json(&json!({"event": "restarted"}))?,
            false => note("changes since the token are no longer available: restarting with all items"),
        }
    }
    for (at, event) in changes.events.iter().enumerate() {
        if out.is_json() {
            let last = at + 1 == changes.events.len();
            out.json(&event_json(event, values, last.then_some(&changes.token)))?;
            continue;
        }
        let name = name(event);
        if event.kind() == EventKind::Clear {
            let slots = format!("slots {} to {}", event.first_slot, event.last_slot);
            out.row(&[name.as_bytes(), slots.as_bytes()], None)?;
        } else {
            let value = event.item.as_ref().filter(|_| values).map(|item| item.display_value());
            out.row(&[name.as_bytes(), &event.key], value.as_deref())?;
        }
    }
    if changes.items_sent && out.is_json() {
        out.json(&json!({"event": "items-sent", "token": URL_SAFE_NO_PAD.encode(&changes.token)}))?;
    }
    Ok(())
}

fn event_json<'a>(event: &'a Event, values: bool, token: Option<&Bytes>) -> EventJson<'a> {
    let clear = event.kind() == EventKind::Clear;
    let (key, key64) = if clear { (None, None) } else { json::show_key(&event.key) };
    EventJson {
        event: name(event),
        key,
        key64,
        first_slot: clear.then_some(event.first_slot),
        last_slot: clear.then_some(event.last_slot),
        item: event.item.as_ref().map(|item| json::item(item, values)),
        before: event.before.as_ref().map(|item| json::item(item, values)),
        revision: event.revision,
        partition: event.partition,
        clock_ms: event.clock_ms,
        token: token.filter(|token| !token.is_empty()).map(|token| URL_SAFE_NO_PAD.encode(token)),
    }
}

fn name(event: &Event) -> String {
    event.kind().name()
}
