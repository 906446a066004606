//! Runs the same commands on two servers, and compares every reply.

use std::collections::VecDeque;
use std::net::SocketAddr;

use anyhow::Context as _;

use super::connection::{Connection, encode, encode_inline, format_command};
use super::equivalence::are_equivalent;
use super::generator::{Command, Generator, Pipeline, ReplyComparison};
use super::reply::{Reply, format_bytes};

/// The number of preceding commands that are shown with a difference.
const SHOWN_COMMANDS: usize = 20;

/// A comparison of two servers that start with empty databases.
#[derive(Debug)]
pub struct Comparison {
    redis: SocketAddr,
    trilith: SocketAddr,
    database: u8,
    seed: u64,
    connections: Vec<ConnectionPair>,
    command_count: u64,
    recent_commands: VecDeque<String>,
}

/// A command with different replies.
#[derive(Debug)]
pub struct Difference {
    /// The command's name with both replies, without digits, to group similar differences.
    pub kind: String,
    /// A description with everything needed to reproduce it.
    pub description: String,
}

/// A connection to each of the servers.
#[derive(Debug)]
struct ConnectionPair {
    redis: Connection,
    ours: Connection,
    /// In an open transaction: how the replies of the queued commands are compared.
    queued: Option<Vec<ReplyComparison>>,
}

impl Comparison {
    /// Empties both databases. The seed is only shown with differences.
    pub async fn start(redis: SocketAddr, ours: SocketAddr, database: u8, seed: u64) -> anyhow::Result<Self> {
        let mut contest = Self {
            redis,
            trilith: ours,
            database,
            seed,
            connections: Vec::new(),
            command_count: 0,
            recent_commands: VecDeque::new(),
        };
        contest.restart().await?;
        Ok(contest)
    }

    /// Empties both databases and reconnects. Needed after a difference, because the contents
    /// differ.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.recent_commands.clear();
        self.connections.clear();
        let database = self.database;
        let open = |address| Connection::open_database(address, database);
        for address in [self.redis, self.trilith] {
            let done = open(address).await?.command(&["FLUSHDB"]).await?;
            anyhow::ensure!(done == Reply::Simple("OK".to_owned()), "FLUSHDB: {done}");
        }
        for _ in 0..Generator::CONNECTIONS {
            let redis = open(self.redis).await?;
            let ours = open(self.trilith).await?;
            self.connections.push(ConnectionPair { redis, ours, queued: None });
        }
        Ok(())
    }

    /// The number of commands that were compared.
    pub fn command_count(&self) -> u64 {
        self.command_count
    }

    /// Runs a pipeline up to the first difference.
    pub async fn run(&mut self, pipeline: &Pipeline) -> anyhow::Result<Option<Difference>> {
        let Self { seed, connections: players, command_count: played, recent_commands: last, .. } = self;
        let number = pipeline.connection;
        let player = players.get_mut(number).with_context(|| format!("there is no connection {number}"))?;
        let bytes: Vec<u8> = pipeline.commands.iter().flat_map(encode_command).collect();
        let many = pipeline.commands.len();
        let (redis, ours) =
            tokio::join!(player.redis.pipeline(&bytes, many), player.ours.pipeline(&bytes, many));
        let commands =
            || pipeline.commands.iter().map(|command| format_command(&command.words)).collect::<Vec<_>>();
        let context = |server: &str| format!("{server}, seed {seed}, step {played}, {:#?}", commands());
        let redis = redis.with_context(|| context("Redis"))?;
        let ours = ours.with_context(|| context("ours"))?;
        for ((command, redis), ours) in pipeline.commands.iter().zip(redis).zip(ours) {
            if last.len() == SHOWN_COMMANDS {
                last.pop_front();
            }
            last.push_back(format!("{number}> {}", format_command(&command.words)));
            if !player.replies_match(command, &redis, &ours)? {
                let last = last.iter().map(String::as_str).collect::<Vec<_>>().join("\n");
                let kind = kind(command, &redis, &ours);
                let redis = format_bytes(&redis);
                let ours = format_bytes(&ours);
                let description = format!(
                    "different replies: seed {seed}, step {played}\n{last}\n\nRedis: {redis}\nours:  {ours}"
                );
                return Ok(Some(Difference { kind, description }));
            }
            *played += 1;
        }
        Ok(None)
    }
}

