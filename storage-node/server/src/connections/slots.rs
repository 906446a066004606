//! The connection limit of a node. All listeners share it, because it bounds the memory of their buffers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::memory::{Holder, Pool, Purpose, Reservation, UserId};
use runtime::observability::Protocol;
use runtime::seams::clock;

use super::client::ClientConnection;

/// Clients that have not authenticated always get this part of the limit, in addition to the others.
const UNAUTHENTICATED_DIVISOR: usize = 2;
/// Each protocol may have this part of the limit for them, even if another one has all the room.
const PROTOCOL_DIVISOR: usize = 64;
/// The time in which a client can log in.
const LOGIN_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The open connections, by their ID.
#[derive(Debug)]
pub(super) struct Slots {
    /// A connection with access takes one unit.
    pool: Arc<Pool>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    assigned: BTreeMap<u64, (Reservation, Arc<ClientConnection>)>,
    /// The connections without a unit, for each protocol.
    unauthenticated: [BTreeMap<u64, Arc<ClientConnection>>; Protocol::ALL.len()],
}

impl Slots {
    pub(crate) fn new(max_connections: usize) -> Self {
        Self { pool: Pool::new(max_connections), state: Mutex::default() }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.pool.capacity()
    }

    /// Adds a connection, unless its share is used up. A client that must authenticate needs none yet.
    pub(crate) fn add(&self, id: u64, client: &Arc<ClientConnection>) -> bool {
        let mut state = self.state.lock();
        if client.must_authenticate {
            self.add_unauthenticated(&mut state, id, Arc::clone(client));
            return true;
        }
        let Ok(slot) = self.pool.try_reserve(holder_of(client.holder().user, client.protocol), 1) else {
            return false;
        };
        state.assigned.insert(id, (slot, Arc::clone(client)));
        true
    }

    /// Counts a connection for a user. If the user has its share, the connection counts as unauthenticated.
    pub(crate) fn assign(&self, id: u64, user: UserId, protocol: Protocol) -> bool {
        let holder = holder_of(user, protocol);
        let mut state = self.state.lock();
        if state.assigned.get(&id).is_some_and(|(slot, _)| slot.holder() == holder) {
            return true;
        }
        // Its previous unit is released first, so that it does not count against the share.
        let without_unit = state.assigned.remove(&id).map(|(_, client)| client);
        let Ok(slot) = self.pool.try_reserve(holder, 1) else {
            if let Some(client) = without_unit {
                self.add_unauthenticated(&mut state, id, client);
            }
            return false;
        };
        let Some(client) = without_unit.or_else(|| state.remove(id, protocol)) else { return false };
        state.assigned.insert(id, (slot, client));
        true
    }

    pub(crate) fn remove(&self, id: u64, protocol: Protocol) {
        self.state.lock().remove(id, protocol);
    }

    fn add_unauthenticated(&self, state: &mut State, id: u64, client: Arc<ClientConnection>) {
        if let Some((oldest_id, oldest)) = self.next_replaced(state, client.protocol) {
            state.remove(oldest_id, oldest.protocol);
            oldest.replace();
        }
        state.unauthenticated[client.protocol as usize].insert(id, client);
    }

    /// Without room, a new client replaces the oldest of the protocol with the most. So a flood on one port does not
    /// end the logins and probes on another.
    fn next_replaced(&self, state: &State, protocol: Protocol) -> Option<(u64, Arc<ClientConnection>)> {
        let room = (self.capacity() - self.pool.used()).max(self.capacity() / UNAUTHENTICATED_DIVISOR);
        let by_protocol = &state.unauthenticated;
        if by_protocol.iter().map(BTreeMap::len).sum::<usize>() < room {
            return None;
        }
        let (id, oldest) = by_protocol.iter().max_by_key(|clients| clients.len())?.first_key_value()?;
        let has_own_room = by_protocol[protocol as usize].len() < self.capacity().div_ceil(PROTOCOL_DIVISOR);
        if has_own_room && is_in_grace_period(oldest) {
            return None;
        }
        Some((*id, Arc::clone(oldest)))
    }
}

impl State {
    fn remove(&mut self, id: u64, protocol: Protocol) -> Option<Arc<ClientConnection>> {
        let assigned = self.assigned.remove(&id).map(|(_, client)| client);
        assigned.or_else(|| self.unauthenticated[protocol as usize].remove(&id))
    }
}

fn is_in_grace_period(client: &ClientConnection) -> bool {
    clock::now() < client.accepted_at + LOGIN_GRACE_PERIOD
}

/// Anonymous clients count as one user for each protocol, so that two protocols leave room for a third.
fn holder_of(user: UserId, protocol: Protocol) -> Holder {
    let user = if user == UserId::ANONYMOUS { UserId::named(&[protocol as u8]) } else { user };
    user.holder(Purpose::Connections(protocol))
}
