//! CLIENT TRACKING: a client caches what it reads, and is told when that changes.
//!
//! ```text
//!   read ─▶ leader ─▶ key and revision ─▶ TrackedTable ◀─ one watch for each table and node
//!                                              └─▶ Invalidations ─▶ connection, after its replies
//! ```
//!
//! Only a change with a later revision than the read invalidates a key. So a replica that is behind causes no
//! false invalidations, which locks on top of tracking rely on. If the watch ends, the connection closes.
//!
//! It also closes as soon as its caller loses a right that tracking has relied on. If that waited for the next
//! invalidation, the end of the connection would reveal a write of a key that the caller may not read.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::select_all;
use internal::KeyAccess;
use parking_lot::Mutex;
use placement::{Table, TableId};
use proto::Right;
use proto::v1::{Failure, Reason};
use redis_commands::Reply;
use router::watch::shared::SharedWatch;
use runtime::memory::{Purpose, UserId};
use runtime::security::access::Action;
use state_machine::access::AccessPolicy;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use self::invalidations::Invalidation;
use self::invalidations::Invalidations;
use self::memory::EvictableMemory;
pub(crate) use self::options::{Mode, Options};
pub(crate) use self::table::TrackedTable;
use super::RespServer;
use super::clients::Client;
use super::command_batch::OPERATION_TIMEOUT;
use super::errors::CommandError;
use crate::connections::ClientConnection;

mod invalidations;
mod memory;
mod options;
mod table;

/// The channel on which a connection with RESP2 gets invalidations.
pub(crate) const CHANNEL: &str = "__redis__:invalidate";

/// The tracking of one connection.
pub(crate) struct Tracking {
    pub options: Options,
    /// The other connection that gets the invalidations.
    pub redirect: Option<Arc<Client>>,
    /// Whether CLIENT CACHING applies to the current command or transaction.
    pub is_caching_given: bool,
    /// It has the caller, whose rights apply.
    server: RespServer,
    id: u64,
    /// The user whose share of the memory the keys use.
    user: UserId,
    policy: Mutex<watch::Receiver<Arc<AccessPolicy>>>,
    has_lost_right: CancellationToken,
    invalidations: Arc<Invalidations>,
    /// By the name of the table. With OPTIN, only a tracked read joins one, because that enables the history.
    tables: Mutex<BTreeMap<String, JoinedTable>>,
}

struct JoinedTable {
    id: TableId,
    watch: Arc<SharedWatch<TrackedTable>>,
    /// The prefixes of all keys that may be tracked. A broadcast has its own in the options.
    readable: Vec<Bytes>,
}

/// The client may miss an invalidation. It drops its cache when its connection closes.
pub(crate) struct TrackingLost;

impl Tracking {
    pub(crate) fn new(id: u64, server: RespServer, client: &ClientConnection, options: Options) -> Self {
        let memory = EvictableMemory::new(server.shared.connections.pool(), client.holder());
        Self {
            options,
            redirect: None,
            is_caching_given: false,
            id,
            user: client.holder().user,
            policy: Mutex::new(server.operations.node().access.changes()),
            has_lost_right: CancellationToken::new(),
            server,
            invalidations: Arc::new(Invalidations::new(memory)),
            tables: Mutex::default(),
        }
    }

    /// Continues with the rights of another caller.
    pub(crate) fn set_server(&mut self, server: RespServer) {
        self.server = server;
        self.check_rights();
    }

    /// Prepares for a table that is selected, so that the first read need not wait: locks of rueidis allow it 20 ms.
    /// Only a broadcast depends on this. Libraries enable it before their SELECT, so `default` need not exist.
    pub(crate) async fn select(&self, table: &str) -> Result<(), Failure> {
        if !self.must_join(table) {
            return Ok(());
        }
        match self.join(table).await {
            Err(failure)
                if self.options.mode == Mode::Broadcast && failure.reason() != Reason::UnknownTable =>
            {
                Err(failure)
            }
            _ => Ok(()),
        }
    }

    /// Whether the next commands on a table must wait for [`Self::join`].
    pub(crate) fn must_join(&self, table: &str) -> bool {
        self.tracks_reads() && !self.has_joined(table) && self.server.permits(Action::ReadTable(table))
    }

    /// Whether responses for a table must have the keys that their commands have used.
    pub(crate) fn needs_accesses(&self, table: &str) -> bool {
        self.options.mode != Mode::Broadcast && self.has_joined(table)
    }

    /// Joins the watch of a table.
    pub(crate) async fn join(&self, table: &str) -> Result<(), Failure> {
        self.require_prefixes(table, &self.options)?;
        let member = self.server.operations.member()?;
        let context = self.server.operations.context(OPERATION_TIMEOUT);
        let found: Table = member.router.find_table_or_refresh(&context, table).await?;
        let stop = member.client_stream_end();
        let watches = &self.server.shared.tracked_tables;
        let watch = watches
            .join(&member.router, &context, &found, &stop, || TrackedTable::new(found.buckets))
            .await?;
        // The parts of a pipeline join at the same time. The first watch stays, even if it has ended.
        self.tables.lock().entry(table.to_owned()).or_insert_with(|| {
            let joined = JoinedTable { id: found.id, watch, readable: Vec::new() };
            self.register(&joined);
            joined
        });
        self.check_rights();
        Ok(())
    }

