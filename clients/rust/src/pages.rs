//! Paged responses, read on demand. If a node fails, the next one continues.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use proto::v1::Item;
use tonic::{Request, Response, Status, Streaming};

use crate::attempts::{Attempt, Attempts, Target, attempt_once, timed_out};
use crate::channels::Connection;
use crate::client::Client;
use crate::error::Error;
use crate::retry::{AttemptFailure, Effect};
use crate::route::Address;

/// A request whose response pages contain a cursor for the next page.
pub(crate) trait PagedRequest: Clone + Send + Sync + 'static {
    /// One page.
    type Response: Send + 'static;

    /// Sends the request to a node.
    fn send(
        request: Request<Self>,
        channel: Connection,
    ) -> impl Future<Output = Result<Response<Streaming<Self::Response>>, Status>> + Send;

    /// The cursor to continue from. Empty: the beginning.
    fn cursor_mut(&mut self) -> &mut Bytes;

    /// The maximum number of items. 0: no limit.
    fn limit_mut(&mut self) -> &mut u64;
}

/// A page of items.
#[derive(Debug, Clone, PartialEq)]
pub struct Page {
    /// The items, in order.
    pub items: Vec<Item>,
    /// The cursor to continue after these items, also in another process. Empty at the end.
    pub cursor: Bytes,
}

/// A stream of pages. If its connection fails, it is replaced, and reading continues after the last
/// page that arrived.
#[derive(Debug)]
pub(crate) struct Pages<R: PagedRequest> {
    client: Client,
    /// The request for the remaining pages.
    request: R,
    /// The maximum number of items that remain to be read. None: no limit.
    left: Option<u64>,
    deadline: Duration,
    /// Whether the response is a single page, which may take until the deadline.
    is_single: bool,
    /// The open stream and its node.
    open: Option<(Address, Streaming<R::Response>)>,
    /// The timeout of the attempt that opened the stream. Its later pages may be as slow as its first one.
    stream_timeout: Duration,
    /// Whether the open stream has returned a page.
    received_any: bool,
    /// Whether all requested items have been read.
    finished: bool,
}

impl<R: PagedRequest> Pages<R> {
    /// Reads the pages of a request, starting at its cursor, up to this number of items.
    pub fn new(client: Client, request: R, limit: Option<u64>, deadline: Duration) -> Self {
        Self {
            client,
            request,
            left: limit,
            deadline,
            is_single: false,
            open: None,
            stream_timeout: Duration::ZERO,
            received_any: false,
            finished: limit == Some(0),
        }
    }

    /// Reads a response that is a single page.
    pub fn single_page(client: Client, request: R, deadline: Duration) -> Self {
        Self { is_single: true, ..Self::new(client, request, None, deadline) }
    }

    /// The next response, or none at the end. Call [`Pages::accept`] after each response.
    pub async fn next(&mut self) -> Option<Result<R::Response, Error>> {
        while !self.finished {
            match self.read().await {
                Ok(Some(response)) => return Some(Ok(response)),
                Ok(None) => {}
                Err(error) => {
                    self.finished = true;
                    return Some(Err(error));
                }
            }
        }
        None
    }

    /// Continues after the items of a response. None: it has no items, and there may be more pages.
    pub fn accept(&mut self, mut items: Vec<Item>, cursor: Bytes) -> Option<Page> {
        *self.request.cursor_mut() = cursor.clone();
        if let Some(left) = &mut self.left {
            items.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= items.len() as u64;
            *self.request.limit_mut() = *left;
            self.finished = *left == 0;
        }
        self.finished |= cursor.is_empty();
        if self.finished {
            self.open = None;
        }
        (self.finished || !items.is_empty()).then_some(Page { items, cursor })
    }

    /// The next response of a node. None: the node has ended its stream, and there may be more
    /// pages.
    async fn read(&mut self) -> Result<Option<R::Response>, Error> {
        let core = self.client.shared();
        let mut attempts = Attempts::new(&self.client, Target::Any, Effect::ReadOnly, self.deadline);
        loop {
            if let Some((address, pages)) = &mut self.open {
                let timeout = if self.is_single {
                    attempts.remaining()
                } else {
                    self.stream_timeout.max(attempts.attempt_timeout()).min(attempts.remaining())
                };
                let failure = match tokio::time::timeout(timeout, pages.message()).await {
                    Ok(Ok(Some(response))) => {
                        self.received_any = true;
                        return Ok(Some(response));
                    }
                    Ok(Ok(None)) => {
                        self.open = None;
                        // The last page may have had a cursor. A stream without any page means that
                        // there are no more.
                        self.finished = self.request.cursor_mut().is_empty() || !self.received_any;
                        return Ok(None);
                    }
                    Ok(Err(status)) => AttemptFailure::of(&status),
                    Err(_) => timed_out(address, timeout),
                };
                if !matches!(failure, AttemptFailure::Rejected(_)) {
                    core.channels.suspect(address);
                }
                self.open = None;
                attempts.after_failure(&failure).await?;
            }
            let attempt = attempts.next()?;
            self.stream_timeout = attempt.timeout;
            let address = Address::clone(&attempt.address);
            let request = self.request.clone();
            // Otherwise the request has no deadline, because the caller decides how fast pages are
            // read.
            let remaining = self.is_single.then(|| attempts.remaining());
            let send = |attempt: Attempt| {
                let mut request = Request::new(request.clone());
                remaining.into_iter().for_each(|left| request.set_timeout(left));
                async move { R::send(request, attempt.channel).await }
            };
            match attempt_once(attempt, &send).await {
                Ok(pages) => {
                    attempts.succeeded();
                    self.open = Some((address, pages));
                    self.received_any = false;
                }
                Err(failure) => attempts.after_failure(&failure).await?,
            }
        }
    }
}

/// The items of pages.
pub(crate) fn items(
    pages: impl Stream<Item = Result<Page, Error>> + Send,
) -> impl Stream<Item = Result<Item, Error>> + Send {
    pages.map_ok(|page| stream::iter(page.items.into_iter().map(Ok::<_, Error>))).try_flatten()
}
