//! The storage node as a library: partitions are Raft groups, and their state is in RocksDB.
//!
//! ```text
//!   server ──▶ router ──▶ raft::Group ──▶ state_machine (applies entries) ──▶ storage
//!                │           │
//!                │           └─▶ raft::log, raft::network ──▶ the other replicas
//!                └─▶ admission ──▶ security, memory
//!
//!   control ──▶ state_machine::meta (cluster state and decisions) ──▶ replicas on this node
//!
//!   node (start, stop) ──▶ admin ──▶ backup, repair ──▶ control
//! ```
//!
//! Start reading at [`router`] for the path of an operation, and at [`control`] for the path of a
//! cluster decision. Time, randomness and threads are available only through [`seams`].

pub mod admin;
pub mod admission;
pub mod backup;
pub mod config;
pub mod control;
pub mod memory;
pub mod node;
pub mod observability;
pub mod pub_sub;
pub mod raft;
pub mod repair;
pub mod router;
pub mod scripts;
pub mod seams;
pub mod security;
pub mod storage;
pub mod watch;
