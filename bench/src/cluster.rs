//! Starts, observes and stops real clusters of each measured system on this machine.
//!
//! All have three nodes on loopback (Redis has one) and their data on the same disk. Their settings
//! are the defaults, except for durability: every acknowledged write is synced.

pub mod delay;
pub mod etcd;
pub mod http;
pub mod nats;
pub mod noop;
pub mod process;
pub mod quotas;
pub mod redis;
pub mod servers;
pub mod trilith;
pub mod under_test;
pub mod zookeeper;

use std::{
    fs,
    future::Future,
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};

use thiserror::Error;
use tokio::time::{Instant, sleep};

pub use self::redis::RedisServer;
pub use etcd::EtcdCluster;
pub use nats::NatsCluster;
pub use noop::NoopServers;
pub use process::{Process, Usage};
pub use servers::{Servers, SingleLeaderCluster};
pub use trilith::TrilithCluster;
pub use under_test::UnderTest;
pub use zookeeper::ZooKeeperCluster;

/// Nodes in a cluster under test.
pub const NODES: usize = 3;

/// How often a condition is checked while waiting for it.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a cluster could not be started or observed.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// A program was not found.
    #[error("cannot find {program}: {advice}")]
    ProgramNotFound {
        /// The name of the program.
        program: &'static str,
        /// How to install it.
        advice: &'static str,
    },
    /// A program could not be started.
    #[error("cannot start {program}: {source}")]
    Spawn { program: PathBuf, source: std::io::Error },
    /// A process exited unexpectedly.
    #[error("{name} exited ({status}); the end of its log:\n{log}")]
    Exited {
        /// The name of the process.
        name: String,
        /// The exit status.
        status: String,
        /// The end of its log.
        log: String,
    },
    /// A condition was not met in time.
    #[error("timed out after {waited:?} waiting for {what}")]
    Timeout {
        /// The condition.
        what: String,
        /// The timeout.
        waited: Duration,
    },
    /// A file or a folder could not be read or written.
    #[error("{what}: {source}")]
    Io {
        /// What failed.
        what: String,
        source: std::io::Error,
    },
    /// Unexpected output or state of a cluster.
    #[error("{0}")]
    Unexpected(String),
    /// A call to a node failed.
    #[error(transparent)]
    Call(#[from] crate::target::TargetError),
}

impl From<tonic::Status> for ClusterError {
    fn from(status: tonic::Status) -> Self {
        Self::Call(status.into())
    }
}

impl ClusterError {
    /// Wraps an I/O error with a description of what failed.
    pub fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        |source| Self::Io { what: what.into(), source }
    }
}

/// Polls `condition` until it returns a value or `timeout` has passed.
pub async fn wait_until<T, F: Future<Output = Option<T>>>(
    what: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> F,
) -> Result<T, ClusterError> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = condition().await {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            return Err(ClusterError::Timeout { what: what.to_owned(), waited: timeout });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Finds a program: `given`, or else the first that exists of the one beside this program, `built`,
/// and those on the `PATH`.
pub fn find_program(
    program: &'static str,
    given: Option<PathBuf>,
    built: Option<PathBuf>,
    advice: &'static str,
) -> Result<PathBuf, ClusterError> {
    let missing = || ClusterError::ProgramNotFound { program, advice };
    if let Some(given) = given {
        return if given.is_file() { Ok(given) } else { Err(missing()) };
    }
    let sibling = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join(program)));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|folder| folder.join(program));
    sibling.into_iter().chain(built).chain(on_path).find(|path| path.is_file()).ok_or_else(missing)
}

/// The folder of the programs that the scripts in `bench/` build or download.
pub fn tools_folder() -> Option<PathBuf> {
    let path_from = |name: &str| std::env::var_os(name).map(PathBuf::from);
    path_from("TRILITH_TOOLS").or_else(|| {
        let cache = path_from("XDG_CACHE_HOME").or_else(|| Some(path_from("HOME")?.join(".cache")))?;
        Some(cache.join("trilith").join("tools"))
    })
}

/// Finds free loopback ports. All are bound at the same time, so no port is returned twice.
pub fn free_ports(count: usize) -> Result<Vec<u16>, ClusterError> {
    let cannot = || ClusterError::io("cannot find a free port");
    let listeners = (0..count)
        .map(|_| TcpListener::bind(("127.0.0.1", 0)))
        .collect::<Result<Vec<_>, _>>()
        .map_err(cannot())?;
    listeners
        .iter()
        .map(|listener| listener.local_addr().map(|address| address.port()))
        .collect::<Result<Vec<_>, _>>()
        .map_err(cannot())
}

/// Creates a folder for a cluster's data below `work`. It is removed on drop.
pub fn fresh_folder(work: &Path, name: &str) -> Result<tempfile::TempDir, ClusterError> {
    let cannot = || ClusterError::io(format!("cannot create a folder in {}", work.display()));
    fs::create_dir_all(work).map_err(cannot())?;
    tempfile::Builder::new().prefix(name).tempdir_in(work).map_err(cannot())
}
