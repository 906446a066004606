//! Certificates, users and the security mode of a cluster. `trilith` manages them, as for any
//! operator of a cluster.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use proto::v1::admin_client::AdminClient;
use proto::v1::{CurrentUserRequest, MapRequest};
use tempfile::TempDir;
use tokio::process::Command;
use tonic::Code;
use trilith_client::{Credentials, Options, Tls};

use super::Cluster;
use super::ask::channel;
use crate::commands::{CommandResult, run, trilith};
use crate::programs::{self, run_to_end};
use crate::until;

/// The length of a generated secret: 32 bytes in base64.
const SECRET_LENGTH: usize = 43;

/// The certificates of the nodes, which share one folder, and their certificate authorities.
#[derive(Debug)]
pub struct Certificates {
    folder: TempDir,
    authorities: usize,
    issued: usize,
}

impl Certificates {
    /// Creates certificate authorities, and certificates for nodes on this machine.
    pub async fn create() -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-certificates-").tempdir()?;
        let mut certificates = Self { folder, authorities: 0, issued: 0 };
        let authority = certificates.add_authorities().await?;
        certificates.issue(authority, &[authority]).await?;
        Ok(certificates)
    }

    /// The arguments with which nodes use the certificates.
    pub fn arguments(&self) -> Vec<String> {
        vec!["--certificates".to_owned(), self.nodes().display().to_string()]
    }

    /// The folder with the certificates of the nodes.
    pub fn nodes(&self) -> PathBuf {
        self.folder.path().join("nodes")
    }

    /// The file with the authorities that clients trust.
    pub fn client_ca(&self) -> PathBuf {
        self.nodes().join("clients/ca.crt")
    }

    /// Creates an authority for clients and one for peers. Returns their number.
    pub async fn add_authorities(&mut self) -> anyhow::Result<usize> {
        let authority = self.authorities;
        self.authorities += 1;
        let folder = self.authority(authority).display().to_string();
        run("trilith", &["cert", "init", &folder], &[]).await?.exited_with(0)?;
        Ok(authority)
    }

    /// Replaces the certificates of the nodes. Clients and nodes then trust these authorities.
    pub async fn issue(&mut self, issuer: usize, trusted: &[usize]) -> anyhow::Result<()> {
        self.issued += 1;
        let new = self.folder.path().join(format!("issued-{}", self.issued));
        let folder = self.authority(issuer).display().to_string();
        let out = new.display().to_string();
        let arguments = ["cert", "node", &folder, "127.0.0.1", "::1", "localhost", "--out", &out];
        run("trilith", &arguments, &[]).await?.exited_with(0)?;
        for kind in ["clients", "peers"] {
            let to = self.nodes().join(kind);
            fs::create_dir_all(&to)?;
            let authorities = trusted.iter().map(|number| {
                let file = self.authority(*number).join(kind).join("ca.crt");
                fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
            });
            replace(&to.join("ca.crt"), &authorities.collect::<anyhow::Result<Vec<_>>>()?.concat())?;
            for file in ["tls.key", "tls.crt"] {
                fs::rename(new.join(kind).join(file), to.join(file))?;
            }
        }
        // Users need a certificate of the issuer.
        fs::rename(new.join("clients/users.crt"), self.nodes().join("clients/users.crt"))?;
        Ok(())
    }

    /// Creates a certificate for a user with this DNS name or URI, from the first authority. Returns its
    /// folder.
    pub async fn create_user_certificate(&self, name: &str) -> anyhow::Result<PathBuf> {
        let out = self.folder.path().join("user");
        let folder = self.authority(0).display().to_string();
        let path = out.display().to_string();
        run("trilith", &["cert", "user", &folder, name, "--out", &path], &[]).await?.exited_with(0)?;
        Ok(out)
    }

    fn authority(&self, number: usize) -> PathBuf {
        self.folder.path().join(format!("authority-{number}"))
    }
}

/// Replaces a file atomically, as Kubernetes and certificate managers do.
pub fn replace(file: &Path, text: &str) -> anyhow::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(&new, file).with_context(|| format!("cannot replace {}", file.display()))
}

/// A user with a secret.
#[derive(Debug, Clone)]
pub struct User {
    pub name: String,
    /// The token or password.
    pub secret: String,
}

