//! The Redis protocol, for Trilith, Valkey and Kvrocks. A client library would take more time from the servers.

use std::io::{self, Write as _};

use anyhow::bail;
use tokio::io::{AsyncBufRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{open_socket, read_line};
use crate::workload::Operation;

pub struct Client {
    socket: BufReader<TcpStream>,
    buffer: Vec<u8>,
    waits_for_replica: bool,
}

impl Client {
    pub async fn connect(endpoint: &str, waits_for_replica: bool) -> anyhow::Result<Self> {
        Ok(Self { socket: open_socket(endpoint).await?, buffer: Vec::new(), waits_for_replica })
    }

    /// Sends one command, and returns the text of its reply.
    pub async fn call(&mut self, words: &[&str]) -> anyhow::Result<String> {
        self.buffer.clear();
        encode(words, &mut self.buffer)?;
        self.exchange(1).await?;
        Ok(String::from_utf8_lossy(&self.buffer).into_owned())
    }

    pub async fn execute(&mut self, operations: &[Operation]) -> anyhow::Result<()> {
        self.buffer.clear();
        let commands = encode_pipeline(operations, self.waits_for_replica, &mut self.buffer)?;
        self.exchange(commands).await
    }

    /// Sends commands together. Returns the strings and numbers of all replies, without their arrays.
    pub async fn pipeline(&mut self, commands: &[Vec<Vec<u8>>]) -> anyhow::Result<Vec<Vec<u8>>> {
        self.buffer.clear();
        commands.iter().try_for_each(|words| encode(words, &mut self.buffer))?;
        self.socket.write_all(&self.buffer).await?;
        let mut replies = Vec::new();
        let keep = |reply: &[u8]| replies.push(reply.to_vec());
        read_replies(&mut self.socket, commands.len(), &mut self.buffer, keep).await?;
        Ok(replies)
    }

    async fn exchange(&mut self, commands: usize) -> anyhow::Result<()> {
        self.socket.write_all(&self.buffer).await?;
        read_replies(&mut self.socket, commands, &mut self.buffer, |_| {}).await
    }
}

/// Returns the number of commands.
fn encode_pipeline(
    operations: &[Operation],
    waits_for_replica: bool,
    out: &mut Vec<u8>,
) -> anyhow::Result<usize> {
    let mut commands = 0;
    let mut append = |words: &[&[u8]]| {
        commands += 1;
        encode(words, out)
    };
    for operation in operations {
        match operation {
            Operation::Get { key } => append(&[b"GET", key.text().as_bytes()])?,
            Operation::Put { key, value } => append(&[b"SET", key.text().as_bytes(), value])?,
            Operation::Commands { templates, key, value, random, .. } => {
                let key = key.text();
                let random = random.to_string();
                for template in *templates {
                    let words = template.iter().map(|&word| match word {
                        "$key" => key.as_bytes(),
                        "$value" => &value[..],
                        "$random" => random.as_bytes(),
                        _ => word.as_bytes(),
                    });
                    append(&words.collect::<Vec<_>>())?;
                }
            }
            _ => bail!("the Redis client has only gets, puts and commands"),
        }
    }
    let writes = |operation: &Operation| {
        matches!(operation, Operation::Put { .. } | Operation::Commands { writes: true, .. })
    };
    if waits_for_replica && operations.iter().any(writes) {
        // The replicas sync before they acknowledge. `WAITAOF` would also wait for their next report.
        append(&[b"WAIT", b"1", b"0"])?;
    }
    Ok(commands)
}

fn encode(words: &[impl AsRef<[u8]>], out: &mut Vec<u8>) -> io::Result<()> {
    write!(out, "*{}\r\n", words.len())?;
    for word in words.iter().map(AsRef::as_ref) {
        write!(out, "${}\r\n", word.len())?;
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    Ok(())
}

/// Leaves the last line or string in the buffer.
async fn read_replies(
    socket: &mut (impl AsyncBufRead + Unpin),
    mut count: usize,
    buffer: &mut Vec<u8>,
    mut visit: impl FnMut(&[u8]),
) -> anyhow::Result<()> {
    while count > 0 {
        count -= 1;
        let line = read_line(socket, buffer).await?;
        match line.split_at_checked(1) {
            Some(("+" | ":", text)) => visit(text.as_bytes()),
            Some(("$" | "*", "-1")) => bail!("a read found nothing"),
            Some(("*", elements)) => count += elements.parse::<usize>()?,
            Some(("$", length)) => {
                let length: usize = length.parse()?;
                buffer.resize(length + "\r\n".len(), 0);
                socket.read_exact(buffer).await?;
                visit(&buffer[..length]);
            }
            _ => bail!("the server replied {line}"),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Key;

    #[test]
    fn a_pipeline_waits_once_for_a_replica_and_only_if_it_writes() {
        let put = Operation::Put { key: Key(1), value: "a".into() };
        let mut out = Vec::new();
        assert_eq!(encode_pipeline(&[put.clone(), put.clone()], true, &mut out).unwrap(), 3);
        assert!(out.ends_with(b"$1\r\na\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"));
        assert_eq!(encode_pipeline(&[put], false, &mut out).unwrap(), 1);
        assert_eq!(encode_pipeline(&[Operation::Get { key: Key(1) }], true, &mut out).unwrap(), 1);
    }

    #[tokio::test]
    async fn replies_are_read_to_their_end() {
        let mut replies = &b"+OK\r\n*2\r\n:1\r\n$4\r\na\r\nb\r\n+NEXT\r\n"[..];
        read_replies(&mut replies, 2, &mut Vec::new(), |_| {}).await.unwrap();
        assert_eq!(replies, b"+NEXT\r\n");
    }

    #[tokio::test]
    async fn errors_missing_values_and_incomplete_replies_fail() {
        for reply in ["-OOM\r\n", "$-1\r\n", "$4\r\nab", "+OK"] {
            assert!(
                read_replies(&mut reply.as_bytes(), 1, &mut Vec::new(), |_| {}).await.is_err(),
                "{reply}"
            );
        }
    }
}
