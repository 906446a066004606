//! The responses of admin calls and Redis commands as JSON. REST returns them, and `trilith -o json` prints them.
//!
//! Names are in camel case, durations in seconds, and times in milliseconds since 1970. What is absent is null.
//! The comments are the descriptions in the `OpenAPI` document.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

mod backups;
mod cluster;
mod moves;
mod nodes;
mod partitions;
mod replies;
mod settings;
mod tables;
mod top;

pub use backups::*;
pub use cluster::*;
pub use moves::*;
pub use nodes::*;
pub use partitions::*;
pub use replies::*;
pub use settings::*;
pub use tables::*;
pub use top::*;

/// The views of some messages.
pub fn all<M: Into<V>, V>(messages: Vec<M>) -> Vec<V> {
    messages.into_iter().map(Into::into).collect()
}

/// Converts milliseconds to seconds, the unit of times in REST.
pub fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1_000.0
}

/// Formats 16 bytes as a UUID. Returns an empty string for an empty ID.
pub fn id(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).map_or_default(|id| id.to_string())
}

/// Returns a key as text if it is UTF-8, otherwise in base64url.
pub fn key_members(key: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(key) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(URL_SAFE_NO_PAD.encode(key))),
    }
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}
