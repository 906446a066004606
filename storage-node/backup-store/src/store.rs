//! A store: a folder, or an object store. The module `connect` opens it.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use object_store::buffered::BufWriter;
use object_store::path::Path as ObjectPath;
use object_store::{GetOptions, ObjectStore, PutMode, PutOptions};
use placement::ClusterId;
use tokio::io::AsyncWriteExt as _;

use crate::StoreUrl;
use crate::encryption::{EncryptionKey, KeyRing};

mod connect;

/// The size of the parts in which a large file is uploaded.
const PART_BYTES: usize = 8 << 20;
/// S3 allows 10,000 parts, and a file can be much larger than its data was on the disk.
const MAX_EXPECTED_PARTS: u64 = 4_000;
/// While these parts are sent, the next one is filled.
const PARTS_IN_FLIGHT: usize = 2;
/// A smaller file is written again after a failure, so the error shows at once.
const LARGE_FILE_BYTES: u64 = 256 << 20;

/// Why a store or a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The store failed or refused a request.
    #[error("the backup store does not {action} {path}: {why}")]
    Store {
        /// What was tried, such as `write`.
        action: &'static str,
        /// The object.
        path: String,
        /// The error of the store, without credentials.
        why: String,
    },
    /// The credentials or options of the store are invalid.
    #[error("the backup store cannot be opened: {0}")]
    Options(String),
    /// An object or a backup does not exist.
    #[error("the backup store has no {0}")]
    NotFound(String),
    /// The object exists already.
    #[error("{0} already exists in the backup store")]
    Exists(String),
    /// An object is damaged.
    #[error("{path} in the backup store is damaged: {why}")]
    Damaged {
        /// The object.
        path: String,
        /// What is wrong. Names the table and the buckets if they are known.
        why: String,
    },
    /// The object was written by a newer release.
    #[error(
        "{path} has backup format {found}, but this release supports only formats up to 1: use a newer release"
    )]
    Newer {
        /// The object.
        path: String,
        /// Its format.
        found: u8,
    },
    /// The requested state is not saved, or is ambiguous.
    #[error("{0}")]
    NotRestorable(String),
    /// The backup is encrypted, and the key is missing or another one.
    #[error("{0} is encrypted with a key that is not in the credentials folder")]
    Key(String),
    /// The store has a key, but the object is not encrypted.
    #[error(
        "{0} is not encrypted, so it may be forged: if you trust it, add the line `none` to `encryption_key`"
    )]
    Plain(String),
}

impl BackupError {
    /// Whether the same request fails again, because the store has responded, but the backup cannot be used.
    pub fn is_permanent(&self) -> bool {
        !matches!(self, Self::Store { .. })
    }
}

/// A store. Clones share its connections.
#[derive(Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    /// The same objects. Its requests are retried for minutes, because a failed upload cannot continue.
    large_uploads: Arc<dyn ObjectStore>,
    /// The folder within the store.
    root: ObjectPath,
    keys: KeyRing,
}

impl Store {
    /// Creates the folder of a `file://` store. Only for stores that are set or written to: for others, the
    /// error of a missing folder shows a wrong URL. Other users of the machine get no access to it, or to the
    /// folder of the cluster in it.
    pub fn create_folder(url: &StoreUrl, cluster: Option<ClusterId>) -> Result<(), BackupError> {
        connect::create_folder(url, cluster)
    }

    /// Fails unless this node sees the folder that [`Self::create_folder`] has created for the cluster.
    pub fn check_mount(url: &StoreUrl, cluster: ClusterId) -> Result<(), BackupError> {
        connect::check_mount(url, cluster)
    }

    /// Opens a store, without connecting to it. `credentials` is a folder with one file for each option of
    /// the object store, such as `aws_access_key_id`, and optionally `encryption_key`. Options that it does
    /// not have come from the environment.
    pub fn open(url: &StoreUrl, credentials: Option<&Path>) -> Result<Self, BackupError> {
        connect::open(url, credentials)
    }

    /// A store on other objects, for tests and simulations.
    pub fn with_objects(objects: Arc<dyn ObjectStore>) -> Self {
        let large_uploads = Arc::clone(&objects);
        Self { objects, large_uploads, root: ObjectPath::default(), keys: KeyRing::new(None) }
    }

