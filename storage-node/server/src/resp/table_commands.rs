//! Commands on a whole table: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHDB and FLUSHALL.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use placement::empty_key::redis_key;
use placement::{Bucket, Slot};
use proto::v1::{Failure, Item, ScanRequest};
use proto::{Right, failure};
use redis_commands::Error;
use redis_commands::arguments::{integer, is, word};
use redis_commands::glob::{Pattern, literal_prefix};
use redis_commands::reply::Reply;
use router::AdmittedRead;
use router::key_scan::KeyScan;
use router::read_snapshots::MAX_SNAPSHOT_TTL;
use router::whole_table::{Counting, FromKey};
use runtime::security::access::Action;
use state_machine::partition::execution::kind_of;
use state_machine::partition::read::key_hash;

use super::cursors::Cursor;
use super::errors::CommandError;
use super::random_keys::{SAMPLE_KEYS, random_index};
use super::retry::{COMMAND_TIMEOUT, Retries, retry};
use super::{RespServer, cluster, databases};
use crate::connection_memory::ConnectionMemory;

/// Timeout of a command on a whole table.
const TABLE_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The most keys that one SCAN call reads.
const MAX_SCAN_KEYS: u64 = 10_000;
/// The most buckets that one SCAN call reads.
const MAX_SCAN_BUCKETS: u16 = 16;
/// The most bytes in the reply to KEYS.
const MAX_KEYS_REPLY_BYTES: usize = 64 << 20;

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]
pub(crate) async fn scan(server: &RespServer, table: &str, words: &[Bytes]) -> Result<Reply, CommandError> {
    let bad_cursor = || Reply::err("invalid cursor");
    let cursor: u64 =
        std::str::from_utf8(word(words, 1)).ok().and_then(|text| text.parse().ok()).ok_or_else(bad_cursor)?;
    let mut pattern = None;
    let mut count = 10;
    let mut kind = None;
    let mut options = words.iter().skip(2);
    while let Some(option) = options.next() {
        let value = options.next().ok_or_else(Error::syntax)?;
        if is(option, "MATCH") {
            pattern = Some(value);
        } else if is(option, "COUNT") {
            count =
                u64::try_from(integer(value)?).ok().filter(|count| *count > 0).ok_or_else(Error::syntax)?;
        } else if is(option, "TYPE") {
            kind = Some(value);
        } else {
            return Err(Error::syntax().into());
        }
    }
    let pattern = Pattern::parse(pattern.cloned().unwrap_or(Bytes::from_static(b"*")))?;
    let prefix = scanned_prefix(server, &pattern);
    let cursor = Cursor::decode(cursor).ok_or_else(bad_cursor)?;
    let (next, items) = scan_page(server, table, &prefix, cursor, count.min(MAX_SCAN_KEYS)).await?;
    let has_kind = |item: &Item| kind.is_none_or(|kind| is(kind, kind_of(item.content()).name()));
    let keys = items.into_iter().filter(has_kind).map(|item| item.key).collect();
    let keys = matching_keys(server, &pattern, keys).await.into_iter().map(Reply::Bulk).collect();
    Ok(Reply::Array(vec![Reply::bulk(next.to_string()), Reply::Array(keys)]))
}

/// Only the keys with this prefix are read, so the caller needs no right to others.
fn scanned_prefix(server: &RespServer, pattern: &Pattern) -> Bytes {
    let source = pattern.source();
    // A scan rejects a prefix that is longer than a key.
    source.slice(..literal_prefix(source).len().min(server.operations.node().config.max_key_bytes))
}

async fn matching_keys(server: &RespServer, pattern: &Pattern, keys: Vec<Bytes>) -> Vec<Bytes> {
    let mut found = Vec::new();
    for key in keys.into_iter().map(redis_key) {
        if server.operations.node().pacer.matches(pattern, &key).await {
            found.push(key);
        }
    }
    found
}

