//! Scans: items in key order, page by page. A scan continues after connection failures.

use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use proto::v1::{Item, ScanRequest, ScanResponse};
use tonic::{Request, Response, Status, Streaming};

use crate::channels::Connection;
use crate::client::Client;
use crate::core::kv_client;
use crate::error::Error;
use crate::operation::to_ms;
use crate::pages::{self, Page, PagedRequest, Pages};

/// The options of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScanOptions {
    /// The first key. Empty: the beginning of the table.
    pub start: Bytes,
    /// The end of the range, excluded. Empty: the end of the table.
    pub end: Bytes,
    /// Return only keys with this prefix.
    pub prefix: Bytes,
    /// The maximum number of items. None: no limit.
    pub limit: Option<u64>,
    /// Return items in descending key order.
    pub reverse: bool,
    /// Return only keys.
    pub keys_only: bool,
    /// The cursor of a page to continue after. The other fields must be the same.
    pub cursor: Bytes,
    /// Read from any replica. Items may be stale.
    pub stale: bool,
    /// Read all pages from one snapshot of each partition. The snapshot is held for this time after
    /// the first page. A scan that takes longer fails with [`Error::SnapshotExpired`].
    pub snapshot: Option<Duration>,
    /// Return only items with a JSON value that matches this filter, such as `$.age >= 18`. Empty:
    /// all items.
    pub filter: String,
    /// JSON paths to return instead of the whole values. Empty: the whole values.
    pub paths: Vec<String>,
}

/// A running scan. Pages are read on demand. If a connection fails, it is replaced, and the scan
/// continues after the last page that arrived.
#[derive(Debug)]
pub struct Scan {
    pages: Pages<ScanRequest>,
}

impl Scan {
    pub(crate) fn new(client: Client, table: &str, options: &ScanOptions, deadline: Duration) -> Self {
        Self { pages: Pages::new(client, request(table, options), options.limit, deadline) }
    }

    /// The next page, or none at the end. The deadline applies to each page.
    pub async fn next_page(&mut self) -> Option<Result<Page, Error>> {
        while let Some(response) = self.pages.next().await {
            let page = response.map(|response| self.pages.accept(response.items, response.cursor));
            if let Some(page) = page.transpose() {
                return Some(page);
            }
        }
        None
    }

    /// The pages as a stream, which ends after an error.
    pub fn pages(self) -> impl Stream<Item = Result<Page, Error>> + Send {
        futures::stream::unfold(self, |mut scan| async move {
            let page = scan.next_page().await?;
            Some((page, scan))
        })
    }

    /// The items as a stream, which ends after an error.
    pub fn items(self) -> impl Stream<Item = Result<Item, Error>> + Send {
        pages::items(self.pages())
    }
}

impl PagedRequest for ScanRequest {
    type Response = ScanResponse;

    async fn send(
        request: Request<Self>,
        channel: Connection,
    ) -> Result<Response<Streaming<ScanResponse>>, Status> {
        kv_client(channel).scan(request).await
    }

    fn cursor_mut(&mut self) -> &mut Bytes {
        &mut self.cursor
    }

    fn limit_mut(&mut self) -> &mut u64 {
        &mut self.limit
    }
}

fn request(table: &str, options: &ScanOptions) -> ScanRequest {
    ScanRequest {
        table: table.to_owned(),
        start: options.start.clone(),
        end: options.end.clone(),
        prefix: options.prefix.clone(),
        limit: options.limit.unwrap_or(0),
        reverse: options.reverse,
        keys_only: options.keys_only,
        cursor: options.cursor.clone(),
        stale: options.stale,
        filter: options.filter.clone(),
        paths: options.paths.clone(),
        snapshot_ms: options.snapshot.map_or(0, to_ms),
    }
}
