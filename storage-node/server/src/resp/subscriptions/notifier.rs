//! Feeds the keyspace notifications of a connection, with one watch for each table that its subscriptions match.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::BytesMut;
use futures::FutureExt as _;
use futures::future::select_all;
use meta::MapCache;
use proto::v1::Failure;
use proto::{Right, failure};
use redis_commands::reply::Version;
use runtime::admission::pacer::{StepCount, TIME_SLICE_STEPS};
use runtime::security::access::Action;
use state_machine::partition::history::configured_retention;
use tokio::sync::watch;

use super::notifications::{Notifications, Scope, WatchedKeys};
use super::table_watch::TableWatch;
use super::{MESSAGE_BATCH_BYTES, message_reply};
use crate::connection_memory::ConnectionMemory;
use crate::resp::{RespServer, config, databases};

/// The most tables with notifications for one connection.
const MAX_TABLES: usize = 32;

pub(crate) struct Notifier {
    /// [`Self::update`] must follow a change.
    pub subscriptions: Notifications,
    server: RespServer,
    memory: ConnectionMemory,
    /// The table of the connection's channels.
    own_table: Arc<str>,
    /// By table. The one that was served last is at the end.
    watches: Vec<(String, TableWatch)>,
    /// A new database may match a pattern.
    map: watch::Receiver<Arc<MapCache>>,
}

impl Notifier {
    pub(crate) fn new(
        server: RespServer,
        memory: ConnectionMemory,
        own_table: Arc<str>,
    ) -> Result<Self, Failure> {
        let map = server.operations.member()?.router.watch_map();
        Ok(Self {
            subscriptions: Notifications::default(),
            server,
            memory,
            own_table,
            watches: Vec::new(),
            map,
        })
    }

    /// Adapts the watches to the subscriptions.
    pub(crate) fn update(&mut self) -> Result<(), Failure> {
        let mut wanted = self.wanted()?;
        self.watches.retain(|(table, _)| wanted.contains_key(table));
        for (table, watch) in &mut self.watches {
            watch.update(wanted.remove(table).unwrap_or_default())?;
        }
        for (table, keys) in wanted {
            let mut watch = TableWatch::new(
                self.server.operations.clone(),
                self.memory.empty_reservation(),
                table.clone(),
            );
            watch.update(keys)?;
            self.watches.push((table, watch));
        }
        Ok(())
    }

    /// The same, and waits until all watches run. A database is created as by SELECT.
    pub(crate) async fn start(&mut self) -> Result<(), Failure> {
        self.update()?;
        for (table, watch) in &mut self.watches {
            databases::find_or_create(&self.server, table).await?;
            watch.start().await?;
        }
        Ok(())
    }

    /// Waits until [`Self::write`] has notifications. After an error, some may be lost. Cancel safe.
    pub(crate) async fn wait(&mut self) -> Result<(), Failure> {
        let ready = loop {
            let watches = self.watches.iter_mut().map(|(_, watch)| watch.receive().boxed());
            let map = self.map.changed().map(|changed| changed.map_err(|_| failure::shutting_down())).boxed();
            let waits: Vec<_> = [map].into_iter().chain(watches).collect();
            let (received, index, _) = select_all(waits).await;
            received?;
            match index.checked_sub(1) {
                Some(ready) => break ready,
                None => self.update()?,
            }
        };
        self.watches.rotate_left(ready + 1);
        let key = self.watches.last().and_then(|(_, watch)| watch.next_key());
        let steps = key.map_or(0, |key| self.subscriptions.steps(key));
        self.server.operations.node().pacer.admit(steps).await;
        Ok(())
    }

    /// Encodes notifications for one time slice.
    pub(crate) fn write(&mut self, version: Version, out: &mut BytesMut) {
        let Some((table, watch)) = self.watches.last_mut() else { return };
        let flags = config::enabled_events(&self.server);
        let mut steps = StepCount::default();
        while out.len() < MESSAGE_BATCH_BYTES
            && watch.next_key().is_some_and(|key| {
                steps.0 == 0 || steps.0 + self.subscriptions.steps(key) <= TIME_SLICE_STEPS
            })
            && let Some(notification) = watch.pop()
        {
            for message in self.subscriptions.messages(table, &notification, flags, &mut steps) {
                message_reply(message).write(version, out);
            }
        }
    }

    /// The keys to watch in each table. A pattern for any table needs the own one, and also gets the databases that
    /// the caller may watch.
    fn wanted(&self) -> Result<BTreeMap<String, BTreeSet<WatchedKeys>>, Failure> {
        let map = Arc::clone(&self.map.borrow());
        let mut others = databases::existing(&self.server);
        others.retain(|table| configured_retention(map.settings(table.id).history.as_ref()).is_some());
        let mut wanted = BTreeMap::<String, BTreeSet<_>>::new();
        for Scope { table, keys } in self.subscriptions.scopes() {
            let read = |table| Action::Keys { table, prefix: keys.prefix(), right: Right::Read };
            let required = table.as_deref().unwrap_or(&self.own_table);
            self.server.require(read(required))?;
            let optional = others
                .iter()
                .map(|other| other.name.as_str())
                .filter(|other| table.is_none() && self.server.permits(read(other)));
            for table in optional.chain([required]) {
                wanted.entry(table.to_owned()).or_default().insert(keys.clone());
            }
        }
        if wanted.len() > MAX_TABLES {
            return Err(failure::invalid(format!(
                "a connection gets the notifications of at most {MAX_TABLES} tables"
            )));
        }
        Ok(wanted)
    }
}