    /// The same store with the keys in the text of an `encryption_key`.
    pub fn with_keys(&self, text: &[u8]) -> Result<Self, BackupError> {
        Ok(Self { keys: connect::parse_keys(text)?, ..self.clone() })
    }

    /// The same store with a single key.
    pub(crate) fn with_key(&self, key: Option<EncryptionKey>) -> Self {
        Self { keys: KeyRing::new(key), ..self.clone() }
    }

    /// Checks that objects can be written, read, listed and deleted, and that an existing object is not
    /// overwritten by a conditional write. `name` must be unique among concurrent checks.
    pub async fn check(&self, name: &str) -> Result<(), BackupError> {
        let path = format!("checks/{name}");
        let checked = self.check_object(&path).await;
        let deleted = self.delete(vec![path]).await;
        checked.and(deleted)
    }

    async fn check_object(&self, path: &str) -> Result<(), BackupError> {
        let content = Bytes::copy_from_slice(path.as_bytes());
        let size = content.len() as u64;
        // An earlier check may have left the object.
        let mut upload = self.upload(path);
        upload.write(content.clone()).await?;
        upload.finish().await?;
        let wrong = |action, why: &str| {
            Err(BackupError::Store { action, path: self.name(path), why: why.to_owned() })
        };
        match self.create(path, Vec::new()).await {
            Err(BackupError::Exists(_)) => {}
            Ok(()) => return wrong("refuse to overwrite", "it must support conditional writes"),
            Err(error) => return Err(error),
        }
        if self.read(path, 0..size).await? != content {
            return wrong("return", "the content has changed");
        }
        if !self.list("checks").await?.contains(&(path.to_owned(), size)) {
            return wrong("list", "the object is missing");
        }
        Ok(())
    }

    /// Identifies the key for files in this store. Empty: they are not encrypted.
    pub fn key_id(&self) -> Bytes {
        self.key().map_or_default(EncryptionKey::id)
    }

    /// Fails if this store has another key than that of the metadata leader. `key_id` is absent if that is
    /// not known.
    pub fn check_key(&self, key_id: Option<&Bytes>) -> Result<(), BackupError> {
        if key_id.is_none_or(|key_id| *key_id == self.key_id()) {
            return Ok(());
        }
        let what = match (self.key(), key_id.is_some_and(Bytes::is_empty)) {
            (None, _) => "this node has no `encryption_key`, but the metadata leader has one",
            (Some(_), true) => "this node has an `encryption_key`, but the metadata leader has none",
            (Some(_), false) => "this node and the metadata leader have different keys in `encryption_key`",
        };
        Err(BackupError::Options(what.to_owned()))
    }

    /// Starts to write a file. It does not exist until [`Upload::finish`]. Uses at most 24 MiB.
    pub fn upload(&self, path: &str) -> Upload {
        self.upload_of_size(path, 0)
    }

    /// The same for a file of about this size. Above 31 GiB, it needs more memory: 0.75 MiB for each GiB.
    pub fn upload_of_size(&self, path: &str, bytes: u64) -> Upload {
        let part_bytes = PART_BYTES.max((bytes / MAX_EXPECTED_PARTS) as usize);
        let objects = if bytes < LARGE_FILE_BYTES { &self.objects } else { &self.large_uploads };
        let writer = BufWriter::with_capacity(Arc::clone(objects), self.location(path), part_bytes);
        let writer = writer.with_max_concurrency(PARTS_IN_FLIGHT);
        Upload { path: self.name(path), writer: Some(writer) }
    }

    /// A folder of this store as a store.
    pub(crate) fn folder(&self, name: &str) -> Self {
        Self { root: self.location(name), ..self.clone() }
    }

    /// The key for files in this store.
    pub(crate) fn key(&self) -> Option<&EncryptionKey> {
        self.keys.current()
    }

    /// The keys with which files are read.
    pub(crate) fn keys(&self) -> &KeyRing {
        &self.keys
    }

