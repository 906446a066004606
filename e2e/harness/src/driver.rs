//! A client in any language, used through its driver: a program that reads calls and writes their
//! results, both as lines of JSON. `clients/contract/README.md` describes the protocol.

use std::collections::HashMap;
use std::fmt;
use std::num::ParseIntError;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{Mutex, mpsc};

use crate::TIMEOUT;
use crate::history::guarded::UnpoisonedMutex;

/// A running driver. Dropping it kills its process.
#[derive(Debug)]
pub struct Driver {
    process: Mutex<Child>,
    input: Mutex<Option<ChildStdin>>,
    pending: Arc<PendingCalls>,
    last_id: AtomicU64,
}

/// Where the results of the calls in flight go, by the id of the call.
type PendingCalls = UnpoisonedMutex<HashMap<u64, mpsc::UnboundedSender<Value>>>;

/// A call in flight.
#[derive(Debug)]
pub struct Call {
    results: mpsc::UnboundedReceiver<Value>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallError {
    /// Its name in the contract.
    pub name: String,
    /// The code of the error of a command. Otherwise it is empty.
    pub code: String,
    /// The message, which may be empty.
    pub message: String,
}

/// Bytes in JSON: a string if they are valid UTF-8, otherwise `{"hex":"ff00"}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "EncodedBytes", into = "EncodedBytes")]
pub struct JsonBytes(pub Bytes);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum EncodedBytes {
    Text(String),
    Hex { hex: String },
}

impl Driver {
    /// Starts a driver for the cluster of these endpoints, with additional environment variables.
    pub fn start(program: &Path, endpoints: &str, environment: &[(&str, String)]) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        command.arg(endpoints).envs(environment.iter().map(|(name, value)| (name, value)));
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot run {}", program.display()))?;
        let output = process.stdout.take().context("it has no standard output")?;
        let input = process.stdin.take();
        let pending = Arc::new(PendingCalls::default());
        tokio::spawn(receive(output, Arc::clone(&pending)));
        Ok(Self {
            process: Mutex::new(process),
            input: Mutex::new(input),
            pending,
            last_id: AtomicU64::default(),
        })
    }

    /// Runs a call: an object with `op` and its fields.
    pub async fn call(&self, call: Value) -> anyhow::Result<Result<Value, CallError>> {
        self.begin(call).await?.result().await
    }

    /// Starts a call that may have several results.
    pub async fn begin(&self, mut call: Value) -> anyhow::Result<Call> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        call.as_object_mut().context("a call must be an object")?.insert("id".to_owned(), id.into());
        let (sender, results) = mpsc::unbounded_channel();
        self.pending.lock().insert(id, sender);
        let mut input = self.input.lock().await;
        let input = input.as_mut().context("the driver is finished")?;
        input.write_all(format!("{call}\n").as_bytes()).await.context("the driver has exited")?;
        Ok(Call { results })
    }

    /// Stops the driver with SIGSTOP.
    pub async fn pause(&self) -> anyhow::Result<()> {
        crate::process::pause(self.process_id().await?)
    }

    /// Continues a paused driver.
    pub async fn resume(&self) -> anyhow::Result<()> {
        Ok(kill_process(self.process_id().await?, Signal::CONT)?)
    }

    /// Kills the driver with SIGKILL, so that it releases nothing.
    pub async fn kill(&self) -> anyhow::Result<()> {
        Ok(self.process.lock().await.kill().await?)
    }

    /// Ends the standard input of the driver, and checks that it exits successfully.
    pub async fn finish(&self) -> anyhow::Result<()> {
        drop(self.input.lock().await.take());
        let mut process = self.process.lock().await;
        let status = tokio::time::timeout(TIMEOUT, process.wait()).await;
        let status = status.context("the driver does not exit after the end of its input")??;
        ensure!(status.success(), "the driver exited with {status}");
        Ok(())
    }

    async fn process_id(&self) -> anyhow::Result<Pid> {
        let id = self.process.lock().await.id().context("the driver has exited")?;
        Pid::from_raw(i32::try_from(id)?).context("the driver has no process id")
    }
}

impl Call {
    /// The next result. A watch or an observer first has the result `true`, when its position is certain.
    pub async fn result(&mut self) -> anyhow::Result<Result<Value, CallError>> {
        let line = tokio::time::timeout(TIMEOUT, self.results.recv()).await;
        let mut line = line.context("the driver does not respond")?.context("the driver has exited")?;
        let text = |name: &str| line.get(name).and_then(Value::as_str).map(str::to_owned);
        if let Some(name) = text("error") {
            let [code, message] = ["code", "message"].map(|field| text(field).unwrap_or_default());
            return Ok(Err(CallError { name, code, message }));
        }
        let result = ["ok", "watching"].into_iter().find_map(|name| Some(line.get_mut(name)?.take()));
        Ok(Ok(result.context("a line of the driver has no result")?))
    }
}

/// Distributes the results of a driver until it exits.
async fn receive(output: ChildStdout, pending: Arc<PendingCalls>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let Ok(result) = serde_json::from_str::<Value>(&line) else {
            eprintln!("this line of a driver is not JSON: {line}");
            break;
        };
        let id = result.get("id").and_then(Value::as_u64).unwrap_or_default();
        let mut pending = pending.lock();
        if let Some(call) = pending.get(&id) {
            // This fails if the caller does not wait any more.
            let _ = call.send(result.clone());
        }
        if result.get("watching").is_none() {
            pending.remove(&id);
        }
    }
    pending.lock().clear();
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.message)
    }
}

impl std::error::Error for CallError {}

impl From<JsonBytes> for EncodedBytes {
    fn from(JsonBytes(bytes): JsonBytes) -> Self {
        match std::str::from_utf8(&bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Hex { hex: format!("{bytes:x}") },
        }
    }
}

impl TryFrom<EncodedBytes> for JsonBytes {
    type Error = ParseIntError;

    fn try_from(encoded: EncodedBytes) -> Result<Self, ParseIntError> {
        let hex = match encoded {
            EncodedBytes::Text(text) => return Ok(Self(text.into())),
            EncodedBytes::Hex { hex } => hex,
        };
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2).unwrap_or_default(), 16);
        Ok(Self((0..hex.len()).step_by(2).map(byte).collect::<Result<Vec<_>, _>>()?.into()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bytes_that_are_not_text_are_hexadecimal() {
        let rows = [(b"a\x00".as_slice(), json!("a\u{0}")), (b"\xff\x00".as_slice(), json!({"hex": "ff00"}))];
        for (bytes, json) in rows {
            let encoded = serde_json::to_value(JsonBytes(Bytes::copy_from_slice(bytes))).unwrap();
            assert_eq!(encoded, json);
            assert_eq!(serde_json::from_value::<JsonBytes>(json).unwrap().0, bytes);
        }
        assert!(serde_json::from_value::<JsonBytes>(json!({"hex": "f"})).is_err());
    }
}
