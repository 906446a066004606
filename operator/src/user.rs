//! Users: the `KVUser` resource, the Secret with its password, and the user in the cluster.

pub mod controller;
mod copy;
mod password;
pub mod secret;
mod token_issuer;
