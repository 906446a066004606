//! Reads the keys with a prefix for one request, from one read snapshot of each partition.

use std::sync::Arc;

use bytes::Bytes;
use proto::v1::{Failure, ScanRequest};

use super::read_snapshots::{self, SnapshotGuard};
use super::whole_table::pause;
use super::{Context, Router, cursor};

/// A scan of all keys with a prefix.
pub struct KeyScan<'a> {
    request: ScanRequest,
    snapshot: SnapshotGuard<'a>,
}

/// The next keys in order.
pub struct KeyPage {
    pub keys: Vec<Bytes>,
    /// The scan begins again if a snapshot is lost. The caller must then discard the earlier pages.
    pub is_first: bool,
    pub is_last: bool,
}

impl<'a> KeyScan<'a> {
    /// The rights are checked with each page.
    pub async fn begin(
        router: &'a Arc<Router>,
        context: &'a Context,
        table: &str,
        prefix: Bytes,
    ) -> Result<Self, Failure> {
        let request = ScanRequest {
            table: table.to_owned(),
            prefix,
            keys_only: true,
            snapshot_ms: read_snapshots::request_ttl_ms(context),
            ..ScanRequest::default()
        };
        let table = router.find_table_or_refresh(context, table).await?.id;
        Ok(Self { request, snapshot: SnapshotGuard { router, context, table, id: Bytes::new() } })
    }

    pub async fn next_page(&mut self) -> Result<KeyPage, Failure> {
        let SnapshotGuard { router, context, table, .. } = self.snapshot;
        let page = loop {
            match router.read_page(context, &self.request).await {
                Err(failure) if read_snapshots::is_lost(&failure) => {
                    router.release_snapshot(context, table, std::mem::take(&mut self.snapshot.id));
                    self.request.cursor.clear();
                    pause(context).await?;
                }
                page => break page?,
            }
        };
        let is_first = self.request.cursor.is_empty();
        self.request.cursor = page.cursor;
        let position = cursor::decode_scan(router.cluster(), table, &self.request)?;
        let is_last = position.is_none();
        // The last page has released the snapshots.
        self.snapshot.id = position.map_or_default(|position| position.snapshot_id);
        Ok(KeyPage { keys: page.items.into_iter().map(|item| item.key).collect(), is_first, is_last })
    }
}
