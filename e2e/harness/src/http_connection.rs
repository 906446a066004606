//! An HTTP connection without retries. It stays open until the server says that it closes it.

use std::io;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpStream, ToSocketAddrs};

/// An open connection to a node.
#[derive(Debug)]
pub struct HttpConnection {
    stream: BufReader<TcpStream>,
}

impl HttpConnection {
    /// Connects.
    pub async fn open(address: impl ToSocketAddrs) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Writes a number to a key of the table at `path`, such as `/api/v1/kv`. Any response but a
    /// success is an error. Returns the connection, unless the server closes it.
    pub async fn put(mut self, path: &str, key: &str, number: u64) -> anyhow::Result<Option<Self>> {
        let body = format!("{{\"value\":{number}}}");
        let length = body.len();
        let request =
            format!("PUT {path}/{key} HTTP/1.1\r\nHost: node\r\nContent-Length: {length}\r\n\r\n{body}");
        let (head, body) = self.exchange(&request).await?;
        ensure!(head.starts_with("HTTP/1.1 200 "), "{head}{body}");
        Ok((!head.lines().any(|line| line == "connection: close")).then_some(self))
    }

    /// Sends a request, and returns the head and the body of the response.
    pub async fn exchange(&mut self, request: &str) -> anyhow::Result<(String, String)> {
        self.stream.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = self.stream.read_line(&mut head).await?;
            ensure!(read > 0, "the connection was closed after {head:?}");
        }
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
        let length = header("content-length: ").context("the response has no length")?;
        let mut body = vec![0_u8; length.parse()?];
        self.stream.read_exact(&mut body).await?;
        Ok((head, String::from_utf8_lossy(&body).into_owned()))
    }
}