    /// The name of an object in errors.
    pub(crate) fn name(&self, path: &str) -> String {
        self.location(path).to_string()
    }

    /// Creates an empty object, unless it exists.
    pub(crate) async fn create_marker(&self, path: &str) -> Result<(), BackupError> {
        match self.create(path, Vec::new()).await {
            Err(BackupError::Exists(_)) => Ok(()),
            created => created,
        }
    }

    /// Whether an object exists.
    pub(crate) async fn exists(&self, path: &str) -> Result<bool, BackupError> {
        match self.size(path).await {
            Err(BackupError::NotFound(_)) => Ok(false),
            size => size.map(|_| true),
        }
    }

    /// The size of an object.
    pub(crate) async fn size(&self, path: &str) -> Result<u64, BackupError> {
        let head = self.objects.get_opts(&self.location(path), GetOptions::new().with_head(true)).await;
        head.map(|found| found.meta.size).map_err(|error| self.read_failure(path, &error))
    }

    /// Reads a range of an object, which must have it.
    pub(crate) fn read<'a>(
        &'a self,
        path: &'a str,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Bytes, BackupError>> {
        Box::pin(async move {
            let length = range.end.saturating_sub(range.start);
            let options = GetOptions::new().with_range(Some(range));
            let found = self.objects.get_opts(&self.location(path), options).await;
            let found = found.map_err(|error| self.read_failure(path, &error))?;
            let bytes = found.bytes().await.map_err(|error| self.read_failure(path, &error))?;
            if bytes.len() as u64 != length {
                return Err(BackupError::Damaged { path: self.name(path), why: "it is cut off".to_owned() });
            }
            Ok(bytes)
        })
    }

    /// Writes an object, unless it exists.
    pub(crate) async fn create(&self, path: &str, content: Vec<u8>) -> Result<(), BackupError> {
        let options = PutOptions::from(PutMode::Create);
        match self.objects.put_opts(&self.location(path), content.into(), options).await {
            Ok(_) => Ok(()),
            Err(object_store::Error::AlreadyExists { .. }) => Err(BackupError::Exists(self.name(path))),
            Err(error) => Err(failure("write", self.name(path), &error)),
        }
    }

    /// Deletes objects. Missing ones are no error.
    pub(crate) async fn delete(&self, paths: Vec<String>) -> Result<(), BackupError> {
        let locations: Vec<_> = paths.iter().map(|path| Ok(self.location(path))).collect();
        let mut deleted = self.objects.delete_stream(stream::iter(locations).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => {
                    let what = match paths.as_slice() {
                        [path] => self.name(path),
                        _ => format!("{} objects", paths.len()),
                    };
                    return Err(failure("delete", what, &error));
                }
            }
        }
        Ok(())
    }

    /// The paths and sizes of all objects in a folder and its subfolders, in order.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, BackupError> {
        let found: Result<Vec<_>, _> = self.objects.list(Some(&self.location(folder))).try_collect().await;
        let found = found.map_err(|error| failure("list", self.name(folder), &error))?;
        let objects = found.iter().filter_map(|object| Some((self.relative(&object.location)?, object.size)));
        let mut objects: Vec<_> = objects.collect();
        objects.sort_unstable();
        Ok(objects)
    }

    /// The names of all folders at the top of the store.
    pub(crate) async fn folders(&self) -> Result<Vec<String>, BackupError> {
        let found = self.objects.list_with_delimiter(Some(&self.root)).await;
        let found = found.map_err(|error| failure("list", self.root.to_string(), &error))?;
        Ok(found.common_prefixes.iter().filter_map(|folder| self.relative(folder)).collect())
    }

    fn location(&self, path: &str) -> ObjectPath {
        let mut location = self.root.clone();
        location.extend(path.split('/'));
        location
    }

    /// The path of an object relative to the folder of this store.
    fn relative(&self, location: &ObjectPath) -> Option<String> {
        let path = location.as_ref().strip_prefix(self.root.as_ref())?;
        Some(path.trim_start_matches('/').to_owned())
    }

    fn read_failure(&self, path: &str, error: &object_store::Error) -> BackupError {
        match error {
            object_store::Error::NotFound { .. } => BackupError::NotFound(self.name(path)),
            error => failure("return", self.name(path), error),
        }
    }
}

