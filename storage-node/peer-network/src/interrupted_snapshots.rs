//! The complete files of snapshots whose connection has broken, until their senders continue.
//!
//! Only the same pinned state can continue them. So a restart of either node, or a new leader, starts anew.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::seams::threads;

use super::connection::Route;
use super::snapshot_files::ReceivedFiles;

/// A sender tries to continue for this long, and the receiver keeps the files for as long.
pub(crate) const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

/// At most one for each replica of this node, by its group and its id.
#[derive(Debug, Default)]
pub(crate) struct InterruptedSnapshots(Mutex<HashMap<(u64, u64), PartialSnapshot>>);

#[derive(Debug)]
struct PartialSnapshot {
    transfer: u64,
    files: ReceivedFiles,
}

impl InterruptedSnapshots {
    pub(crate) fn keep(self: &Arc<Self>, route: Route, transfer: u64, files: ReceivedFiles) {
        let count = files.files().len();
        if count == 0 {
            return;
        }
        self.0.lock().insert((route.group, route.to), PartialSnapshot { transfer, files });
        let all = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(RESUME_TIMEOUT).await;
            // With more files, the transfer has continued, and was interrupted again.
            all.delete_if(route, |kept| kept.transfer == transfer && kept.files.files().len() == count);
        });
    }

    /// The number and the size of the files of a transfer. Those of any other one to the replica are deleted.
    pub(crate) fn progress(&self, route: Route, transfer: u64) -> (u32, u64) {
        self.delete_if(route, |kept| kept.transfer != transfer);
        let all = self.0.lock();
        let kept = all.get(&(route.group, route.to));
        kept.map_or((0, 0), |kept| (kept.files.files().len() as u32, kept.files.bytes()))
    }

    pub(crate) fn take(&self, route: Route, transfer: u64) -> Option<ReceivedFiles> {
        self.delete_if(route, |kept| kept.transfer != transfer);
        self.0.lock().remove(&(route.group, route.to)).map(|kept| kept.files)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn delete_if(&self, route: Route, is_useless: impl Fn(&PartialSnapshot) -> bool) {
        let replica = (route.group, route.to);
        let mut all = self.0.lock();
        if all.get(&replica).is_some_and(is_useless) {
            let files = all.remove(&replica);
            tokio::spawn(threads::blocking(move || drop(files)));
        }
    }
}
