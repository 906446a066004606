//! Sends HTTP requests with curl, and parses the responses.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::process::Command;

use crate::programs::run_to_end;

#[derive(Debug)]
pub struct HttpResponse {
    /// The command line, for messages.
    pub line: String,
    /// The status code.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Runs curl with these arguments.
pub async fn curl(arguments: &[&str]) -> anyhow::Result<HttpResponse> {
    curl_with(arguments, b"").await
}

/// The same with standard input, for `--data-binary @-`.
pub async fn curl_with(arguments: &[&str], input: &[u8]) -> anyhow::Result<HttpResponse> {
    let line = format!("curl {}", arguments.join(" "));
    let mut command = Command::new("curl");
    command
        // Ignore the user's configuration file and proxies.
        .args(["--disable", "--silent", "--show-error", "--include", "--noproxy", "*", "--max-time", "30"])
        // Send the path as it is written.
        .arg("--path-as-is")
        .args(arguments);
    let output = run_to_end(&line, &mut command, input).await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{line} exited with {}: {stderr}", output.status);
    parse(line, &output.stdout)
}

fn parse(line: String, mut rest: &[u8]) -> anyhow::Result<HttpResponse> {
    loop {
        let end = rest.windows(4).position(|four| four == b"\r\n\r\n");
        let (head, body) = rest.split_at(end.with_context(|| format!("{line}: no headers"))? + 4);
        let head = String::from_utf8_lossy(head).into_owned();
        let mut lines = head.lines();
        let status =
            lines.next().and_then(|first| first.split(' ').nth(1)).and_then(|status| status.parse().ok());
        let status: u16 = status.with_context(|| format!("{line}: no status in {head}"))?;
        // `100 Continue` precedes the actual response.
        if status < 200 {
            rest = body;
            continue;
        }
        let headers = lines.filter_map(|line| line.split_once(':'));
        let headers =
            headers.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned())).collect();
        return Ok(HttpResponse { line, status, headers, body: body.to_vec() });
    }
}

impl HttpResponse {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Checks the status code.
    pub fn with_status(self, status: u16) -> anyhow::Result<Self> {
        let Self { line, status: actual, .. } = &self;
        ensure!(*actual == status, "`{line}` returned {actual}, expected {status}\n{}", self.text());
        Ok(self)
    }

    /// Checks the status code, and parses the body as JSON.
    pub fn json(self, status: u16) -> anyhow::Result<Value> {
        let response = self.with_status(status)?;
        serde_json::from_slice(&response.body)
            .with_context(|| format!("{}: {}", response.line, response.text()))
    }

    /// Checks that the response is a problem document of this type, and returns it.
    pub fn problem(self, status: u16, name: &str) -> anyhow::Result<Value> {
        let media_type = self.header("content-type").map(str::to_owned);
        let line = self.line.clone();
        let problem = self.json(status)?;
        let expected = format!("/problems/{name}");
        ensure!(
            media_type.as_deref() == Some("application/problem+json")
                && problem.get("type") == Some(&expected.as_str().into()),
            "`{line}` returned {problem} of type {media_type:?}, expected {expected}"
        );
        Ok(problem)
    }
}
