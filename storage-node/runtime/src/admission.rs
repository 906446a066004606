//! Controls the load of a node. The router accepts nothing without a [`Permit`], and [`Load`] owns the limits
//! behind it, together with the states that the load causes.
//!
//! ```text
//!   Admission ─ right ─▶ AuthorizedRequest ─ rate ─ share ─ memory ─▶ Permit
//!                            └─ before a large request is read: its turn
//! ```
//!
//! The types fix this order, so a request without the right uses nothing of its table.
//! `docs/internals/admission.md` describes the design.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::PartitionRequest;
use placement::{Table, TableId, TableName};
use proto::failure;
use proto::v1::Failure;

pub use self::apply_queues::ApplyGuard;
pub use self::calls::{Call, ConnectionCalls};
pub use self::demand::Demand;
use self::fair_share::{FairShare, Turn};
pub use self::load::Load;
use self::quotas::Quotas;
pub use self::state::{Signal, State};
use crate::memory::{Holder, Pools, Reservation, UserId};
use crate::observability::Protocol;
use crate::observability::waits::WaitCause;
use crate::seams::clock;
use crate::security::access::{AccessControl, Action, Caller};
use crate::security::rate_limits::RateLimits;

mod apply_queues;
mod calls;
mod demand;
mod entry_slots;
pub mod fair_share;
mod load;
pub mod pacer;
mod quotas;
mod recent_writes;
mod state;

/// The size that a request counts as if it does not announce one.
pub const UNANNOUNCED_REQUEST_BYTES: usize = 1 << 20;
/// A turn counts for at most this long. Its client may have stopped sending, or its partition may have no
/// majority.
const TURN_LIFETIME: Duration = Duration::from_secs(4);
/// After this wait, a request is read without a turn, and the pools decide.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// Large requests may fill this part of a pool. A leader also has those that other nodes forward.
const TURN_DIVISOR: usize = 5;

/// The limits on the requests of a node.
pub struct Admission {
    access: Arc<AccessControl>,
    pub load: Arc<Load>,
    /// Those of `load`.
    pub pools: Pools,
    pub quotas: Quotas,
    /// By the name of the user.
    user_rates: RateLimits<String>,
    /// By user, and by the name of the table.
    large_requests: Arc<FairShare<(UserId, Bytes)>>,
}

/// A request whose caller has the right to make it.
pub struct AuthorizedRequest<'a> {
    admission: &'a Admission,
    caller: &'a Caller,
}

/// Proves that a request was admitted. The memory of a write stays reserved until all clones are dropped.
#[derive(Debug, Clone)]
pub struct Permit {
    user: UserId,
    pending_write: Option<Arc<Reservation>>,
}

/// A large request holds its turn until it is complete.
pub type RequestTurn = Box<Turn<(UserId, Bytes)>>;

impl Admission {
    pub fn new(access: Arc<AccessControl>, load: Arc<Load>) -> Arc<Self> {
        Arc::new(Self {
            access,
            pools: load.pools.clone(),
            load,
            quotas: Quotas::default(),
            user_rates: RateLimits::default(),
            large_requests: Arc::default(),
        })
    }

    /// Checks whether the caller may do this.
    pub fn authorize<'a>(
        &'a self,
        protocol: Protocol,
        caller: &'a Caller,
        action: Action<'_>,
    ) -> Result<AuthorizedRequest<'a>, Failure> {
        self.access.check(protocol, caller, action).map(|()| AuthorizedRequest { admission: self, caller })
    }

    /// Checks whether the caller may run this operation.
    pub fn authorize_operation<'a>(
        &'a self,
        protocol: Protocol,
        caller: &'a Caller,
        request: &PartitionRequest,
    ) -> Result<AuthorizedRequest<'a>, Failure> {
        self.access
            .check_operation(protocol, caller, request)
            .map(|()| AuthorizedRequest { admission: self, caller })
    }

    /// Admits a request that another node has admitted. It needs only a share and memory here.
    pub fn admit_forwarded(&self, user: UserId, table: TableId, demand: Demand) -> Result<Permit, Failure> {
        self.reserve(demand.holder(user, table), demand)
    }

    fn reject(&self, limit: WaitCause, failure: Failure) -> Failure {
        self.load.waits[limit].count_rejections(1);
        failure
    }

    fn reserve(&self, holder: Holder, demand: Demand) -> Result<Permit, Failure> {
        let reserve = |bytes| self.pools.pending_writes.try_reserve(holder, bytes).map(Arc::new);
        let Ok(pending_write) = demand.write_bytes.map(reserve).transpose() else {
            return Err(self.reject(WaitCause::PendingWrites, failure::write_queue_full()));
        };
        Ok(Permit { user: holder.user, pending_write })
    }
}

impl AuthorizedRequest<'_> {
    /// Admits a request for a table. `max_rate` is its rate quota, or 0.
    pub fn admit(self, table: &Table, max_rate: u32, demand: Demand) -> Result<Permit, Failure> {
        let admission = self.admission;
        let holder = demand.holder(UserId::of(self.caller), table.id);
        self.limit_user_rate(demand.operations)?;
        if max_rate > 0 && demand.quota_operations > 0 {
            let taken = admission.quotas.limit_rate(table, max_rate, demand.quota_operations, clock::now());
            taken.map_err(|failure| admission.reject(WaitCause::TableRate, failure))?;
        }
        admission.reserve(holder, demand)
    }

    /// Admits one operation that counts only for the rate of its user, such as a PUBLISH.
    pub fn admit_without_quota(self) -> Result<Permit, Failure> {
        self.limit_user_rate(1)?;
        Ok(Permit { user: UserId::of(self.caller), pending_write: None })
    }

    /// Waits until a large request may be read. Flow control slows its sender meanwhile, which costs far less
    /// than to read the request and reject it. None: that took too long.
    pub fn await_turn(self, table: &str, bytes: usize) -> impl Future<Output = Option<RequestTurn>> + use<> {
        let Admission { load, pools, large_requests, .. } = self.admission;
        let capacity = pools.requests.capacity().min(pools.pending_writes.capacity()) / TURN_DIVISOR;
        let table = if table == TableName::DEFAULT { "" } else { table };
        let key = (UserId::of(self.caller), Bytes::copy_from_slice(table.as_bytes()));
        let turns = Arc::clone(large_requests);
        let counters = load.waits[WaitCause::LargeRequests].clone();
        async move {
            let turn = counters.wait(turns.acquire(key, capacity, TURN_LIFETIME, || bytes));
            tokio::time::timeout(TURN_TIMEOUT, turn).await.ok().map(Box::new)
        }
    }

    fn limit_user_rate(&self, operations: usize) -> Result<(), Failure> {
        let Caller::User(login) = self.caller else { return Ok(()) };
        let max_rate = self.admission.access.policy().users.get(&login.name).map_or(0, |user| user.max_rate);
        if max_rate == 0 || operations == 0 {
            return Ok(());
        }
        let operations = u32::try_from(operations).unwrap_or(u32::MAX);
        let taken = self.admission.user_rates.take(login.name.clone(), max_rate, operations, clock::now());
        taken.map_err(|wait| {
            self.admission.reject(WaitCause::UserRate, failure::rate_limit_exceeded(max_rate, wait))
        })
    }
}

impl Permit {
    /// All further memory of the request counts for this user.
    pub fn user(&self) -> UserId {
        self.user
    }

    /// The queue of a group keeps this, also after the caller has left.
    pub fn pending_write(&self) -> Option<Arc<Reservation>> {
        self.pending_write.clone()
    }
}

#[cfg(test)]
mod tests;
