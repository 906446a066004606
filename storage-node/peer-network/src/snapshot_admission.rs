//! Admission of snapshots to this node.
//!
//! The sender of a snapshot must read and write as much data as the partition has. So it first
//! requests an admission, which is reserved while it creates the files. Rejections for lack of space
//! are remembered, so that a repair can make room.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use placement::PartitionId;
use runtime::seams::clock;
use storage::disk::DiskMonitor;
use tokio::time::Instant;

use super::connection::Route;
use super::interrupted_snapshots::InterruptedSnapshots;

/// Why a snapshot is not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdmissionError {
    /// The node receives the maximum number of snapshots.
    #[error("this node is receiving the maximum number of snapshots")]
    LimitReached,
    /// An earlier snapshot for the same replica is not finished.
    #[error("this replica is receiving another snapshot")]
    AlreadyReceiving,
    /// The disk has no space for it besides the reserve of the node.
    #[error("the disk of this node has no space for the snapshot")]
    NoSpace,
}

/// The interval between warnings about missing disk space. Senders retry all the time.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The admitted snapshots of one node.
pub(crate) struct SnapshotAdmission {
    max_snapshots: usize,
    reservation_timeout: Duration,
    disk: Arc<DiskMonitor>,
    reservations: Mutex<HashMap<Route, Reservation>>,
    /// The size of the last snapshot of each partition that did not fit even alone, and when it was offered.
    shortages: Mutex<BTreeMap<PartitionId, (u64, Instant)>>,
    /// When the last warning about missing disk space was logged.
    last_warning: Mutex<Option<Instant>>,
    pub(super) interrupted: Arc<InterruptedSnapshots>,
}

struct Reservation {
    bytes: u64,
    /// When the reservation expires. None while the snapshot is being received.
    expires_at: Option<Instant>,
}

/// A snapshot that is being received. Dropping it ends the admission.
pub(crate) struct AdmittedSnapshot {
    admission: Arc<SnapshotAdmission>,
    route: Route,
}

impl SnapshotAdmission {
    /// Admits at most `max_snapshots` snapshots at the same time. A reservation expires after
    /// `reservation_timeout`.
    pub(crate) fn new(
        max_snapshots: usize,
        reservation_timeout: Duration,
        disk: Arc<DiskMonitor>,
    ) -> Arc<Self> {
        Arc::new(Self {
            max_snapshots,
            reservation_timeout,
            disk,
            reservations: Mutex::default(),
            shortages: Mutex::default(),
            last_warning: Mutex::default(),
            interrupted: Arc::default(),
        })
    }

    /// Reserves an admission for a snapshot of about this size, or renews it.
    pub(crate) fn reserve(&self, route: Route, bytes: u64) -> Result<(), AdmissionError> {
        let mut reservations = self.reservations.lock();
        self.check_available(&mut reservations, route)?;
        // Data that was already received from the other snapshots counts twice, which is on the
        // safe side. A renewal does not need the space again.
        let others: u64 = reservations.values().map(|reservation| reservation.bytes).sum();
        if !reservations.contains_key(&route) && !self.disk.has_room_for_replica(others.saturating_add(bytes))
        {
            if reservations.is_empty() && self.interrupted.is_empty() {
                self.shortages.lock().insert(PartitionId(route.group), (bytes, clock::now()));
            }
            self.warn_no_space(route, bytes);
            return Err(AdmissionError::NoSpace);
        }
        // The disk is about to change. Snapshots that still do not fit afterwards are offered again.
        self.shortages.lock().clear();
        reservations
            .insert(route, Reservation { bytes, expires_at: Some(clock::now() + self.reservation_timeout) });
        Ok(())
    }

    /// The partitions whose snapshots were recently rejected because they do not fit, with their sizes.
    pub(crate) fn shortages(&self) -> BTreeMap<PartitionId, u64> {
        let mut shortages = self.shortages.lock();
        shortages.retain(|_, (_, offered_at)| offered_at.elapsed() < self.reservation_timeout);
        shortages.iter().map(|(partition, (bytes, _))| (*partition, *bytes)).collect()
    }

    /// Whether a snapshot of the group is being received.
    pub(crate) fn is_receiving(&self, group: u64) -> bool {
        let reservations = self.reservations.lock();
        reservations
            .iter()
            .any(|(route, reservation)| route.group == group && reservation.expires_at.is_none())
    }