async fn scan_page(
    server: &RespServer,
    table: &str,
    prefix: &Bytes,
    mut cursor: Cursor,
    count: u64,
) -> Result<(u64, Vec<Item>), CommandError> {
    let member = server.operations.member()?;
    let context = server.operations.context(TABLE_COMMAND_TIMEOUT);
    let read = member.router.admit_read(&context, table, prefix).await?;
    // Nodes learn of another order at different times. Until a split, all continue a scan of the whole table.
    let continues_whole = cursor.bucket.is_none()
        && cursor.after_hash > 0
        && member.router.only_partition(&read.table).is_some();
    let is_single = continues_whole || member.router.has_single_order(&read.table);
    // As in Redis, the first call returns all keys of a small table. Some applications rely on that.
    if cursor == Cursor::default() && !is_single && !server.redirects() {
        let request = ScanRequest {
            table: table.to_owned(),
            prefix: prefix.clone(),
            keys_only: true,
            limit: count + 1,
            ..ScanRequest::default()
        };
        // This counts for a rate limit too, so the lookup above must not be repeated with it.
        let page = retry(&server.operations, COMMAND_TIMEOUT, |_| server.operations.scan(&context, &request))
            .await?;
        if page.cursor.is_empty() && page.items.len() as u64 <= count {
            return Ok((0, page.items));
        }
    }
    // A scan begins again if the order of its table has changed.
    if cursor.bucket.is_none() != is_single {
        cursor = Cursor::default();
    }
    let mut keys = Vec::new();
    let mut scanned = 0;
    for bucket in buckets_of(&read, is_single).into_iter().filter(|bucket| *bucket >= cursor.bucket) {
        let missing = count.saturating_sub(keys.len() as u64);
        if missing == 0 || scanned == MAX_SCAN_BUCKETS {
            return Ok((Cursor { bucket, after_hash: 0 }.encode(), keys));
        }
        let from = FromKey::AfterHash(std::mem::take(&mut cursor.after_hash));
        if server.redirects() && !is_served_here(server, table, bucket.unwrap_or(Bucket(0)))? {
            continue;
        }
        scanned += 1;
        let page = member.router.keys_of_bucket(&context, &read, bucket, from, missing).await?;
        keys.extend(page.items);
        if let Some(last) = keys.last().filter(|_| page.more) {
            return Ok((Cursor { bucket, after_hash: key_hash(&last.key) }.encode(), keys));
        }
    }
    Ok((0, keys))
}

/// The parts in which a table is read. None stands for the whole table.
fn buckets_of(read: &AdmittedRead<'_>, has_single_order: bool) -> Vec<Option<Bucket>> {
    if has_single_order { vec![None] } else { (0..read.table.buckets.get()).map(Bucket).map(Some).collect() }
}

fn is_served_here(server: &RespServer, table: &str, bucket: Bucket) -> Result<bool, Failure> {
    let member = server.operations.member()?;
    let table = member.router.find_table(table)?.id;
    Ok(cluster::node_of(&member, table, bucket) == member.node)
}

/// KEYS pattern. In cluster mode each node returns only the keys that it leads, and clients combine
/// the replies.
pub(crate) async fn keys(
    server: &RespServer,
    table: &str,
    words: &[Bytes],
    memory: &ConnectionMemory,
) -> Result<Reply, CommandError> {
    let pattern = Pattern::parse(word(words, 1).clone())?;
    let context = server.operations.context(TABLE_COMMAND_TIMEOUT);
    let member = server.operations.member()?;
    let prefix = scanned_prefix(server, &pattern);
    let mut scan = KeyScan::begin(&member.router, &context, table, prefix.clone()).await?;
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut memory = memory.empty_reservation();
    loop {
        // Each page counts for a rate limit. A command that began again might never reach its end.
        let mut retries = Retries::new(COMMAND_TIMEOUT);
        let page = loop {
            match scan.next_page().await {
                Ok(page) => break page,
                Err(failure) => retries.wait(&server.operations, failure.into()).await?,
            }
        };
        if page.is_first {
            found.clear();
            bytes = 0;
        }
        let mut keys = matching_keys(server, &pattern, page.keys).await;
        if server.redirects() {
            retain_served_here(server, table, &mut keys)?;
        }
        for key in keys {
            bytes += key.len() + std::mem::size_of::<Reply>();
            // Copied, so that one key does not keep its whole page.
            found.push(Reply::Bulk(Bytes::copy_from_slice(&key)));
        }
        if bytes > MAX_KEYS_REPLY_BYTES || bytes > server.shared.connections.max_bytes() / 2 {
            return Err(CommandError::new("the matching keys exceed the size limit of a reply: use SCAN"));
        }
        memory.resize(bytes).map_err(|_| failure::memory_limit_reached())?;
        if page.is_last {
            return Ok(Reply::Array(found));
        }
    }
}

