//! Opens the stores of backups. Simulations replace them.

use std::path::Path;
use std::sync::Arc;

use backup_store::{BackupError, Store, StoreUrl};
use runtime::config::{LiveConfig, NodeConfig};

pub trait OpenStore: Send + Sync {
    /// Opens a store with the credentials in a folder, if there are any.
    fn open(&self, url: &StoreUrl, credentials: Option<&Path>) -> Result<Store, BackupError>;
}

/// Folders and object stores.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealStores;

impl OpenStore for RealStores {
    fn open(&self, url: &StoreUrl, credentials: Option<&Path>) -> Result<Store, BackupError> {
        Store::open(url, credentials)
    }
}

/// The stores that this node can use, and the current settings of backups.
pub struct Stores {
    opener: Arc<dyn OpenStore>,
    config: LiveConfig,
}

impl Stores {
    /// Creates the stores of a node.
    pub fn new(opener: Arc<dyn OpenStore>, config: LiveConfig) -> Arc<Self> {
        Arc::new(Self { opener, config })
    }

    /// The current settings of backups.
    pub(crate) fn config(&self) -> Arc<NodeConfig> {
        self.config.get()
    }

    /// The store of the cluster's backups, which is the setting `backup_store`.
    pub fn url(&self) -> Option<StoreUrl> {
        self.config.get().backup_store.clone()
    }

    /// Opens a store. The credentials are read each time, so that changed ones apply without a
    /// restart.
    pub(crate) fn open(&self, url: &StoreUrl) -> Result<Store, BackupError> {
        self.opener.open(url, self.config().backup_credentials.as_deref())
    }
}
