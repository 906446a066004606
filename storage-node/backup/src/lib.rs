//! Backups and restores.
//!
//! ```text
//!   the metadata leader   calls, restore_calls   requests of users    ─┐
//!                         job_driver::schedule   scheduled backups     ├─▶ a job ─▶ job_driver
//!                         monitor                automatic backups    ─┘
//!                         increments             continuous backup
//!   each node             Saver:     hold writes ─▶ pin the state ─▶ write items to the store
//!                         Restorer:  read items from the store ─▶ state database ─▶ the groups start
//! ```
//!
//! [`plan`] has the decisions, and the crate `backup_store` the files. Saver and restorer share the rate limit
//! of Raft snapshots.
//!
//! No pool limits their memory. It follows from the sizes of their buffers, and from the number of files and
//! partitions that they work on at the same time.

use std::sync::Arc;

use control::meta_leader::MetaLeader;
use control::node_calls::NodeCalls;
use control::node_clock::NodeClock;
use runtime::seams::tasks::Tasks;

use self::increments::Increments;
use self::job_driver::JobDriver;
use self::jobs::JobProgress;
use self::monitor::BackupMonitor;
use self::verification::Verification;

mod calls;
mod increments;
mod item;
mod job_driver;
mod jobs;
mod moment;
mod monitor;
mod mount;
mod plan;
mod restore_calls;
mod restorer;
mod saver;
mod stores;
mod verification;

pub use restorer::Restorer;
pub use saver::Saver;
pub use stores::{OpenStore, RealStores, Stores};

/// The part of the metadata leader in backups. It is idle on other nodes.
pub struct Backups {
    meta: Arc<MetaLeader>,
    node_calls: Arc<NodeCalls>,
    stores: Arc<Stores>,
    clocks: NodeClock,
    pub progress: Arc<JobProgress>,
    pub increments: Arc<Increments>,
    monitor: Arc<BackupMonitor>,
    verification: Verification,
}

impl Backups {
    pub fn new(
        meta: Arc<MetaLeader>,
        node_calls: Arc<NodeCalls>,
        stores: Arc<Stores>,
        clocks: NodeClock,
    ) -> Arc<Self> {
        let increments = Increments::new(Arc::clone(&meta), Arc::clone(&node_calls), Arc::clone(&stores));
        let monitor = BackupMonitor::new(Arc::clone(&meta), Arc::clone(&stores), Arc::clone(&increments));
        let (progress, verification) = Default::default();
        Arc::new(Self { meta, node_calls, stores, clocks, progress, increments, monitor, verification })
    }

    pub fn start(&self, tasks: &Tasks) {
        tasks.spawn("backup jobs", JobDriver::new(self).run());
        tasks.spawn("continuous backup", Arc::clone(&self.increments).run());
        tasks.spawn("backup monitor", Arc::clone(&self.monitor).run());
    }
}
