//! Runs `examples/processes/cluster.sh`, with nginx as a load balancer in front of it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::{CommandResult, trilith};
use e2e::process::Process;
use e2e::{Scenario, TIMEOUT, network, programs, until};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;

const NODES: u16 = 3;
/// The ports that nginx balances, without the offset.
const BALANCED_PORTS: [u16; 4] = [7400, 7402, 7403, 6379];

/// Three node processes. Dropping this kills them.
struct Processes {
    folder: tempfile::TempDir,
    offset: u16,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-programs"]
async fn three_processes_serve_behind_nginx() -> anyhow::Result<()> {
    let scenario = Scenario::start("examples")?;
    let nodes = Processes { folder: tempfile::tempdir()?, offset: network::free_port_offset(NODES)? };
    let printed = nodes.script("up").await?.success()?;
    let endpoints = printed.trim_end().rsplit_once("TRILITH_ENDPOINT=").context("no endpoints")?.1.to_owned();
    trilith(&endpoints, &["put", "a", "1"]).await?.success()?;
    let second_run = nodes.script("up").await?.success()?;
    ensure!(second_run.contains("was already a member"), "a second run prints {second_run}");
    let status = nodes.script("status").await?.success()?;
    ensure!(status.matches("process").count() == 3 && status.contains("node-3"), "{status}");
    scenario.log("cluster.sh started three nodes, and a second run changed nothing");

    let balancer = Balancer::start(&nodes).await?;
    let endpoint = format!("127.0.0.1:{}", balancer.port(7400)?);
    balancer.use_all_protocols(&endpoint).await?;
    scenario.log("nginx balances gRPC, HTTP and the text protocol");

    nodes.kill9(2)?;
    // Wait until the process has exited. Before that it may still accept a connection, which nginx
    // cannot retry.
    until("the node has exited", async || {
        let status = nodes.script("status").await?.success()?;
        ensure!(status.contains("not running"), "{status}");
        Ok(())
    })
    .await?;
    for attempt in 0..12 {
        let key = format!("k{attempt}");
        trilith(&endpoint, &["put", &key, "v"]).await?.success()?;
        let reply = balancer.send_line(&format!("GET|{key}\n")).await?;
        ensure!(reply == "OK|v\n", "with two nodes the reply is {reply}");
        let response = balancer.get("/readyz").await?;
        ensure!(response.starts_with("HTTP/1.1 200"), "with two nodes: {response}");
    }
    scenario.log("clients of nginx did not notice that a node was killed");

    nodes.script("up").await?.success()?;
    nodes.script("down").await?.success()?;
    let status = nodes.script("status").await?;
    ensure!(status.stdout.matches("not running").count() == 3, "{}", status.stdout);
    nodes.script("up").await?.success()?;
    let found = trilith(&endpoints, &["get", "a"]).await?.success()?;
    ensure!(found == "1\n", "after a restart, a is {found:?}");
    nodes.script("down").await?.success()?;
    scenario.log("down stopped all nodes, and up started them with their data");
    Ok(())
}

impl Processes {
    async fn script(&self, command: &str) -> anyhow::Result<CommandResult> {
        let script = repository().join("examples/processes/cluster.sh");
        let programs = programs::find("trilith-node")?;
        let programs = programs.parent().context("no folder")?.display().to_string();
        let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
        let mut process = Command::new(&script);
        process
            .arg(command)
            .env("PATH", path)
            .env("TRILITH_FOLDER", self.folder.path())
            .env("TRILITH_PORT_OFFSET", self.offset.to_string());
        let line = format!("cluster.sh {command}");
        let output = programs::run_to_end(&line, &mut process, b"").await?;
        Ok(CommandResult::from_output(line, &output))
    }

    fn kill9(&self, node: u16) -> anyhow::Result<()> {
        let pid = self.process_of(node).context("the node is not running")?;
        Ok(kill_process(pid, Signal::KILL)?)
    }

