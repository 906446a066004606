//! Selects the cluster of a command. The first of these that is available counts:
//!
//! ```text
//!   --endpoint ─▶ --context ─▶ TRILITH_ENDPOINT ─▶ current context
//!              ─▶ admin socket in TRILITH_DATA ─▶ those of a running `trilith dev --security`
//!              ─▶ default ports
//! ```
//!
//! With both flags, the user of the context calls the given endpoints. Without a context, the user is
//! that in `TRILITH_USER_FOLDER`.

use std::ffi::OsString;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use trilith_client::{Credentials, Options, Tls};

use crate::arguments::{Access, Global};
use crate::contexts::{Context, Contexts};

/// The nodes of `trilith dev`.
const DEFAULT_ENDPOINTS: [&str; 3] = ["127.0.0.1:7400", "127.0.0.1:7410", "127.0.0.1:7420"];
/// The socket in the data folder of a node. A client that can open it has all rights.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// The folder of the certificates in the data folder of a node.
pub const CERTIFICATES: &str = "certificates";
/// The data folder of `trilith dev`.
pub const DEV_FOLDER: &str = ".trilith";

impl Global {
    /// Selects the cluster. Has no effect the second time.
    pub fn select_cluster(&mut self) -> anyhow::Result<()> {
        if self.context.is_none() {
            if self.endpoint.is_empty()
                && let Some(endpoints) = variable("TRILITH_ENDPOINT")
            {
                self.endpoint = endpoints.to_string_lossy().split(',').map(str::to_owned).collect();
                "TRILITH_ENDPOINT".clone_into(&mut self.access.source);
            }
            if !self.endpoint.is_empty() {
                return self.use_user_folder();
            }
        }
        let contexts = match Contexts::path() {
            Ok(path) => Contexts::load(&path)?,
            Err(error) if self.context.is_some() => return Err(error),
            Err(_) => Contexts::default(),
        };
        if let Some((name, context)) = contexts.select(self.context.as_deref())? {
            self.use_context(name, context);
            return Ok(());
        }
        // The image of the node sets this variable, so `kubectl exec POD -- trilith` needs no user.
        let node = variable("TRILITH_DATA").and_then(|data| running_socket(Path::new(&data)));
        self.endpoint = node.map_or_else(|| local_endpoints(Path::new(DEV_FOLDER)), |socket| vec![socket]);
        self.use_user_folder()
    }

    /// Selects the user whose `KVUser` Secret is mounted to `TRILITH_USER_FOLDER`, unless there is one
    /// already. The tunnel of the kubectl plugin needs none.
    fn use_user_folder(&mut self) -> anyhow::Result<()> {
        let has_access =
            self.access.credentials.is_some() || self.access.tls.is_some() || self.endpoints_only;
        if !has_access && let Some(folder) = variable("TRILITH_USER_FOLDER").map(PathBuf::from) {
            let user = Options::from_secret(&folder)
                .with_context(|| format!("cannot read the user in {}", folder.display()))?;
            self.access.credentials = user.credentials;
            self.access.tls = user.tls;
        }
        Ok(())
    }

    /// Selects the cluster and the user of a context.
    pub fn use_context(&mut self, name: &str, context: &Context) {
        if self.endpoint.is_empty() {
            self.endpoint.clone_from(&context.endpoints);
        }
        let Context { ca, user, secret, cert, key, .. } = context.clone();
        let (credentials, tls) = match (ca, cert, key) {
            (Some(ca), Some(certificate), Some(key)) => {
                (None, Some(Tls::Certificate { ca, certificate, key }))
            }
            (ca, ..) => (Some(Credentials::new(&user, &secret)), ca.map(Tls::Ca)),
        };
        self.access = Access { source: format!("context {name}"), credentials, tls };
    }
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The nodes on this machine. Those of `trilith dev --security` are called over their admin sockets,
/// because they may need a user. Only they have certificates.
fn local_endpoints(dev: &Path) -> Vec<String> {
    let nodes = std::fs::read_dir(dev).into_iter().flatten().filter_map(Result::ok).map(|node| node.path());
    let secure = nodes.filter(|node| node.join(CERTIFICATES).is_dir());
    let mut endpoints: Vec<_> = secure.filter_map(|node| running_socket(&node)).collect();
    endpoints.sort();
    if endpoints.is_empty() { DEFAULT_ENDPOINTS.map(str::to_owned).to_vec() } else { endpoints }
}

/// The admin socket in a data folder, unless the node was killed and left it behind.
fn running_socket(data: &Path) -> Option<String> {
    let socket = data.join(ADMIN_SOCKET);
    UnixStream::connect(&socket).ok()?;
    Some(format!("unix:{}", socket.display()))
}

#[cfg(test)]
mod tests {
    use std::fs::create_dir;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn only_running_nodes_with_certificates_replace_the_default_endpoints() {
        let dev = tempfile::tempdir().unwrap();
        assert_eq!(local_endpoints(&dev.path().join("missing")), DEFAULT_ENDPOINTS);
        let nodes = ["node-1", "node-2", "node-3"].map(|node| dev.path().join(node));
        let listeners = nodes.each_ref().map(|node| {
            create_dir(node).unwrap();
            UnixListener::bind(node.join(ADMIN_SOCKET)).unwrap()
        });
        assert_eq!(local_endpoints(dev.path()), DEFAULT_ENDPOINTS, "`trilith dev` without --security");
        nodes.iter().for_each(|node| create_dir(node.join(CERTIFICATES)).unwrap());
        let [stopped, _second, _third] = listeners;
        drop(stopped);
        let running = [1, 2].map(|node| format!("unix:{}", nodes[node].join(ADMIN_SOCKET).display()));
        assert_eq!(local_endpoints(dev.path()), running);
    }
}
