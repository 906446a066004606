//! The changes that the leader has evaluated, and that its pinned state does not have.
//!
//! ```text
//!   current command or transaction ─ commit ─▶ next entry ─ take ─▶ entries in flight ─▶ pinned state
//! ```
//!
//! A read looks at them in this order. A page that changes several times within an entry is logged once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use placement::Bucket;
use proto::v1::{Failure, ItemWrite, PageWrite, Reason, TableSettings};

use super::ReadView;
use crate::engine::StateResult;
use crate::item::StoredItem;
use crate::partition::history::{effective_retention, has_continuous_backup};
use crate::partition::indexes::{Indexes, PartitionView, Replacement};
use crate::partition::overlay::Overlay;
use crate::partition::value_constraint::ValueConstraint;

/// The size of a write in an entry, without its key and contents. Its memory is a few times more.
const WRITE_OVERHEAD_BYTES: usize = 48;
const PAGE_OVERHEAD_BYTES: usize = 24;
/// An entry counts as at least this, so that entries without writes do not pin a state forever.
const MIN_ENTRY_BYTES: usize = 4 << 10;

/// The pending changes of a leader.
#[derive(Debug)]
pub(super) struct Draft {
    /// The partition's counter after all changes.
    pub counter: u64,
    committed_counter: u64,
    constraint: Arc<ValueConstraint>,
    indexes: Indexes,
    /// The size of the index entries before the current unit.
    committed_index_bytes: usize,
    keeps: Keep,
    renewals_have_revisions: bool,
    /// Whether the history has the previous items, which replicas then copy.
    keeps_before: bool,
    /// All changed items.
    overlay: Overlay,
    /// The revision of the last removal of each key, without those of the current unit.
    removed: HashMap<Bytes, u64>,
    current: Writes,
    entry: Writes,
    pages_in_flight: HashMap<(Bytes, u64), Option<Bytes>>,
    bytes_in_flight: usize,
}

/// The writes that stay in an entry although a later one replaces their key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Keep {
    None,
    /// Watchers see each value and each removal. The events of a collection have no elements.
    AllButCollections,
    /// A write may release a unique value, which a later one takes.
    All,
}

#[derive(Debug, Default)]
struct Writes {
    /// In their order. None: a later write has replaced it.
    items: Vec<Option<Write>>,
    /// The position of the last write of each key.
    last: HashMap<Bytes, usize>,
    pages: BTreeMap<(Bytes, u64), Option<Bytes>>,
    bytes: usize,
}

#[derive(Debug)]
struct Write {
    key: Bytes,
    /// It differs from the version of the item if only the deadline changes.
    revision: u64,
    item: Option<StoredItem>,
    /// The size of a stored value that replicas copy for this write.
    copied_bytes: usize,
    /// The page count of the item that it replaces, if that was read.
    replaced_page_count: Option<u64>,
}

impl Draft {
    pub fn new(
        counter: u64,
        settings: Option<&TableSettings>,
        constraint: Arc<ValueConstraint>,
        indexes: Indexes,
    ) -> Self {
        let retention = settings.and_then(effective_retention);
        let has_history = retention.is_some();
        Self {
            counter,
            committed_counter: counter,
            constraint,
            keeps: match (indexes.has_active(), has_history) {
                (true, _) => Keep::All,
                (false, true) => Keep::AllButCollections,
                (false, false) => Keep::None,
            },
            indexes,
            committed_index_bytes: 0,
            renewals_have_revisions: has_history && settings.is_some_and(has_continuous_backup),
            keeps_before: retention.is_some_and(|retention| retention.before),
            overlay: Overlay::default(),
            removed: HashMap::new(),
            current: Writes::default(),
            entry: Writes::default(),
            pages_in_flight: HashMap::new(),
            bytes_in_flight: 0,
        }
    }

    pub fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    /// A page that has changed. The inner value is absent if it was removed.
    #[expect(clippy::option_option, reason = "it is the result of a lookup")]
    pub fn page(&self, key: &Bytes, number: u64) -> Option<Option<Bytes>> {
        let page = (key.clone(), number);
        let found = self.current.pages.get(&page).or_else(|| self.entry.pages.get(&page));
        found.or_else(|| self.pages_in_flight.get(&page)).cloned()
    }

    /// Whether a key was removed after a revision.
    pub fn has_removed(&self, key: &[u8], revision: u64) -> bool {
        self.removed.get(key).is_some_and(|removed| *removed > revision)
    }

    /// What the current unit makes replicas write.
    pub fn uncommitted_bytes(&self) -> usize {
        self.current.bytes + self.indexes.bytes().saturating_sub(self.committed_index_bytes)
    }

    /// The size of the writes for the next entry.
    pub fn entry_bytes(&self) -> usize {
        self.entry.bytes
    }

    /// The approximate memory of the entries in flight.
    pub fn bytes_in_flight(&self) -> usize {
        self.bytes_in_flight + self.indexes.bytes()
    }

    /// Begins a unit.
    pub fn begin(&mut self) {
        (self.committed_counter, self.committed_index_bytes) = (self.counter, self.indexes.bytes());
        self.overlay.begin();
        self.indexes.begin();
    }

    pub fn commit(&mut self) {
        self.overlay.commit();
        self.indexes.commit();
        (self.current.bytes, self.committed_index_bytes) = (0, self.indexes.bytes());
        self.current.last.clear();
        for write in self.current.items.drain(..).flatten() {
            if write.item.is_none() {
                self.removed.insert(write.key.clone(), write.revision);
            }
            self.entry.add(write, self.keeps);
        }
        for (page, content) in std::mem::take(&mut self.current.pages) {
            self.entry.add_page(page, content);
        }
    }

