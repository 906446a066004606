//! Access to the tables and users of a cluster, through a node that is verified to belong to it.
//!
//! Kubernetes may reassign the address of a deleted pod to a node of another cluster, which may
//! have a table with the same name. So the node's identity is checked right before each use.

use std::collections::BTreeSet;
use std::time::Duration;

use placement::{ClusterId, NodeId};
use proto::v1;
use trilith_client::{Admin, Client, Error};

use super::connection::{IDENTITY_TIMEOUT, cluster_id};

/// The deadline of calls that use a backup store. Nodes repeat requests to a store for 20 s.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// A node that has just confirmed that it belongs to the cluster. It is for immediate use only.
#[derive(Debug, Clone)]
pub struct Member {
    pub(super) admin: Admin,
    nodes: Vec<v1::NodeStatus>,
    job: Option<v1::JobStatus>,
}

impl Member {
    /// Connects to the node at an address and checks that it belongs to this cluster.
    pub(super) async fn at(client: &Client, address: &str, cluster: ClusterId) -> Result<Self, Error> {
        let admin = client.admin_at(address);
        let status =
            admin.clone().with_deadline(IDENTITY_TIMEOUT).status(v1::StatusRequest::default()).await?;
        if status.cluster.is_empty() {
            return Err(Error::Unavailable("it belongs to no cluster yet".into()));
        }
        let found = cluster_id(&status.cluster)?;
        if found != cluster {
            return Err(Error::WrongCluster(format!("{found}, not {cluster}")));
        }
        Ok(Self { admin, nodes: status.nodes, job: status.job })
    }

    /// The nodes that the metadata leader can reach.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        let alive = self.nodes.iter().filter(|status| status.alive);
        alive.filter_map(|status| NodeId::from_bytes(&status.entry.as_ref()?.node)).collect()
    }

    /// The running or last backup, or restore of the cluster.
    pub fn job(&self) -> Option<&v1::JobStatus> {
        self.job.as_ref()
    }

    /// Starts to restore a table.
    pub async fn restore_table(&self, request: v1::RestoreTableRequest) -> Result<(), Error> {
        self.store_admin().restore_table(request).await.map(drop)
    }

    /// Starts to restore the cluster.
    pub async fn restore_cluster(&self, request: v1::RestoreClusterRequest) -> Result<(), Error> {
        self.store_admin().restore_cluster(request).await.map(drop)
    }

    pub async fn start_backup(&self) -> Result<v1::StartBackupResponse, Error> {
        self.store_admin().start_backup(v1::StartBackupRequest {}).await
    }

    /// A complete backup of the cluster. None: the store does not have it.
    pub async fn backup(&self, id: &str) -> Result<Option<v1::BackupSummary>, Error> {
        let source = v1::BackupSource { backup: id.to_owned(), ..v1::BackupSource::default() };
        let request = v1::ListBackupsRequest { source: Some(source) };
        match self.store_admin().list_backups(request).await {
            Ok(response) => Ok(response.backups.into_iter().next()),
            Err(Error::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The last cluster with the name of a source. None: the store responds, and has no backup of one.
    pub async fn last_saved_cluster(&self, source: &v1::BackupSource) -> Result<Option<ClusterId>, Error> {
        let request = v1::ListBackupsRequest { source: Some(source.clone()) };
        let backups = match self.store_admin().list_backups(request).await {
            Err(Error::NotFound(_)) => return Ok(None),
            response => response?.backups,
        };
        let newest = backups.into_iter().find_map(|backup| backup.source).unwrap_or_default();
        cluster_id(&newest.cluster).map(Some)
    }

    /// Deletes a backup. Idempotent.
    pub async fn delete_backup(&self, id: &str) -> Result<(), Error> {
        match self.store_admin().delete_backup(v1::DeleteBackupRequest { id: id.to_owned() }).await {
            Err(Error::NotFound(_)) | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn store_admin(&self) -> Admin {
        self.admin.clone().with_deadline(STORE_TIMEOUT)
    }

    /// Describes a table and its partitions. None if there is no such table.
    pub async fn describe_table(
        &self,
        name: &str,
        counting: v1::KeyCounting,
    ) -> Result<Option<v1::DescribeTableResponse>, Error> {
        let request = v1::DescribeTableRequest { name: name.to_owned(), count_keys: counting.into() };
        match self.admin.describe_table(request).await {
            Ok(response) => Ok(Some(response)),
            Err(Error::UnknownTable(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates a table. This does not wait for its leaders.
    pub async fn create_table(&self, request: v1::CreateTableRequest) -> Result<(), Error> {
        self.admin.create_table(request).await.map(drop)
    }

    /// Changes a table.
    pub async fn alter_table(&self, request: v1::AlterTableRequest) -> Result<(), Error> {
        self.admin.alter_table(request).await.map(drop)
    }

    /// All users, without their credentials.
    pub async fn users(&self) -> Result<Vec<v1::User>, Error> {
        Ok(self.admin.list_users(v1::ListUsersRequest {}).await?.users)
    }

    /// Creates or changes a user. Idempotent.
    pub async fn put_user(&self, request: v1::PutUserRequest) -> Result<(), Error> {
        self.admin.put_user(request).await.map(drop)
    }

    /// Changes whose tokens authenticate ServiceAccounts. Idempotent.
    pub async fn put_token_issuer(&self, issuer: v1::TokenIssuer) -> Result<(), Error> {
        let request = v1::PutTokenIssuerRequest { token_issuer: Some(issuer) };
        self.admin.put_token_issuer(request).await.map(drop)
    }

    /// Drops a user. Idempotent.
    pub async fn drop_user(&self, name: &str) -> Result<(), Error> {
        match self.admin.drop_user(v1::DropUserRequest { name: name.to_owned() }).await {
            Err(Error::NotFound(_)) | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Drops a table and all its items. Idempotent.
    pub async fn drop_table(&self, name: &str) -> Result<(), Error> {
        match self.admin.drop_table(v1::DropTableRequest { name: name.to_owned() }).await {
            Err(Error::UnknownTable(_)) | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
