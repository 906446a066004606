//! `kubectl trilith …`: the command line for a Kubernetes cluster, used from outside of it.
//!
//! ```text
//!   kubectl trilith status ─▶ commands of `trilith` ─▶ tunnel.rs ═ kubectl exec ═▶ admin socket of a node
//!                             report.rs: diagnostics ─────╯
//! ```
//!
//! All access to Kubernetes goes through the user's own kubectl, so its authentication, contexts
//! and proxies apply. Who may run programs in the pods of a cluster may do everything in it, so the
//! plugin needs no user.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::commands::{self, Arguments};
use crate::exit::{self, Exit};
use crate::interrupt::Interrupt;
use crate::output::{Format, note};

mod report;
mod tunnel;

use tunnel::{CONTAINER, PROGRAM, Tunnel};

/// The program name under which kubectl runs this plugin.
const PLUGIN_NAME: &str = "kubectl-trilith";
const HTTP_PORT: u16 = 7402;
/// The delay before a `kubectl port-forward` that ended is started again.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// A line for each pod, with its name and the status of its condition `Ready`.
const POD_READINESS: &str = r#"jsonpath={range .items[*]}{.metadata.name}{" "}{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}"#;

const EXAMPLES: &str = "\
Examples:
  kubectl trilith status
  kubectl trilith -n shop drain orders-main-2-0 --wait
  kubectl trilith console                  # forwards a port and prints the address
  kubectl trilith scan user:               # any other command of `trilith`
  kubectl trilith report                   # collects diagnostics, without data or secrets";

/// Use a Trilith cluster on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = PLUGIN_NAME, bin_name = "kubectl trilith", version, after_help = EXAMPLES, disable_help_subcommand = true)]
struct Plugin {
    #[command(flatten)]
    selector: ClusterSelector,
    #[command(subcommand)]
    command: PluginCommand,
}

/// Selects a cluster.
#[derive(Debug, Clone, Args)]
struct ClusterSelector {
    /// The namespace [default: that of the context]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// The kubectl context.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// The name of the cluster. Required if the namespace has several.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

#[derive(Debug, Subcommand)]
enum PluginCommand {
    /// Show the status of the cluster.
    Status,
    /// List the nodes.
    Nodes,
    /// List the tables.
    Tables,
    /// Move all replicas and leaders off a node.
    Drain(DrainArguments),
    /// Forward a port to the console, and print its address.
    Console,
    /// Collect diagnostics for a support request.
    Report(report::Report),
    /// The other end of a tunnel, in the pod of a node.
    #[command(name = tunnel::COMMAND, hide = true)]
    Tunnel,
    /// Any other command of `trilith`.
    #[command(external_subcommand)]
    Other(Vec<OsString>),
}

#[derive(Debug, Args)]
struct DrainArguments {
    /// The arguments of `trilith node drain`.
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Whether this program runs as the kubectl plugin, or for it in a pod.
pub fn runs_as_plugin() -> bool {
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default();
    Path::new(&program).file_name() == Some(OsStr::new(PLUGIN_NAME))
        || words.next().is_some_and(|command| command == tunnel::COMMAND)
}

/// Runs the plugin.
pub async fn run() -> Exit {
    let plugin = Plugin::try_parse().unwrap_or_else(|error| crate::commands::without_secrets(error).exit());
    exit::report(&plugin.run().await, Format::Text)
}

impl Plugin {
    async fn run(self) -> anyhow::Result<Exit> {
        let selector = self.selector;
        let words = match self.command {
            PluginCommand::Console => return console(&selector).await,
            PluginCommand::Report(report) => return report.run(&selector).await,
            PluginCommand::Tunnel => return tunnel::serve().await,
            PluginCommand::Status => to_arguments(&["cluster", "status"]),
            PluginCommand::Nodes => to_arguments(&["cluster", "nodes"]),
            PluginCommand::Tables => to_arguments(&["table", "list"]),
            PluginCommand::Drain(drain) => {
                to_arguments(&["node", "drain"]).into_iter().chain(drain.words).collect()
            }
            PluginCommand::Other(words) => words,
        };
        // Wrong usage is reported before anything is connected.
        let program = OsString::from("kubectl trilith");
        let parsed = Arguments::read(Arguments::command(), std::iter::once(program).chain(words));
        let (mut arguments, _) = parsed.unwrap_or_else(|error| error.exit());
        let cluster = selector.cluster().await?;
        let tunnel = Tunnel::to(&selector, &cluster).await?;
        arguments.global.endpoint = vec![tunnel.endpoint()];
        arguments.global.endpoints_only = true;
        commands::run(arguments).await
    }
}

fn to_arguments(words: &[&str]) -> Vec<OsString> {
    words.iter().map(OsString::from).collect()
}

/// `kubectl port-forward` ends together with its pod, and is then started again.
async fn console(selector: &ClusterSelector) -> anyhow::Result<Exit> {
    let mut interrupt = Interrupt::listen()?;
    let cluster = selector.cluster().await?;
    let mut forwarding = start_port_forward(selector.kubectl(), &selector.target(&cluster).await?, 0).await?;
    let port = forwarding.port;
    note(format_args!("console of {cluster}: http://127.0.0.1:{port}/console (Ctrl-C stops)"));
    let selector = selector.clone();
    tokio::spawn(async move {
        loop {
            while let Ok(Some(_)) = forwarding.output.next_line().await {}
            let _ = forwarding.child.wait().await;
            forwarding = loop {
                tokio::time::sleep(RESTART_DELAY).await;
                let Ok(target) = selector.target(&cluster).await else { continue };
                // The browser reports the lost connection, so errors of kubectl are hidden.
                let mut kubectl = selector.kubectl();
                kubectl.stderr(Stdio::null());
                if let Ok(restarted) = start_port_forward(kubectl, &target, port).await {
                    break restarted;
                }
            };
        }
    });
    interrupt.received().await;
    Ok(Exit::Done)
}

impl ClusterSelector {
    /// A kubectl command with the selected context and namespace.
    fn kubectl(&self) -> Command {
        let mut command = Command::new("kubectl");
        command.stdin(Stdio::null()).kill_on_drop(true);
        if let Some(context) = &self.context {
            command.args(["--context", context]);
        }
        if let Some(namespace) = &self.namespace {
            command.args(["--namespace", namespace]);
        }
        command
    }

