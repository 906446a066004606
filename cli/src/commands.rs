//! The commands. Each has a file with its arguments and a `run` function.

use std::borrow::Cow;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;

use bytes::Bytes;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches as _, Parser, Subcommand};

use crate::arguments::Global;
use crate::exit::Exit;
use crate::output::Output;

pub mod backup;
pub mod batch;
pub mod cert;
pub mod cluster;
pub mod command;
pub mod completions;
pub mod config;
pub mod delete;
pub mod dev;
pub mod exists;
pub mod export;
pub mod get;
pub mod import;
mod input;
pub mod lock;
pub mod login;
pub mod node;
mod pages;
pub mod patch;
pub mod ping;
pub mod put;
pub mod query;
pub mod rebalance;
pub mod restore;
pub mod scan;
pub mod shell;
pub mod table;
#[cfg(test)]
mod tests;
mod top;
pub mod user;
pub mod version;
pub mod watch;

const EXAMPLES: &str = "\
Examples:
  trilith dev                              # a cluster on this machine
  trilith put greeting hello --ttl 1h
  trilith get greeting
  trilith -t orders scan 2026-
  trilith cluster status

Exit status:
  0 success   1 failure   2 wrong usage   3 not found, or a condition was not met
  4 outcome unknown: the write may or may not have been applied";

/// Trilith, a replicated key-value store.
#[derive(Debug, Parser)]
#[command(name = "trilith", version, after_help = EXAMPLES)]
pub struct Arguments {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    Dev(dev::Dev),
    #[command(visible_alias = "set")]
    Put(put::Put),
    Patch(patch::Patch),
    /// Print the value of a key.
    Get(get::Get),
    #[command(visible_aliases = ["del", "rm"])]
    Delete(delete::Delete),
    /// Check whether a key exists.
    Exists(exists::Exists),
    #[command(visible_alias = "ls")]
    Scan(scan::Scan),
    /// Print items selected by an index.
    Query(query::Query),
    Watch(watch::Watch),
    Batch(batch::Batch),
    Lock(lock::Lock),
    #[command(name = "command")]
    Redis(command::RedisCommand),
    Export(export::Export),
    Import(import::Import),
    /// Create, list, describe, alter and drop tables.
    #[command(subcommand)]
    Table(table::TableCommand),
    /// Show the status of the cluster, like `cluster status`.
    #[command(after_help = "Examples:\n  trilith status")]
    Status,
    Top(top::Top),
    /// Create or join a cluster, and show its status.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Drain or remove a node, or check whether it can restart safely.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Show and change cluster-wide settings.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Login(login::Login),
    Logout(login::Logout),
    /// Create, change and drop users.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Create the certificates of a cluster.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Back up the cluster, and list, check, read and delete backups.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    Restore(restore::Restore),
    Rebalance(rebalance::Rebalance),
    /// Check which endpoints respond, and measure their latency.
    Ping(ping::Ping),
    Completions(completions::Completions),
    Shell(shell::Shell),
    /// Print the version.
    Version(version::Version),
}

impl Command {
    /// Whether the command needs a cluster to connect to.
    fn uses_cluster(&self) -> bool {
        !matches!(
            self,
            Self::Backup(backup::BackupCommand::Read(_))
                | Self::Dev(_)
                | Self::Login(_)
                | Self::Logout(_)
                | Self::Cert(_)
                | Self::Completions(_)
                | Self::Version(_)
        )
    }
}

impl Arguments {
    /// Parses a command line. `command` is [`Arguments::command`] or derived from it.
    pub fn read(
        mut command: clap::Command,
        words: impl IntoIterator<Item = OsString>,
    ) -> Result<(Self, ArgMatches), clap::Error> {
        let matches = command.try_get_matches_from_mut(words).map_err(with_tip).map_err(without_secrets)?;
        let mut arguments = Self::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
        arguments.global.table_is_given = matches.value_source("table") == Some(ValueSource::CommandLine);
        Ok((arguments, matches))
    }
}