/// The object store may contain credentials.
impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({})", self.root)
    }
}

/// A file that is being written.
#[derive(Debug)]
pub struct Upload {
    path: String,
    /// Missing after a failure or a cancelled write, because a part of the file is lost then.
    writer: Option<BufWriter>,
}

impl Upload {
    /// Appends bytes. After an error, the file must be written again.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), BackupError> {
        let mut writer = self.take_writer()?;
        while !bytes.is_empty() {
            let part = bytes.split_to(bytes.len().min(PART_BYTES));
            writer.put(part).await.map_err(|error| failure("write", self.path.clone(), &error))?;
        }
        self.writer = Some(writer);
        Ok(())
    }

    /// Completes the file.
    pub async fn finish(mut self) -> Result<(), BackupError> {
        let mut writer = self.take_writer()?;
        writer.shutdown().await.map_err(|error| failure("write", self.path, &error))
    }

    fn take_writer(&mut self) -> Result<BufWriter, BackupError> {
        let failed = || BackupError::Store {
            action: "write",
            path: self.path.clone(),
            why: "an earlier part of the file was not written".to_owned(),
        };
        self.writer.take().ok_or_else(failed)
    }
}

/// The error for an object, with the innermost cause and without credentials.
fn failure(action: &'static str, path: String, error: &(dyn std::error::Error + 'static)) -> BackupError {
    BackupError::Store { action, path, why: describe(error) }
}

/// Describes an error with its innermost cause. The queries of URLs are removed, because they can have
/// signatures.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(cause) = innermost.source() {
        innermost = cause;
    }
    let mut text = error.to_string();
    let cause = innermost.to_string();
    if !text.contains(&cause) {
        text = format!("{text}: {cause}");
    }
    let mut parts = text.split('?');
    let mut described = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let query_end = part.find([' ', ')', '"', '>', '\n']).unwrap_or(part.len());
        described.push_str(part.get(query_end..).unwrap_or_default());
    }
    described
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[test]
    fn an_error_has_its_cause_and_no_signature() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot send to (https://host/key?sig=secret) now")]
        struct Outer(#[source] std::io::Error);

        let error = Outer(std::io::Error::other("connection refused"));
        assert_eq!(describe(&error), "cannot send to (https://host/key) now: connection refused");
    }

    #[test]
    fn all_nodes_need_the_same_key() {
        let store = Store::with_objects(Arc::new(InMemory::new()));
        let with_key = |text: &str| store.with_key(EncryptionKey::parse(text.repeat(32).as_bytes()));
        let one = with_key("0a");
        let other = with_key("1b");
        for (known, node, problem) in [
            (&one, &store, "has no `encryption_key`"),
            (&store, &one, "metadata leader has none"),
            (&other, &one, "different keys"),
        ] {
            let error = node.check_key(Some(&known.key_id())).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
            node.check_key(Some(&node.key_id())).unwrap();
            node.check_key(None).unwrap();
        }
    }

    #[tokio::test]
    async fn a_check_leaves_nothing_behind() {
        let store = Store::with_objects(Arc::new(InMemory::new())).folder("folder");
        store.check("node").await.unwrap();
        store.check("node").await.unwrap();
        assert!(store.list("").await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_file_of_several_parts_appears_when_it_is_complete() {
        let store = Store::with_objects(Arc::new(InMemory::new())).folder("folder");
        let content: Bytes = (0..3 * PART_BYTES + 5).map(|at| (at % 251) as u8).collect();
        let mut upload = store.upload("a/b");
        upload.write(content.slice(..7)).await.unwrap();
        upload.write(content.slice(7..)).await.unwrap();
        assert!(matches!(store.size("a/b").await, Err(BackupError::NotFound(path)) if path == "folder/a/b"));
        upload.finish().await.unwrap();
        assert_eq!(store.list("a").await.unwrap(), [("a/b".to_owned(), content.len() as u64)]);
        assert_eq!(store.read("a/b", 0..content.len() as u64).await.unwrap(), content);
    }
}
