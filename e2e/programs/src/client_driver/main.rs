//! `e2e-client-driver`: the driver of the Rust client. It runs calls that it reads from standard input,
//! as the drivers of the other clients do: see `clients/contract/README.md`.

#![expect(clippy::print_stdout, reason = "standard output has the results")]

mod calls;
mod results;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use e2e::driver::JsonBytes;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use placement::Slot;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::JoinSet;
use trilith_client::{
    Client, Compare, Error, IndexOptions, ItemExt as _, Lock, OperationResult, Options, Result, Table,
    TableOptions, Txn,
};

use crate::calls::{Acquire, Argument, Call, Predicate, Request, TxnCompare, duration};

/// The client and the locks that it has acquired, by their handles.
#[derive(Clone)]
struct Driver {
    client: Client,
    locks: Arc<Mutex<HashMap<String, Arc<Lock>>>>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let endpoints = std::env::args().nth(1).context("usage: e2e-client-driver ENDPOINT[,ENDPOINT...]")?;
    let mut options = Options::from_env()?;
    let milliseconds = |name: &str| std::env::var(name).ok()?.parse().ok().map(Duration::from_millis);
    options.deadline = milliseconds("TRILITH_DRIVER_DEADLINE_MS").unwrap_or(options.deadline);
    options.attempt_timeout = milliseconds("TRILITH_DRIVER_ATTEMPT_MS").unwrap_or(options.attempt_timeout);
    let client = Client::connect_lazy(endpoints.split(',').map(str::to_owned).collect(), options)?;
    let mut driver = Some(Driver { client, locks: Arc::default() });
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut calls = JoinSet::new();
    while let Some(line) = lines.next_line().await? {
        let request: Request = serde_json::from_str(&line).with_context(|| format!("bad call: {line}"))?;
        match request.call {
            Call::Memory => {
                // Connections are tasks too.
                driver = None;
                let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
                println!("{}", json!({ "id": request.id, "ok": tasks }));
            }
            Call::Unsupported => {
                let message = "the call is not supported";
                println!("{}", json!({ "id": request.id, "error": "Unsupported", "message": message }));
            }
            _ => {
                let driver = driver.clone().context("no call may follow `memory`")?;
                calls.spawn(driver.answer(request));
            }
        }
        while calls.try_join_next().is_some() {}
    }
    while let Some(ended) = calls.join_next().await {
        ended?;
    }
    Ok(())
}

impl Driver {
    /// Runs a call and prints its result.
    async fn answer(mut self, request: Request) {
        let Request { id, table, cancel_after_ms, deadline_ms, call } = request;
        if let Some(deadline) = duration(deadline_ms) {
            self.client = self.client.with_deadline(deadline);
        }
        let table = self.client.table(&table);
        let cancelled = if call.is_write() { "OutcomeUnknown" } else { "Cancelled" };
        let limit = duration(cancel_after_ms).unwrap_or(Duration::MAX);
        let mut line = match tokio::time::timeout(limit, Box::pin(self.run(call, &table, id))).await {
            Ok(result) => results::outcome(result),
            Err(_) => json!({ "error": cancelled, "message": "the call was cancelled" }),
        };
        line["id"] = id.into();
        println!("{line}");
    }

