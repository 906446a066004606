//! Shared by commands that list items: cursors as text, hints about prefixes, and items as lines.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde_json::json;
use trilith_client::Item;

use crate::exit::UsageError;
use crate::output::{Output, note};

/// Decodes the cursor that an earlier run of the command printed. Returns an empty cursor for
/// `None`.
pub fn decode_cursor(text: Option<&str>, command: &str) -> Result<Bytes, UsageError> {
    let Some(text) = text else { return Ok(Bytes::new()) };
    let cursor = URL_SAFE_NO_PAD.decode(text).map_err(|_| {
        UsageError(format!("{text:?} is not a cursor: use one that an earlier {command} printed"))
    })?;
    Ok(cursor.into())
}

/// Prints the cursor to standard error, so that standard output contains only items.
pub fn print_cursor(cursor: &Bytes, out: &Output) {
    let cursor = URL_SAFE_NO_PAD.encode(cursor);
    match out.is_json() {
        true => note(json!({"cursor": cursor})),
        false => note(format_args!("more items: continue with --cursor {cursor}")),
    }
}

/// Explains why a prefix that looks like a pattern matches nothing.
pub fn hint_at_pattern(prefix: &[u8]) {
    if prefix.ends_with(b"*") {
        let prefix = String::from_utf8_lossy(prefix);
        note(format_args!("hint: the * of {prefix:?} is taken literally, because a prefix is not a pattern"));
    }
}

/// Prints an item as a line.
pub fn show_line(item: &Item, keys_only: bool, out: &mut Output) -> io::Result<()> {
    out.row(&[&item.key], (!keys_only).then_some(&item.display_value()[..]))
}
