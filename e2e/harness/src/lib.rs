//! Tools for scenarios that run real nodes: as processes on this machine, or on Kubernetes.
//!
//! ```text
//!   tests/processes/    scenarios, one file each: read these first
//!      │ use
//!      ▼
//!   scenario            the seed and the log of a scenario
//!   limit               limits on real time, which only benchmarks enforce
//!   cluster             form, kill9, pause, drain, await_healthy …
//!      │                   process   a node's process and its log
//!      │                   network   ports on this machine, or a network namespace per node
//!      │                   disk      a small file system that can be filled
//!      │                   security  certificates, users and the security mode
//!      ▼
//!   history             records operations, and checks their consistency
//!   workload            clients that write and read, and record a history
//!   open_loop           writes at a fixed rate, and measures gaps
//!   serializability     transactions, and whether one order explains them
//!   ttl_check           items with a TTL, and whether they expire on time
//!   reshape             moves, splits and merges of partitions
//!   watchers            watches, compared with the contents of the table
//!   index_model         index queries, compared with a model
//!   model_workload      writes, index queries and watches on one table, compared with a model
//!   replicas            whether all replicas have the same contents
//!   key_count           the number of keys in the description of a table
//!   metrics             the metrics of a node, summed by a label
//!   driver              clients in other languages
//!   grpc                calls of any method with encoded messages
//!   curl, browser       HTTP clients
//!   http_connection     an HTTP client that keeps its connection and does not retry
//!   redis               a real Redis for comparison, and generated commands
//!   s3                  an S3 server for backups
//!
//!   tests/kubernetes/   scenarios on a real Kubernetes cluster, one file each
//!      │ use
//!      ▼
//!   kubernetes          apply, await_condition, kill_machine, …
//!   workload_checker    the application in the cluster that checks the results of its operations
//! ```
//!
//! Tests wait for conditions instead of sleeping: see [`until`]. Child processes stop with their
//! scenario.

pub mod browser;
pub mod bulk_data;
pub mod cluster;
pub mod commands;
pub mod curl;
pub mod disk;
pub mod driver;
pub mod files;
pub mod grpc;
pub mod history;
pub mod http_connection;
pub mod index_model;
pub mod key_count;
pub mod kubernetes;
pub mod limit;
pub mod metrics;
pub mod model_workload;
pub mod network;
pub mod open_loop;
pub mod process;
pub mod programs;
pub mod redis;
pub mod replicas;
pub mod reshape;
pub mod s3;
pub mod scenario;
pub mod serializability;
pub mod ttl_check;
pub mod until;
pub mod watchers;
pub mod workload;
pub mod workload_checker;

pub use cluster::{Cluster, ClusterOptions};
pub use scenario::Scenario;
pub use until::{TIMEOUT, until};