    /// Runs kubectl and returns its output.
    async fn kubectl_output(&self, words: &[&str]) -> anyhow::Result<String> {
        let output = self.kubectl().args(words).output().await.context("cannot run kubectl")?;
        if !output.status.success() {
            bail!("kubectl {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// The Service of a cluster, for which kubectl selects a ready pod. Without a majority there is none, and it
    /// might select an empty pod, or one on a lost machine. The result is then the first member that responds.
    async fn target(&self, cluster: &str) -> anyhow::Result<String> {
        let selector = format!(
            "app.kubernetes.io/name=trilith,app.kubernetes.io/instance={cluster},app.kubernetes.io/component=storage"
        );
        let listed =
            self.kubectl_output(&["get", "pods", "--selector", &selector, "--output", POD_READINESS]).await?;
        let pods = || listed.lines().filter_map(|line| line.split_once(' '));
        if pods().all(|(_, ready)| ready != "True") {
            let mut members: FuturesUnordered<_> = pods().map(|(pod, _)| self.pod_if_member(pod)).collect();
            while let Some(member) = members.next().await {
                if let Some(pod) = member {
                    return Ok(pod);
                }
            }
        }
        // The Service for clients does not exist while a restore cannot start.
        Ok(format!("service/{cluster}-nodes"))
    }

    async fn pod_if_member(&self, pod: &str) -> Option<String> {
        let pod = format!("pod/{pod}");
        let ping = ["exec", "--container", CONTAINER, &pod, "--", PROGRAM, "ping", "--output", "json"];
        let responses: serde_json::Value =
            serde_json::from_str(&self.kubectl_output(&ping).await.ok()?).ok()?;
        // A node that belongs to no cluster has no id.
        responses.pointer("/0/node")?.as_str()?.parse::<uuid::Uuid>().is_ok().then_some(pod)
    }

    /// The name of the selected `KVCluster`.
    async fn cluster(&self) -> anyhow::Result<String> {
        if let Some(name) = &self.cluster {
            return Ok(name.clone());
        }
        let names = self
            .kubectl_output(&["get", "kvclusters", "--output", "jsonpath={.items[*].metadata.name}"])
            .await?;
        match names.split_whitespace().collect::<Vec<_>>().as_slice() {
            [] => bail!("there is no KVCluster in this namespace: select another with --namespace"),
            [only] => Ok((*only).to_owned()),
            several => {
                bail!("there are several clusters: select one of {} with --cluster", several.join(", "))
            }
        }
    }
}

/// A running `kubectl port-forward`.
struct KubectlProcess {
    child: Child,
    port: u16,
    /// The output of kubectl, a line for each connection. It must be read, or kubectl blocks.
    output: Lines<BufReader<ChildStdout>>,
}

/// Forwards a local port to the HTTP port of a Service or pod, and waits until it accepts connections. With
/// port 0, kubectl selects one.
async fn start_port_forward(mut kubectl: Command, target: &str, port: u16) -> anyhow::Result<KubectlProcess> {
    let mut child = kubectl
        .args(["port-forward", "--address", "127.0.0.1", target, &format!("{port}:{HTTP_PORT}")])
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run kubectl")?;
    let stdout = child.stdout.take().context("kubectl has no standard output")?;
    let mut output = BufReader::new(stdout).lines();
    while let Some(line) = output.next_line().await? {
        if let Some(port) = parse_port(&line) {
            return Ok(KubectlProcess { child, port, output });
        }
    }
    bail!("kubectl cannot forward a port to {target}: check that at least one node runs")
}

/// Parses the local port from `Forwarding from 127.0.0.1:41735 -> 7400`.
fn parse_port(line: &str) -> Option<u16> {
    line.strip_prefix("Forwarding from 127.0.0.1:")?.split_once(' ')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Plugin::command().debug_assert();
    }

    #[test]
    fn other_commands_are_passed_to_the_command_line() {
        let parse =
            |line: &str| Plugin::try_parse_from(std::iter::once(PLUGIN_NAME).chain(line.split(' '))).unwrap();
        let Plugin { selector, command: PluginCommand::Other(words) } =
            parse("-n shop scan --prefix a -o json")
        else {
            panic!()
        };
        assert_eq!(selector.namespace.as_deref(), Some("shop"));
        assert_eq!(words, ["scan", "--prefix", "a", "-o", "json"]);
        let PluginCommand::Drain(DrainArguments { words }) = parse("drain node-1 --wait").command else {
            panic!()
        };
        assert_eq!(words, ["node-1", "--wait"]);
        assert!(matches!(parse(tunnel::COMMAND).command, PluginCommand::Tunnel));
    }

    #[test]
    fn the_port_is_parsed_from_the_output_of_kubectl() {
        assert_eq!(parse_port("Forwarding from 127.0.0.1:41735 -> 7400"), Some(41735));
        assert_eq!(parse_port("Forwarding from [::1]:41735 -> 7400"), None);
    }
}
