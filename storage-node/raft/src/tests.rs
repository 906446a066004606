//! Tests of replicas with their logs, states and connections, in one process.
//!
//! They run in simulated time. A test that must block a thread uses a runtime with several threads, and
//! then has real time and TCP.

mod catching_up;
mod crash;
mod holding;
mod lifecycle;
mod machine;
mod merging;
mod moving;
mod recovery;
mod splitting;
mod start;
mod suite;
mod timers;
mod writes;
