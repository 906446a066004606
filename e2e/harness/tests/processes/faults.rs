//! Faults and invalid input are reported clearly, and never cause a panic or a hang.
//!
//! ```text
//!   requests       invalid requests to every API
//!   command_lines  invalid command lines
//!   clusters       init and join with the wrong cluster, and copies of data folders
//!   damage         damaged files that no other node can repair
//!   repair         damaged files and failing disks in a cluster
//!   fence          a node that must not use its data
//!   full_disk      full disks
//!   catch_up       followers that need a snapshot
//!   network        broken links, and nodes that are cut off
//!   shared_client  two processes with the same client id
//! ```

mod catch_up;
mod clusters;
mod command_lines;
mod damage;
mod fence;
mod full_disk;
mod network;
mod refusal;
mod repair;
mod requests;
mod shared_client;
