//! The `trilith-node` binary: one storage node.

use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use control::identity;
use control::node_settings::StartupSettings;
use instance::{CopyCheck, Environment, Node};
use proto::v1::Addresses;
use runtime::config::{
    ADMIN_SOCKET, Action, Address, CommandLine, LoadedConfig, Machine, MemoryBudget, NodeConfig, ThisMachine,
};
use runtime::observability::logging;
use runtime::observability::metrics::process;
use runtime::seams::network::Acceptor;
use runtime::seams::{clock, threads};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use server::servers::{Listeners, Servers};
use tokio::net::UnixListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use units::ByteSize;

mod connection_info;
mod console;

/// The operator sets this variable to the names of the nodes that must not use their data.
const FENCED_VARIABLE: &str = "TRILITH_FENCED";
/// The operator sets this variable to the namespace of the pod.
const NAMESPACE_VARIABLE: &str = "TRILITH_NAMESPACE";
/// A worker can hold the largest value twice before it knows its size, and no pool counts that.
const MEMORY_BYTES_PER_WORKER: usize = 64 << 20;
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const CHECKS_PER_PURGE: u64 = 200;
/// With less free memory, each check purges. A large evaluation and the copies of its entry need this much.
const HEADROOM_BYTES: usize = 160 << 20;

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("trilith-node: {}", proto::redact::redact(&format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

fn start() -> anyhow::Result<()> {
    // This comes first, because the settings or the data may be the reason for the fence.
    if is_fenced() {
        return wait_while_fenced();
    }
    let configured = match CommandLine::from_process().resolve(&ThisMachine)? {
        Action::Print(text) => {
            use std::io::Write;
            std::io::stdout().write_all(text.as_bytes())?;
            return Ok(());
        }
        Action::Serve(configured) => *configured,
    };
    let LoadedConfig { config, node_settings, cached, cluster_settings_error, create } = configured;
    if create {
        identity::check_before_creation(&config.data)?;
    }
    allocator::adapt_to_limit(config.memory);
    let limit = config.memory;
    threads::spawn("allocator", move || purge_regularly(limit)).context("cannot start a thread")?;
    let levels =
        logging::start(&logging::Logging { format: config.log_format, filter: config.log_level.clone() })?;
    if let Some(error) = cluster_settings_error {
        tracing::error!(%error, "the cluster settings are ignored: they conflict with this node's own settings");
    }
    log_memory_budget(&config);
    raise_file_limit();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // Run tasks in FIFO order. A task that writes to a peer or to the log then finds the data of
    // all tasks that were ready before it, and one frame or one sync serves them all.
    runtime.disable_lifo_slot();
    runtime.thread_keep_alive(threads::IDLE_THREAD_TIMEOUT);
    runtime.worker_threads(match config.worker_threads {
        0 => {
            default_worker_threads(std::thread::available_parallelism().map_or(1, usize::from), config.memory)
        }
        count => count.into(),
    });
    let startup_settings = StartupSettings { node_settings, cached, levels };
    let runtime = runtime.enable_all().build().context("cannot start the runtime")?;
    runtime.block_on(serve(config, startup_settings, create))
}

/// A pod without a CPU limit sees all cores of its machine, however little memory it has.
fn default_worker_threads(cores: usize, memory_bytes: Option<usize>) -> usize {
    memory_bytes.map_or(cores, |bytes| (bytes / MEMORY_BYTES_PER_WORKER).clamp(1, cores))
}

fn purge_regularly(limit: Option<usize>) {
    // With a lower limit, full caches would leave no headroom.
    let threshold =
        limit.filter(|limit| *limit >= 3 * HEADROOM_BYTES).map(|limit| (limit - HEADROOM_BYTES) as u64);
    for check in 1..=u64::MAX {
        std::thread::sleep(MEMORY_CHECK_INTERVAL);
        if check % CHECKS_PER_PURGE == 0 || threshold.is_some() && process::anonymous_bytes() > threshold {
            allocator::purge();
        }
    }
}

/// Whether this node must not use its data, so that a person can inspect or repair it.
fn is_fenced() -> bool {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let name = variable("TRILITH_NAME");
    !name.is_empty() && variable(FENCED_VARIABLE).split(',').any(|fenced| fenced == name)
}

/// Waits for a signal. The operator restarts the pod when the fence is removed.
fn wait_while_fenced() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        eprintln!("trilith-node: this node is fenced: it does not use its data until the fence is removed");
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Ok(())
    })
}