fn retain_served_here(server: &RespServer, table: &str, keys: &mut Vec<Bytes>) -> Result<(), Failure> {
    let member = server.operations.member()?;
    let table = member.router.find_table(table)?;
    let mut known = BTreeMap::new();
    keys.retain(|key| {
        let bucket = table.buckets.bucket_of(Slot::of_key(key));
        *known.entry(bucket).or_insert_with(|| cluster::node_of(&member, table.id, bucket) == member.node)
    });
    Ok(())
}

/// RANDOMKEY. See [`super::random_keys`].
pub(crate) async fn random_key(server: &RespServer, table: &str) -> Result<Reply, CommandError> {
    choose_random_key(server, table).await.map_err(CommandError::from)
}

async fn choose_random_key(server: &RespServer, table: &str) -> Result<Reply, Failure> {
    let member = server.operations.member()?;
    let context = server.operations.context(TABLE_COMMAND_TIMEOUT);
    let read = member.router.admit_read(&context, table, &[]).await?;
    let mut buckets = buckets_of(&read, member.router.has_single_order(&read.table));
    let first = random_index(buckets.len());
    buckets.rotate_left(first);
    for bucket in buckets {
        let read_sample = |from| member.router.keys_of_bucket(&context, &read, bucket, from, SAMPLE_KEYS);
        if let Some(key) = server.shared.random_keys.choose(read.table.id, read_sample).await? {
            return Ok(Reply::Bulk(redis_key(key)));
        }
    }
    Ok(Reply::Null)
}

/// DBSIZE: the number of items in the table; in cluster mode, of those that this node leads.
pub(crate) async fn count(server: &RespServer, table: &str) -> Result<Reply, CommandError> {
    // A count of many gibibytes takes minutes. It may last as long as its read snapshot.
    let context = server.operations.context(MAX_SNAPSHOT_TTL);
    let count = async {
        let member = server.operations.member()?;
        member.router.count(&context, table, server.redirects(), Counting::Exact).await
    };
    let count = count.await?.keys;
    Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
}

/// FLUSHDB [ASYNC|SYNC]
pub(crate) async fn clear(server: &RespServer, table: &str, words: &[Bytes]) -> Result<Reply, CommandError> {
    check_flush_option(words)?;
    let context = server.operations.context(TABLE_COMMAND_TIMEOUT);
    server.operations.member()?.router.clear(&context, table).await?;
    Ok(Reply::OK)
}

/// FLUSHALL [ASYNC|SYNC]: clears the databases 0 to 15, if the caller may clear all that exist.
pub(crate) async fn clear_databases(server: &RespServer, words: &[Bytes]) -> Result<Reply, CommandError> {
    check_flush_option(words)?;
    server.operations.admit(Action::Inspect)?;
    let router = &server.operations.member()?.router;
    let context = &server.operations.context(TABLE_COMMAND_TIMEOUT);
    // Another node may just have created a database.
    router.refresh_map(context, super::DEFAULT_TABLE).await?;
    let tables = databases::existing(server);
    for table in &tables {
        server.require(Action::Keys { table: table.name.as_str(), prefix: &[], right: Right::Write })?;
    }
    // Each table has its own retries. A second clear would delete what was written meanwhile.
    for table in &tables {
        retry(&server.operations, COMMAND_TIMEOUT, |_| router.clear(context, table.name.as_str())).await?;
    }
    Ok(Reply::OK)
}

fn check_flush_option(words: &[Bytes]) -> Result<(), Error> {
    match words {
        [_] => Ok(()),
        [_, option] if is(option, "ASYNC") || is(option, "SYNC") => Ok(()),
        _ => Err(Error::syntax()),
    }
}

/// The number of keys in a slot.
pub(crate) async fn count_of_slot(server: &RespServer, table: &str, slot: Slot) -> Result<u64, Failure> {
    let member = server.operations.member()?;
    let context = server.operations.context(TABLE_COMMAND_TIMEOUT);
    let read = member.router.admit_read(&context, table, &[]).await?;
    let bucket = (!member.router.has_single_order(&read.table)).then(|| read.table.buckets.bucket_of(slot));
    let mut count = 0;
    let mut from = FromKey::FIRST;
    loop {
        let page = member.router.keys_of_bucket(&context, &read, bucket, from, MAX_SCAN_KEYS).await?;
        count += page.items.iter().filter(|item| Slot::of_key(&item.key) == slot).count() as u64;
        match page.items.last().filter(|_| page.more) {
            Some(last) => from = FromKey::after(&last.key),
            None => return Ok(count),
        }
    }
}