/// Hides the secrets in the arguments that an error quotes.
pub(crate) fn without_secrets(error: clap::Error) -> clap::Error {
    match proto::redact::redact(&error.to_string()) {
        Cow::Owned(text) if error.use_stderr() => {
            clap::Error::raw(error.kind(), text.trim_start_matches("error: "))
        }
        _ => error,
    }
}

/// Adds a tip to the error if the command exists only in other databases.
fn with_tip(mut error: clap::Error) -> clap::Error {
    let tip = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(name)) if error.kind() == ErrorKind::InvalidSubcommand => tip(name),
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip(name: &str) -> Option<&'static str> {
    Some(match name {
        "keys" => "`trilith scan --keys-only` lists the keys",
        "incr" | "decr" => "`trilith command INCR KEY` increments a number",
        "ttl" => "`trilith get KEY -o json` shows the time to live",
        "expire" => "`trilith put KEY VALUE --ttl TIME` sets the time to live",
        "tables" => "`trilith table list` lists the tables",
        "nodes" => "`trilith cluster nodes` lists the nodes",
        _ => return None,
    })
}

/// Runs a command.
pub async fn run(arguments: Arguments) -> anyhow::Result<Exit> {
    let mut global = arguments.global;
    if arguments.command.uses_cluster() {
        global.select_cluster()?;
        trilith_client::Client::check_no_secret(&global.endpoint)?;
    }
    let mut out = Output::new(global.output);
    let exit = match arguments.command {
        Command::Dev(dev) => dev.run(&global, &mut out).await,
        Command::Put(put) => put.run(&global, &mut out).await,
        Command::Get(get) => get.run(&global, &mut out).await,
        Command::Patch(patch) => patch.run(&global, &mut out).await,
        Command::Delete(delete) => delete.run(&global, &mut out).await,
        Command::Exists(exists) => exists.run(&global, &mut out).await,
        Command::Scan(scan) => scan.run(&global, &mut out).await,
        Command::Query(query) => query.run(&global, &mut out).await,
        Command::Watch(watch) => watch.run(&global, &mut out).await,
        Command::Batch(batch) => batch.run(&global, &mut out).await,
        Command::Lock(lock) => Box::pin(lock.run(&global)).await,
        Command::Redis(command) => command.run(&global, &mut out).await,
        Command::Export(export) => export.run(&global, &mut out).await,
        Command::Import(import) => import.run(&global, &mut out).await,
        Command::Table(table) => Box::pin(table.run(&global, &mut out)).await,
        Command::Status => Box::pin(cluster::ClusterCommand::Status.run(&global, &mut out)).await,
        Command::Top(top) => top.run(&global, &mut out).await,
        Command::Cluster(cluster) => Box::pin(cluster.run(&global, &mut out)).await,
        Command::Node(node) => node.run(&global, &mut out).await,
        Command::Config(config) => config.run(&global, &mut out).await,
        Command::Login(login) => login.run(&global, &mut out).await,
        Command::Logout(_) => login::Logout::run(&global),
        Command::User(user) => user.run(&global, &mut out).await,
        Command::Cert(cert) => cert.run(),
        Command::Backup(backup) => Box::pin(backup.run(&global, &mut out)).await,
        Command::Restore(restore) => Box::pin(restore.run(&global, &mut out)).await,
        Command::Rebalance(rebalance) => rebalance.run(&global, &mut out).await,
        Command::Ping(ping) => ping.run(&global, &mut out).await,
        Command::Completions(completions) => completions.run(&mut out),
        Command::Shell(shell) => shell.run(&global).await,
        Command::Version(_) => version::Version::run(&mut out),
    }?;
    match out.flush() {
        // The reader of the pipe closed it. The exit status of the command is still correct.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(exit),
        flushed => flushed.map(|()| exit).map_err(Into::into),
    }
}

/// The exact bytes of an argument, which may not be UTF-8.
fn bytes(argument: OsString) -> Bytes {
    Bytes::from(argument.into_vec())
}