    fn process_of(&self, node: u16) -> Option<Pid> {
        let file = self.folder.path().join(format!("node-{node}/pid"));
        fs::read_to_string(file).ok()?.trim().parse().ok().and_then(Pid::from_raw)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        // Nodes that `down` has stopped have no pid file.
        (1..=NODES).for_each(|node| drop(self.kill9(node)));
    }
}

/// nginx with the configuration of the compose example, in front of the processes.
struct Balancer {
    offset: u16,
    nginx: Process,
    _folder: tempfile::TempDir,
}

impl Balancer {
    async fn start(nodes: &Processes) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let compose = fs::read_to_string(repository().join("compose.yaml"))?;
        let mounted = compose.split('"').find_map(|text| text.strip_suffix(":/etc/nginx/nginx.conf:ro"));
        let example = repository().join(mounted.context("compose.yaml mounts no nginx.conf")?);
        let example = fs::read_to_string(example)?;
        let offset = network::free_port_offset(NODES)?;
        let mut config = example;
        for port in BALANCED_PORTS {
            for node in 1..=NODES {
                let here = format!("127.0.0.1:{}", port + nodes.offset + 10 * (node - 1));
                config = config.replace(&format!("node-{node}:{port} resolve"), &here);
            }
            config =
                config.replace(&format!("listen {port};"), &format!("listen 127.0.0.1:{};", port + offset));
        }
        let file = folder.path().join("nginx.conf");
        fs::write(&file, config)?;
        let mut command = vec![nginx_path().display().to_string()];
        let module = Path::new("/usr/lib/nginx/modules/ngx_stream_module.so");
        let own = folder.path().display();
        let load = if module.exists() { format!("load_module {};", module.display()) } else { String::new() };
        let more = format!("{load} daemon off; pid {own}/pid;");
        let arguments =
            ["-p", &own.to_string(), "-c", &file.display().to_string(), "-e", "stderr", "-g", &more];
        command.extend(arguments.map(str::to_owned));
        let check = [command.clone(), vec!["-t".to_owned()]].concat();
        let (checker, rest) = check.split_first().context("no program")?;
        let checked = Command::new(checker).args(rest).output().await;
        let checked = checked.context("nginx is missing")?;
        let stderr = String::from_utf8_lossy(&checked.stderr).into_owned();
        ensure!(checked.status.success(), "nginx rejects the example:\n{stderr}");
        let nginx = Process::start("nginx", &command, &folder.path().join("log"))?;
        let balancer = Self { offset, nginx, _folder: folder };
        until("nginx accepts connections", async || balancer.connect(7403).await).await?;
        Ok(balancer)
    }

    fn port(&self, port: u16) -> anyhow::Result<u16> {
        port.checked_add(self.offset).context("no such port")
    }

    async fn connect(&self, port: u16) -> anyhow::Result<TcpStream> {
        Ok(TcpStream::connect(("127.0.0.1", self.port(port)?)).await?)
    }

    async fn use_all_protocols(&self, endpoint: &str) -> anyhow::Result<()> {
        for attempt in 0..6 {
            let value = attempt.to_string();
            trilith(endpoint, &["put", "balanced", &value]).await?.success()?;
            let reply = self.send_line("GET|balanced\n").await?;
            ensure!(reply == format!("OK|{value}\n"), "the reply is {reply}");
            let response = self.get("/readyz").await?;
            ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
        }
        Ok(())
    }

    /// Sends a line of the text protocol through nginx, and returns the reply.
    async fn send_line(&self, line: &str) -> anyhow::Result<String> {
        let mut stream = self.connect(7403).await?;
        stream.write_all(line.as_bytes()).await?;
        stream.shutdown().await?;
        read_all(stream).await
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        let mut stream = self.connect(7402).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: nginx\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        read_all(stream).await
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        // After SIGTERM nginx stops its workers. After SIGKILL they would keep running.
        let _ = self.nginx.signal(Signal::TERM);
        for _ in 0..100 {
            if matches!(self.nginx.exit_status(), Ok(Some(_)) | Err(_)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

async fn read_all(mut stream: TcpStream) -> anyhow::Result<String> {
    let mut received = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut received))
        .await
        .context("nothing was received")??;
    Ok(String::from_utf8_lossy(&received).into_owned())
}

/// Debian installs nginx in /usr/sbin, which is not in every user's PATH.
fn nginx_path() -> PathBuf {
    let usual = PathBuf::from("/usr/sbin/nginx");
    if usual.exists() { usual } else { PathBuf::from("nginx") }
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
