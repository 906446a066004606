//! Publish and subscribe. Messages are sent to all nodes, and are never stored.
//!
//! ```text
//!   publisher ─▶ Broadcast ─┬──────────────────────────────▶ Channels ─▶ Inbox of each subscriber
//!                           └─▶ SendQueue for each other node ─▶ its Channels ─▶ …
//! ```
//!
//! A subscriber that may have missed a message is disconnected. See docs/internals/decisions/0073.

mod broadcast;
mod channels;
mod pattern_index;
mod send_queue;

pub use broadcast::Broadcast;
pub use channels::{Channels, Inbox, Message, Subscriber};
pub use pattern_index::TooManyPatterns;
