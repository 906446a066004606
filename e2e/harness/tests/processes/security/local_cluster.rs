//! Tests `trilith dev --security required`, and contexts of the command line.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::ensure;
use bytes::Bytes;
use e2e::cluster::security::secret_in;
use e2e::commands::{self, run};
use e2e::curl::curl;
use e2e::programs::{self, run_to_end};
use e2e::redis::Reply;
use e2e::{Scenario, network, until};
use tokio::process::Command;
use tonic::Code;

use super::matrix::{grpc, redis, text};
use crate::new_user::{NODES, interrupt, start_dev};

#[tokio::test(flavor = "multi_thread")]
async fn a_local_cluster_can_require_security() -> anyhow::Result<()> {
    let scenario = Scenario::start("secure local cluster")?;
    let folder = tempfile::tempdir()?;
    let offset = network::free_port_offset(NODES)?;
    let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port + offset));
    let (dev, printed) = start_dev(&folder.path().join("data"), offset, &["--security", "required"]).await?;
    ensure!(printed.contains("trilith user create"), "it does not say how to create a user:\n{printed}");

    curl(&[&format!("http://{}/api/v1/kv/a", address(7402))]).await?.problem(401, "unauthenticated")?;
    let grpc = grpc::Connection::open(&address(7400).to_string())?;
    let scan = async { grpc.call(None, "/trilith.v1.KV/Scan", Bytes::new()).await?.message().await };
    let code = scan.await.err().map(|status| status.code());
    ensure!(code == Some(Code::Unauthenticated), "gRPC returned {code:?}");
    let reply = redis::open(address(6379), None).await?.command(&["GET", "a"]).await?;
    ensure!(matches!(&reply, Reply::Error(error) if error.starts_with("NOAUTH ")), "GET returned {reply:?}");
    let response = text::Connection::open(address(7403), None).await?.send("GET|a").await?;
    ensure!(response.starts_with("ERROR|UNAUTHENTICATED|"), "GET returned {response}");
    scenario.log("anonymous clients have no access");

    let contexts = folder.path().join("contexts.yaml");
    let contexts_path = contexts.display().to_string();
    let ca = folder.path().join("data/authorities/clients/ca.crt").display().to_string();
    let socket = format!("unix:{}", folder.path().join("data/node-1/admin.sock").display());
    let environment = [("TRILITH_CONTEXTS", contexts_path.as_str())];
    let trilith = async |arguments: &[&str]| run("trilith", arguments, &environment).await;
    commands::trilith(&socket, &["put", "a", "1"]).await?.exited_with(0)?;
    let create = ["user", "create", "ann", "--role", "reader"];
    let created = commands::trilith(&socket, &create).await?.success()?;
    let secret = secret_in(&created)?;
    scenario.log("the owner of the nodes has access by their admin sockets");

    until("the user can log in", async || {
        let mut login = Command::new(programs::find("trilith")?);
        login.args(["login", &address(7400).to_string(), "--ca", &ca, "--user", "ann"]);
        login.envs(environment);
        let output = run_to_end("trilith login", &mut login, format!("{secret}\n").as_bytes()).await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    })
    .await?;
    let mode = std::fs::metadata(&contexts)?.permissions().mode() & 0o777;
    ensure!(mode == 0o600, "other users can read the contexts: {mode:o}");
    let value = trilith(&["get", "a"]).await?.success()?;
    ensure!(value == "1\n", "the reader gets {value:?}");
    trilith(&["put", "a", "2"]).await?.failed_with(1, "ann")?;
    let value = trilith(&["get", "a"]).await?.success()?;
    ensure!(value == "1\n", "a refused write had an effect: {value:?}");
    scenario.log("a reader reads and does not write");

    let address = address(7400).to_string();
    let lost = "7d1e90a2-0000-4000-8000-000000000001";
    let recover =
        ["cluster", "recover", "--metadata", "--lost", lost, "-e", &address, "--context", "default"];
    let shown = trilith(&recover).await?.success()?;
    ensure!(shown.trim_end().ends_with("--context default"), "the command loses the context:\n{shown}");
    interrupt(dev).await?;

    let (dev, printed) = start_dev(&folder.path().join("data"), offset, &[]).await?;
    let url = format!("http://127.0.0.1:{}/api/v1/kv/a", 7402 + offset);
    curl(&[&url]).await?.problem(401, "unauthenticated")?;
    ensure!(printed.contains("trilith login"), "it does not say that a user is needed:\n{printed}");
    scenario.log("the cluster keeps its mode after a start without --security");
    interrupt(dev).await
}