    async fn run(&self, call: Call, table: &Table, id: u64) -> Result<Value> {
        Ok(match call {
            Call::Get(get) => {
                let item = table.get_with(get.key.0.clone(), get.options()).await?;
                let decoded =
                    item.as_ref().filter(|_| get.json).map(|item| item.json::<Value>()).transpose()?;
                let mut result = results::operation(OperationResult::Get(item));
                if let Some(decoded) = decoded {
                    result["json"] = decoded;
                }
                result
            }
            Call::Put(put) => {
                let options = put.options();
                let response = match put.json {
                    Some(json) => table.put_json(put.key.0, &json, options).await?,
                    None => table.put(put.key.0, put.value.0, options).await?,
                };
                results::operation(OperationResult::Put(response))
            }
            Call::Delete { key, r#if } => {
                results::operation(OperationResult::Delete(table.delete(key.0, r#if.map(Into::into)).await?))
            }
            Call::Exists { key } => table.exists(key.0).await?.into(),
            Call::Add(add) => {
                let response = table.add_with(add.key.0.clone(), add.by, add.options()).await?;
                results::operation(OperationResult::Add(response))
            }
            Call::Patch(change) => {
                let patch = change.patch()?;
                let response = table.patch(change.key.0.clone(), patch, change.condition()).await?;
                results::operation(OperationResult::Patch(response))
            }
            Call::Batch { operations, atomic } => {
                let operations =
                    operations.into_iter().map(Call::into_operation).collect::<Result<Vec<_>>>()?;
                let batch = if atomic {
                    table.batch_atomic(operations).await?.into_iter().map(Ok).collect()
                } else {
                    table.batch(operations).await
                };
                json!({ "results": results::operations(batch) })
            }
            Call::Txn { r#if, then, r#else } => {
                let txn = self.txn(r#if, then, r#else)?;
                let txn = table.txn(txn).await?;
                let results = results::operations(txn.results.into_iter().map(Ok));
                json!({ "succeeded": txn.succeeded, "results": results })
            }
            Call::Command { arguments } => {
                let encode = |argument: Argument| match argument {
                    Argument::Number(number) => number.to_string().into_bytes(),
                    Argument::Bytes(bytes) => bytes.0.to_vec(),
                };
                let arguments: Vec<_> = arguments.into_iter().map(encode).collect();
                results::reply(table.command(arguments).await?)
            }
            Call::DeletePrefix { prefix } => table.delete_prefix(prefix.0).await?.into(),
            Call::Scan(scan) if scan.paging.page => {
                results::page(table.scan(scan.into_options()).next_page().await.transpose()?)
            }
            Call::Scan(scan) => results::items(table.scan(scan.into_options()).items().try_collect().await?),
            Call::Query(query) => {
                let options = query.options()?;
                let mut found = table.query(&query.index, &options);
                match query.paging.page {
                    true => results::page(found.next_page().await.transpose()?),
                    false => results::items(found.items().try_collect().await?),
                }
            }
            Call::Count(query) => {
                let options = query.options()?;
                table.query_count(&query.index, &options).await?.0.into()
            }
            Call::Watch(watch) => watch_events(table, watch, id).await?,
            Call::Lock(acquire) => {
                let key = acquire.key.0.clone();
                let options = acquire.options();
                let lock = match duration(acquire.wait_ms) {
                    None => Some(table.lock(key, options).await?),
                    Some(Duration::ZERO) => table.try_lock(key, options).await?,
                    Some(wait) => table.try_lock_for(key, options, wait).await?,
                };
                self.keep(acquire.handle, lock)
            }
            Call::Campaign(acquire) => {
                let election = table.election(acquire.key.0.clone());
                let options = acquire.options();
                let lock = match duration(acquire.wait_ms) {
                    None => Some(election.campaign(options.value, options.ttl).await?),
                    Some(wait) => election.try_campaign_for(options.value, options.ttl, wait).await?,
                };
                self.keep(acquire.handle, lock)
            }
            Call::LockScope(acquire) => lock_and_drop(table, acquire).await?.into(),
            Call::Held { handle } => self.lock(&handle)?.is_held().into(),
            Call::Lost { handle } => {
                let lost = self.lock(&handle)?.lost();
                lost.await;
                true.into()
            }
            Call::Release { handle } => {
                let lock = self.lock(&handle)?;
                lock.release().await?.into()
            }
            Call::Leader { key } => results::leader(table.election(key.0).leader().await?),
            Call::Observe { key, events } => observe(table, key, events, id).await?,
            Call::CreateTable { partitions, default_ttl_ms, json_only, if_absent } => {
                let options =
                    TableOptions { partitions, default_ttl: duration(default_ttl_ms), json_only, if_absent };
                self.client.create_table(table.name(), options).await.map(|_| Value::Null)?
            }
            Call::ListTables => self.client.list_tables().await?.into(),
            Call::DeleteTable => self.client.delete_table(table.name()).await.map(|()| Value::Null)?,
            Call::CreateIndex { index, path, r#type, unique } => {
                let options = IndexOptions { value_type: r#type.map_or_default(Into::into), unique };
                table.create_index(&index, &path, options).await.map(|()| Value::Null)?
            }
            Call::DeleteIndex { index } => table.delete_index(&index).await.map(|()| Value::Null)?,
            Call::Slot { key } => Slot::of_key(&key.0).number().into(),
            Call::Memory | Call::Unsupported => Value::Null,
        })
    }

    fn txn(&self, compares: Vec<TxnCompare>, then: Vec<Call>, otherwise: Vec<Call>) -> Result<Txn> {
        let mut txn = Txn::new();
        for TxnCompare { key, that } in compares {
            txn = txn.when(match that {
                Predicate::Absent(true) | Predicate::Exists(false) => Compare::absent(key.0),
                Predicate::Absent(false) | Predicate::Exists(true) => Compare::exists(key.0),
                Predicate::Version(version) => Compare::version_equals(key.0, version),
                Predicate::VersionBelow(version) => Compare::version_below(key.0, version),
                Predicate::Value(value) => Compare::value_equals(key.0, value.0),
                Predicate::Matches(filter) => Compare::matches(key.0, filter),
                Predicate::Guard(handle) => self.lock(&handle)?.guard(),
            });
        }
        for call in then {
            txn = txn.then(call.into_operation()?);
        }
        for call in otherwise {
            txn = txn.otherwise(call.into_operation()?);
        }
        Ok(txn)
    }

    /// Keeps a lock, and returns its token.
    fn keep(&self, handle: String, lock: Option<Lock>) -> Value {
        let Some(lock) = lock else { return Value::Null };
        let token = lock.token();
        self.locks.lock().insert(handle, Arc::new(lock));
        token.into()
    }

    fn lock(&self, handle: &str) -> Result<Arc<Lock>> {
        let lock = self.locks.lock().get(handle).cloned();
        lock.ok_or_else(|| {
            Error::InvalidArgument(format!("there is no lock with the handle {handle:?}").into())
        })
    }
}

async fn watch_events(table: &Table, call: calls::Watch, id: u64) -> Result<Value> {
    let count = call.events;
    let mut watch = table.watch(call.into_options()?);
    watch.begin().await?;
    println!("{}", json!({ "id": id, "watching": true }));
    let mut events = Vec::new();
    let mut token = JsonBytes::default();
    while events.len() < count {
        let changes = watch.next().await?;
        token = JsonBytes(changes.token.clone());
        events.extend(results::events(changes));
    }
    events.truncate(count);
    Ok(json!({ "events": events, "token": token }))
}

async fn observe(table: &Table, key: JsonBytes, count: usize, id: u64) -> Result<Value> {
    let mut changes = table.election(key.0).observe();
    let mut leaders = Vec::new();
    while leaders.len() < count {
        let Some(leader) = changes.try_next().await? else { break };
        if leaders.is_empty() {
            println!("{}", json!({ "id": id, "watching": true }));
        }
        leaders.push(results::leader(leader));
    }
    Ok(leaders.into())
}

/// Dropping a lock releases it in the background, so this waits until its key is gone.
async fn lock_and_drop(table: &Table, acquire: Acquire) -> Result<u64> {
    let key = acquire.key.0.clone();
    let token = table.lock(key.clone(), acquire.options()).await?.token();
    while table.get(key.clone()).await?.is_some_and(|item| item.version == token) {}
    Ok(token)
}
