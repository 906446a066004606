//! CLIENT TRACKING: a client caches what it reads, and is told when that changes.
//!
//! ```text
//!   read ─▶ leader ─▶ key and revision ─▶ TrackedTable ◀─ one watch for each table and node
//!                                              └─▶ Invalidations ─▶ connection, after its replies
//! ```
//!
//! Only a change with a later revision than the read invalidates a key. So a replica that is behind causes no
//! false invalidations, which locks on top of tracking rely on. If the watch ends, the connection closes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use commands::Reply;
use futures::FutureExt as _;
use futures::future::select_all;
use parking_lot::Mutex;
use placement::Table;
use proto::Right;
use proto::v1::{Failure, KeyAccess, Reason};
use storage_node::security::access::Action;
use storage_node::watch::shared::SharedWatch;

pub use self::invalidations::Invalidation;
use self::invalidations::Invalidations;
pub use self::options::{Mode, Options};
pub use self::table::TrackedTable;
use super::RespServer;
use super::clients::Client;
use super::command_batch::OPERATION_TIMEOUT;
use crate::connection_memory::ConnectionMemory;

mod invalidations;
mod options;
mod table;

/// The channel on which a connection with RESP2 gets invalidations.
pub const CHANNEL: &str = "__redis__:invalidate";

/// The tracking of one connection.
pub struct Tracking {
    pub options: Options,
    /// The other connection that gets the invalidations.
    pub redirect: Option<Arc<Client>>,
    /// Whether CLIENT CACHING applies to the current command or transaction.
    pub is_caching_given: bool,
    /// It has the caller, whose rights apply.
    pub server: RespServer,
    id: u64,
    memory: ConnectionMemory,
    invalidations: Arc<Invalidations>,
    /// By the name of the table. With OPTIN, only a tracked read joins one, because that enables the history.
    watches: Mutex<BTreeMap<String, Arc<SharedWatch<TrackedTable>>>>,
}

/// The client may miss an invalidation. It drops its cache when its connection closes.
pub struct TrackingLost;

impl Tracking {
    pub fn new(id: u64, server: RespServer, memory: ConnectionMemory, options: Options) -> Self {
        let invalidations = Arc::new(Invalidations::new(memory.empty_reservation()));
        Self {
            options,
            redirect: None,
            is_caching_given: false,
            id,
            server,
            memory,
            invalidations,
            watches: Mutex::default(),
        }
    }

    /// Prepares for a table that is selected, so that the first read need not wait: locks of rueidis allow it 20 ms.
    /// Only a broadcast depends on this. Libraries enable it before their SELECT, so `default` need not exist.
    pub async fn select(&self, table: &str) -> Result<(), Failure> {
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
    pub fn must_join(&self, table: &str) -> bool {
        self.tracks_reads() && !self.has_joined(table) && self.server.permits(Action::ReadTable(table))
    }

    /// Whether responses for a table must have the keys that their commands have used.
    pub fn needs_accesses(&self, table: &str) -> bool {
        self.options.mode != Mode::Broadcast && self.has_joined(table)
    }

    /// Joins the watch of a table.
    pub async fn join(&self, table: &str) -> Result<(), Failure> {
        for prefix in &self.options.prefixes {
            self.server.require(Action::Keys { table, prefix, right: Right::Read })?;
        }
        let member = self.server.operations.member()?;
        let context = self.server.operations.context(OPERATION_TIMEOUT);
        let found: Table = member.router.find_table_or_refresh(&context, table).await?;
        let stop = member.client_stream_end();
        let watches = &self.server.shared.tracked_tables;
        let watch = watches
            .join(&member.router, &context, &found, &stop, || TrackedTable::new(found.buckets))
            .await?;
        self.register(&watch.consumer);
        // The parts of a pipeline join at the same time. The first watch stays, even if it has ended.
        let earlier =
            Arc::clone(self.watches.lock().entry(table.to_owned()).or_insert_with(|| Arc::clone(&watch)));
        if !Arc::ptr_eq(&earlier, &watch) {
            watch.consumer.remove(self.id);
        }
        Ok(())
    }

    /// Adds the options of a further CLIENT TRACKING ON.
    pub fn extend(&mut self, options: Options) -> commands::Result<()> {
        self.options.extend(options)?;
        self.is_caching_given = false;
        self.watches.lock().values().for_each(|watch| self.register(&watch.consumer));
        Ok(())
    }

    /// Tracks the keys that commands have read. Their own writes invalidate at once.
    pub fn record(&self, table: &str, accesses: &[KeyAccess]) {
        let Some(watch) = self.watches.lock().get(table).cloned() else { return };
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
    pub async fn wait(&self) {
        let watches: Vec<_> = self.watches.lock().values().cloned().collect();
        let mut waits = vec![self.invalidations.wait().boxed()];
        waits.extend(watches.iter().map(|watch| watch.ended().boxed()));
        waits.extend(self.redirect.as_ref().map(|client| client.kill.cancelled().boxed()));
        select_all(waits).await;
    }

    /// The invalidations that are due.
    pub fn take(&self) -> Result<Vec<Invalidation>, TrackingLost> {
        let due = self.invalidations.take();
        let watches = self.watches.lock();
        let is_lost = watches.values().any(|watch| watch.has_ended())
            || self.redirect.as_ref().is_some_and(|client| client.kill.is_cancelled())
            || !due.is_empty() && !watches.keys().all(|table| self.may_still_read(table));
        if is_lost { Err(TrackingLost) } else { Ok(due) }
    }

    /// The flags in the reply to CLIENT TRACKINGINFO.
    pub fn flags(&self) -> Vec<Reply> {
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
    pub fn held_bytes(&self) -> usize {
        let bytes: usize = self.options.prefixes.iter().map(|prefix| size_of::<Bytes>() + prefix.len()).sum();
        bytes * (1 + self.watches.lock().len())
    }

    fn register(&self, table: &TrackedTable) {
        table.add(self.id, &self.invalidations, self.memory.empty_reservation(), &self.options.prefixes);
    }

    fn has_joined(&self, table: &str) -> bool {
        self.watches.lock().contains_key(table)
    }

    fn tracks_reads(&self) -> bool {
        (self.options.mode == Mode::OptIn) == self.is_caching_given
    }

    fn may_still_read(&self, table: &str) -> bool {
        let may_read =
            |prefix: &Bytes| self.server.permits(Action::Keys { table, prefix, right: Right::Read });
        self.server.permits(Action::ReadTable(table)) && self.options.prefixes.iter().all(may_read)
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.watches.get_mut().values().for_each(|watch| watch.consumer.remove(self.id));
        // The cache of the client outlives this connection, but would get no further invalidations.
        if let Some(client) = &self.redirect {
            client.invalidate(Invalidation::All);
        }
    }
}