impl User {
    /// The value of the header `authorization`, in HTTP and gRPC.
    pub fn authorization(&self) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", self.name, self.secret)))
    }

    /// A gRPC request of this user.
    pub fn request<T>(&self, message: T) -> anyhow::Result<tonic::Request<T>> {
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("authorization", self.authorization().parse()?);
        request.set_timeout(crate::TIMEOUT);
        Ok(request)
    }

    /// The head of an HTTP request of this user, such as `PUT /api/v1/kv/a`, for a raw value.
    pub fn http_head(&self, method_and_path: &str, body_bytes: usize) -> String {
        format!(
            "{method_and_path} HTTP/1.1\r\nHost: node\r\nAuthorization: {}\r\n\
             Content-Type: application/octet-stream\r\nContent-Length: {body_bytes}\r\n\r\n",
            self.authorization()
        )
    }

    /// The options of a client that authenticates as this user and uses TLS.
    pub fn options(&self, ca: &Path) -> Options {
        Options {
            credentials: Some(Credentials::new(&self.name, &self.secret)),
            tls: Some(Tls::Ca(ca.to_owned())),
            ..Options::default()
        }
    }
}

/// The generated secret in the output of `trilith`.
pub fn secret_in(output: &str) -> anyhow::Result<String> {
    let is_secret = |word: &&str| {
        word.len() == SECRET_LENGTH
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let secret = output.split_whitespace().find(is_secret);
    Ok(secret.with_context(|| format!("there is no secret in {output:?}"))?.to_owned())
}

impl Cluster {
    /// The endpoint of a node's admin socket, whose clients may do everything.
    pub fn admin_socket(&self, node: usize) -> anyhow::Result<String> {
        Ok(format!("unix:{}", self.data(node)?.join("admin.sock").display()))
    }

    /// Runs `trilith` on the admin socket of the first running node.
    pub async fn trilith_as_owner(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        let node = self.running().next().context("no node is running")?;
        trilith(&self.admin_socket(node)?, arguments).await
    }

    /// Creates a user through the first node. No node has checked the password yet, so the first login is slow.
    pub async fn create_user_with_password(
        &self,
        name: &str,
        role: &str,
        password: &str,
    ) -> anyhow::Result<User> {
        let mut command = Command::new(programs::find("trilith")?);
        command
            .args(["user", "create", name, "--role", role, "--password"])
            .env("TRILITH_ENDPOINT", self.admin_socket(0)?);
        let output = run_to_end("trilith user create", &mut command, password.as_bytes()).await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(User { name: name.to_owned(), secret: password.to_owned() })
    }

    /// Creates a user with these options of `trilith user create`. Returns when all running nodes
    /// know the user.
    pub async fn create_user(&self, name: &str, options: &[&str]) -> anyhow::Result<User> {
        let created = self.trilith_as_owner(&[&["user", "create", name], options].concat()).await?;
        let user = User { name: name.to_owned(), secret: secret_in(&created.success()?)? };
        for node in self.running() {
            let mut admin = AdminClient::new(channel(&format!("http://{}", self.endpoint(node)?))?);
            until("the node knows the user", async || {
                let mut request = tonic::Request::new(CurrentUserRequest {});
                request.metadata_mut().insert("authorization", user.authorization().parse()?);
                let found = admin.current_user(request).await?.into_inner().user.unwrap_or_default();
                ensure!(found.name == name, "it found {:?}", found.name);
                Ok(())
            })
            .await?;
        }
        Ok(user)
    }

    /// Changes the security mode. Returns when all running nodes treat anonymous clients
    /// accordingly.
    pub async fn set_security(&mut self, mode: &str) -> anyhow::Result<()> {
        // Security can only be required once all nodes have reported their certificates.
        until("the mode can be changed", async || {
            self.trilith_as_owner(&["config", "set", "security", mode]).await?.exited_with(0)
        })
        .await?;
        self.requires_security = mode == "required";
        for node in self.running() {
            let mut anonymous = AdminClient::new(channel(&format!("http://{}", self.endpoint(node)?))?);
            until("the node applies the security mode", async || {
                let code = anonymous.map(MapRequest { watch: false }).await.err().map(|error| error.code());
                let expected = self.requires_security.then_some(Code::Unauthenticated);
                ensure!(code == expected, "an anonymous client gets {code:?}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// When the first certificate of each node expires, as the metadata leader reports it.
    pub async fn certificate_expiries(&self) -> anyhow::Result<Vec<u64>> {
        let node = self.running().next().context("no node is running")?;
        let status = self.status_of(node).await?;
        let security = status.nodes.into_iter().map(|node| node.security.unwrap_or_default());
        Ok(security.map(|report| report.certificate_expires_ms).collect())
    }
}
