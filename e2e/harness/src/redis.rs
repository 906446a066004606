//! Clients and servers of the Redis protocol: a raw connection, a real Redis for comparison, and
//! generated commands that run on both.
//!
//! ```text
//!   server       a real redis-server, alone or as a cluster of three
//!   connection   sends bytes, and returns raw replies
//!   reply        parses replies
//!
//!   generator    sequences of commands that a seed determines
//!   comparison   runs them on two servers and compares every reply
//!   equivalence  decides whether two different replies are both right
//!   inspection   compares the contents where order and choice depend on the server
//!
//!   programs     runs third-party clients
//! ```

pub mod comparison;
pub mod connection;
mod equivalence;
pub mod generator;
pub mod inspection;
pub mod load_balancer;
pub mod programs;
pub mod reply;
pub mod server;

pub use comparison::Comparison;
pub use connection::{Connection, encode};
pub use generator::{Generator, Spread};
pub use reply::Reply;
pub use server::{RedisCluster, RedisServer};
