//! Queries: items selected by an index, in index order.

use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use proto::v1::query_request::Missing;
use proto::v1::query_request::Which;
use proto::v1::{IndexRange, IndexValues, Item, QueryPlan, QueryRequest, QueryResponse};
use tonic::{Request, Response, Status, Streaming};

use crate::channels::Connection;
use crate::client::Client;
use crate::core::kv_client;
use crate::error::Error;
use crate::operation::to_ms;
use crate::pages::{self, Page, PagedRequest, Pages};

/// The condition of a query. Values are text, which is parsed as the type of the index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum QueryFilter {
    /// All items in the index.
    #[default]
    All,
    /// Items with this value.
    Equals(String),
    /// Items with one of these values.
    In(Vec<String>),
    /// Items whose value has this prefix. Only for indexes of strings.
    Prefix(String),
    /// Items from the first value (included) to the second (excluded).
    Range(Option<String>, Option<String>),
    /// Items without a value.
    Missing,
}

/// The options of a query.
#[expect(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryOptions {
    /// The condition.
    pub filter: QueryFilter,
    /// Return items in descending order.
    pub reverse: bool,
    /// The maximum number of items. None: no limit.
    pub limit: Option<u64>,
    /// Return only keys. The values are then not read.
    pub keys_only: bool,
    /// The cursor of a page to continue after. The condition must be the same.
    pub cursor: Bytes,
    /// Read from any replica. Items may be stale.
    pub stale: bool,
    /// Read all pages from one snapshot of each partition. The snapshot is held for this time after
    /// the first page.
    pub snapshot: Option<Duration>,
    /// Also return the query plan of each page.
    pub explain: bool,
}

/// A running query. Pages are read on demand. If a connection fails, it is replaced, and the query
/// continues after the last page that arrived.
#[derive(Debug)]
pub struct Query {
    pages: Pages<QueryRequest>,
    plan: Option<QueryPlan>,
}

impl Query {
    pub(crate) fn new(
        client: Client,
        table: &str,
        index: &str,
        options: &QueryOptions,
        deadline: Duration,
    ) -> Self {
        let pages = Pages::new(client, request(table, index, options), options.limit, deadline);
        Self { pages, plan: None }
    }

    /// The next page, or none at the end. The deadline applies to each page.
    pub async fn next_page(&mut self) -> Option<Result<Page, Error>> {
        while let Some(response) = self.pages.next().await {
            let page = response.map(|response| {
                self.plan = response.plan.or(self.plan.take());
                self.pages.accept(response.items, response.cursor)
            });
            if let Some(page) = page.transpose() {
                return Some(page);
            }
        }
        None
    }

    /// The plan of the last page, if it was requested.
    pub fn plan(&self) -> Option<&QueryPlan> {
        self.plan.as_ref()
    }

    /// The items as a stream, which ends after an error.
    pub fn items(self) -> impl Stream<Item = Result<Item, Error>> + Send {
        let pages = futures::stream::unfold(self, |mut query| async move {
            let page = query.next_page().await?;
            Some((page, query))
        });
        pages::items(pages)
    }
}

/// Counts the items. Also returns the query plan if it was requested.
pub(crate) async fn count(
    client: Client,
    table: &str,
    index: &str,
    options: &QueryOptions,
    deadline: Duration,
) -> Result<(u64, Option<QueryPlan>), Error> {
    let request =
        QueryRequest { count: true, limit: 0, cursor: Bytes::new(), ..request(table, index, options) };
    match Pages::single_page(client, request, deadline).next().await {
        Some(response) => response.map(|response| (response.count, response.plan)),
        None => Err(Error::Internal("a count had no response".into())),
    }
}

impl PagedRequest for QueryRequest {
    type Response = QueryResponse;

    async fn send(
        request: Request<Self>,
        channel: Connection,
    ) -> Result<Response<Streaming<QueryResponse>>, Status> {
        kv_client(channel).query(request).await
    }

    fn cursor_mut(&mut self) -> &mut Bytes {
        &mut self.cursor
    }

    fn limit_mut(&mut self) -> &mut u64 {
        &mut self.limit
    }
}

fn request(table: &str, index: &str, options: &QueryOptions) -> QueryRequest {
    let which = match options.filter.clone() {
        QueryFilter::All => None,
        QueryFilter::Equals(value) => Some(Which::Equals(value)),
        QueryFilter::In(values) => Some(Which::AnyOf(IndexValues { values })),
        QueryFilter::Prefix(prefix) => Some(Which::Prefix(prefix)),
        QueryFilter::Range(from, to) => Some(Which::Range(IndexRange { start: from, end: to })),
        QueryFilter::Missing => Some(Which::Missing(Missing {})),
    };
    QueryRequest {
        table: table.to_owned(),
        index: index.to_owned(),
        which,
        reverse: options.reverse,
        limit: options.limit.unwrap_or(0),
        keys_only: options.keys_only,
        count: false,
        cursor: options.cursor.clone(),
        stale: options.stale,
        snapshot_ms: options.snapshot.map_or(0, to_ms),
        explain: options.explain,
    }
}
