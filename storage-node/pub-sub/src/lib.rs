//! Publish and subscribe.
//!
//! ```text
//!   PUBLISH ─▶ Broadcast ─▶ SendQueue for each node ─┬─▶ Channels ─▶ Inbox of each subscriber
//!   script ──▶ log ─▶ history ─▶ watch on each node ─┘      │
//!      └────── counts ◀── RemoteSubscribers ◀── reports ────┘
//! ```
//!
//! A subscriber that may have missed a message is disconnected. See `docs/internals/protocols.md#pubsub`.

mod broadcast;
mod channels;
mod committed;
mod delivery_waits;
mod pattern_index;
mod remote_subscribers;
mod send_queue;
mod subscriber_reports;

pub use broadcast::Broadcast;
pub use channels::{Channels, Inbox, Message, Subscriber};
pub use committed::{CommittedMessages, MessageWatch};
pub use delivery_waits::DeliveryWaits;
pub use pattern_index::TooManyPatterns;
