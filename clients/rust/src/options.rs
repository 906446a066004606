//! The options of a client.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::RwLock;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use crate::error::Error;

/// How often the file of a secret is read again.
const FILE_INTERVAL: Duration = Duration::from_secs(10);

/// Creates a channel that connects on first use, and again after the connection has failed.
pub type Connect = fn(Endpoint) -> Channel;

/// The options of a client. The defaults suit a service in the same network as the cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// The deadline of a call, including all its attempts. A call can set its own.
    pub deadline: Duration,
    /// The timeout of one attempt. After it another node is tried. A call that cannot be retried
    /// gets its whole deadline. A read gets twice the time of its longest failed attempt, if that is more.
    pub attempt_timeout: Duration,
    /// The timeout for opening a connection.
    pub connect_timeout: Duration,
    /// The number of HTTP/2 connections to each node, from 1 to 4. One is enough until it keeps a
    /// CPU core of the client busy.
    pub connections_per_node: usize,
    /// The maximum number of operations in flight in one pipeline. Further operations wait.
    pub max_in_flight: usize,
    /// Whether to watch the partition map in the background. Without the map every node still
    /// serves every request by forwarding it. Disable this in a program that makes one call and
    /// exits, and where the nodes' own addresses cannot be reached, as through a load balancer or a
    /// forwarded port.
    pub watch_map: bool,
    /// The user. None: the client is anonymous. A secret is sent to other machines only over TLS, so
    /// without `tls` the client uses only the given endpoints, which must be on this machine.
    pub credentials: Option<Credentials>,
    /// How to encrypt connections. None: they are plain. Unix sockets always are.
    pub tls: Option<Tls>,
    /// How to connect to nodes. None: over TCP. If set, [`Client::connect`](crate::Client::connect)
    /// does not check whether a node responds.
    pub connect: Option<Connect>,
}

impl Options {
    /// The default options, with the user in the folder `TRILITH_USER_FOLDER` if that variable is set.
    /// See [`Options::from_secret`].
    pub fn from_env() -> Result<Self, Error> {
        let Some(folder) = variable("TRILITH_USER_FOLDER").map(PathBuf::from) else {
            return Ok(Self::default());
        };
        Self::from_secret(&folder).map_err(|error| {
            Error::InvalidArgument(format!("cannot read the user in {}: {error}", folder.display()).into())
        })
    }

    /// Connects as the user whose `KVUser` Secret is mounted to this folder. It must contain `username`
    /// and `password`. Without a `ca.crt`, the cluster has no certificates and is open. Then the client is
    /// anonymous, because a secret is only sent over TLS.
    pub fn from_secret(folder: &Path) -> io::Result<Self> {
        let name = std::fs::read_to_string(folder.join("username"))?;
        let credentials = Credentials::from_file(name.trim_end(), &folder.join("password"))?;
        let ca = folder.join("ca.crt");
        if !ca.try_exists()? {
            return Ok(Self::default());
        }
        Ok(Self { credentials: Some(credentials), tls: Some(Tls::Ca(ca)), ..Self::default() })
    }

    /// Whether other machines must not be called, because they would get the secret without TLS.
    pub(crate) fn is_local_only(&self) -> bool {
        self.credentials.is_some() && self.tls.is_none()
    }
}

/// An environment variable. An empty one counts as not set.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The name and the secret of a user.
#[derive(Clone)]
pub struct Credentials {
    name: String,
    secret: Secret,
}

/// Where the value of the `authorization` header comes from.
#[derive(Clone)]
enum Secret {
    Fixed(MetadataValue<Ascii>),
    File(Arc<SecretFile>),
}

struct SecretFile {
    path: PathBuf,
    /// The last value, and when it was read.
    last: RwLock<(MetadataValue<Ascii>, Instant)>,
}

impl Credentials {
    /// The secret is a generated one or a password.
    pub fn new(name: &str, secret: &str) -> Self {
        Self { name: name.to_owned(), secret: Secret::Fixed(authorization(name, secret)) }
    }

