//! Observability: logs, metrics and traces.

pub mod causes;
pub mod history;
pub mod logging;
pub mod metrics;
mod protocol;
pub mod recent;
pub mod request_sample;
pub mod slow;
pub mod traces;
pub mod waits;

pub use protocol::Protocol;
