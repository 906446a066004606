//! A Redis client. Like ioredis, it relies on commands that cannot fail in Redis: it ignores the replies to
//! SELECT and WATCH.

use std::cell::OnceCell;

use e2e::redis::{Reply, encode};

use super::Connection;
use crate::site::REDIS_PORT;

/// The words of a command.
pub type Command = Vec<Vec<u8>>;

/// Runs each argument as a command, and returns all replies.
const SCRIPT: &str = "
    local replies = {}
    for at, line in ipairs(ARGV) do
        local words = {}
        for word in string.gmatch(line, '%S+') do words[#words + 1] = word end
        replies[at] = redis.call(unpack(words))
    end
    return replies";

pub struct RedisConnection<'a> {
    connection: Connection,
    /// The number of replies to skip.
    ignored: usize,
    /// The first error reply of any connection. All commands of the simulation are valid.
    first_error: &'a OnceCell<String>,
}

impl<'a> RedisConnection<'a> {
    pub async fn open(node: usize, table: &str, first_error: &'a OnceCell<String>) -> Option<Self> {
        let connection = Connection::open(node, REDIS_PORT).await?;
        let mut opened = Self { connection, ignored: 0, first_error };
        opened.send_and_ignore(&format!("SELECT {table}")).await?;
        Some(opened)
    }

    /// Sends a command whose reply is skipped. No other reply may be awaited.
    pub async fn send_and_ignore(&mut self, line: &str) -> Option<()> {
        self.ignored += 1;
        self.send(&[command(line)]).await
    }

    pub async fn send(&mut self, commands: &[Command]) -> Option<()> {
        let encoded: Vec<_> = commands.iter().map(|command| encode(command)).collect();
        self.connection.send(&encoded.concat()).await
    }

    /// The next reply, which may be an error. Cancel safe.
    pub async fn reply(&mut self) -> Option<Reply> {
        loop {
            let reply =
                self.connection.receive(|bytes| Reply::parse(bytes).expect("nodes send RESP")).await?;
            if let Reply::Error(error) = &reply {
                self.first_error.get_or_init(|| error.clone());
            }
            let Some(ignored) = self.ignored.checked_sub(1) else { return Some(reply) };
            self.ignored = ignored;
        }
    }

    /// Reads this number of replies, and returns the last.
    pub async fn last_reply(&mut self, replies: usize) -> Option<Reply> {
        for _ in 1..replies {
            self.reply().await?;
        }
        self.reply().await
    }

    /// Sends commands, and returns the reply of the last. After an error, the outcome counts as unknown.
    pub async fn call_all(&mut self, commands: &[Command]) -> Option<Reply> {
        self.send(commands).await?;
        self.last_reply(commands.len()).await.filter(|reply| !matches!(reply, Reply::Error(_)))
    }

    pub async fn call(&mut self, line: &str) -> Option<Reply> {
        self.call_all(&[command(line)]).await
    }
}

/// A command whose words are separated by spaces.
pub fn command(line: &str) -> Command {
    line.split(' ').map(Vec::from).collect()
}

pub fn transaction(lines: &[String]) -> Vec<Command> {
    ["MULTI"].into_iter().chain(lines.iter().map(String::as_str)).chain(["EXEC"]).map(command).collect()
}

/// A script with the same effect and reply as a transaction. It runs on the partition of `key`.
pub fn script(key: &str, lines: &[String]) -> Command {
    ["EVAL", SCRIPT, "1", key].into_iter().chain(lines.iter().map(String::as_str)).map(Vec::from).collect()
}

/// All bulk strings in a reply.
pub fn strings(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Bulk(Some(bytes)) => vec![String::from_utf8_lossy(bytes).into_owned()],
        Reply::Array(Some(replies)) => replies.iter().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}
