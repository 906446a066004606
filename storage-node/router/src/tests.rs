//! Tests of routers with real replicas, in simulated time.

mod access;
mod splits;
mod stale;
