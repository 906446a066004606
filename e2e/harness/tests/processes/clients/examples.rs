//! Runs the example program of each language.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use e2e::commands::{CommandResult, trilith};
use e2e::curl::curl;
use e2e::process::Process;
use e2e::programs::run_to_end;
use e2e::{network, until};
use tokio::process::Command;

use super::languages::Language;

/// The example of a language, with the cluster and the port that it uses.
struct Example<'a> {
    program: PathBuf,
    endpoints: &'a str,
    port: u16,
    logs: tempfile::TempDir,
}

pub async fn check(language: &Language, endpoints: &str) -> anyhow::Result<()> {
    let program = language.tour.with_file_name("example");
    let port = network::free_port()?;
    let example = Example { program, endpoints, port, logs: tempfile::tempdir()? };
    let result = match language.name.as_str() {
        "python" => rate_limiter(&example).await.and(documents(&example).await),
        "go" => work_queue(&example).await,
        "java" => session_store(&example).await,
        "typescript" => live_config(&example).await,
        // The example in Rust is the shop, which has its own scenario.
        "rust" => Ok(()),
        _ => anyhow::bail!("the example of {} has no test", language.name),
    };
    result.with_context(|| format!("the example of {} failed", language.name))
}

/// Two processes make eight requests each. Together they may make five in each time window.
async fn rate_limiter(example: &Example<'_>) -> anyhow::Result<()> {
    let (first, second) = tokio::try_join!(example.run(&[]), example.run(&[]))?;
    let answers = first + &second;
    let allowed = answers.matches(": allowed\n").count();
    ensure!(allowed + answers.matches(": rejected\n").count() == 16, "{answers}");
    let mut counts = Vec::new();
    for counter in example.keys("requests/ann/").await? {
        counts.push(example.trilith(&["get", &counter]).await?.trim().parse::<usize>()?);
    }
    let expected: usize = counts.iter().map(|count| *count.min(&5)).sum();
    ensure!(counts.iter().sum::<usize>() == 16 && allowed == expected, "{counts:?}\n{answers}");
    Ok(())
}

/// The examples of the documents check their own results. A second run finds the data of the first.
async fn documents(example: &Example<'_>) -> anyhow::Result<()> {
    for name in ["data-modelling", "readme"] {
        let program = example.program.with_file_name(name);
        let document = Example { program, logs: tempfile::tempdir()?, ..*example };
        document.run(&[]).await?;
        document.run(&[]).await?;
    }
    Ok(())
}

/// Two workers run each job once: also one that was added before they started, and one whose worker died.
async fn work_queue(example: &Example<'_>) -> anyhow::Result<()> {
    example.run(&["add", "early"]).await?;
    let _workers = (example.start("first", &["work"])?, example.start("second", &["work"])?);
    example.run(&["add", "late"]).await?;
    let is_empty = async || {
        let keys = example.keys("queue/").await?;
        ensure!(keys.is_empty(), "{keys:?} are left");
        Ok(())
    };
    until("the workers run the jobs", is_empty).await?;
    example.trilith(&["put", "queue/claim/{1}", "", "--ttl", "2s"]).await?;
    example.trilith(&["put", "queue/job/{1}", "abandoned"]).await?;
    until("the abandoned job is repeated", is_empty).await?;

    let output = example.output("first")? + &example.output("second")?;
    let mut jobs: Vec<&str> = output.lines().filter_map(|line| Some(line.split_once(": ")?.1)).collect();
    jobs.sort_unstable();
    ensure!(jobs == ["abandoned", "early", "late"], "{output}");
    Ok(())
}

/// A session outlives the server that started it.
async fn session_store(example: &Example<'_>) -> anyhow::Result<()> {
    let mut first = example.start("first", &[])?;
    example.await_page("", "You are not logged in.\n").await?;
    example.await_page("?user=ann", "Welcome!\n").await?;
    first.kill9()?;
    let _second = example.start("second", &[])?;
    example.await_page("", "You are ann.\n").await?;
    for session in example.keys("session/").await? {
        example.trilith(&["delete", &session]).await?;
    }
    example.await_page("", "You are not logged in.\n").await
}

async fn live_config(example: &Example<'_>) -> anyhow::Result<()> {
    example.trilith(&["put", "config/greeting", "Hello"]).await?;
    let _server = example.start("server", &[])?;
    example.await_page("Ada", "Hello, Ada!\n").await?;
    example.trilith(&["put", "config/greeting", "Welcome"]).await?;
    example.await_page("Ada", "Welcome, Ada!\n").await?;
    example.trilith(&["delete", "config/greeting"]).await?;
    example.await_page("Ada", "Hi, Ada!\n").await
}

impl Example<'_> {
    /// The arguments of `env` that run the example.
    fn command(&self, arguments: &[&str]) -> Vec<String> {
        let endpoint = format!("TRILITH_ENDPOINT={}", self.endpoints);
        let port = format!("PORT={}", self.port);
        let program = [endpoint, port, self.program.display().to_string()];
        program.into_iter().chain(arguments.iter().map(ToString::to_string)).collect()
    }

    fn start(&self, name: &str, arguments: &[&str]) -> anyhow::Result<Process> {
        let command = [vec!["env".to_owned()], self.command(arguments)].concat();
        Process::start(name, &command, &self.logs.path().join(name))
    }

    fn output(&self, name: &str) -> anyhow::Result<String> {
        Ok(fs::read_to_string(self.logs.path().join(name))?)
    }

    async fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new("env");
        let output = run_to_end("the example", command.args(self.command(arguments)), b"").await?;
        CommandResult::from_output("the example".to_owned(), &output).success()
    }

    async fn trilith(&self, arguments: &[&str]) -> anyhow::Result<String> {
        trilith(self.endpoints, arguments).await?.success()
    }

    async fn keys(&self, prefix: &str) -> anyhow::Result<Vec<String>> {
        let keys = self.trilith(&["scan", "--prefix", prefix, "--keys-only"]).await?;
        Ok(keys.lines().map(str::to_owned).collect())
    }

    /// Requests a page, with cookies as a browser sends them, until it has this text.
    async fn await_page(&self, path: &str, expected: &str) -> anyhow::Result<()> {
        let url = format!("http://127.0.0.1:{}/{path}", self.port);
        let cookies = self.logs.path().join("cookies").display().to_string();
        until(&format!("{url} responds with {expected:?}"), async || {
            let page = curl(&["--cookie", &cookies, "--cookie-jar", &cookies, &url]).await?.text();
            ensure!(page == expected, "it responds with {page:?}");
            Ok(())
        })
        .await
    }
}
