//! Memory accounting for one connection whose parts reserve memory separately.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use runtime::admission::RequestTurn;

use crate::connections::{ClientConnection, ConnectionPermit, Connections, MemoryLimitReached};

/// The memory of one operation while it runs, without its key and value: its copies, futures and result.
pub(crate) const OPERATION_BYTES: usize = 1 << 10;

/// The memory that all parts of a connection reserve together. Clones share the same connection.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionMemory {
    client: Arc<ClientConnection>,
    shared: Arc<Mutex<(ConnectionPermit, usize)>>,
}

/// The memory of one part of a connection. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    connection: ConnectionMemory,
    bytes: usize,
    /// The turn of a large request lasts as long as its memory.
    pub turn: Option<RequestTurn>,
}

impl ConnectionMemory {
    /// Creates the accounting for the connection that has this permit.
    pub(crate) fn new(permit: ConnectionPermit) -> Self {
        Self { client: Arc::clone(&permit.client), shared: Arc::new(Mutex::new((permit, 0))) }
    }

    pub(crate) fn client(&self) -> &Arc<ClientConnection> {
        &self.client
    }

    /// Returns an empty reservation.
    pub(crate) fn empty_reservation(&self) -> MemoryReservation {
        MemoryReservation { connection: self.clone(), bytes: 0, turn: None }
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<MemoryReservation, MemoryLimitReached> {
        let mut reservation = self.empty_reservation();
        reservation.resize(bytes).map(|()| reservation)
    }

    /// Reserves memory even over the limit, for data that takes the place of other reserved data.
    pub(crate) fn reserve_anyway(&self, bytes: usize) -> MemoryReservation {
        let mut reservation = self.empty_reservation();
        reservation.grow_anyway(bytes);
        reservation
    }

    /// About how many reservations the connection has.
    pub(crate) fn reservations(&self) -> usize {
        Arc::strong_count(&self.shared)
    }

    /// Whether the user of the connection has less than half of its share.
    pub(crate) fn has_spare_share(&self) -> bool {
        self.connections().spare_bytes(&self.client) > 0
    }

    /// The limits that the connection belongs to.
    pub(crate) fn connections(&self) -> Arc<Connections> {
        Arc::clone(self.shared.lock().0.connections())
    }

    fn replace(&self, from: usize, to: usize) -> Result<(), MemoryLimitReached> {
        if from == to {
            return Ok(());
        }
        let mut shared = self.shared.lock();
        let all = shared.1.saturating_sub(from) + to;
        shared.0.reserve(all)?;
        shared.1 = all;
        Ok(())
    }
}

impl MemoryReservation {
    /// Changes the size of the reservation. On an error the old size remains.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        self.connection.replace(self.bytes, bytes)?;
        self.bytes = bytes;
        Ok(())
    }

    /// Adds to the reservation.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        self.resize(self.bytes.saturating_add(bytes))
    }

    /// The same even over the limit, for data that takes the place of other reserved data.
    pub(crate) fn grow_anyway(&mut self, bytes: usize) {
        let (permit, all) = &mut *self.connection.shared.lock();
        *all += bytes;
        permit.reserve_anyway(*all);
        self.bytes += bytes;
    }

    /// The reserved bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn connection(&self) -> &ConnectionMemory {
        &self.connection
    }

    /// Keeps the reservation as long as this data exists. An HTTP library takes the data of a response
    /// long before the client has read it.
    pub(crate) fn attach_to(self, data: Bytes) -> Bytes {
        struct Owner {
            data: Bytes,
            _memory: MemoryReservation,
        }
        impl AsRef<[u8]> for Owner {
            fn as_ref(&self) -> &[u8] {
                &self.data
            }
        }
        Bytes::from_owner(Owner { data, _memory: self })
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        // Releasing memory never fails.
        let _ = self.connection.replace(self.bytes, 0);
    }
}
