//! Watches the partition map in the background, through any node that responds.

use std::sync::{Arc, Weak};
use std::time::Duration;

use proto::v1::MapRequest;
use tokio::task::JoinHandle;

use crate::core::{Core, admin_client};
use crate::retry::backoff;
use crate::route::Address;

/// The background task. It ends with the last handle of the client.
#[derive(Debug)]
pub(crate) struct MapWatcher {
    task: JoinHandle<()>,
}

impl MapWatcher {
    /// Starts the task.
    pub(crate) fn start(core: &Arc<Core>) -> Self {
        Self { task: tokio::spawn(watch_map(Arc::downgrade(core))) }
    }
}

impl Drop for MapWatcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn watch_map(core: Weak<Core>) {
    let mut failures = 0;
    let mut last_node: Option<Address> = None;
    loop {
        let Some(address) = core.upgrade().and_then(|core| core.any_node(last_node.as_ref())) else {
            return;
        };
        match watch_node(&core, &address).await {
            Ok(()) => failures = 0,
            Err(why) => {
                failures += 1;
                tracing::debug!(%address, why, "the partition map stream failed");
            }
        }
        last_node = Some(address);
        // Wait also after a stream that ended normally. Otherwise all clients of a node that stops
        // would connect to the next node at the same time.
        tokio::time::sleep(backoff(failures + 1, rand::random()) + Duration::from_millis(10)).await;
    }
}

async fn watch_node(core: &Weak<Core>, address: &Address) -> Result<(), String> {
    let channel = match core.upgrade().map(|core| core.channels.get(address)) {
        Some(Ok(channel)) => channel,
        Some(Err(error)) => return Err(error.to_string()),
        None => return Ok(()),
    };
    let opened = admin_client(channel).map(MapRequest { watch: true }).await;
    let mut maps = opened.map_err(|status| record_failure(core, address, &status))?.into_inner();
    while let Some(map) = maps.message().await.map_err(|status| record_failure(core, address, &status))? {
        match core.upgrade() {
            Some(core) => core.learn_map(&map),
            None => break,
        }
    }
    Ok(())
}

fn record_failure(core: &Weak<Core>, address: &Address, status: &tonic::Status) -> String {
    if let Some(core) = core.upgrade() {
        core.channels.suspect(address);
    }
    status.message().to_owned()
}
