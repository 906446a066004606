//! The connection limit of a node. All listeners share it, because it bounds the memory of their buffers.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use storage_node::memory::{Holder, Pool, Purpose, Reservation, UserId};
use storage_node::observability::Protocol;

use super::client::ClientConnection;

/// Clients that have not authenticated always get this part of the limit, in addition to the others.
const UNAUTHENTICATED_DIVISOR: usize = 2;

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
    pub fn new(max_connections: usize) -> Self {
        Self { pool: Pool::new(max_connections), state: Mutex::default() }
    }

    pub fn capacity(&self) -> usize {
        self.pool.capacity()
    }

    /// Adds a connection, unless its share is used up. A client that must authenticate needs none yet.
    pub fn add(&self, id: u64, client: &Arc<ClientConnection>) -> bool {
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
    pub fn assign(&self, id: u64, user: UserId, protocol: Protocol) -> bool {
        let holder = holder_of(user, protocol);
        let mut state = self.state.lock();
        if state.assigned.get(&id).is_some_and(|(slot, _)| slot.holder() == holder) {
            return true;
        }
        let Some(client) = state.remove(id, protocol) else { return false };
        let Ok(slot) = self.pool.try_reserve(holder, 1) else {
            self.add_unauthenticated(&mut state, id, client);
            return false;
        };
        state.assigned.insert(id, (slot, client));
        true
    }

    pub fn remove(&self, id: u64, protocol: Protocol) {
        self.state.lock().remove(id, protocol);
    }

    /// Without room, replaces the oldest client of the protocol with the most. So a flood on one port does not end
    /// the logins and probes on another.
    fn add_unauthenticated(&self, state: &mut State, id: u64, client: Arc<ClientConnection>) {
        let room = (self.capacity() - self.pool.used()).max(self.capacity() / UNAUTHENTICATED_DIVISOR);
        let by_protocol = &mut state.unauthenticated;
        if by_protocol.iter().map(BTreeMap::len).sum::<usize>() >= room
            && let Some(most) = by_protocol.iter_mut().max_by_key(|clients| clients.len())
            && let Some((_, oldest)) = most.pop_first()
        {
            oldest.replace();
        }
        by_protocol[client.protocol as usize].insert(id, client);
    }
}

impl State {
    fn remove(&mut self, id: u64, protocol: Protocol) -> Option<Arc<ClientConnection>> {
        let assigned = self.assigned.remove(&id).map(|(_, client)| client);
        assigned.or_else(|| self.unauthenticated[protocol as usize].remove(&id))
    }
}

/// Anonymous clients count as one user for each protocol, so that two protocols leave room for a third.
fn holder_of(user: UserId, protocol: Protocol) -> Holder {
    let user = if user == UserId::ANONYMOUS { UserId::named(&[protocol as u8]) } else { user };
    user.holder(Purpose::Connections(protocol))
}
