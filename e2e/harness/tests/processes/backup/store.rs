//! The stores of the scenarios.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::bail;
use e2e::disk::Disk;
use e2e::s3::S3Server;
use e2e::{Cluster, ClusterOptions};
use tempfile::TempDir;

use super::{admin, run_all, set};

pub const CREATE_ORDERS: &str = "table create orders --partitions 1 --replicas 1 --history-backup";

/// The store of a scenario's backups.
pub enum BackupStore {
    Folder(TempDir),
    S3(S3Server),
}

impl BackupStore {
    /// A folder, or an S3 server with `E2E_BACKUP_STORE=s3`.
    pub async fn start() -> anyhow::Result<Self> {
        match env::var("E2E_BACKUP_STORE").unwrap_or_default().as_str() {
            "" => Self::folder(&env::temp_dir()),
            "s3" => Self::s3(&env::temp_dir()).await,
            other => bail!("E2E_BACKUP_STORE is {other:?}, but must be empty or s3"),
        }
    }

    /// A new folder below `parent`.
    pub fn folder(parent: &Path) -> anyhow::Result<Self> {
        Ok(Self::Folder(tempfile::Builder::new().prefix("trilith-backups-").tempdir_in(parent)?))
    }

    /// An S3 server with its objects below `parent`.
    pub async fn s3(parent: &Path) -> anyhow::Result<Self> {
        Ok(Self::S3(S3Server::start(Ipv4Addr::LOCALHOST.into(), parent).await?))
    }

    /// Makes the store unavailable. Its objects stay.
    pub fn take_away(&mut self) -> anyhow::Result<()> {
        match self {
            // Permissions would not stop root, but a file in place of the folder does.
            Self::Folder(folder) => {
                fs::rename(folder.path(), folder.path().with_extension("moved"))?;
                fs::write(folder.path(), "")?;
            }
            Self::S3(server) => server.kill(),
        }
        Ok(())
    }

    /// Undoes [`Self::take_away`], and all faults of an S3 server.
    pub async fn bring_back(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Folder(folder) => {
                fs::remove_file(folder.path())?;
                Ok(fs::rename(folder.path().with_extension("moved"), folder.path())?)
            }
            Self::S3(server) => server.restart().await,
        }
    }

    pub fn url(&self) -> String {
        match self {
            Self::Folder(folder) => format!("file://{}", folder.path().display()),
            Self::S3(server) => server.url(),
        }
    }

    /// The options of three nodes that can use the store.
    pub fn cluster_options(&self) -> ClusterOptions {
        let arguments = match self {
            Self::Folder(_) => Vec::new(),
            Self::S3(server) => {
                vec!["--backup-credentials".to_owned(), server.credentials().display().to_string()]
            }
        };
        ClusterOptions { partitions: 0, arguments, ..ClusterOptions::default() }
    }

    /// Starts a cluster that uses the store.
    pub async fn cluster(&self, partitions: u32) -> anyhow::Result<Cluster> {
        let cluster = Cluster::form(ClusterOptions { partitions, ..self.cluster_options() }).await?;
        set(&admin(&cluster)?, "backup_store", &self.url()).await?;
        Ok(cluster)
    }

    /// The options of one node that can use the store.
    pub fn node_options(&self) -> ClusterOptions {
        ClusterOptions { nodes: 1, ..self.cluster_options() }
    }

    /// Starts a cluster of one node, which uses the store. It has the table `orders` with continuous backup.
    pub async fn node_with_orders(&self) -> anyhow::Result<Cluster> {
        let cluster = Cluster::form(self.node_options()).await?;
        let store = format!("backup store {}", self.url());
        run_all(
            &cluster,
            &[&store, CREATE_ORDERS, "put -t orders early 1", "backup mark first", "backup now"],
        )
        .await?;
        Ok(cluster)
    }

    /// Starts a cluster of one node that uses the store. It rejects writes if half of its disk is full.
    pub async fn node_on(&self, disk: &Disk) -> anyhow::Result<Cluster> {
        let mut cluster = Cluster::start_nodes(ClusterOptions { nodes: 0, ..self.cluster_options() }).await?;
        let arguments = ["--min-free-disk-percent", "50", "--write-buffer-bytes", "8MiB"];
        let node = cluster.start_node(Some(disk.path().join("node")), &arguments).await?;
        cluster.init(node).await?;
        set(&admin(&cluster)?, "backup_store", &self.url()).await?;
        Ok(cluster)
    }

    /// The complete data files of a backup.
    pub fn data_files(&self, id: &str) -> anyhow::Result<Vec<PathBuf>> {
        self.files(&format!("data/{id}"))
    }

    /// The complete files in a folder of any cluster.
    pub fn files(&self, folder: &str) -> anyhow::Result<Vec<PathBuf>> {
        let root = match self {
            Self::Folder(folder) => folder.path().to_owned(),
            Self::S3(server) => server.objects(),
        };
        let mut files = Vec::new();
        collect_files(&root, &mut files)?;
        let folder = format!("/{folder}/");
        // `#` is in the names of incomplete files.
        files.retain(|file| {
            let path = file.to_string_lossy();
            path.contains(&folder) && !path.contains('#') && !path.contains("/damaged/")
        });
        files.sort();
        Ok(files)
    }
}

fn collect_files(folder: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_files(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}
