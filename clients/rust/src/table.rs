//! The keys of a table, with one call per operation.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::Reply;
use proto::v1::modify_request::Change;
use proto::v1::{DeleteRequest, ExistsRequest, Item, ModifyResponse, QueryPlan};

use crate::admin::Admin;
use crate::attempts::{Attempts, Target, unary};
use crate::batch;
use crate::client::Client;
use crate::command;
use crate::core::kv_client;
use crate::error::Error;
use crate::operation::{
    AddOptions, Condition, GetOptions, Operation, OperationResult, Patch, PutOptions, add_with_ttl_request,
    add_with_ttl_response, check_ttl, get_request, modify_request, put_request,
};
use crate::outcome::{AddOutcome, DeleteOutcome, Outcome as _, WriteOutcome};
use crate::query::{self, Query, QueryOptions};
use crate::retry::Effect;
use crate::scan::{Scan, ScanOptions};
use crate::txn::{self, Txn, TxnOutcome};
use crate::watch::{Watch, WatchOptions};

/// The keys of a table. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Table {
    client: Client,
    name: Arc<str>,
    deadline: Duration,
}

impl Client {
    /// The keys of a table. An empty name means `default`.
    pub fn table(&self, name: &str) -> Table {
        Table { client: self.clone(), name: name.into(), deadline: self.deadline() }
    }
}

