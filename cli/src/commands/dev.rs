//! `trilith dev`: a cluster of real processes on this machine.
//!
//! ```text
//!   folder (exclusive lock) → program → ports → supervisor (one task per node)
//!                                                    │
//!                                     formation: init, join, table, leaders
//!                                                    │
//!                                     "ready", then restarts nodes until a signal arrives
//! ```

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use units::show_duration;

use self::folder::Folder;
use self::layout::Layout;
use self::supervisor::Supervisor;
use crate::arguments::Global;
use crate::cluster_selection::{CERTIFICATES, DEV_FOLDER};
use crate::columns::Columns;
use crate::commands::cert;
use crate::exit::Exit;
use crate::output::{Output, note};

mod folder;
mod formation;
mod layout;
mod node_log;
mod program;
mod supervisor;

/// The folder of the certificate authorities in the data folder of the cluster.
const AUTHORITIES: &str = "authorities";
/// The variables with the path of a node's Redis socket: that of the setting, and its alias.
const REDIS_SOCKET_VARIABLES: [&str; 2] = ["TRILITH_REDIS_SOCKET", "TRILITH_RESP_SOCKET"];
/// How long the cluster may take until it is ready.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(90);

const EXAMPLES: &str = "\
Examples:
  trilith dev                              # three nodes, data in ./.trilith
  trilith dev --nodes 1 --data /tmp/one
  trilith dev --port-offset 100 --data /tmp/two        # a second cluster
  trilith dev --security required --data /tmp/secure   # with TLS and users

Prints `ready` when the cluster is ready. Ctrl-C stops it. The data stays, and the next start
uses it again. The log of each node is in DIR/node-N/log, and older lines are in log.1.";

/// Run a cluster of real processes on this machine.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Dev {
    /// The number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=32))]
    nodes: u16,
    /// The data folder.
    #[arg(long, value_name = "DIR", default_value = DEV_FOLDER)]
    data: PathBuf,
    /// The number of partitions of the table `default` when it is created.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    partitions: u32,
    /// Add this number to every port [default: 0, or the offset with which the data was created]
    #[arg(long, value_name = "N")]
    port_offset: Option<u16>,
    /// Do not restart nodes that exit. By default, they are restarted after 2 s.
    #[arg(long)]
    no_restart: bool,
    /// Create certificates, and set this security mode. With `required`, clients need a user
    /// [default: open, or the mode that the cluster has]
    #[arg(long, value_name = "MODE", value_parser = ["open", "offered", "required"])]
    security: Option<String>,
}

impl Dev {
    /// Runs the cluster until a signal arrives.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let program = program::find()?;
        let folder = Folder::claim(&self.data, self.nodes)?;
        let port_offset = folder.port_offset(self.port_offset)?;
        let layout = Layout::new(folder.path(), self.nodes, port_offset)?;
        let redis_socket = REDIS_SOCKET_VARIABLES.into_iter().find_map(std::env::var_os);
        let redis_socket = redis_socket.filter(|path| !path.is_empty()).map(PathBuf::from);
        let security = self.security.clone().or_else(|| stored_security(&layout));
        let layout = layout.with_security(security.as_deref()).with_redis_socket(redis_socket);
        folder.await_previous_nodes(&layout).await;
        layout.check_ports()?;
        if security.is_some() {
            create_certificates(&layout)?;
        }

        // Signals are handled before the first node starts, so that no node is left running.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hang_up = signal(SignalKind::hangup())?;
        let stop = async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hang_up.recv() => {}
            }
        };
        tokio::pin!(stop);

        let mut supervisor = Supervisor::start(&program, &layout, !self.no_restart);
        let within = global.timeout.unwrap_or(FORMATION_TIMEOUT);
        let formed = tokio::select! {
            formed = tokio::time::timeout(within, formation::form(&layout, self.partitions, self.security.as_deref())) => {
                formed.unwrap_or_else(|_| {
                    Err(anyhow::anyhow!(
                        "the cluster is not ready after {}: see the logs in {}/node-*/log",
                        show_duration(within),
                        layout.folder().display()
                    ))
                })
            }
            ended = supervisor.first_exit() => Err(ended),
            () = &mut stop => {
                supervisor.stop().await;
                return Ok(Exit::Done);
            }
        };
        let ready = formed.and_then(|()| {
            folder.save_port_offset(port_offset)?;
            Ok(announce(&layout, port_offset == 0, out)?)
        });
        if ready.is_ok() {
            tokio::select! {
                () = supervisor.report() => {}
                () = &mut stop => {}
            }
        }
        note("stopping the nodes");
        supervisor.stop().await;
        ready.map(|()| Exit::Done)
    }
}

/// The security mode in the first node's copy of the cluster settings. None: the cluster is open.
fn stored_security(layout: &Layout) -> Option<String> {
    let text = std::fs::read_to_string(layout.nodes().first()?.folder.join("settings.yaml")).ok()?;
    let copy: serde_yaml::Value = serde_yaml::from_str(&text).ok()?;
    Some(copy.get("settings")?.get("security")?.as_str()?.to_lowercase()).filter(|mode| mode != "open")
}

