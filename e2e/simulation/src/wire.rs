//! Clients of the Redis, REST and text protocols, over the simulated network. They never retry.
//!
//! `None` means that the connection has failed. A client leaves by dropping its connection.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use turmoil::net::TcpStream;

pub mod redis;
pub mod rest;

/// A node that is down does not refuse connections.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const READ_BYTES: usize = 4 << 10;

/// A connection to a port of a node.
pub struct Connection {
    stream: TcpStream,
    /// Received bytes that were not returned yet.
    received: Vec<u8>,
}

impl Connection {
    /// Connects to the node with this index.
    pub async fn open(node: usize, port: u16) -> Option<Self> {
        let connecting = TcpStream::connect((format!("node-{}", node + 1), port));
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()?;
        Some(Self { stream, received: Vec::new() })
    }

    pub async fn send(&mut self, bytes: &[u8]) -> Option<()> {
        self.stream.write_all(bytes).await.ok()
    }

    /// The next line, without its end.
    pub async fn line(&mut self) -> Option<String> {
        self.receive(|bytes| {
            let end = bytes.iter().position(|byte| *byte == b'\n')?;
            Some((String::from_utf8_lossy(&bytes[..end]).trim_end().to_owned(), end + 1))
        })
        .await
    }

    /// Reads until `parse` returns a message and its length. Cancel safe.
    async fn receive<T>(&mut self, parse: impl Fn(&[u8]) -> Option<(T, usize)>) -> Option<T> {
        loop {
            if let Some((message, length)) = parse(&self.received) {
                self.received.drain(..length);
                return Some(message);
            }
            self.received.reserve(READ_BYTES);
            self.stream.read_buf(&mut self.received).await.ok().filter(|bytes| *bytes > 0)?;
        }
    }
}
