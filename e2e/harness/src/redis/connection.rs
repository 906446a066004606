//! A raw connection. It sends bytes, and returns complete replies with their bytes.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::reply::{Reply, format_bytes};
use crate::TIMEOUT;
use crate::cluster::security::User;

/// A connection to a server that speaks RESP.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    /// Received bytes that were not returned yet.
    received: Vec<u8>,
}

impl Connection {
    /// Connects.
    pub async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, received: Vec::new() })
    }

    /// Connects, and selects a database.
    pub async fn open_database(address: SocketAddr, database: u8) -> anyhow::Result<Self> {
        let mut connection = Self::open(address).await?;
        let reply = connection.command(&["SELECT", &database.to_string()]).await?;
        ensure!(reply == Reply::Simple("OK".to_owned()), "SELECT {database}: {reply}");
        Ok(connection)
    }

    /// Connects, authenticates, and selects a table.
    pub async fn open_as(address: SocketAddr, user: &User, table: &str) -> anyhow::Result<Self> {
        let mut connection = Self::open(address).await?;
        connection.run(&["AUTH", &user.name, &user.secret]).await?;
        connection.run(&["SELECT", table]).await?;
        Ok(connection)
    }

    /// Like [`Connection::command`], but fails if the reply is an error.
    pub async fn run(&mut self, words: &[&str]) -> anyhow::Result<Reply> {
        let reply = self.command(words).await?;
        ensure!(!matches!(reply, Reply::Error(_)), "{} returned {reply}", words.first().unwrap_or(&""));
        Ok(reply)
    }

    /// Sends arbitrary bytes.
    pub async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// The next reply, parsed and as raw bytes.
    pub async fn reply(&mut self) -> anyhow::Result<(Reply, Vec<u8>)> {
        let Self { stream, received } = self;
        timeout(TIMEOUT, next(stream, received)).await.context("no reply came")?
    }

    /// Sends a pipeline and reads its replies concurrently, because a server may stop reading while
    /// its replies are not read.
    pub async fn pipeline(&mut self, bytes: &[u8], replies: usize) -> anyhow::Result<Vec<Vec<u8>>> {
        let Self { stream, received } = self;
        let (mut from, mut to) = stream.split();
        let send = async { to.write_all(bytes).await.context("cannot send") };
        let take = async {
            let mut taken = Vec::with_capacity(replies);
            for number in 0..replies {
                let reply = timeout(TIMEOUT, next(&mut from, received)).await;
                let reply = reply.context("no reply came").and_then(|reply| reply);
                let (_, raw) = reply.with_context(|| format!("reply {} of {replies}", number + 1))?;
                taken.push(raw);
            }
            anyhow::Ok(taken)
        };
        let (sent, taken) = tokio::join!(send, take);
        let taken = taken?;
        sent.map(|()| taken)
    }

    /// Sends a command and returns its reply.
    pub async fn command(&mut self, words: &[&str]) -> anyhow::Result<Reply> {
        let words: Vec<_> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        self.command_bytes(&words).await
    }

    /// Like [`Connection::command`], with words of arbitrary bytes.
    pub async fn command_bytes(&mut self, words: &[Vec<u8>]) -> anyhow::Result<Reply> {
        let exchange = async {
            self.send(&encode(words)).await?;
            self.reply().await
        };
        let (reply, _) = exchange.await.with_context(|| format_command(words))?;
        Ok(reply)
    }

    /// The underlying stream, for tests that read slowly or not at all.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }
}

/// Reads the next reply. `received` has the bytes that were read before, and keeps those after the reply.
pub(crate) async fn next(
    stream: &mut (impl tokio::io::AsyncRead + Unpin),
    received: &mut Vec<u8>,
) -> anyhow::Result<(Reply, Vec<u8>)> {
    loop {
        if let Some((reply, length)) = Reply::parse(received)? {
            let rest = received.split_off(length);
            return Ok((reply, std::mem::replace(received, rest)));
        }
        received.reserve(16 << 10);
        let more = stream.read_buf(received).await?;
        ensure!(more > 0, "the connection was closed after {}", format_bytes(received));
    }
}

/// Encodes a command as clients do.
pub fn encode(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// Encodes a command as an inline command with every word in quotes.
pub fn encode_inline(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for word in words {
        bytes.push(b'"');
        for byte in word {
            match byte {
                b'"' | b'\\' => bytes.extend([b'\\', *byte]),
                b' '..=b'~' => bytes.push(*byte),
                other => bytes.extend(format!("\\x{other:02x}").as_bytes()),
            }
        }
        bytes.extend(b"\" ");
    }
    bytes.extend(b"\r\n");
    bytes
}

/// Formats a command for messages.
pub fn format_command(words: &[Vec<u8>]) -> String {
    words.iter().map(|word| format_bytes(word)).collect::<Vec<_>>().join(" ")
}
