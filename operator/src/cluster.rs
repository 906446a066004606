//! Clusters: the `KVCluster` resource and its objects.
//!
//! ```text
//!   observe ──▶ validate ──▶ plan ──▶ apply ──▶ status
//!   objects,    validated    steps,   effects   conditions
//!   data plane  types        pure     only      pure
//! ```
//!
//! Start reading in [`controller`], which is the pipeline, then in [`plan`], which makes the
//! decisions. The operator keeps no state in memory: it derives the current operation from the
//! spec, the objects, its [`notes`] and the data plane. So it can be restarted at any time.

pub mod admission;
pub mod annotations;
pub mod apply;
pub mod certificates;
pub mod controller;
pub mod intent;
pub mod last_valid;
pub mod machines;
pub mod notes;
pub mod objects;
pub mod observe;
pub mod observed;
pub mod owned_objects;
pub mod plan;
mod resources;
pub mod stateful_sets;
pub mod status;
mod update;
pub mod validate;
pub mod windows;