    pub fn roll_back(&mut self) {
        self.overlay.roll_back();
        self.indexes.roll_back();
        (self.counter, self.current) = (self.committed_counter, Writes::default());
    }

    /// Writes an item with a new version, or removes a key, unless the table rejects that.
    pub fn write(
        &mut self,
        key: &Bytes,
        bucket: Bucket,
        item: Option<StoredItem>,
        replaced_page_count: Option<u64>,
        view: ReadView<'_>,
    ) -> StateResult<Result<(), Failure>> {
        let checked = match &item {
            None => Ok(()),
            Some(item) if item.collection().is_none() => self.constraint.check(&item.value),
            Some(_) if matches!(*self.constraint, ValueConstraint::Any) => Ok(()),
            Some(_) => Err(collections_not_allowed()),
        };
        if checked.is_err() {
            return Ok(checked);
        }
        let revision = self.counter + 1;
        let item = item.map(|item| StoredItem { version: revision, ..item });
        let mut copied_bytes = 0;
        if self.indexes.has_active() || self.keeps_before {
            let ReadView { state, descriptor, clocks, .. } = view;
            let before = self.overlay.get(key, bucket, descriptor.table, state)?;
            copied_bytes = before.as_ref().filter(|_| self.keeps_before).map_or(0, |item| item.value.len());
            let replacement = Replacement { bucket, key, before: before.as_ref(), after: item.as_ref() };
            let view =
                PartitionView { descriptor, overlay: &self.overlay, state, clock_ms: clocks.partition_ms };
            if let Err(rejection) = self.indexes.replace(&replacement, &view)? {
                return Ok(Err(rejection));
            }
        }
        self.counter = revision;
        self.overlay.set(key.clone(), bucket, item.clone());
        let write = Write { key: key.clone(), revision, item, copied_bytes, replaced_page_count };
        self.current.add(write, self.keeps);
        Ok(Ok(()))
    }

    /// Changes only the deadline of an item. Its version stays.
    pub fn renew(&mut self, key: &Bytes, bucket: Bucket, item: StoredItem) {
        self.counter += u64::from(self.renewals_have_revisions);
        let revision = if self.renewals_have_revisions { self.counter } else { 0 };
        self.overlay.set(key.clone(), bucket, Some(item.clone()));
        // Replicas have the value.
        let copied_bytes = item.value.len();
        let item = Some(StoredItem { value: Bytes::new(), ..item });
        let write = Write { key: key.clone(), revision, item, copied_bytes, replaced_page_count: None };
        self.current.add(write, self.keeps);
    }

    pub fn write_page(&mut self, key: &Bytes, number: u64, content: Option<Bytes>) {
        self.current.add_page((key.clone(), number), content);
    }

    /// The writes for the next entry. The last write of a collection has its pages.
    pub fn take_entry(&mut self) -> Vec<ItemWrite> {
        let Writes { items, last, pages, bytes } = std::mem::take(&mut self.entry);
        let writes = items.into_iter().enumerate().filter_map(|(position, write)| {
            let Write { key, revision, item, replaced_page_count, .. } = write?;
            let page_count =
                item.as_ref().filter(|_| last.get(&key) == Some(&position)).map_or(0, StoredItem::page_count);
            let changed = pages.range((key.clone(), 0)..=(key.clone(), page_count));
            let pages =
                changed.map(|((_, number), content)| PageWrite { number: *number, content: content.clone() });
            let item = item.as_ref().map(StoredItem::encode).unwrap_or_default();
            Some(ItemWrite { pages: pages.collect(), key, revision, item, replaced_page_count })
        });
        let writes = writes.collect();
        self.pages_in_flight.extend(pages);
        self.bytes_in_flight += bytes.max(MIN_ENTRY_BYTES);
        writes
    }
}

impl Writes {
    fn add(&mut self, mut write: Write, keeps: Keep) {
        self.bytes += write.bytes();
        // A renewal needs the write before it, which also keeps the pages.
        if !write.is_renewal()
            && let Some(previous) = self.last.insert(write.key.clone(), self.items.len())
            && let Some(replaced) =
                self.items.get_mut(previous).and_then(|slot| slot.take_if(|write| !write.is_kept(keeps)))
        {
            self.bytes -= replaced.bytes();
            write.replaced_page_count = replaced.replaced_page_count;
        }
        self.items.push(Some(write));
    }

    fn add_page(&mut self, page: (Bytes, u64), content: Option<Bytes>) {
        // Each replica writes the key with each page.
        let overhead = PAGE_OVERHEAD_BYTES + page.0.len();
        let size = |content: &Option<Bytes>| overhead + content.as_ref().map_or(0, Bytes::len);
        self.bytes += size(&content);
        self.bytes -= self.pages.insert(page, content).as_ref().map_or(0, size);
    }
}

impl Write {
    fn bytes(&self) -> usize {
        WRITE_OVERHEAD_BYTES
            + self.copied_bytes
            + self.key.len()
            + self.item.as_ref().map_or(0, |item| item.value.len())
    }

    fn is_renewal(&self) -> bool {
        self.item.as_ref().is_some_and(|item| item.version != self.revision)
    }

    fn is_kept(&self, keeps: Keep) -> bool {
        let is_collection = self.item.as_ref().is_some_and(|item| item.collection().is_some());
        keeps == Keep::All || keeps == Keep::AllButCollections && !is_collection
    }
}

fn collections_not_allowed() -> Failure {
    let message = "rejected by the table's value constraint: a collection is not JSON";
    Failure::new(Reason::ViolatesConstraint, message)
}
