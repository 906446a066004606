//! Runs the programs of `examples/grpc`, which `examples/grpc/build.sh` has built.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use e2e::cluster::security::Certificates;
use e2e::commands::{CommandResult, trilith};
use e2e::process::Process;
use e2e::programs::{self, run_to_end};
use e2e::{Cluster, ClusterOptions, Scenario, until};
use tokio::process::Command;

fn built(language: &str) -> anyhow::Result<PathBuf> {
    let program = programs::find("trilith")?;
    let folder =
        program.parent().and_then(Path::parent).context("no output folder")?.join("grpc").join(language);
    ensure!(
        folder.join("app").is_file(),
        "the example in {language} was not built: see examples/grpc/build.sh"
    );
    Ok(folder)
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

async fn output_of(name: &str, command: &mut Command) -> anyhow::Result<String> {
    CommandResult::from_output(name.to_owned(), &run_to_end(name, command, b"").await?).success()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn the_examples_of_the_page_work() -> anyhow::Result<()> {
    let scenario = Scenario::start("gRPC examples")?;
    let certificates = Certificates::create().await?;
    let options =
        ClusterOptions { partitions: 1, arguments: certificates.arguments(), ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let endpoint = cluster.endpoint(0)?;
    for _ in 0..2 {
        let output =
            output_of("grpcurl", Command::new(repository().join("examples/grpc/grpcurl.sh")).arg(&endpoint))
                .await?;
        ensure!(
            output.contains(r#""number": "3""#) && output.contains("// Absent:"),
            "grpcurl printed {output}"
        );
        cluster.client()?.delete_table("carts").await?;
    }
    let services =
        output_of("grpcurl", Command::new("grpcurl").args(["-plaintext", &endpoint, "list"])).await?;
    let own = services.lines().filter(|service| !service.starts_with("grpc."));
    ensure!(own.eq(["trilith.v1.Admin", "trilith.v1.KV"]), "reflection lists {services}");
    scenario.log("grpcurl works");

    let user = cluster.create_user("ann", &["--grant", "default=read,write"]).await?;
    let secret = tempfile::tempdir()?;
    fs::copy(certificates.client_ca(), secret.path().join("ca.crt"))?;
    for (key, value) in
        [("username", user.name), ("password", user.secret), ("grpc-target", format!("dns:///{endpoint}"))]
    {
        fs::write(secret.path().join(key), value)?;
    }
    let variables = [("TRILITH_ENDPOINT", Path::new(&endpoint)), ("TRILITH_USER_FOLDER", secret.path())];
    for ((name, value), mode) in variables.into_iter().zip(["open", "required"]) {
        cluster.set_security(mode).await?;
        for language in ["python", "go", "java"] {
            let output =
                output_of(language, Command::new(built(language)?.join("app")).arg("tour").env(name, value))
                    .await?;
            ensure!(output.contains("CONDITION_NOT_MET "), "{language} printed {output}");
        }
        scenario.log(format_args!("the tours work while security is {mode}"));
    }
    cluster.finish()
}

/// Scenario 34 does the same on Kubernetes, also in Go, which cannot take a list of addresses.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn the_service_configs_hide_nodes_that_stop() -> anyhow::Result<()> {
    let scenario = Scenario::start("service configs")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    for config in ["retry-reads.json", "retry-all.json"] {
        let folder = tempfile::tempdir()?;
        let mut counter = start_counter(&cluster, config, folder.path()).await?;
        for node in 0..cluster.node_count() {
            await_progress(&cluster, &mut counter).await?;
            cluster.stop(node).await?;
            await_progress(&cluster, &mut counter).await?;
            cluster.start(node).await?;
            cluster.await_healthy().await?;
        }
        if config == "retry-all.json" {
            cluster.kill9(
                cluster.leader_of(cluster.partition_of("default", b"counters/python/0").await?).await?,
            )?;
        }
        await_progress(&cluster, &mut counter).await?;
        trilith(&cluster.endpoints(), &["put", "stop", "1"]).await?.success()?;
        ensure!(counter.await_end().await?.success(), "{}", counter.log_tail());
        trilith(&cluster.endpoints(), &["delete", "stop"]).await?.success()?;
        scenario.log(format_args!("no call fails with {config}"));
    }
    cluster.finish()
}

/// Starts a copy of the counter in Python that has this service config.
async fn start_counter(cluster: &Cluster, config: &str, folder: &Path) -> anyhow::Result<Process> {
    output_of("cp", Command::new("cp").arg("-r").arg(built("python")?.join(".")).arg(folder)).await?;
    fs::copy(repository().join("proto/service-config").join(config), folder.join("retry-all.json"))?;
    let endpoint = format!("TRILITH_ENDPOINT=ipv4:{}", cluster.endpoints());
    let command =
        ["env".to_owned(), endpoint, folder.join("app").display().to_string(), "counter".to_owned()];
    Process::start("counter", &command, &folder.join("log"))
}

async fn await_progress(cluster: &Cluster, counter: &mut Process) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default");
    let mut first = None;
    let has_exited = until("the counter grows", async || {
        if counter.exit_status()?.is_some() {
            return Ok(true);
        }
        let item = table.get("counters/python/0").await?.context("it has not started")?;
        let count: u64 = str::from_utf8(&item.value)?.parse()?;
        ensure!(count >= *first.get_or_insert(count) + 10, "it is {count}");
        Ok(false)
    });
    ensure!(!has_exited.await?, "{}", counter.log_tail());
    Ok(())
}