/// Logs the memory budget, with a warning if it exceeds the memory limit: the kernel would kill the
/// process.
fn log_memory_budget(config: &NodeConfig) {
    let parts = MemoryBudget::from(config);
    for (part, bytes) in parts.max_sizes() {
        tracing::debug!(part, %bytes, "memory budget");
    }
    if let Some(limit) = ThisMachine.memory_limit().map(ByteSize)
        && parts.total() > limit
    {
        tracing::warn!(
            at_most = %parts.total(),
            %limit,
            "the memory budget of this node exceeds its memory limit: raise the limit, set `memory`, \
             or lower the sizes that are set individually"
        );
    }
}

/// Raises the soft limit of open files to the hard limit. Each connection and each file of the log
/// needs one, and the process exits if it cannot open a file of the log. Shells and containers
/// often start with a limit of 1,024.
fn raise_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, ?current, "cannot raise the limit of open files");
    }
}

async fn serve(config: NodeConfig, startup_settings: StartupSettings, create: bool) -> anyhow::Result<()> {
    let began = clock::now();
    // Install the handlers first: a signal without a handler does not stop the first process of a
    // container.
    let signals = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
    let grpc = bind(config.listen_grpc, "gRPC", "--listen-grpc").await?;
    let peer = bind(config.listen_peer, "peer", "--listen-peer").await?;
    let http = bind(config.listen_http, "HTTP", "--listen-http").await?;
    let redis = bind_optional(config.listen_redis, "Redis", "--listen-redis").await?;
    let redis_cluster =
        bind_optional(config.listen_redis_cluster, "Redis cluster", "--listen-redis-cluster").await?;
    let bound_address = |listener: &Option<Box<dyn Acceptor>>| {
        listener.as_ref().and_then(|listener| listener.local_addr().ok()).map(|at| at.to_string())
    };
    let text = bind_optional(config.listen_text, "text", "--listen-text").await?;
    let addresses = Addresses {
        grpc: config.advertise_grpc.bound_to(grpc.local_addr()?).to_string(),
        peer: config.advertise_peer.bound_to(peer.local_addr()?).to_string(),
        http: config.advertise_http.bound_to(http.local_addr()?).to_string(),
        redis: bound_address(&redis).unwrap_or_default(),
        redis_cluster: match (&config.advertise_redis_cluster, &redis_cluster) {
            (Some(address), Some(listener)) => address.bound_to(listener.local_addr()?).to_string(),
            _ => String::new(),
        },
        text: advertised_text(&config, text.as_deref())?,
    };
    tracing::info!(
        name = config.name,
        grpc = addresses.grpc,
        peer = addresses.peer,
        http = addresses.http,
        text = addresses.text,
        "starting"
    );
    let ends_with_parent = config.exit_with_parent;

    let copy_check = match std::env::var(NAMESPACE_VARIABLE) {
        Ok(namespace) => CopyCheck::Pod(format!("{namespace}/{}", config.name)),
        Err(_) => CopyCheck::Ping,
    };
    let environment =
        Environment { startup_settings, copy_check: Some(copy_check), ..Environment::default() };
    let node = Node::start(config, addresses, began, environment).await.context("cannot start")?;
    // Clients can connect already, and are served once the table is ready.
    let created = if create { node.create().await } else { Ok(false) };
    let has_created =
        created.map_err(|failure| anyhow::anyhow!("cannot create a cluster: {}", failure.message))?;
    let admin_socket = open_socket(&node.config.data.join(ADMIN_SOCKET));
    let redis_socket = open_socket(&node.config.redis_socket);
    let sockets = [&admin_socket, &redis_socket].into_iter().flatten();
    let sockets: Vec<PathBuf> =
        sockets.filter_map(|socket| Some(socket.local_addr().ok()?.as_pathname()?.to_owned())).collect();
    let listeners = Listeners { grpc, peer, http, redis, redis_cluster, text, admin_socket, redis_socket };
    let servers = Servers::start(&node, listeners, console::FILES, ThisMachine.host_name()).await;
    let servers = servers.context("cannot serve reflection")?;

    if has_created {
        use std::io::Write;
        let info = connection_info::connection_info(&node.config, &node.addresses);
        // The node also serves if its output is closed.
        let _ = std::io::stdout().write_all(info.as_bytes());
    }
    let end = wait_for_shutdown(&node, signals, ends_with_parent).await?;
    servers.shut_down().await;
    node.stop().await;
    for socket in sockets {
        let _ = std::fs::remove_file(socket);
    }
    match end {
        End::Exit => {}
        End::Removed => node.retire()?,
        End::Restart => {
            // The process keeps its id, so this needs no supervisor, and Kubernetes counts no crash.
            let program = std::env::current_exe().context("cannot restart")?;
            let error = std::process::Command::new(program).args(std::env::args_os().skip(1)).exec();
            return Err(error).context("cannot restart");
        }
    }
    tracing::info!("stopped");
    Ok(())
}

