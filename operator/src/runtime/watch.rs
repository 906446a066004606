//! One watch: its objects are stored in a cache, and its events are passed to a callback.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::{StreamExt, TryStreamExt};
use kube::runtime::reflector::{self, Store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

pub enum WatchEvent<K> {
    /// The object was created or changed.
    Applied(K),
    /// The object was deleted.
    Deleted(K),
    /// The watch was restarted. All existing objects follow as `Applied`.
    Restarted,
}

/// Detects relevant changes: a hash of the relevant fields of each object.
pub struct ChangeFilter<T>(Mutex<HashMap<T, u64>>);

impl<T> Default for ChangeFilter<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone + Eq + Hash> ChangeFilter<T> {
    /// The key of an object that was created or deleted, or whose relevant fields have changed.
    pub fn changed<K, H: Hash>(
        &self,
        event: &WatchEvent<K>,
        name: impl Fn(&K) -> T,
        relevant: impl Fn(&K) -> H,
    ) -> Option<T> {
        let mut seen = self.0.lock();
        match event {
            WatchEvent::Applied(object) => {
                let mut hasher = DefaultHasher::new();
                relevant(object).hash(&mut hasher);
                let name = name(object);
                let now = hasher.finish();
                (seen.insert(name.clone(), now) != Some(now)).then_some(name)
            }
            WatchEvent::Deleted(object) => {
                let name = name(object);
                seen.remove(&name);
                Some(name)
            }
            // Objects that were deleted in the meantime cause no event, and must not be kept.
            WatchEvent::Restarted => {
                seen.clear();
                None
            }
        }
    }
}

/// Watches a kind, in a task that should not end. `slim` removes unused fields. `each` gets all
/// events and must not block, because the cache is only synced after all of them.
pub fn watch_objects<K>(
    tasks: &mut JoinSet<()>,
    api: Api<K>,
    config: watcher::Config,
    slim: fn(&mut K),
    each: impl Fn(WatchEvent<K>) + Send + Sync + 'static,
) -> Store<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (store, writer) = reflector::store();
    let objects = watcher(api, config)
        .default_backoff()
        .modify(move |object| {
            object.managed_fields_mut().clear();
            slim(object);
        })
        .reflect(writer);
    tasks.spawn(async move {
        objects
            .inspect_err(|error| tracing::warn!(%error, kind = %K::kind(&()), "a watch was interrupted"))
            .for_each(async |event| match event {
                Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => {
                    each(WatchEvent::Applied(object));
                }
                Ok(watcher::Event::Delete(object)) => each(WatchEvent::Deleted(object)),
                Ok(watcher::Event::Init) => each(WatchEvent::Restarted),
                Ok(watcher::Event::InitDone) | Err(_) => {}
            })
            .await;
    });
    store
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turned(filter: &ChangeFilter<&'static str>, event: &WatchEvent<(&'static str, u8)>) -> bool {
        filter.changed(event, |object| object.0, |object| object.1).is_some()
    }

    #[test]
    fn relevant_changes_are_reported_once_and_deleted_objects_are_removed() {
        let filter = ChangeFilter::default();
        assert!(turned(&filter, &WatchEvent::Applied(("a", 1))), "the object is new");
        assert!(!turned(&filter, &WatchEvent::Applied(("a", 1))));
        assert!(turned(&filter, &WatchEvent::Applied(("a", 2))));
        assert!(turned(&filter, &WatchEvent::Deleted(("a", 2))));
        assert!(filter.0.lock().is_empty());
        turned(&filter, &WatchEvent::Applied(("b", 1)));
        // An object may be deleted while the watch is interrupted. Then there is no event for it.
        assert!(!turned(&filter, &WatchEvent::Restarted));
        assert!(filter.0.lock().is_empty());
    }
}
