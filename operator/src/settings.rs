//! The operator's flags and `TRILITH_OPERATOR_*` environment variables.

#![expect(clippy::doc_markdown, reason = "clap shows these comments as help text")]

use std::net::SocketAddr;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::faults::Fault;

/// Manages Trilith clusters on Kubernetes, as declared by KVCluster and KVTable resources.
#[derive(Debug, Parser)]
#[command(name = "trilith-operator", version, args_conflicts_with_subcommands = true)]
pub struct Arguments {
    /// The command. Default: run.
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    run: RunSettings,
}

/// The commands of the operator.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Runs the controllers for clusters and tables.
    Run(Box<RunSettings>),
    /// Prints or applies the CustomResourceDefinitions.
    Crds {
        /// The action.
        #[command(subcommand)]
        action: CrdsAction,
    },
}

/// Actions on the CustomResourceDefinitions.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum CrdsAction {
    /// Print them as YAML.
    Print,
    /// Apply them and wait until they are established.
    Apply,
}

/// The settings of `run`.
#[derive(Debug, Clone, Args)]
pub struct RunSettings {
    /// The namespaces to watch. Default: all namespaces.
    #[arg(long, env = "TRILITH_OPERATOR_NAMESPACES", value_name = "NAME,…", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// The image of storage nodes for clusters that set neither image nor version.
    #[arg(long, env = "TRILITH_OPERATOR_NODE_IMAGE", value_name = "IMAGE", default_value = DEFAULT_NODE_IMAGE)]
    pub node_image: String,
    /// The listen address for /metrics, /livez and /readyz.
    #[arg(long, env = "TRILITH_OPERATOR_HTTP", value_name = "IP:PORT", default_value = "[::]:8080")]
    pub http: SocketAddr,
    /// The name of the Lease for leader election.
    #[arg(long, env = "TRILITH_OPERATOR_LEASE", value_name = "NAME", default_value = "trilith-operator")]
    pub lease: String,
    /// The namespace of the operator and its Lease.
    #[arg(long, env = "POD_NAMESPACE", value_name = "NAME", default_value = "default")]
    pub own_namespace: String,
    /// The identity of this replica in the leader election. Default: the host name.
    #[arg(long, env = "POD_NAME", value_name = "NAME")]
    pub identity: Option<String>,
    /// The format of log lines.
    #[arg(long, env = "TRILITH_OPERATOR_LOG_FORMAT", value_enum, default_value = "json")]
    pub log_format: LogFormat,
    /// The log level (error, warn, info, debug or trace), optionally by module.
    #[arg(long, env = "TRILITH_OPERATOR_LOG_LEVEL", value_name = "FILTER", default_value = "info")]
    pub log_level: String,
    /// The step at which to exit, for tests: before:STEP or after:STEP.
    #[arg(long, env = "TRILITH_OPERATOR_FAULT", value_name = "FAULT", hide = true)]
    pub fault: Option<Fault>,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Readable text.
    Human,
}

/// The default image: the storage node of the same release.
const DEFAULT_NODE_IMAGE: &str = concat!("trilith-node:", env!("CARGO_PKG_VERSION"));

impl Arguments {
    /// The command to run.
    pub fn command(self) -> Command {
        self.command.unwrap_or_else(|| Command::Run(Box::new(self.run)))
    }
}

impl RunSettings {
    /// The namespaces to watch. Empty: all namespaces.
    pub fn watched(&self) -> Vec<String> {
        let named = self.namespaces.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        let mut named: Vec<String> = named.map(str::to_owned).collect();
        named.sort();
        named.dedup();
        named
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_valid_and_run_is_the_default() {
        Arguments::command_for_update().debug_assert();
        let given = ["trilith-operator", "--namespaces", "b,a, b,"];
        let Command::Run(run) = Arguments::parse_from(given).command() else {
            panic!("run is not the default")
        };
        assert_eq!(run.watched(), ["a", "b"]);
        let given = ["trilith-operator", "crds", "apply"];
        assert!(matches!(
            Arguments::parse_from(given).command(),
            Command::Crds { action: CrdsAction::Apply }
        ));
    }
}
