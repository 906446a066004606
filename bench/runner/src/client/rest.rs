//! The REST API of Trilith, with raw values over HTTP/1.1.

use std::io::Write as _;

use anyhow::{Context as _, bail, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{open_socket, read_line};
use crate::workload::Operation;

pub struct Client {
    socket: BufReader<TcpStream>,
    buffer: Vec<u8>,
    table: &'static str,
}

impl Client {
    pub async fn connect(endpoint: &str, table: &'static str) -> anyhow::Result<Self> {
        Ok(Self { socket: open_socket(endpoint).await?, buffer: Vec::new(), table })
    }

    pub async fn execute(&mut self, operation: &Operation) -> anyhow::Result<()> {
        let (method, key, type_header, body) = match operation {
            Operation::Get { key } => ("GET", key, "Accept", &[][..]),
            Operation::Put { key, value } => ("PUT", key, "Content-Type", &value[..]),
            _ => bail!("the REST client has only gets and puts"),
        };
        self.buffer.clear();
        write!(self.buffer, "{method} /api/v1/tables/{}/kv/{} HTTP/1.1\r\n", self.table, key.text())?;
        write!(self.buffer, "Host: localhost\r\n{type_header}: application/octet-stream\r\n")?;
        write!(self.buffer, "Content-Length: {}\r\n\r\n", body.len())?;
        self.buffer.extend_from_slice(body);
        self.socket.write_all(&self.buffer).await?;
        self.read_response().await
    }

    async fn read_response(&mut self) -> anyhow::Result<()> {
        let status = read_line(&mut self.socket, &mut self.buffer).await?;
        ensure!(status.starts_with("HTTP/1.1 200"), "the server responded with {status}");
        let mut length = None;
        while let Some((name, value)) = read_line(&mut self.socket, &mut self.buffer).await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        self.buffer.resize(length.context("a response has no Content-Length")?, 0);
        self.socket.read_exact(&mut self.buffer).await?;
        Ok(())
    }
}
