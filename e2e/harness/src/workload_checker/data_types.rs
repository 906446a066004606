//! A load with all data types on a cluster that requires TLS and a user. It verifies each change, and
//! compares restored tables with their originals.
//!
//! ```text
//!   model      the next change of a key, and its elements afterwards
//!   worker     reads a key, compares it with the model, and changes it   ◀── start here
//!   link       the Redis protocol, or the native client
//!   user       TLS connections as a user
//!   restore    backups, restores, and the comparison of tables
//!   memory     the memory of the nodes
//! ```
//!
//! The number and the size of its keys are bounded.

mod link;
pub mod memory;
mod model;
pub mod restore;
mod user;
mod worker;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, RwLock};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trilith_client::{Client, Options};

use self::link::{Link, RedisLink};
use self::model::Kind;
use self::user::User;
use self::worker::Worker;
use crate::history::guarded::UnpoisonedMutex;

/// The table of the Redis clients.
pub const COLLECTIONS: &str = "collections";
/// The table of the native client. It must allow only JSON, and have [`INDEX`].
pub const DOCUMENTS: &str = "documents";
/// An index of strings with the path `$.city`.
pub const INDEX: &str = "city";
/// The number of connections with the Redis protocol.
pub const REDIS_CLIENTS: u64 = 2;

/// A running load. Dropping it ends the load.
pub struct DataTypes {
    client: Client,
    user: Arc<User>,
    shared: Arc<Shared>,
    workers: Mutex<JoinSet<()>>,
}

/// The state of the load.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DataTypesReport {
    /// Acknowledged writes.
    pub acknowledged: u64,
    /// The reads that returned the expected elements, by data type.
    pub verified: BTreeMap<String, u64>,
    /// Redis connections that a node has closed.
    pub reconnects: u64,
    /// Errors, timeouts, and writes that were executed although their connection ended without a reply.
    pub failed_requests: u64,
    /// The first error messages.
    pub errors: Vec<String>,
    /// The first keys that differed from the model.
    pub violations: Vec<String>,
}

#[derive(Default)]
struct Shared {
    report: UnpoisonedMutex<DataTypesReport>,
    /// Each step of a worker has the read lock, so the write lock pauses the load.
    steps: RwLock<()>,
    stop: CancellationToken,
}

impl DataTypes {
    /// Starts the load. The folder has the files of a user with the right `admin`, as the Secret of a
    /// `KVUser` does. `deadline` is the timeout of a request.
    pub fn start(
        endpoints: Vec<String>,
        redis_addresses: &[String],
        user_folder: &Path,
        deadline: Duration,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let options = Options { deadline, ..Options::from_secret(user_folder)? };
        let client = Client::connect_lazy(endpoints, options)?;
        let user = Arc::new(User::from_folder(user_folder)?);
        let shared = Arc::<Shared>::default();
        let mut workers = JoinSet::new();
        for number in 0..REDIS_CLIENTS {
            let link = RedisLink::new(Arc::clone(&user), redis_addresses.to_vec(), deadline);
            let worker = Worker::new(Link::Redis(Box::new(link)), Arc::clone(&shared), seed, number);
            workers.spawn(worker.run(&Kind::OF_REDIS));
        }
        let link = Link::Native(client.table(DOCUMENTS));
        workers.spawn(Worker::new(link, Arc::clone(&shared), seed, REDIS_CLIENTS).run(&[Kind::Document]));
        Ok(Self { client, user, shared, workers: Mutex::new(workers) })
    }

    pub fn report(&self) -> DataTypesReport {
        self.shared.report.lock().clone()
    }

    /// Stops the load, and verifies all keys once more. This waits while a key cannot be read.
    pub async fn stop(&self) -> anyhow::Result<DataTypesReport> {
        self.shared.stop.cancel();
        let mut workers = self.workers.lock().await;
        while let Some(worker) = workers.join_next().await {
            worker.context("a worker failed")?;
        }
        Ok(self.report())
    }
}

impl DataTypesReport {
    /// Checks that no key differed from the model, and that each data type was verified.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(self.violations.is_empty(), "{}", self.violations.join("\n  "));
        for kind in Kind::OF_REDIS.into_iter().chain([Kind::Document]) {
            let name = kind.name();
            ensure!(self.verified.contains_key(name), "no {name} was verified: {}", self.errors.join("\n  "));
        }
        Ok(())
    }

    pub fn check_no_failures(&self) -> anyhow::Result<()> {
        let failed = self.failed_requests;
        ensure!(failed == 0, "{failed} requests failed: {}", self.errors.join("\n  "));
        Ok(())
    }
}
