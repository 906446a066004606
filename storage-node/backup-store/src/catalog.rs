//! The backups of a cluster in a store.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures::future::try_join;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use internal::{BackupFile, BackupManifest};
use placement::ClusterId;
use prost::Message;
use proto::v1::BackupSource;

use crate::file_format::{self, FileEnd};
use crate::{BackupError, DataFileReader, Store, block, damage};

/// How many manifests or footers are read at the same time.
pub(crate) const CONCURRENT_READS: usize = 32;
/// The folder with the drafts of started backups.
const DRAFTS: &str = "started";
pub(crate) const MANIFESTS: &str = "backups";
/// The folder with an empty file for each complete backup. Nothing else shows that a manifest is lost.
const COMPLETED: &str = "completed";
/// An empty file in the folder of a cluster that encrypts its backups.
const ENCRYPTED: &str = "encrypted";

/// The folder of a cluster in a store.
#[derive(Debug, Clone)]
pub struct Catalog {
    store: Store,
    cluster: ClusterId,
}

impl Catalog {
    /// The folder of a cluster. `store` is the whole store.
    pub fn new(store: Store, cluster: ClusterId) -> Self {
        Self { store: store.folder(&cluster.to_string()), cluster }
    }

    /// The same folder without earlier keys. A new backup must not depend on them.
    #[must_use]
    pub fn with_current_key(&self) -> Self {
        Self { store: self.store.with_key(self.store.key().cloned()), cluster: self.cluster }
    }

    /// The folder of the cluster as a store. The paths of data files are relative to it.
    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The ids of all complete backups, newest first.
    pub async fn ids(&self) -> Result<Vec<String>, BackupError> {
        Ok(self.all_and_lost_ids().await?.0)
    }

    /// The same, and those among them that have no manifest.
    pub(crate) async fn all_and_lost_ids(&self) -> Result<(Vec<String>, Vec<String>), BackupError> {
        let (completed, present) = Box::pin(try_join(self.ids_in(COMPLETED), self.ids_in(MANIFESTS))).await?;
        Ok((
            (&completed | &present).into_iter().rev().collect(),
            completed.difference(&present).cloned().collect(),
        ))
    }

    async fn ids_in(&self, folder: &str) -> Result<BTreeSet<String>, BackupError> {
        Ok(self.store.folder(folder).list("").await?.into_iter().map(|(id, _)| id).collect())
    }

    /// The manifest of a complete backup; with an empty id, of the newest one.
    pub async fn manifest(&self, id: &str) -> Result<BackupManifest, BackupError> {
        let id = if id.is_empty() { self.ids().await?.into_iter().next() } else { Some(id.to_owned()) };
        let id = id.ok_or_else(|| BackupError::NotFound(format!("backup of cluster {}", self.cluster)))?;
        let path = format!("{MANIFESTS}/{id}");
        match self.read_manifest(&path, &id).await {
            Err(error @ BackupError::Damaged { .. }) => {
                Box::pin(damage::record_failure(&self.store, &path, Err(error))).await
            }
            manifest => manifest,
        }
    }

