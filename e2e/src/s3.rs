//! An S3 server for backups. It checks signatures, supports conditional writes, and stores each object
//! as a file, which tests can damage.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use crate::curl::curl;
use crate::process::Process;
use crate::{network, until};

const START_TIMEOUT: Duration = Duration::from_secs(20);
const BUCKET: &str = "backups";
const ACCESS_KEY: &str = "test";
const SECRET_KEY: &str = "test-secret";

/// A running versitygw with one bucket. Dropping it stops the process, and deletes the objects.
#[derive(Debug)]
pub struct S3Server {
    process: Process,
    address: SocketAddr,
    folder: TempDir,
}

impl S3Server {
    /// Whether the server is installed.
    pub fn is_installed() -> bool {
        program().is_ok_and(|program| program.is_file())
    }

    /// Starts a server on a free loopback port.
    pub async fn start() -> anyhow::Result<Self> {
        Self::start_at(IpAddr::V4(Ipv4Addr::LOCALHOST)).await
    }

    /// Starts a server on a free port of this address.
    pub async fn start_at(address: IpAddr) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-s3-").tempdir()?;
        let (objects, credentials) = (folder.path().join("objects"), folder.path().join("credentials"));
        // A folder is a bucket.
        fs::create_dir_all(objects.join(BUCKET))?;
        fs::create_dir(&credentials)?;
        fs::write(credentials.join("aws_access_key_id"), ACCESS_KEY)?;
        fs::write(credentials.join("aws_secret_access_key"), SECRET_KEY)?;
        let address = SocketAddr::from((address, network::free_port()?));
        let command = [
            "env".to_owned(),
            format!("ROOT_ACCESS_KEY={ACCESS_KEY}"),
            format!("ROOT_SECRET_KEY={SECRET_KEY}"),
            program()?.display().to_string(),
            "--port".to_owned(),
            address.to_string(),
            "--health".to_owned(),
            "/health".to_owned(),
            "--quiet".to_owned(),
            "posix".to_owned(),
            objects.display().to_string(),
        ];
        let process = Process::start("versitygw", &command, &folder.path().join("log"))?;
        let server = Self { process, address, folder };
        until("the S3 server responds", START_TIMEOUT, async || {
            let response = curl(&[&format!("http://{address}/health")]).await;
            let status = response.with_context(|| server.process.log_tail())?.status;
            ensure!(status == 200, "the status is {status}");
            Ok(())
        })
        .await?;
        Ok(server)
    }

    /// The URL of a folder in the bucket, as a backup store.
    pub fn url(&self) -> String {
        format!("s3://{BUCKET}/trilith?endpoint=http://{}&region=us-east-1", self.address)
    }

    /// The folder with the credentials, for the setting `backup_credentials`.
    pub fn credentials(&self) -> PathBuf {
        self.folder.path().join("credentials")
    }

    /// The folder with the objects.
    pub fn objects(&self) -> PathBuf {
        self.folder.path().join("objects").join(BUCKET)
    }

    /// Stops the server with SIGSTOP. Its connections stay open.
    pub fn pause(&self) -> anyhow::Result<()> {
        self.process.pause()
    }

    /// Continues a paused server.
    pub fn resume(&self) -> anyhow::Result<()> {
        self.process.resume()
    }
}

/// The program, as `e2e/cluster/cluster tool versitygw` builds it.
fn program() -> anyhow::Result<PathBuf> {
    let folder =
        |variable: &str| std::env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from);
    let cache = || folder("XDG_CACHE_HOME").or_else(|| Some(folder("HOME")?.join(".cache")));
    let built = folder("TRILITH_CLUSTER_CACHE").or_else(|| Some(cache()?.join("trilith/kube")));
    Ok(built.context("HOME is not set")?.join("bin/versitygw"))
}