impl ConnectionPair {
    /// Whether the replies match, as far as the command determines them.
    fn replies_match(&mut self, command: &Command, redis: &[u8], ours: &[u8]) -> anyhow::Result<bool> {
        let name = command.words.first().map_or_default(|name| name.to_ascii_uppercase());
        if redis == b"+QUEUED\r\n" {
            if let Some(queued) = &mut self.queued {
                queued.push(command.comparison);
            }
            return Ok(redis == ours);
        }
        let simple = redis.starts_with(b"+");
        match name.as_slice() {
            b"MULTI" if simple => self.queued = Some(Vec::new()),
            b"DISCARD" | b"RESET" if simple => self.queued = None,
            // The reply describes the server.
            b"HELLO" => return Ok(redis.first() == ours.first()),
            b"EXEC" if redis.starts_with(b"*") || redis.starts_with(b"-EXECABORT") => {
                let queued = self.queued.take().unwrap_or_default();
                return transactions_match(&queued, redis, ours);
            }
            _ => {}
        }
        Ok(redis == ours || are_equivalent(command.comparison, &parsed(redis)?, &parsed(ours)?))
    }
}

/// Compares the replies of a transaction one by one, as their commands determine.
fn transactions_match(queued: &[ReplyComparison], redis: &[u8], ours: &[u8]) -> anyhow::Result<bool> {
    if redis == ours {
        return Ok(true);
    }
    let (Reply::Array(Some(redis)), Reply::Array(Some(ours))) = (parsed(redis)?, parsed(ours)?) else {
        return Ok(false);
    };
    let same = redis.len() == ours.len() && redis.len() == queued.len();
    let mut pairs = redis.iter().zip(&ours).zip(queued);
    Ok(same && pairs.all(|((redis, ours), answer)| are_equivalent(*answer, redis, ours)))
}

fn parsed(raw: &[u8]) -> anyhow::Result<Reply> {
    Ok(Reply::parse(raw)?.context("half a reply")?.0)
}

/// Groups differences: only the type of a reply counts, and the text of an error.
fn kind(command: &Command, redis: &[u8], ours: &[u8]) -> String {
    let name = command.words.first().map_or_default(|name| format_bytes(&name.to_ascii_uppercase()));
    let reply_kind = |raw: &[u8]| match raw {
        [b'-', text @ ..] => {
            let text = String::from_utf8_lossy(text).to_ascii_uppercase();
            text.chars().filter(|letter| !letter.is_ascii_digit()).take(50).collect::<String>()
        }
        other => format_bytes(other.get(..1).unwrap_or_default()),
    };
    format!("{name}: {} / {}", reply_kind(redis), reply_kind(ours))
}

/// The bytes of a command. Before an inline command, an empty line and an empty array are sent,
/// which servers must ignore.
fn encode_command(command: &Command) -> Vec<u8> {
    if command.inline {
        [b"\r\n*0\r\n".to_vec(), encode_inline(&command.words)].concat()
    } else {
        encode(&command.words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_grouped_without_values() {
        let command = |name: &str| Command {
            words: vec![name.as_bytes().to_vec()],
            comparison: ReplyComparison::Bytes,
            inline: false,
        };
        let get = |redis: &str, ours: &str| kind(&command("get"), redis.as_bytes(), ours.as_bytes());
        assert_eq!(get("$1\r\na\r\n", "-ERR 1\r\n"), get("$2\r\nbc\r\n", "-ERR 22\r\n"));
        assert_ne!(get("$1\r\na\r\n", "-ERR one\r\n"), get("$1\r\na\r\n", "-ERR other\r\n"));
        assert_ne!(get(":1\r\n", "$-1\r\n"), kind(&command("SET"), b":1\r\n", b"$-1\r\n"));
    }

    #[test]
    fn replies_of_a_transaction_are_compared_one_by_one() {
        let agree = |queued: &[ReplyComparison], redis: &str, ours: &str| {
            transactions_match(queued, redis.as_bytes(), ours.as_bytes()).unwrap()
        };
        let both = [ReplyComparison::Seconds, ReplyComparison::Bytes];
        assert!(agree(&both, "*2\r\n:100\r\n:1\r\n", "*2\r\n:101\r\n:1\r\n"));
        assert!(!agree(&both, "*2\r\n:100\r\n:1\r\n", "*2\r\n:100\r\n:2\r\n"));
        assert!(!agree(&both, "*2\r\n:100\r\n:1\r\n", "*1\r\n:100\r\n"));
        assert!(!agree(&both, "*-1\r\n", "*0\r\n"));
    }
}