    /// Adds the options of a further CLIENT TRACKING ON.
    pub(crate) fn extend(&mut self, options: Options, selected: &str) -> Result<(), CommandError> {
        // The prefixes apply to all tables that the connection has joined.
        let tables = self.tables.lock();
        for table in tables.keys().map(String::as_str).chain([selected]) {
            self.require_prefixes(table, &options)?;
        }
        self.options.extend(options)?;
        self.is_caching_given = false;
        tables.values().for_each(|joined| self.register(joined));
        Ok(())
    }

    /// Tracks the keys that commands have read. Their own writes invalidate at once.
    pub(crate) fn record(&self, table: &str, accesses: &[KeyAccess]) {
        let Some(watch) = self.tables.lock().get(table).map(|joined| Arc::clone(&joined.watch)) else {
            return;
        };
        self.check_changed_rights();
        for access in accesses {
            if access.is_write {
                watch.consumer.record_write(self.id, access);
                if self.options.skips_own_writes {
                    self.invalidations.discard(access);
                }
            } else if self.tracks_reads() {
                watch.consumer.record_read(self.id, access);
            }
        }
    }

    /// Waits until [`Self::take`] may have a result. Cancel safe.
    pub(crate) async fn wait(&self) {
        let watches: Vec<_> = self.tables.lock().values().map(|joined| Arc::clone(&joined.watch)).collect();
        let mut policy = self.policy.lock().clone();
        let mut waits = vec![
            self.invalidations.wait().boxed(),
            self.has_lost_right.cancelled().boxed(),
            policy.changed().map(drop).boxed(),
        ];
        waits.extend(watches.iter().map(|watch| watch.ended().boxed()));
        waits.extend(self.redirect.as_ref().map(|client| client.kill.cancelled().boxed()));
        select_all(waits).await;
    }

    /// The invalidations that are due.
    pub(crate) fn take(&self) -> Result<Vec<Invalidation>, TrackingLost> {
        let due = self.invalidations.take();
        self.check_changed_rights();
        let is_lost = self.tables.lock().values().any(|joined| joined.watch.has_ended())
            || self.redirect.as_ref().is_some_and(|client| client.kill.is_cancelled())
            || self.has_lost_right.is_cancelled();
        if is_lost { Err(TrackingLost) } else { Ok(due) }
    }

    /// The flags in the reply to CLIENT TRACKINGINFO.
    pub(crate) fn flags(&self) -> Vec<Reply> {
        let mode = self.options.mode;
        let flags = [
            ("on", true),
            ("bcast", mode == Mode::Broadcast),
            ("optin", mode == Mode::OptIn),
            ("caching-yes", mode == Mode::OptIn && self.is_caching_given),
            ("optout", mode == Mode::OptOut),
            ("caching-no", mode == Mode::OptOut && self.is_caching_given),
            ("noloop", self.options.skips_own_writes),
        ];
        flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| Reply::bulk(flag)).collect()
    }

    /// The memory of the prefixes, in the options and in each table.
    pub(crate) fn held_bytes(&self) -> usize {
        let bytes: usize = self.options.prefixes.iter().map(|prefix| size_of::<Bytes>() + prefix.len()).sum();
        bytes * (1 + self.tables.lock().len())
    }

    fn register(&self, table: &JoinedTable) {
        let holder = self.user.holder(Purpose::Waits(table.id));
        let memory = EvictableMemory::new(self.server.shared.connections.pool(), holder);
        table.watch.consumer.add(self.id, &self.invalidations, memory, &self.options.prefixes);
    }

    fn has_joined(&self, table: &str) -> bool {
        self.tables.lock().contains_key(table)
    }

    fn tracks_reads(&self) -> bool {
        (self.options.mode == Mode::OptIn) == self.is_caching_given
    }

    fn require_prefixes(&self, table: &str, options: &Options) -> Result<(), Failure> {
        let require =
            |prefix: &Bytes| self.server.require(Action::Keys { table, prefix, right: Right::Read });
        options.prefixes.iter().try_for_each(require)
    }

    fn check_changed_rights(&self) {
        if self.policy.lock().has_changed().unwrap_or(false) {
            self.check_rights();
        }
    }

    /// Notices if the caller may no longer read all keys that may be tracked.
    fn check_rights(&self) {
        let policy = Arc::clone(&self.policy.lock().borrow_and_update());
        let caller = self.server.operations.caller();
        for (table, joined) in &mut *self.tables.lock() {
            let earlier = std::mem::replace(&mut joined.readable, policy.readable_prefixes(caller, table));
            let may_read = |prefix: &Bytes| policy.may_read(caller, table, prefix);
            let has_rights = match self.options.mode {
                Mode::Broadcast => self.options.prefixes.iter().all(may_read),
                Mode::AllReads | Mode::OptIn | Mode::OptOut => earlier.iter().all(may_read),
            };
            if !has_rights {
                self.has_lost_right.cancel();
            }
        }
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.tables.get_mut().values().for_each(|joined| joined.watch.consumer.remove(self.id));
        // The cache of the client outlives this connection, but would get no further invalidations.
        if let Some(client) = &self.redirect {
            client.invalidate(Invalidation::All);
        }
    }
}
