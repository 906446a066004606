//! An S3 server for backups. It checks signatures, supports conditional writes, and stores each object
//! as a file, which tests can damage.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use crate::curl::curl;
use crate::process::Process;
use crate::{network, until};

const SECRET_FILE: &str = "aws_secret_access_key";
const BUCKET: &str = "backups";
const ACCESS_KEY: &str = "test";

/// A running versitygw with one bucket. Dropping it stops the process, and deletes the objects.
#[derive(Debug)]
pub struct S3Server {
    process: Option<Process>,
    address: SocketAddr,
    /// Has the log and the credentials.
    folder: TempDir,
    objects: TempDir,
}

impl S3Server {
    /// Starts a server on a free port of this address. Its objects are in a new folder below `parent`.
    pub async fn start(address: IpAddr, parent: &Path) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-s3-").tempdir()?;
        let objects = tempfile::Builder::new().prefix("trilith-s3-objects-").tempdir_in(parent)?;
        // A folder is a bucket.
        fs::create_dir(objects.path().join(BUCKET))?;
        let address = SocketAddr::from((address, network::free_port()?));
        let mut server = Self { process: None, address, folder, objects };
        fs::create_dir(server.credentials())?;
        fs::write(server.credentials().join("aws_access_key_id"), ACCESS_KEY)?;
        server.restart().await?;
        Ok(server)
    }

    /// Starts the server again with a new secret key, and writes that to the folder with the credentials.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.set_client_secret(&format!("secret-{}", rand::random::<u64>()))?;
        self.restart_with_client_secret().await
    }

    /// Starts the server again with the secret key that the clients have.
    pub async fn restart_with_client_secret(&mut self) -> anyhow::Result<()> {
        self.kill();
        let secret_key = fs::read_to_string(self.credentials().join(SECRET_FILE))?;
        let address = self.address;
        let command = [
            "env".to_owned(),
            format!("ROOT_ACCESS_KEY={ACCESS_KEY}"),
            format!("ROOT_SECRET_KEY={secret_key}"),
            "versitygw".to_owned(),
            "--port".to_owned(),
            address.to_string(),
            "--health".to_owned(),
            "/health".to_owned(),
            "--quiet".to_owned(),
            "posix".to_owned(),
            self.objects.path().display().to_string(),
        ];
        let process = Process::start("versitygw", &command, &self.folder.path().join("log"))?;
        until("the S3 server responds", async || {
            let response = curl(&[&format!("http://{address}/health")]).await;
            let status = response.with_context(|| process.log_tail())?.status;
            ensure!(status == 200, "the status is {status}");
            Ok(())
        })
        .await?;
        self.process = Some(process);
        Ok(())
    }

    /// Changes the secret key in the folder with the credentials, but not that of the server.
    pub fn set_client_secret(&self, secret_key: &str) -> anyhow::Result<()> {
        Ok(fs::write(self.credentials().join(SECRET_FILE), secret_key)?)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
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
        self.objects.path().join(BUCKET)
    }

    /// Stops the server with SIGSTOP. Its connections stay open.
    pub fn pause(&self) -> anyhow::Result<()> {
        self.process.as_ref().context("the server does not run")?.pause()
    }

    /// Ends the server. Its objects stay.
    pub fn kill(&mut self) {
        self.process = None;
    }
}