impl Table {
    /// The same table with another deadline for each call.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Reads an item. The read is linearizable: it sees every write that was acknowledged before.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Item>, Error> {
        self.get_with(key, GetOptions::default()).await
    }

    /// Reads an item from any replica. It may be stale.
    pub async fn get_stale(&self, key: impl Into<Bytes>) -> Result<Option<Item>, Error> {
        self.get_with(key, GetOptions { stale: true, ..GetOptions::default() }).await
    }

    /// Writes a key. The response says whether the condition held.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        options: PutOptions,
    ) -> Result<WriteOutcome, Error> {
        self.put_bytes(key.into(), value.into(), options).await
    }

    /// Adds to an integer value atomically. The response has the new number. A missing item counts as 0.
    pub async fn add(&self, key: impl Into<Bytes>, by: i64) -> Result<AddOutcome, Error> {
        self.add_with(key, by, AddOptions::default()).await
    }

    /// Adds to an integer value, with a condition or with a TTL for a new counter.
    pub async fn add_with(
        &self,
        key: impl Into<Bytes>,
        by: i64,
        options: AddOptions,
    ) -> Result<AddOutcome, Error> {
        self.add_bytes(key.into(), by, options).await
    }

    /// Changes parts of a JSON value atomically. The response says whether the condition held.
    pub async fn patch(
        &self,
        key: impl Into<Bytes>,
        patch: Patch,
        condition: Option<Condition>,
    ) -> Result<WriteOutcome, Error> {
        self.change(key.into(), patch.into(), condition).await
    }

    /// Deletes a key. The response says whether the key existed and whether the condition held.
    pub async fn delete(
        &self,
        key: impl Into<Bytes>,
        condition: Option<Condition>,
    ) -> Result<DeleteOutcome, Error> {
        self.delete_bytes(key.into(), condition).await
    }

    /// Deletes all keys with a prefix, which must not be empty. Returns their number.
    ///
    /// This is not atomic. The first error ends the call, and keys that are written meanwhile may remain.
    pub async fn delete_prefix(&self, prefix: impl Into<Bytes>) -> Result<u64, Error> {
        self.delete_prefix_bytes(prefix.into()).await
    }

    /// Checks whether a key exists.
    pub async fn exists(&self, key: impl Into<Bytes>) -> Result<bool, Error> {
        self.exists_bytes(key.into(), false).await
    }

    /// Runs many independent operations. The list may have any length: it is split by partition and
    /// by size, and the parts run in parallel. Operations on the same key keep their order. Each has its
    /// own result. If the options of one are invalid, none runs.
    pub async fn batch(&self, operations: Vec<Operation>) -> Vec<Result<OperationResult, Error>> {
        batch::independent(&self.client, &self.name, operations, self.deadline).await
    }

    /// Runs all operations atomically. All keys must be in one slot, unless the table allows any keys.
    /// The list must be within the limits of a batch. If an operation fails or its condition does not hold,
    /// nothing is written, and the error is [`Error::RolledBack`].
    pub async fn batch_atomic(&self, operations: Vec<Operation>) -> Result<Vec<OperationResult>, Error> {
        batch::atomic(&self.client, &self.name, operations, self.deadline).await
    }

    /// Compares keys, then runs one of two lists of operations, atomically. All keys must be in one
    /// slot.
    pub async fn txn(&self, txn: Txn) -> Result<TxnOutcome, Error> {
        txn::run(&self.client, &self.name, &txn, self.deadline).await
    }

    /// Runs a Redis command on keys, or a script, atomically: `command(["HSET", "user:7", "name", "Ada"])`.
    /// It must not block. Its own errors are [`Error::Command`]. It is retried like a write, so a read
    /// can end with [`Error::OutcomeUnknown`] too.
    pub async fn command<A: AsRef<[u8]>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<Reply, Error> {
        let arguments =
            arguments.into_iter().map(|argument| Bytes::copy_from_slice(argument.as_ref())).collect();
        command::run(&self.client, &self.name, arguments, self.deadline).await
    }

    /// Reads items of the whole table in key order.
    pub fn scan(&self, options: ScanOptions) -> Scan {
        Scan::new(self.client.clone(), &self.name, &options, self.deadline)
    }

    /// Reads items of the whole table that an index selects, in index order.
    pub fn query(&self, index: &str, options: &QueryOptions) -> Query {
        Query::new(self.client.clone(), &self.name, index, options, self.deadline)
    }

    /// Counts the results of a query, without its limit and cursor. Also returns the query plan if
    /// the options request it.
    pub async fn query_count(
        &self,
        index: &str,
        options: &QueryOptions,
    ) -> Result<(u64, Option<QueryPlan>), Error> {
        query::count(self.client.clone(), &self.name, index, options, self.deadline).await
    }

    /// Watches changes as they happen.
    pub fn watch(&self, options: WatchOptions) -> Watch {
        Watch::new(self.client.clone(), &self.name, options, self.deadline)
    }

    /// The name of the table.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reads an item or parts of it. If a single path selects nothing, the value is empty, which is
    /// not valid JSON.
    pub async fn get_with(&self, key: impl Into<Bytes>, options: GetOptions) -> Result<Option<Item>, Error> {
        self.get_bytes(key.into(), options).await
    }

    // These are not generic, so that an application compiles each call only once.

    async fn get_bytes(&self, key: Bytes, options: GetOptions) -> Result<Option<Item>, Error> {
        check_ttl(options.touch)?;
        let response = unary(self.attempts(&key, Effect::ReadOnly), |attempt| {
            let message = get_request(self.name.to_string(), key.clone(), &options);
            async move { kv_client(attempt.channel.clone()).get(attempt.request(message)).await }
        })
        .await?;
        Ok(response.item)
    }

    async fn put_bytes(&self, key: Bytes, value: Bytes, options: PutOptions) -> Result<WriteOutcome, Error> {
        check_ttl(options.ttl)?;
        let response = unary(self.attempts(&key, Effect::Sequenced), |attempt| {
            let sequence = attempt.sequence.clone();
            let message = put_request(self.name.to_string(), key.clone(), value.clone(), &options, sequence);
            async move { kv_client(attempt.channel.clone()).put(attempt.request(message)).await }
        });
        WriteOutcome::or_unmet(response.await.map(|put| WriteOutcome::written(put.version)))
    }

    async fn delete_bytes(&self, key: Bytes, condition: Option<Condition>) -> Result<DeleteOutcome, Error> {
        let response = unary(self.attempts(&key, Effect::Sequenced), |attempt| {
            let message = DeleteRequest {
                table: self.name.to_string(),
                key: key.clone(),
                condition: condition.map(Into::into),
                sequence: attempt.sequence.clone(),
                request_id: String::new(),
            };
            async move { kv_client(attempt.channel.clone()).delete(attempt.request(message)).await }
        });
        DeleteOutcome::or_unmet(response.await.map(Into::into))
    }

    async fn delete_prefix_bytes(&self, prefix: Bytes) -> Result<u64, Error> {
        if prefix.is_empty() {
            return Err(Error::InvalidArgument("the prefix must not be empty".into()));
        }
        let mut scan = self.scan(ScanOptions { prefix, keys_only: true, ..ScanOptions::default() });
        let mut deleted = 0;
        while let Some(page) = scan.next_page().await {
            let deletes = page?.items.into_iter().map(|item| Operation::delete(item.key, None)).collect();
            for result in self.batch(deletes).await {
                deleted += u64::from(matches!(result?, OperationResult::Delete(delete) if delete.deleted));
            }
        }
        Ok(deleted)
    }

    /// With `await_deletion`, the node delays its response for a moment while the key exists.
    pub(crate) async fn exists_bytes(&self, key: Bytes, await_deletion: bool) -> Result<bool, Error> {
        let response = unary(self.attempts(&key, Effect::ReadOnly), |attempt| {
            let message = ExistsRequest {
                table: self.name.to_string(),
                key: key.clone(),
                stale: false,
                await_deletion,
            };
            async move { kv_client(attempt.channel.clone()).exists(attempt.request(message)).await }
        })
        .await?;
        Ok(response.exists)
    }

    async fn add_bytes(&self, key: Bytes, by: i64, options: AddOptions) -> Result<AddOutcome, Error> {
        options.check()?;
        let Some(ttl) = options.ttl else {
            return AddOutcome::or_unmet(
                self.modify(key, Change::Add(by), options.condition).await.map(Into::into),
            );
        };
        let response = unary(self.attempts(&key, Effect::Sequenced), |attempt| {
            let message =
                add_with_ttl_request(self.name.to_string(), key.clone(), by, ttl, attempt.sequence.clone());
            async move { kv_client(attempt.channel.clone()).txn(attempt.request(message)).await }
        })
        .await
        .map_err(Error::without_rollback)?;
        add_with_ttl_response(response, by).map_err(|failure| Error::from_failure(&failure))
    }

    pub(crate) async fn change(
        &self,
        key: Bytes,
        change: Change,
        condition: Option<Condition>,
    ) -> Result<WriteOutcome, Error> {
        let response = self.modify(key, change, condition).await;
        WriteOutcome::or_unmet(response.map(|changed| WriteOutcome::written(changed.version)))
    }

    async fn modify(
        &self,
        key: Bytes,
        change: Change,
        condition: Option<Condition>,
    ) -> Result<ModifyResponse, Error> {
        unary(self.attempts(&key, Effect::Sequenced), |attempt| {
            let sequence = attempt.sequence.clone();
            let message =
                modify_request(self.name.to_string(), key.clone(), change.clone(), condition, sequence);
            async move { kv_client(attempt.channel.clone()).modify(attempt.request(message)).await }
        })
        .await
    }

    /// The admin API, with the deadline of this table.
    pub(crate) fn admin(&self) -> Admin {
        self.client.admin().with_deadline(self.deadline)
    }

    fn attempts(&self, key: &Bytes, effect: Effect) -> Attempts {
        let target = Target::Key { table: Arc::clone(&self.name), key: key.clone() };
        Attempts::new(&self.client, target, effect, self.deadline)
    }
}