    /// The manifests of several backups, in the same order.
    pub fn manifests(
        &self,
        ids: Vec<String>,
    ) -> BoxStream<'static, (String, Result<BackupManifest, BackupError>)> {
        let catalog = self.clone();
        let manifests = stream::iter(ids).map(move |id| {
            let catalog = catalog.clone();
            async move {
                let manifest = catalog.manifest(&id).await;
                (id, manifest)
            }
        });
        manifests.buffered(CONCURRENT_READS).boxed()
    }

    /// Records whether new files are encrypted. Fails if earlier ones were, and the key is only missing.
    pub async fn check_encryption(&self) -> Result<(), BackupError> {
        match (self.store.key().is_some(), self.store.exists(ENCRYPTED).await?) {
            (true, false) => self.store.create_marker(ENCRYPTED).await,
            (false, true) if self.store.keys().is_empty() => Err(BackupError::Options(
                "the backups are encrypted, but `encryption_key` is missing: put it back, or write `none` into it".to_owned(),
            )),
            (false, true) => self.store.delete(vec![ENCRYPTED.to_owned()]).await,
            _ => Ok(()),
        }
    }

    /// Stores the draft of a manifest: without files, when the state of all nodes is pinned. If there is
    /// one already, it stays, and is returned.
    pub async fn begin(&self, draft: &BackupManifest) -> Result<BackupManifest, BackupError> {
        let (id, draft) = self.with_source(draft)?;
        self.add_name(&draft.cluster_name).await?;
        let path = format!("{DRAFTS}/{id}");
        match self.create_manifest(&path, &draft).await {
            Ok(()) => Ok(draft),
            Err(BackupError::Exists(_)) => self.read_manifest(&path, &id).await,
            Err(error) => Err(error),
        }
    }

    /// The draft of a started backup; none: there is none yet.
    pub async fn draft(&self, id: &str) -> Result<Option<BackupManifest>, BackupError> {
        match self.read_manifest(&format!("{DRAFTS}/{id}"), id).await {
            Ok(draft) => Ok(Some(draft)),
            Err(BackupError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The path of a data file, for [`BackupFile::path`].
    pub fn data_path(id: &str, table: u32, first_bucket: u16, last_bucket: u16) -> String {
        format!("data/{id}/{table}/{first_bucket}-{last_bucket}")
    }

    /// The complete data files of a started backup, by their footers. Unreadable files are left out, so
    /// that they are written again.
    pub async fn data_files(&self, id: &str) -> Result<Vec<BackupFile>, BackupError> {
        let paths = self.store.list(&format!("data/{id}")).await?;
        let store = self.store.clone();
        let files = stream::iter(paths).map(move |(path, _)| {
            let store = store.clone();
            async move {
                match DataFileReader::open_path(&store, &path).await {
                    Ok(reader) => Ok(Some(reader.file().clone())),
                    Err(error) if error.is_permanent() => Ok(None),
                    Err(error) => Err(error),
                }
            }
        });
        let files: Vec<Option<BackupFile>> = files.buffered(CONCURRENT_READS).try_collect().await?;
        Ok(files.into_iter().flatten().collect())
    }

    /// Completes a backup: checks that all files exist with their size, stores the manifest, and deletes the
    /// draft. A repeated call has no effect.
    pub async fn finish(&self, manifest: &BackupManifest) -> Result<(), BackupError> {
        let (id, manifest) = self.with_source(manifest)?;
        self.check_files(&manifest).await?;
        match self.create_manifest(&format!("{MANIFESTS}/{id}"), &manifest).await {
            Ok(()) | Err(BackupError::Exists(_)) => self.record_completion(&id).await,
            Err(error) => Err(error),
        }
    }

    /// Records that a backup has a manifest, and deletes its draft.
    pub async fn record_completion(&self, id: &str) -> Result<(), BackupError> {
        self.store.create_marker(&format!("{COMPLETED}/{id}")).await?;
        self.store.delete(vec![format!("{DRAFTS}/{id}")]).await
    }

    /// Checks that all files of a backup exist with their size.
    async fn check_files(&self, manifest: &BackupManifest) -> Result<(), BackupError> {
        let sizes: HashMap<String, u64> = self.store.list("data").await?.into_iter().collect();
        for file in manifest.tables.iter().flat_map(|table| &table.files) {
            let path = self.store.name(&file.path);
            match sizes.get(&file.path) {
                None => return Err(BackupError::NotFound(path)),
                Some(bytes) if *bytes != file.bytes => {
                    let why = format!("it has {bytes} bytes instead of {}", file.bytes);
                    return Err(BackupError::Damaged { path, why });
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Whether there are drafts. Without a running backup, they are those of failed ones.
    pub async fn has_drafts(&self) -> Result<bool, BackupError> {
        Ok(!self.store.list(DRAFTS).await?.is_empty())
    }

    /// The paths of all data files and drafts.
    pub async fn files(&self) -> Result<Vec<String>, BackupError> {
        let mut files = self.store.list("data").await?;
        files.extend(self.store.list(DRAFTS).await?);
        Ok(files.into_iter().map(|(path, _)| path).collect())
    }

    /// Deletes backups, and all files that no other backup needs. `fence` runs after the files are listed. It must
    /// fail if another backup is running, because the list can have its files. Otherwise it returns the ids.
    pub async fn delete_fenced<E>(
        &self,
        fence: impl Future<Output = Result<Vec<&str>, E>>,
    ) -> Result<Result<(), E>, BackupError> {
        let files = self.files().await?;
        match fence.await {
            Ok(ids) => self.delete(&ids, files).await.map(Ok),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Deletes backups, and then those of these `files` that no manifest needs, and the increments from before
    /// the oldest backup. Missing objects are no error. No backup may be running after the files were listed.
    /// If one starts later, its files stay, and the call fails: it must be repeated.
    pub(crate) async fn delete(&self, ids: &[&str], mut files: Vec<String>) -> Result<(), BackupError> {
        for folder in [COMPLETED, MANIFESTS] {
            self.store.delete(ids.iter().map(|id| format!("{folder}/{id}")).collect()).await?;
        }
        // A new backup may already use files of the deleted ones. Those that start after this do not.
        if self.store.list(DRAFTS).await?.iter().any(|(path, _)| !files.contains(path)) {
            let why = "a backup has started: try again when it has ended".to_owned();
            return Err(BackupError::Store { action: "delete", path: "old files".to_owned(), why });
        }
        let mut manifests = self.manifests(self.ids().await?);
        let mut needed = HashSet::new();
        let mut unreadable = String::new();
        while let Some((id, manifest)) = manifests.next().await {
            match manifest {
                Ok(manifest) => {
                    let files = manifest.tables.into_iter().flat_map(|table| table.files);
                    needed.extend(files.map(|file| file.path));
                }
                // A backup uses only its own files and those of earlier ones.
                Err(error) if error.is_permanent() => unreadable = unreadable.max(id),
                Err(error) => return Err(error),
            }
        }
        let is_later = |path: &str| path.split('/').nth(1).is_some_and(|id| id > unreadable.as_str());
        let is_unused = |path: &str| !needed.contains(path) && is_later(path);
        files.retain(|path| is_unused(path));
        // After an interruption, the drafts make the next backup repeat this.
        let (drafts, data) = files.into_iter().partition(|path| path.starts_with(DRAFTS));
        self.store.delete(data).await?;
        self.store.delete(drafts).await?;
        let is_deleted = |path: &str| match path.split_once('/') {
            Some((MANIFESTS, id)) => ids.contains(&id),
            _ => path.starts_with("data/") && is_unused(path),
        };
        damage::remove(&self.store, is_deleted).await?;
        self.delete_unused_increments().await
    }

    /// Where a backup is, for a manifest or a restore.
    pub fn source(&self, store: String, id: &str) -> BackupSource {
        let cluster = self.cluster.to_bytes().to_vec().into();
        BackupSource { store, cluster, backup: id.to_owned(), cluster_name: String::new() }
    }

    /// Compares a data file with all its checksums, and records the result.
    pub async fn verify(&self, file: &BackupFile) -> Result<(), BackupError> {
        self.read_all(file).await?;
        damage::remove(&self.store, |path| path == file.path).await
    }

    pub(crate) async fn read_all(&self, file: &BackupFile) -> Result<(), BackupError> {
        let opened = DataFileReader::open_listed(&self.store, file).await;
        let reader = damage::record_unreadable(&self.store, &file.path, opened).await?;
        for bucket in reader.buckets() {
            let mut items = reader.read(bucket, None);
            while items.next().await?.is_some() {}
        }
        Ok(())
    }

    /// The id of a manifest, and the manifest with this cluster and without a store.
    fn with_source(&self, manifest: &BackupManifest) -> Result<(String, BackupManifest), BackupError> {
        let id = manifest.source.as_ref().map_or_default(|source| source.backup.clone());
        if id.is_empty() {
            return Err(BackupError::Options("a manifest needs the id of its backup".to_owned()));
        }
        let source = Some(self.source(String::new(), &id));
        Ok((id, BackupManifest { source, ..manifest.clone() }))
    }

    async fn read_manifest(&self, path: &str, id: &str) -> Result<BackupManifest, BackupError> {
        let end = FileEnd::read(&self.store, path).await?;
        let manifest = BackupManifest::decode(end.last_block).ok();
        let expected = Some(self.source(String::new(), id));
        let is_this = |manifest: &BackupManifest| manifest.source == expected;
        manifest.filter(is_this).ok_or_else(|| BackupError::Damaged {
            path: self.store.name(path),
            why: "it is not the manifest of this backup".to_owned(),
        })
    }

    /// Creates a file with a single message.
    pub(crate) async fn create_manifest(
        &self,
        path: &str,
        manifest: &impl Message,
    ) -> Result<(), BackupError> {
        let content = manifest.encode_to_vec();
        if content.len() > block::MAX_BYTES {
            let why = format!("a manifest can have at most {} bytes", block::MAX_BYTES);
            return Err(BackupError::Store { action: "accept", path: self.store.name(path), why });
        }
        let mut file = Vec::new();
        let cipher = file_format::begin(self.store.key(), &mut file);
        file_format::end(&cipher, file.len() as u64, &content, &mut file);
        self.store.create(path, file).await
    }
}
