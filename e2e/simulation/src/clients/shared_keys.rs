//! Redis, REST and text clients of the same keys as the native clients, with one history.

use std::cell::Cell;

use e2e::history::{History, Outcome, Write};
use e2e::redis::Reply;
use trilith_client::{Condition, Table};

use super::KEYS;
use super::stage::Stage;
use crate::site::{HTTP_PORT, TEXT_PORT};
use crate::wire::redis::{self, RedisConnection};
use crate::wire::{Connection, rest};

/// The clients of a table.
pub struct SharedKeys<'a> {
    stage: &'a Stage<'a>,
    table: &'a str,
    history: &'a History,
    values: Cell<u64>,
}

impl<'a> SharedKeys<'a> {
    pub fn new(stage: &'a Stage<'a>, table: &'a str, history: &'a History) -> Self {
        Self { stage, table, history, values: Cell::new(0) }
    }

    /// Redis replies have no versions. So the native client reads that of a watched key.
    pub async fn run_redis(&self, native: &Table) {
        while self.stage.is_running() {
            let mut connection = self.stage.connect_redis(self.table).await;
            self.repeat("Redis", async |key| self.use_redis(&mut connection, native, key).await).await;
        }
    }

    pub async fn run_rest(&self) {
        while self.stage.is_running() {
            let mut connection = self.stage.connect(HTTP_PORT).await;
            self.repeat("REST", async |key| self.use_rest(&mut connection, key).await).await;
        }
    }

    /// The table must be `default`.
    pub async fn run_text(&self) {
        while self.stage.is_running() {
            let mut connection = self.stage.connect(TEXT_PORT).await;
            self.repeat("text", async |key| self.use_text(&mut connection, key).await).await;
        }
    }

    /// Uses random keys until the connection fails or the client leaves.
    async fn repeat(&self, protocol: &str, mut operation: impl AsyncFnMut(&str) -> Option<()>) {
        while self.stage.is_running() {
            self.stage.pause(1).await;
            let key = format!("key-{:04}", self.stage.number(0..KEYS as usize));
            let Some(()) = self.stage.or_leave(operation(&key)).await else { return };
            tracing::debug!("event: a shared key over {protocol}");
        }
    }

    async fn use_redis(&self, connection: &mut RedisConnection<'_>, native: &Table, key: &str) -> Option<()> {
        let began = self.history.now();
        let value = self.next_value();
        let set = format!("SET {key} {value}");
        let (write, commands) = match self.stage.number(0..12) {
            0..=3 => {
                let reply = connection.call(&format!("GET {key}")).await?;
                self.history.record_value(key, began, redis::strings(&reply).pop());
                return Some(());
            }
            4 => (Write::Delete, vec![redis::command(&format!("DEL {key}"))]),
            5 => (Write::Put(value, Some(Condition::Absent)), vec![redis::command(&format!("{set} NX"))]),
            6 | 7 => {
                connection.call(&format!("WATCH {key}")).await?;
                let item = native.get(key.to_owned()).await.ok()?;
                let condition = item.map_or(Condition::Absent, |item| Condition::Version(item.version));
                (Write::Put(value, Some(condition)), redis::transaction(&[set]))
            }
            _ => (Write::Put(value, None), vec![redis::command(&set)]),
        };
        let attempt = self.history.begin_write(key, write);
        let outcome = match connection.call_all(&commands).await? {
            Reply::Integer(0) => {
                self.history.record_read(key, began, None);
                Outcome::NotApplied
            }
            Reply::Bulk(None) | Reply::Array(None) => Outcome::NotApplied,
            _ => Outcome::Acknowledged(None),
        };
        self.history.end_write(&attempt, outcome);
        Some(())
    }

    async fn use_rest(&self, connection: &mut Connection, key: &str) -> Option<()> {
        let path = format!("/api/v1/tables/{}/kv/{key}", self.table);
        let mut condition = None;
        if self.stage.once_in(2) {
            let began = self.history.now();
            let response = rest::request(connection, &format!("GET {path}"), "", "").await?;
            let item = match response.status {
                200 => Some((response.body, response.version.expect("an item has an entity tag"))),
                404 => None,
                429 | 503 | 504 => return None,
                status => panic!("GET {path} has the status {status}: {}", response.body),
            };
            condition = Some(item.as_ref().map_or(Condition::Absent, |item| Condition::Version(item.1)));
            self.history.record_read(key, began, item);
        }
        let header = match condition {
            None => String::new(),
            Some(Condition::Version(version)) => format!("if-match: \"{version}\"\r\n"),
            Some(Condition::Exists) => "if-match: *\r\n".to_owned(),
            Some(Condition::Absent) => "if-none-match: *\r\n".to_owned(),
        };
        let value = self.next_value();
        let attempt = self.history.begin_write(key, Write::Put(value.clone(), condition));
        let response = rest::request(connection, &format!("PUT {path}"), &header, &value).await?;
        let outcome = match response.status {
            200 | 201 => Outcome::Acknowledged(response.version),
            412 | 429 | 503 => Outcome::NotApplied,
            _ if response.body.contains("/problems/outcome-unknown") => Outcome::Unknown,
            status => panic!("PUT {path} has the status {status}: {}", response.body),
        };
        self.history.end_write(&attempt, outcome);
        Some(())
    }

    async fn use_text(&self, connection: &mut Connection, key: &str) -> Option<()> {
        if self.stage.once_in(2) {
            let began = self.history.now();
            connection.send(format!("GET|{key}\n").as_bytes()).await?;
            let line = connection.line().await.filter(|line| !line.starts_with("ERROR|"))?;
            self.history.record_value(key, began, line.strip_prefix("OK|").map(str::to_owned));
            return Some(());
        }
        let value = self.next_value();
        let attempt = self.history.begin_write(key, Write::Put(value.clone(), None));
        connection.send(format!("PUT|{key}|{value}\n").as_bytes()).await?;
        let line = connection.line().await.filter(|line| !line.starts_with("ERROR|OUTCOME_UNKNOWN|"))?;
        let is_applied = line == "OK";
        self.history
            .end_write(&attempt, if is_applied { Outcome::Acknowledged(None) } else { Outcome::NotApplied });
        is_applied.then_some(())
    }

    fn next_value(&self) -> String {
        self.values.update(|count| count + 1);
        format!("value-{}", self.values.get())
    }
}
