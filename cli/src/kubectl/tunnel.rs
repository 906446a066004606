//! A connection to a node through `kubectl exec`.
//!
//! ```text
//!   client ─▶ socket on this machine ─▶ kubectl exec ═▶ trilith kubectl-tunnel ─▶ admin.sock of the node
//! ```

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Join, copy_bidirectional, join, stdin, stdout};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::task::AbortHandle;

use super::ClusterSelector;
use crate::cluster_selection::ADMIN_SOCKET;
use crate::exit::Exit;

/// The command at the other end.
pub const COMMAND: &str = "kubectl-tunnel";
/// The container of a pod with the node.
pub const CONTAINER: &str = "node";
/// The command line in the image of a node.
pub const PROGRAM: &str = "/usr/local/bin/trilith";
/// The other end sends this byte once it is connected.
const CONNECTED: u8 = b'\n';

/// A socket on this machine that leads to the admin socket of a node, until this is dropped. Each
/// connection starts kubectl, so a client can connect again after its pod has ended.
pub struct Tunnel {
    folder: PathBuf,
    task: AbortHandle,
}

/// A running `kubectl exec`.
struct Remote {
    /// Dropping it ends kubectl.
    _kubectl: Child,
    stream: Join<ChildStdout, ChildStdin>,
}

impl Tunnel {
    /// Connects to a cluster.
    pub async fn to(selector: &ClusterSelector, cluster: &str) -> anyhow::Result<Self> {
        let cluster = cluster.to_owned();
        let mut first = Some(Remote::connect(selector, &cluster).await?);
        // Only this user can open the folder, and thus the socket.
        let folder = std::env::temp_dir().join(format!("trilith-{:08x}", rand::random::<u32>()));
        let created = DirBuilder::new().mode(0o700).create(&folder);
        created.with_context(|| format!("cannot create the folder {}", folder.display()))?;
        let listener = UnixListener::bind(folder.join(ADMIN_SOCKET))?;
        let selector = selector.clone();
        let task = tokio::spawn(async move {
            while let Ok((mut local, _)) = listener.accept().await {
                // Some connections only check that something listens.
                let Ok(byte) = local.read_u8().await else { continue };
                let remote = match first.take() {
                    Some(remote) => Ok(remote),
                    None => Remote::connect(&selector, &cluster).await,
                };
                // Without it, the client reports that its connection was closed.
                let Ok(remote) = remote else { continue };
                tokio::spawn(remote.serve(local, byte));
            }
        });
        Ok(Self { folder, task: task.abort_handle() })
    }

    /// The endpoint for a client.
    pub fn endpoint(&self) -> String {
        format!("unix:{}", self.folder.join(ADMIN_SOCKET).display())
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.task.abort();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

impl Remote {
    async fn connect(selector: &ClusterSelector, cluster: &str) -> anyhow::Result<Self> {
        let target = selector.target(cluster).await?;
        let mut kubectl = selector
            .kubectl()
            .args(["exec", "--stdin", "--container", CONTAINER, &target, "--", PROGRAM, COMMAND])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot run kubectl")?;
        let (Some(input), Some(mut output)) = (kubectl.stdin.take(), kubectl.stdout.take()) else {
            bail!("kubectl has no standard input or output");
        };
        if !output.read_u8().await.is_ok_and(|byte| byte == CONNECTED) {
            bail!(
                "kubectl cannot connect to {target}: check that at least one node runs, and is not older \
                 than this plugin"
            );
        }
        Ok(Self { _kubectl: kubectl, stream: join(output, input) })
    }

    /// Serves a local connection, whose first byte was already read, until it is closed.
    async fn serve(mut self, mut local: UnixStream, first: u8) -> io::Result<()> {
        self.stream.write_u8(first).await?;
        copy_bidirectional(&mut local, &mut self.stream).await.map(drop)
    }
}

/// Connects standard input and output to the admin socket of the node in this pod.
pub async fn serve() -> anyhow::Result<Exit> {
    let data = std::env::var_os("TRILITH_DATA").context("TRILITH_DATA is not set")?;
    let socket = UnixStream::connect(Path::new(&data).join(ADMIN_SOCKET)).await;
    let mut socket = socket.context("the node in this pod does not run")?;
    let mut client = join(stdin(), stdout());
    client.write_u8(CONNECTED).await?;
    client.flush().await?;
    copy_bidirectional(&mut client, &mut socket).await?;
    Ok(Exit::Done)
}
