//! Whether the state of a running replica is damaged, and the state that it has pinned for a scrub.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::seams::clock;
use state_machine::engine::PinnedState;
use state_machine::partition::Descriptor;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A pinned state keeps overwritten data on the disk. It is released after this time without a request.
const PIN_TIMEOUT: Duration = Duration::from_secs(30);

/// What is known about the state of a replica, from good to bad. Only a healthy replica is copied for a
/// repair, and the others give up leadership.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// No damage is known.
    #[default]
    Healthy,
    /// A damaged file has some of its keys. What it can read is correct.
    Suspect,
    /// Its contents differ from those of a majority.
    Divergent,
    /// It cannot apply entries.
    Failed,
}

/// The state of a group at the end of an entry with a `Digest` command.
#[derive(Debug, Clone)]
pub struct PinnedEntry {
    /// The id in the command.
    pub(crate) id: u64,
    pub state: Arc<dyn PinnedState>,
    /// What the partition owned. None for the meta group.
    pub owned: Option<Descriptor>,
}

/// The health of a running replica.
#[derive(Debug, Default)]
pub struct ReplicaHealth {
    health: Mutex<Health>,
    /// With the time of its last use.
    pinned: Mutex<Option<(PinnedEntry, Instant)>>,
    /// Cancelled when the replica is stopped.
    pub(super) stopping: CancellationToken,
}

impl ReplicaHealth {
    /// The current health.
    pub fn get(&self) -> Health {
        *self.health.lock()
    }

    /// Makes the health worse. Only a repair makes it better, by starting the replica again.
    pub fn set(&self, worse: Health) {
        let mut health = self.health.lock();
        *health = worse.max(*health);
    }

    /// Ends the suspicion, because no damaged file has keys of the replica any more.
    pub fn clear_suspicion(&self) {
        let mut health = self.health.lock();
        if *health == Health::Suspect {
            *health = Health::Healthy;
        }
    }

    /// Replaces the pinned state.
    pub(super) fn pin(&self, entry: PinnedEntry) {
        *self.pinned.lock() = Some((entry, clock::now()));
    }

    /// The pinned state with this id.
    pub fn pinned(&self, id: u64) -> Option<PinnedEntry> {
        let mut pinned = self.pinned.lock();
        let (entry, last_use) = pinned.as_mut().filter(|(entry, _)| entry.id == id)?;
        *last_use = clock::now();
        Some(entry.clone())
    }

    /// Releases the pinned state.
    pub fn release_pin(&self) {
        *self.pinned.lock() = None;
    }

    /// Releases the pinned state if the scrub has not used it for long.
    pub fn release_abandoned_pin(&self) {
        self.pinned.lock().take_if(|(_, last_use)| last_use.elapsed() > PIN_TIMEOUT);
    }
}