    fn warn_no_space(&self, route: Route, bytes: u64) {
        let now = clock::now();
        let mut last_warning = self.last_warning.lock();
        if last_warning.is_none_or(|last| now.saturating_duration_since(last) >= WARNING_INTERVAL) {
            *last_warning = Some(now);
            tracing::warn!(
                partition = route.group,
                bytes,
                free = self.disk.free_bytes(),
                "no disk space for the snapshot of a partition: its replica on this node must wait"
            );
        }
    }

    /// Cancels a reservation.
    pub(crate) fn cancel(&self, route: Route) {
        let mut reservations = self.reservations.lock();
        if reservations.get(&route).is_some_and(|reservation| reservation.expires_at.is_some()) {
            reservations.remove(&route);
        }
    }

    /// Starts to receive a snapshot. Without a reservation it needs a free admission.
    pub(crate) fn begin(self: &Arc<Self>, route: Route) -> Result<AdmittedSnapshot, AdmissionError> {
        let mut reservations = self.reservations.lock();
        self.check_available(&mut reservations, route)?;
        reservations.entry(route).or_insert(Reservation { bytes: 0, expires_at: None }).expires_at = None;
        Ok(AdmittedSnapshot { admission: Arc::clone(self), route })
    }

    /// Checks that the snapshot has a reservation, or that another one can be admitted.
    fn check_available(
        &self,
        reservations: &mut HashMap<Route, Reservation>,
        route: Route,
    ) -> Result<(), AdmissionError> {
        let now = clock::now();
        reservations.retain(|_, reservation| reservation.expires_at.is_none_or(|until| now < until));
        match reservations.get(&route) {
            Some(Reservation { expires_at: None, .. }) => Err(AdmissionError::AlreadyReceiving),
            None if reservations.len() >= self.max_snapshots => Err(AdmissionError::LimitReached),
            Some(_) | None => Ok(()),
        }
    }
}

impl Drop for AdmittedSnapshot {
    fn drop(&mut self) {
        self.admission.reservations.lock().remove(&self.route);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Duration = Duration::from_secs(10);

    fn new_admission() -> Arc<SnapshotAdmission> {
        SnapshotAdmission::new(2, RETENTION, Arc::new(DiskMonitor::new(&std::env::temp_dir(), 0).unwrap()))
    }

    fn route(group: u64) -> Route {
        Route { group, from: 1, to: 2 }
    }

    #[tokio::test(start_paused = true)]
    async fn an_admission_lasts_while_the_files_are_created_and_sent() {
        let admission = new_admission();
        admission.reserve(route(1), 10).unwrap();
        admission.reserve(route(2), 10).unwrap();
        assert_eq!(admission.reserve(route(3), 10), Err(AdmissionError::LimitReached));
        assert_eq!(admission.begin(route(3)).err(), Some(AdmissionError::LimitReached));

        tokio::time::advance(RETENTION * 2 / 3).await;
        admission.reserve(route(1), 10).unwrap();
        tokio::time::advance(RETENTION * 2 / 3).await;
        let third = admission.begin(route(3)).unwrap();
        let first = admission.begin(route(1)).unwrap();
        assert_eq!(admission.begin(route(1)).err(), Some(AdmissionError::AlreadyReceiving));
        assert_eq!(admission.reserve(route(1), 10), Err(AdmissionError::AlreadyReceiving));
        tokio::time::advance(RETENTION * 2).await;
        assert_eq!(
            admission.reserve(route(2), 10),
            Err(AdmissionError::LimitReached),
            "a snapshot that is being received does not expire"
        );
        drop(third);
        admission.reserve(route(2), 10).unwrap();
        admission.cancel(route(2));
        admission.cancel(route(1));
        admission.reserve(route(3), 10).unwrap();
        assert_eq!(
            admission.reserve(route(2), 10),
            Err(AdmissionError::LimitReached),
            "a snapshot that is being received cannot be cancelled"
        );
        drop(first);
        admission.reserve(route(2), 10).unwrap();
    }

    #[tokio::test]
    async fn snapshots_do_not_use_the_reserve_of_the_disk() {
        let admission = new_admission();
        let free = admission.disk.free_bytes();
        assert_eq!(admission.reserve(route(1), free), Err(AdmissionError::NoSpace));
        assert_eq!(admission.shortages(), [(PartitionId(1), free)].into());
        admission.reserve(route(1), free / 2).unwrap();
        assert_eq!(
            admission.reserve(route(2), free / 2),
            Err(AdmissionError::NoSpace),
            "the space of the first one is reserved"
        );
        assert!(admission.shortages().is_empty(), "the second one fits after the first");
        admission.reserve(route(2), 0).unwrap();
    }
}
