//! Secondary indexes, which find items by values in their JSON.
//!
//! ```text
//!   settings      name, path, type ─▶ [`definition`]
//!   item's JSON ─▶ [`extract`] one pass for all indexes ─▶ [`value`] bytes that sort as the values do
//!   query ─▶ [`bounds`] ranges of such bytes
//! ```
//!
//! Nothing here reads or writes a state: `partition::indexes` maintains indexes, and
//! `partition::query` reads them.

pub mod bounds;
pub mod definition;
pub mod extract;
pub mod plan;
pub(crate) mod timestamp;
pub mod value;

pub(crate) use bounds::ValueRange;
pub use definition::Definition;
