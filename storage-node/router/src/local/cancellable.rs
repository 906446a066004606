//! Ends a read on another thread once no one waits for it.

use bytes::Bytes;
use state_machine::engine::{StateError, StateIterator, StateResult, StateView};
use state_machine::keys::KeyRange;
use tokio_util::sync::CancellationToken;

/// A state whose reads fail after a cancellation.
pub(crate) struct Cancellable<'a> {
    pub state: &'a dyn StateView,
    pub cancellation: &'a CancellationToken,
}

impl Cancellable<'_> {
    fn state(&self) -> StateResult<&dyn StateView> {
        if self.cancellation.is_cancelled() { Err(StateError::WouldBlock) } else { Ok(self.state) }
    }
}

impl StateView for Cancellable<'_> {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.state()?.get(key)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.state()?.iterate(range, reverse)
    }
}