/// Creates new certificates for all nodes, so that they never expire.
fn create_certificates(layout: &Layout) -> anyhow::Result<()> {
    let authorities = layout.folder().join(AUTHORITIES);
    if !cert::has_authorities(&authorities) {
        cert::create_authorities(&authorities)?;
    }
    for node in layout.nodes() {
        let hosts = ["localhost", "127.0.0.1"].map(str::to_owned).to_vec();
        cert::create_node_certificates(&authorities, hosts, &node.folder.join(CERTIFICATES))?;
    }
    Ok(())
}

/// Prints the addresses of the nodes, and `ready`.
fn announce(layout: &Layout, has_default_ports: bool, out: &mut Output) -> std::io::Result<()> {
    let object = || {
        let nodes = layout.nodes().iter().map(|node| {
            json!({
                "name": node.name, "grpc": node.grpc.to_string(), "peer": node.peer.to_string(),
                "http": node.http.to_string(), "redis": node.redis.to_string(),
                "redisCluster": node.redis_cluster.to_string(), "text": node.text.to_string(),
                "adminSocket": existing(node.admin_socket()),
                "redisSocket": existing(node.redis_socket.clone()),
                "data": node.folder,
            })
        });
        json!({"nodes": nodes.collect::<Vec<_>>()})
    };
    out.show(|| connection_info(layout, has_default_ports), object)?;
    out.line("ready")?;
    out.flush()
}

/// The path of a socket, if there is one. A node starts without it if the path is too long.
fn existing(socket: PathBuf) -> Option<PathBuf> {
    Some(socket).filter(|path| path.exists())
}

/// The addresses of the nodes, and the first commands to try.
fn connection_info(layout: &Layout, has_default_ports: bool) -> String {
    let mut columns = Columns::new(["NODE", "GRPC", "HTTP", "REDIS", "REDIS CLUSTER", "TEXT"]);
    for node in layout.nodes() {
        let addresses = [node.grpc, node.http, node.redis, node.redis_cluster, node.text];
        let [grpc, http, redis, redis_cluster, text] = addresses.map(|address| address.to_string());
        columns.row([node.name.clone(), grpc, http, redis, redis_cluster, text]);
    }
    let first = layout.nodes().first();
    let is_secure = first.is_some_and(|node| node.security.as_deref() == Some("required"));
    let scheme = if is_secure { "https" } else { "http" };
    let console = first.map(|node| format!("{scheme}://{}/console", node.http));
    let sockets = layout.nodes().iter().flat_map(|node| [node.admin_socket(), node.redis_socket.clone()]);
    let sockets = sockets.filter_map(existing).map(|path| path.display().to_string()).collect::<Vec<_>>();
    let sockets = match sockets.is_empty() {
        true => String::new(),
        false => format!("\nSockets  {}", sockets.join("\n         ")),
    };
    // The same number of endpoints as in the default of --endpoint.
    let endpoints: Vec<_> = layout.nodes().iter().take(3).map(|node| node.grpc.to_string()).collect();
    if let Some(node) = first.filter(|_| is_secure) {
        let ca = cert::clients_authority(&layout.folder().join(AUTHORITIES));
        return format!(
            "{columns}\n\nConsole  {}\nData     {}{sockets}\n\n\
             In another terminal, create a user and log in with its secret:\n\n    \
             trilith user create admin --role admin -e {}\n    \
             trilith login {} --ca {} --user admin\n",
            console.unwrap_or_default(),
            layout.folder().display(),
            node.endpoint(),
            endpoints.join(" "),
            ca.display()
        );
    }
    let export = match has_default_ports {
        true => String::new(),
        false => format!("    export TRILITH_ENDPOINT={}\n", endpoints.join(",")),
    };
    format!(
        "{columns}\n\nConsole  {}\nData     {}{sockets}\n\nIn another terminal:\n\n{export}    trilith put a 1\n",
        console.unwrap_or_default(),
        layout.folder().display()
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_output_lists_all_addresses_and_the_first_commands() {
        let shown = connection_info(&Layout::new(Path::new("/d"), 3, 200).unwrap(), false);
        for part in [
            "127.0.0.1:6579",
            "127.0.0.1:6580",
            "127.0.0.1:7603",
            "http://127.0.0.1:7602/console",
            "export TRILITH_ENDPOINT=127.0.0.1:7600,127.0.0.1:7610,127.0.0.1:7620\n",
            "trilith put a 1",
        ] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        let shown = connection_info(&Layout::new(Path::new("/d"), 3, 0).unwrap(), true);
        assert!(!shown.contains("TRILITH_ENDPOINT"), "{shown}");
        let secure = Layout::new(Path::new("/d"), 1, 0).unwrap().with_security(Some("required"));
        let shown = connection_info(&secure, true);
        for part in [
            "https://127.0.0.1:7402/console",
            "trilith user create admin --role admin -e unix:/d/node-1/admin.sock\n",
            "trilith login 127.0.0.1:7400 --ca /d/authorities/clients/ca.crt --user admin\n",
        ] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
    }
}
