//! Durations and sizes as text. Settings, the command line and Kubernetes resources all use this format.
//!
//! `Display` is exact, so its text parses to the same value. The functions `show_…` round for people.

mod byte_size;
mod time_span;
mod words;

pub use byte_size::{BadByteSize, ByteSize, show_bytes};
pub use time_span::{BadTimeSpan, TimeSpan, milliseconds, show_duration, show_ms};
pub use words::{capitalize, counted};
