//! Tests clients of other languages with the programs in `e2e/clients`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use e2e::redis::programs::run;

use crate::redis_clients::listeners::Listeners;

/// redis-py with RESP2 and RESP3.
pub async fn redis_py(listeners: &Listeners) -> anyhow::Result<()> {
    run_rounds(&Language::python().await?.with("plain"), &listeners.forwarding).await
}

/// redis-py with asyncio, with a single server and with a cluster.
pub async fn redis_py_asyncio(listeners: &Listeners) -> anyhow::Result<()> {
    run_rounds(&Language::python().await?.with("asyncio"), &listeners.server_and_nodes()?).await
}

/// redis-py's cluster client.
pub async fn redis_py_in_a_cluster(listeners: &Listeners) -> anyhow::Result<()> {
    run_rounds(&Language::python().await?.with("cluster"), &listeners.redirecting).await
}

/// Jedis with a connection pool.
pub async fn jedis(listeners: &Listeners) -> anyhow::Result<()> {
    run_rounds(&Language::jedis("Rounds.java").await?.with("plain"), &listeners.forwarding).await
}

/// Jedis' cluster client.
pub async fn jedis_in_a_cluster(listeners: &Listeners) -> anyhow::Result<()> {
    run_rounds(&Language::jedis("Rounds.java").await?.with("cluster"), &listeners.redirecting).await
}

/// A program that uses a server and a cluster.
pub async fn server_and_cluster(language: Language, listeners: &Listeners) -> anyhow::Result<()> {
    run_rounds(&language, &listeners.server_and_nodes()?).await
}

/// How to run a program in another language.
#[derive(Debug)]
pub struct Language {
    /// The interpreter.
    pub program: String,
    /// The arguments before the addresses.
    pub arguments: Vec<String>,
}

impl Language {
    /// Python with redis-py.
    pub async fn python() -> anyhow::Result<Self> {
        let clients = prepare_clients().await?;
        let python = clients.get("python").context("Python was not prepared")?;
        Ok(Self::new(&format!("{python}/bin/python"), &[&client_path("python/rounds.py")]))
    }

    /// A Java program with Jedis, by its file name.
    pub async fn jedis(program: &str) -> anyhow::Result<Self> {
        let clients = prepare_clients().await?;
        let jedis = clients.get("jedis").context("Jedis was not prepared")?;
        Ok(Self::jars(jedis, &format!("jedis/{program}")))
    }

    /// The programs that test several clients with a server and a cluster, and then write until their
    /// standard input is closed.
    pub async fn server_and_cluster() -> anyhow::Result<Vec<(&'static str, Self)>> {
        let programs = prepare_clients().await?.into_iter().filter_map(|(name, folder)| {
            Some(match &*name {
                "go" => ("go-redis", Self::new(&format!("{folder}/rounds"), &[])),
                "node" => {
                    let modules = format!("NODE_PATH={folder}/node_modules");
                    ("ioredis", Self::new("env", &[&modules, "node", &client_path("node/rounds.js")]))
                }
                "spring" => {
                    let spring = Self::jars(&folder, "spring/Rounds.java");
                    (
                        "Lettuce and Spring Cache",
                        spring.with(&client_path("../../docs/developing/frameworks.md")),
                    )
                }
                "python" => {
                    let python = format!("{folder}/bin/python");
                    ("the caches of Django and Flask", Self::frameworks(&python).with("redis"))
                }
                _ => return None,
            })
        });
        Ok(programs.collect())
    }

    /// The test of Python's frameworks.
    pub fn frameworks(python: &str) -> Self {
        Self::new(python, &["-B", &client_path("python/frameworks.py")])
    }

    /// Adds an argument.
    pub fn with(&self, argument: &str) -> Self {
        let arguments = self.arguments.iter().cloned().chain([argument.to_owned()]).collect();
        Self { program: self.program.clone(), arguments }
    }

    /// A Java program with the libraries in a folder. A short time to start matters more than the speed of
    /// long runs.
    fn jars(folder: &str, program: &str) -> Self {
        let options = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"];
        Self::new("java", &options).with(&format!("{folder}/*")).with(&client_path(program))
    }

    fn new(program: &str, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().copied().map(str::to_owned).collect();
        Self { program: program.to_owned(), arguments }
    }
}

async fn run_rounds(language: &Language, addresses: &[SocketAddr]) -> anyhow::Result<()> {
    let mut words = language.arguments.clone();
    words.extend(addresses.iter().map(SocketAddr::to_string));
    let out = run(&language.program, &words, b"").await?.success()?;
    ensure!(out.trim_end().ends_with("done"), "the program printed {out}");
    Ok(())
}

/// The names and folders of the clients and of Kafka, which are downloaded on first use.
pub async fn prepare_clients() -> anyhow::Result<BTreeMap<String, String>> {
    let nothing: [&str; 0] = [];
    let out = run(client_path("prepare.sh"), &nothing, b"").await?.success()?;
    let folders = out.lines().filter_map(|line| line.split_once(' '));
    Ok(folders.map(|(name, folder)| (name.to_owned(), folder.to_owned())).collect())
}

/// The path of a file in `e2e/clients`.
pub fn client_path(file: &str) -> String {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../clients");
    folder.join(file).display().to_string()
}
