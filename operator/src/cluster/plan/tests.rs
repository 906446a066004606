//! Plans as readable text. Each test compares all steps until the cluster is stable. The simulated
//! world fails the test if a step violates an invariant.

mod admission;
mod danger;
mod life;
mod machines;
mod preflights;
mod recovery;
mod replacements;
mod requests;
mod restore;
mod security;
mod spread;
mod updates;
mod volumes;
mod world;
