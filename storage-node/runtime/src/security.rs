//! Who may connect, and what a caller may do.
//!
//! ```text
//!   connection ─▶ tls ─▶ access: who is it? ─▶ access: does it have the right? ─▶ rate_limits
//!                          └─ tokens                     └─▶ audit_log
//! ```

pub mod access;
mod audit_log;
mod insecure_clients;
pub mod rate_limits;
pub mod tls;
pub mod tokens;
