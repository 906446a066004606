//! Users: the `KVUser` resource, the Secret with its password, and the user in the cluster.

pub mod controller;
mod copy;
mod password;
mod rotation;
pub mod secret;
pub mod sweep;
mod token_issuer;
