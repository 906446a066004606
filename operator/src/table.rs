//! Tables: the `KVTable` resource and the table that it declares. The steps are the same as for a
//! cluster: observe ▶ validate ▶ plan ▶ apply ▶ status.

pub mod apply;
pub mod controller;
pub mod indexes;
pub mod observe;
pub mod plan;
pub mod status;
pub mod validate;