    /// Reads the secret from a file that Kubernetes mounts from a Secret, or with the token of a
    /// ServiceAccount. The client uses a changed secret within seconds.
    pub fn from_file(name: &str, file: &Path) -> io::Result<Self> {
        let value = authorization(name, std::fs::read_to_string(file)?.trim_end());
        let file = SecretFile { path: file.to_owned(), last: RwLock::new((value, Instant::now())) };
        Ok(Self { name: name.to_owned(), secret: Secret::File(Arc::new(file)) })
    }

    /// The value of the `authorization` header for the next call.
    pub(crate) fn authorization(&self) -> MetadataValue<Ascii> {
        let file = match &self.secret {
            Secret::Fixed(value) => return value.clone(),
            Secret::File(file) => file,
        };
        let (value, read_at) = file.last.read().clone();
        if read_at.elapsed() < FILE_INTERVAL {
            return value;
        }
        // Other calls use the previous secret meanwhile. It stays valid for some time after a change.
        let Some(mut last) = file.last.try_write() else { return value };
        last.1 = Instant::now();
        if let Ok(secret) = std::fs::read_to_string(&file.path) {
            last.0 = authorization(&self.name, secret.trim_end());
        }
        last.0.clone()
    }
}

fn authorization(name: &str, secret: &str) -> MetadataValue<Ascii> {
    let encoded = STANDARD.encode(format!("{name}:{secret}"));
    let mut value: MetadataValue<Ascii> =
        format!("Basic {encoded}").try_into().expect("base64 consists of ASCII characters");
    value.set_sensitive(true);
    value
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("name", &self.name).finish_non_exhaustive()
    }
}

/// How a client verifies the certificates of nodes, and whether it has one itself.
#[derive(Debug, Clone)]
pub enum Tls {
    /// By the certificate authorities in this PEM file. Each new connection reads it again, so
    /// authorities can be replaced while the client runs.
    Ca(PathBuf),
    /// As `Ca`, and the client authenticates with its own certificate instead of a secret. All files
    /// are in the PEM format, and are read for each new connection.
    Certificate {
        /// The certificate authorities of the nodes.
        ca: PathBuf,
        /// The certificate of the client.
        certificate: PathBuf,
        /// The private key of the certificate.
        key: PathBuf,
    },
    /// By this configuration, which must offer the protocol `h2`. All nodes have the same name.
    Config(Arc<ClientConfig>, ServerName<'static>),
}

impl Default for Options {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(3),
            connect_timeout: Duration::from_secs(1),
            connections_per_node: 1,
            max_in_flight: 1024,
            watch_map: true,
            credentials: None,
            tls: None,
            connect: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_anonymous_only_if_the_cluster_has_no_certificates() {
        let folder = std::env::temp_dir().join(format!("trilith-user-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        assert!(Options::from_secret(&folder).is_err(), "the Secret is not mounted");
        let mut found = Vec::new();
        for (file, text) in [("username", "ann"), ("password", "s"), ("ca.crt", "")] {
            std::fs::write(folder.join(file), text).unwrap();
            let options = Options::from_secret(&folder).ok();
            found.push(options.map(|options| (options.credentials.is_some(), options.tls.is_some())));
        }
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!(found, [None, Some((false, false)), Some((true, true))]);
    }

    #[test]
    fn debug_output_has_no_secret() {
        let credentials = Credentials::new("ann", "marked");
        let encoded = credentials.authorization().to_str().unwrap().to_owned();
        assert_eq!(encoded, "Basic YW5uOm1hcmtlZA==");
        let text = format!("{:?}", Options { credentials: Some(credentials), ..Options::default() });
        assert!(text.contains("ann") && !text.contains("marked") && !text.contains("YW5u"), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_secret_file_is_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        std::fs::write(&file, "one\n").unwrap();
        let credentials = Credentials::from_file("ann", &file).unwrap();
        let expect = |secret: &str| assert_eq!(credentials.authorization(), authorization("ann", secret));
        std::fs::write(&file, "two\n").unwrap();
        expect("one");
        tokio::time::advance(FILE_INTERVAL).await;
        expect("two");
        std::fs::remove_file(&file).unwrap();
        tokio::time::advance(FILE_INTERVAL).await;
        expect("two");
    }
}
