//! Operations on JSON values: paths, filters, projections, patches and schemas.
//!
//! Values are never parsed into a data model and serialized again. They are validated and traversed
//! as text ([`text`]), and a patch keeps the bytes of everything that it does not change
//! ([`tree`]).

mod equal;
pub mod filter;
pub mod json_patch;
pub mod merge_patch;
mod model;
mod number;
pub mod patch;
pub mod path;
mod pointer;
pub mod projection;
pub mod schema;
pub mod text;
pub mod tree;
mod unique_items;
mod work;
