//! The stream of a watch over gRPC.

use futures::stream::{self, Stream, TryStreamExt as _};
use proto::failure;
use proto::v1::watch_request::Request as WatchAction;
use proto::v1::{Failure, Interest, Reason, WatchRequest, WatchResponse};
use router::context::DEFAULT_TIMEOUT;
use router::watch::Watch;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::requests::{Requests, decode};
use super::validation::check_watch;
use super::{no_memory, status};
use crate::Operations;
use crate::connection_memory::MemoryReservation;

struct WatchStream {
    watch: Watch,
    memory: MemoryReservation,
    /// `None` after the client has closed its side of the stream. It still receives events.
    requests: Option<Requests>,
    closing: CancellationToken,
}

/// Streams the responses of a watch, and handles further requests of the client meanwhile. The next
/// response is read from the partitions only when the client has taken the previous one.
pub(crate) async fn begin(
    operations: &Operations,
    requests: Requests,
) -> Result<impl Stream<Item = Result<WatchResponse, Status>> + use<>, Status> {
    let member = operations.member().map_err(status)?;
    let mut requests = Some(requests);
    let Some((WatchRequest { request: Some(WatchAction::Begin(mut begin)) }, memory)) =
        next_request(&mut requests).await?
    else {
        return Err(status(failure::invalid("the first message of a watch stream must be `begin`")));
    };
    check_watch(&begin).map_err(status)?;
    if begin.interests.is_empty() {
        begin.interests.push(Interest::default());
    }
    if begin.interests.iter().all(|interest| interest.id == 0) {
        begin.interests.iter_mut().zip(0..).for_each(|(interest, id)| interest.id = id);
    }
    let watch =
        Watch::begin(&member.router, &operations.context(DEFAULT_TIMEOUT), begin).await.map_err(status)?;
    let state = WatchStream { watch, memory, requests, closing: member.client_stream_end() };
    Ok(stream::unfold(Some(state), |state| async move {
        let mut state = state?;
        match state.next().await {
            Ok(response) => Some((Ok(response), Some(state))),
            // The client resumes the watch with the secret that it has now. Without a valid one, that fails.
            Err(status) if status.code() == Code::Unauthenticated => None,
            Err(status) => Some((Err(status), None)),
        }
    }))
}

impl WatchStream {
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            self.memory.resize(self.watch.held_bytes()).map_err(no_memory)?;
            tokio::select! {
                biased;
                () = self.closing.cancelled() => {
                    let message = "this node is shutting down or cut off: resume the watch on another node";
                    return Err(status(Failure::new(Reason::ShuttingDown, message)));
                }
                request = next_request(&mut self.requests) => match request? {
                    Some((request, _)) => {
                        self.handle(request).map_err(status)?;
                        // A request changes the watch of each partition.
                        tokio::task::yield_now().await;
                    }
                    None => self.requests = None,
                },
                response = self.watch.next() => {
                    self.memory.resize(self.watch.held_bytes()).map_err(no_memory)?;
                    return response.map_err(status);
                }
            }
        }
    }

    fn handle(&mut self, request: WatchRequest) -> Result<(), Failure> {
        match request.request {
            Some(WatchAction::Add(interest)) => self.watch.add(interest),
            Some(WatchAction::Remove(id)) => self.watch.remove(id),
            Some(WatchAction::Begin(_)) => {
                Err(failure::invalid("`begin` is allowed only as the first message of a watch stream"))
            }
            None => Err(failure::invalid("a watch request needs `begin`, `add` or `remove`")),
        }
    }
}

async fn next_request(
    requests: &mut Option<Requests>,
) -> Result<Option<(WatchRequest, MemoryReservation)>, Status> {
    let Some(requests) = requests else { return std::future::pending().await };
    let Some((message, memory)) = requests.try_next().await? else { return Ok(None) };
    // Decoded from a slice, so that an interest does not keep its whole message.
    Ok(Some((decode(&message[..])?, memory)))
}
