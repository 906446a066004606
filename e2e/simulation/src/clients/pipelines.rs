//! Generated pipelines over Redis, the text protocol and gRPC streams.
//!
//! ```text
//!   generator ─▶ requests ─▶ a connection ─▶ replies, as far as they come ─▶ equal to those of the model?
//!                   └─▶ key_group ─▶ at the end, and in restored tables: the result of a prefix?
//! ```
//!
//! Each connection has keys of its own, so the model needs no search for an order.

use std::cell::{Cell, RefCell};

use anyhow::{Context as _, ensure};
use e2e::redis::Reply;
use futures::future::try_join_all;

use self::key_group::KeyGroup;
use super::stage::Stage;
use super::{HISTORY_TABLE, now_ms};
use crate::wire::redis::{self, Command};

mod generator;
mod key_group;
mod strings;

const MAX_PIPELINES_PER_CONNECTION: usize = 20;
const MAX_PIPELINE_LENGTH: usize = 8;
/// The time between two pipelines, in usual pauses.
const PAUSES: u32 = 3;

/// The clients, and the models of their closed connections.
pub struct Pipelines<'a> {
    stage: &'a Stage<'a>,
    groups: RefCell<Vec<KeyGroup>>,
    numbers: Cell<u64>,
}

/// A command, a transaction or a script.
struct RedisRequest {
    group: usize,
    commands: Vec<Command>,
    /// Whether the last reply is an array with the replies of several commands.
    is_compound: bool,
}

impl<'a> Pipelines<'a> {
    pub fn new(stage: &'a Stage<'a>) -> Self {
        Self { stage, groups: RefCell::default(), numbers: Cell::new(0) }
    }

    /// Runs one Redis connection after the other, until the end of the workload.
    pub async fn run_redis(&self, table: &'static str) -> anyhow::Result<()> {
        while self.stage.is_running() {
            let mut groups = self.new_groups(table, if table == HISTORY_TABLE { 2 } else { 1 });
            self.use_redis(table, &mut groups).await?;
            self.groups.borrow_mut().extend(groups);
        }
        Ok(())
    }

    /// Checks a table, or its restored copy, which must have all writes up to a date. Returns the number of
    /// key groups.
    pub async fn check(&self, table: &str, copy: &str, date_ms: u64) -> anyhow::Result<usize> {
        let groups = self.groups.take();
        let checks = groups.iter().filter(|group| group.table == table).map(async |group| {
            let contents = self.stage.read(copy, &generator::reads_of_all(&group.prefix)).await?;
            group.check(&contents, date_ms).with_context(|| format!("table {copy}"))
        });
        let count = try_join_all(checks).await?.len();
        self.groups.replace(groups);
        Ok(count)
    }

    /// Checks that a table has no key that was meant for another one.
    pub fn check_keys<'k>(&self, table: &str, keys: impl Iterator<Item = &'k String>) -> anyhow::Result<()> {
        let groups = self.groups.borrow();
        for key in keys {
            let owner = groups.iter().find(|group| key.starts_with(&group.prefix));
            let selected = owner.map_or(table, |group| group.table);
            ensure!(selected == table, "{key} is in table {table}, but its client has selected {selected}");
        }
        Ok(())
    }

    async fn use_redis(&self, table: &str, groups: &mut [KeyGroup]) -> anyhow::Result<()> {
        let stage = self.stage;
        let mut connection = stage.connect_redis(table).await;
        for _ in self.pipelines() {
            let length = stage.number(1..MAX_PIPELINE_LENGTH);
            let requests: Vec<_> = (0..length).flat_map(|_| self.redis_requests(groups)).collect();
            let commands: Vec<_> = requests.iter().flat_map(|request| request.commands.clone()).collect();
            let mut replies = Vec::new();
            let exchange = async {
                // The parts arrive at different times.
                for part in commands.chunks(stage.number(1..commands.len() * 2)) {
                    connection.send(part).await?;
                }
                for request in &requests {
                    replies.push(connection.last_reply(request.commands.len()).await?);
                }
                Some(())
            };
            let is_complete = stage.or_leave(exchange).await.is_some();
            for (request, reply) in requests.iter().zip(replies) {
                let replies = match reply {
                    Reply::Error(_) => return Ok(()),
                    reply if request.is_compound => reply.array_items()?,
                    reply => vec![reply],
                };
                groups[request.group].acknowledge(&replies, now_ms())?;
            }
            tracing::debug!("event: a Redis pipeline is {}", if is_complete { "complete" } else { "cut" });
            if !is_complete {
                break;
            }
            stage.pause(PAUSES).await;
        }
        Ok(())
    }

    /// Generates one or two requests, and records them as sent.
    fn redis_requests(&self, groups: &mut [KeyGroup]) -> Vec<RedisRequest> {
        let group = self.stage.number(0..groups.len());
        let keys = &mut groups[group];
        let generate = || generator::commands(&mut self.stage.random(), &keys.prefix, self.next_number());
        if self.stage.once_in(3) {
            let lines: Vec<_> = (0..self.stage.number(2..7)).flat_map(|_| generate()).collect();
            let commands = match self.stage.once_in(3) {
                true => vec![redis::script(&keys.string_key(), &lines)],
                false => redis::transaction(&lines),
            };
            keys.send(lines);
            return vec![RedisRequest { group, commands, is_compound: true }];
        }
        let requests = generate().into_iter().map(|line| {
            let commands = vec![redis::command(&line)];
            keys.send(vec![line]);
            RedisRequest { group, commands, is_compound: false }
        });
        requests.collect()
    }

    /// Has an item for each pipeline of a connection.
    fn pipelines(&self) -> impl Iterator {
        (0..self.stage.number(1..MAX_PIPELINES_PER_CONNECTION)).take_while(|_| self.stage.is_running())
    }

    /// The keys of a group are in different buckets if the table allows that.
    fn new_groups(&self, table: &'static str, count: usize) -> Vec<KeyGroup> {
        let prefix =
            |number| if table == HISTORY_TABLE { format!("{{{number}}}:") } else { format!("{number}:") };
        (0..count).map(|_| KeyGroup::new(table, prefix(self.next_number()))).collect()
    }

    fn next_number(&self) -> u64 {
        self.numbers.update(|count| count + 1);
        self.numbers.get()
    }
}
