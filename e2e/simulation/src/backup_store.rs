//! A backup store in memory, which all nodes share. It can be slow, fail, and lose its responses. It
//! damages an object only on request.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backup::OpenStore;
use backup_store::{BackupError, Store, StoreUrl};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path as ObjectPath;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use runtime::seams::random;

use crate::bugs::Bug;

/// The maximum latency without a fault, in each direction.
const MAX_LATENCY: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFault {
    /// Requests and responses take up to this long.
    Slow(Duration),
    /// All requests are refused, as with expired credentials.
    Refused,
    /// Half of the requests fail without an effect.
    Unavailable,
    /// Half of the writes take effect, but fail for the client.
    LostResponses,
    /// Each write has this many bytes per second.
    Throttled(u64),
}

impl fmt::Display for StoreFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slow(latency) => {
                write!(f, "the backup store has a latency of {} ms", latency.as_millis())
            }
            Self::Refused => f.write_str("the backup store refuses all requests"),
            Self::Unavailable => f.write_str("the backup store is often unavailable"),
            Self::LostResponses => f.write_str("responses of the backup store are lost"),
            Self::Throttled(rate) => write!(f, "the backup store accepts {rate} bytes per second"),
        }
    }
}

/// The store. Clones share its objects and faults.
#[derive(Debug, Clone)]
pub struct BackupStore {
    objects: InMemory,
    fault: Arc<Mutex<Option<StoreFault>>>,
    /// The `encryption_key` of all nodes.
    keys: Arc<Mutex<String>>,
    bug: Option<Bug>,
}

impl BackupStore {
    /// Creates an empty store.
    pub fn new(bug: Option<Bug>) -> Self {
        Self {
            objects: InMemory::new(),
            fault: Arc::default(),
            keys: Arc::new(Mutex::new("none".to_owned())),
            bug,
        }
    }

    /// Begins a fault, or ends it.
    pub fn set_fault(&self, fault: Option<StoreFault>) {
        *self.fault.lock() = fault;
    }

    /// Gives all nodes a new key.
    pub fn change_key(&self, key: u128, keep_earlier: bool) {
        let mut keys = self.keys.lock();
        *keys = format!("{key:032x}\n{}", if keep_earlier { keys.as_str() } else { "" });
    }

    /// The objects in a folder.
    pub async fn paths(&self, folder: &str) -> Result<Vec<ObjectPath>> {
        self.objects.list(Some(&folder.into())).map_ok(|object| object.location).try_collect().await
    }

    /// Changes a byte of an object.
    pub async fn damage(&self, path: &ObjectPath, position: usize) -> Result<()> {
        let mut bytes = self.objects.get(path).await?.bytes().await?.to_vec();
        let position = position % bytes.len();
        bytes[position] = bytes[position].wrapping_add(1);
        self.objects.put(path, bytes.into()).await.map(drop)
    }

    /// Deletes an object.
    pub async fn lose(&self, path: &ObjectPath) -> Result<()> {
        self.objects.delete(path).await
    }

    /// Waits until a request arrives. Fails if the store does not execute it.
    async fn receive(&self) -> Result<()> {
        match self.transmit().await {
            Some(StoreFault::Refused) => Err(Error::PermissionDenied {
                path: String::new(),
                source: "the simulated credentials have expired".into(),
            }),
            Some(StoreFault::Unavailable) if happens() => Err(failure("it is unavailable")),
            _ => Ok(()),
        }
    }

    /// Waits until the response to a write arrives. Fails if it is lost.
    async fn respond(&self) -> Result<()> {
        match self.transmit().await {
            Some(StoreFault::LostResponses) if happens() => Err(failure("the response was lost")),
            _ => Ok(()),
        }
    }

    /// Waits for the latency of one direction. Returns the fault from before.
    async fn transmit(&self) -> Option<StoreFault> {
        let fault = *self.fault.lock();
        let latency = if let Some(StoreFault::Slow(latency)) = fault { latency } else { MAX_LATENCY };
        tokio::time::sleep(Duration::from_millis(random::between(0, latency.as_millis() as u64))).await;
        fault
    }

    /// Where an object is written. A lost one is acknowledged, but no request finds it.
    fn objects_for(&self, location: &ObjectPath) -> InMemory {
        let is_increment = location.as_ref().contains("/increments/");
        let is_lost = self.bug == Some(Bug::LostIncrement) && is_increment && happens();
        if is_lost { InMemory::new() } else { self.objects.clone() }
    }
}

/// Whether a random event happens that has a probability of one half.
fn happens() -> bool {
    random::between(0, 1) == 0
}

fn failure(why: &'static str) -> Error {
    Error::Generic { store: "simulation", source: why.into() }
}

impl OpenStore for BackupStore {
    fn open(&self, _: &StoreUrl, _: Option<&Path>) -> Result<Store, BackupError> {
        Store::with_objects(Arc::new(self.clone())).with_keys(self.keys.lock().as_bytes())
    }
}

impl fmt::Display for BackupStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated backup store")
    }
}

#[tonic::async_trait]
impl ObjectStore for BackupStore {
    async fn put_opts(
        &self,
        location: &ObjectPath,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.receive().await?;
        let fault = *self.fault.lock();
        if let Some(StoreFault::Throttled(rate)) = fault {
            tokio::time::sleep(Duration::from_millis(1_000 * payload.content_length() as u64 / rate)).await;
        }
        let result = self.objects_for(location).put_opts(location, payload, options).await;
        self.respond().await?;
        result
    }

    async fn put_multipart_opts(
        &self,
        location: &ObjectPath,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.receive().await?;
        self.objects.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &ObjectPath, options: GetOptions) -> Result<GetResult> {
        self.receive().await?;
        self.objects.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<ObjectPath>>,
    ) -> BoxStream<'static, Result<ObjectPath>> {
        let store = self.clone();
        let deleted = async move {
            store.receive().await?;
            let deleted: Vec<_> = store.objects.delete_stream(locations).collect().await;
            store.respond().await?;
            Ok::<_, Error>(stream::iter(deleted))
        };
        stream::once(deleted).try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&ObjectPath>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let prefix = prefix.cloned();
        let listed = async move {
            store.receive().await?;
            Ok::<_, Error>(store.objects.list(prefix.as_ref()))
        };
        stream::once(listed).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&ObjectPath>) -> Result<ListResult> {
        self.receive().await?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &ObjectPath, to: &ObjectPath, options: CopyOptions) -> Result<()> {
        self.receive().await?;
        self.objects.copy_opts(from, to, options).await
    }
}
