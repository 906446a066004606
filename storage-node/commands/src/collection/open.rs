//! The collections that a transaction has changed, but not saved yet.
//!
//! Otherwise each of its commands would decode and encode the same pages again. A command borrows such a collection
//! when it opens its key, and returns it by dropping it. Any other use of the key saves the collection first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use super::{Collection, Pages};
use crate::spec::{KeyUse, Keys};
use crate::{Command, Context, Error, Kind, Result};

/// All are saved once the commands hold this much memory.
const MAX_OPEN_BYTES: usize = 24 << 20;
/// The memory of an open collection without its entries.
const OPEN_COLLECTION_BYTES: usize = 1 << 10;

/// By key.
pub(crate) type OpenCollections = Rc<RefCell<BTreeMap<Bytes, Collection>>>;

impl Context<'_> {
    /// Saves the collections that have stayed open. A transaction must end with this.
    pub fn save_open_collections(&mut self) -> Result<()> {
        let Some(open) = self.open_collections.take() else { return Ok(()) };
        open.take().into_values().try_for_each(|collection| collection.write(self))
    }

    /// Saves those that a command may read from the store. Returns whether others stay open.
    pub(crate) fn save_before(&mut self, command: &Command, words: &[Bytes]) -> Result<bool> {
        let Some(open) = self.open_collections.clone() else { return Ok(false) };
        if command.key_use == KeyUse::Any
            || command.keys == Keys::None
            || self.store.held_bytes() > MAX_OPEN_BYTES
        {
            self.save_open_collections()?;
        } else if command.key_use == KeyUse::Declared {
            for key in command.keys.of(words) {
                let collection = open.borrow_mut().remove(key);
                collection.map_or(Ok(()), |collection| collection.write(self))?;
            }
        }
        Ok(!open.borrow().is_empty())
    }
}

impl Collection {
    /// The open collection of a key, which must have this type.
    pub(super) fn borrow_open(context: &Context<'_>, key: &Bytes, kind: Kind) -> Result<Option<Self>> {
        let Some(open) = &context.open_collections else { return Ok(None) };
        let Some(mut collection) = open.borrow_mut().remove(key) else { return Ok(None) };
        collection.returns_to = Some(Rc::clone(open));
        if collection.kind == kind { Ok(Some(collection)) } else { Err(Error::wrong_type()) }
    }

    pub(super) fn keep_open(mut self, context: &mut Context<'_>) -> Result<()> {
        if self.returns_to.is_none() {
            context.store.hold(OPEN_COLLECTION_BYTES + self.pages.key.len())?;
            self.returns_to = Some(Rc::clone(context.open_collections.get_or_insert_default()));
        }
        Ok(())
    }
}

impl Drop for Collection {
    fn drop(&mut self) {
        let Some(open) = self.returns_to.take() else { return };
        let returned = Self {
            kind: self.kind,
            expires_at_ms: self.expires_at_ms,
            metadata: std::mem::take(&mut self.metadata),
            exists: true,
            roots: std::mem::take(&mut self.roots),
            pages: std::mem::replace(&mut self.pages, Pages::new(&Bytes::new(), 0)),
            returns_to: None,
        };
        open.borrow_mut().insert(returned.pages.key.clone(), returned);
    }
}