async fn bind(address: SocketAddr, protocol: &str, flag: &str) -> anyhow::Result<Box<dyn Acceptor>> {
    let listener = listener::bind(address).await.with_context(|| {
        format!("cannot listen on {address} for {protocol} connections: if another node uses the port, choose a different one with {flag} or --port-offset")
    })?;
    Ok(Box::new(listener))
}

/// Binds a listener that can be off.
async fn bind_optional(
    address: Option<SocketAddr>,
    protocol: &str,
    flag: &str,
) -> anyhow::Result<Option<Box<dyn Acceptor>>> {
    match address {
        None => Ok(None),
        Some(address) => bind(address, protocol, flag).await.map(Some),
    }
}

/// Opens a Unix socket. If that fails, the node starts without it: clients can use a port. The path may
/// be longer than 107 bytes, or another process may listen on it.
fn open_socket(path: &Path) -> Option<UnixListener> {
    bind_socket(path)
        .inspect_err(|error| tracing::warn!(error = format!("{error:#}"), "the node starts without a socket"))
        .ok()
}

/// Listens on a Unix socket that only this user can access. Replaces a stale socket file that no
/// process listens on.
fn bind_socket(path: &Path) -> anyhow::Result<UnixListener> {
    let failure = || format!("cannot listen on the socket {}", path.display());
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        anyhow::bail!("{}: another process listens on it", failure());
    }
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => std::fs::remove_file(path).with_context(failure)?,
        Ok(_) => anyhow::bail!("{}: the path exists and is not a socket", failure()),
        Err(_) => {}
    }
    let listener = UnixListener::bind(path).with_context(failure)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).with_context(failure)?;
    Ok(listener)
}

/// The advertised address of the text protocol; empty if it is off. It has no setting: if the node
/// listens on all addresses, the host of the gRPC address is used.
fn advertised_text(config: &NodeConfig, text: Option<&dyn Acceptor>) -> anyhow::Result<String> {
    let Some(listening) = text.map(Acceptor::local_addr).transpose()? else { return Ok(String::new()) };
    if !listening.ip().is_unspecified() {
        return Ok(listening.to_string());
    }
    Ok(Address::new(config.advertise_grpc.host(), listening.port())?.to_string())
}

/// What follows the shutdown.
enum End {
    Exit,
    /// The cluster has removed this node.
    Removed,
    /// The databases must be opened again.
    Restart,
}

/// Waits for a reason to shut down.
async fn wait_for_shutdown(
    node: &Arc<Node>,
    [mut interrupt, mut terminate]: [Signal; 2],
    with_parent: bool,
) -> anyhow::Result<End> {
    let parent = CancellationToken::new();
    let parent_ended = parent.clone();
    if with_parent {
        // This thread is never joined: the parent may outlive this process, and a blocking read
        // cannot be cancelled.
        threads::spawn("parent", move || {
            let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
            parent_ended.cancel();
        })?;
    }
    tokio::select! {
        _ = interrupt.recv() => tracing::info!("received SIGINT: shutting down"),
        _ = terminate.recv() => tracing::info!("received SIGTERM: shutting down"),
        () = parent.cancelled() => tracing::info!("the parent process has exited: shutting down"),
        () = node.removed.cancelled() => {
            tracing::warn!("the cluster has removed this node: shutting down");
            return Ok(End::Removed);
        }
        () = node.damage.restart.cancelled() => {
            tracing::warn!("a damaged database must be opened again: restarting");
            return Ok(End::Restart);
        }
    }
    Ok(End::Exit)
}
