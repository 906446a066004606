//! The messages that wait to be sent to one node, and the channels of those that did not reach it.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use internal::{DeliverMessagesRequest, PubSubChannel, PublishedMessage};
use prost::Message as _;
use tokio::sync::oneshot;

use super::pattern_index::max_steps;

/// A batch ends with the message that reaches this size.
const BATCH_BYTES: usize = 1 << 20;
/// It also ends once the patterns of one user may take this many steps. Otherwise they could make it time out,
/// which disconnects the subscribers of all its channels.
const BATCH_STEPS: usize = 16 << 20;
/// For an unresponsive node, further messages are lost once the queue has this size. Otherwise publishers
/// wait, so the memory limit of connections bounds the queue.
const MAX_UNRESPONSIVE_QUEUE_BYTES: usize = 4 << 20;
/// With more names of lost channels, all channels count as lost.
const MAX_LOST_BYTES: usize = 256 << 10;

/// Gets the number of receivers of a message. `None`: its publisher does not wait.
pub(crate) type Waiter = Option<oneshot::Sender<u64>>;

/// What one node has not been sent yet.
#[derive(Default)]
pub(crate) struct SendQueue {
    queue: VecDeque<(PublishedMessage, Waiter)>,
    queued_bytes: usize,
    lost: HashSet<PubSubChannel>,
    lost_bytes: usize,
    /// Whether the last batch has failed.
    has_failed: bool,
}

impl SendQueue {
    /// Queues a message. Returns the number of its receivers to wait for, unless the node is unresponsive.
    /// Such a node still gets the message if it is back at the next attempt.
    pub(crate) fn push(
        &mut self,
        message: PublishedMessage,
        is_responsive: bool,
    ) -> Option<oneshot::Receiver<u64>> {
        let is_responsive = is_responsive && !self.has_failed;
        if !is_responsive && self.queued_bytes >= MAX_UNRESPONSIVE_QUEUE_BYTES {
            self.record_loss(message.channel);
            return None;
        }
        let (waiter, receivers) = is_responsive.then(oneshot::channel).unzip();
        self.queued_bytes += queued_bytes(&message);
        self.queue.push_back((message, waiter));
        receivers
    }

    /// Takes all losses and the oldest messages. `None`: there is nothing to send.
    pub(crate) fn next_batch(&mut self) -> Option<(DeliverMessagesRequest, Vec<Waiter>)> {
        if self.queue.is_empty() && self.lost_bytes == 0 {
            return None;
        }
        let mut batch = DeliverMessagesRequest {
            all_lost: std::mem::take(&mut self.lost_bytes) > MAX_LOST_BYTES,
            lost_channels: std::mem::take(&mut self.lost).into_iter().collect(),
            ..DeliverMessagesRequest::default()
        };
        let mut waiters = Vec::new();
        let mut bytes = 0;
        let mut steps = 0;
        while bytes < BATCH_BYTES
            && steps < BATCH_STEPS
            && let Some((message, waiter)) = self.queue.pop_front()
        {
            bytes += queued_bytes(&message);
            steps += message.channel.as_ref().map_or(0, |channel| max_steps(&channel.name));
            batch.messages.push(message);
            waiters.push(waiter);
        }
        self.queued_bytes -= bytes;
        Some((batch, waiters))
    }

    /// Records that the node has received the last batch.
    pub(crate) fn confirm(&mut self) {
        self.has_failed = false;
    }

    /// Records that a batch may not have arrived. The queued messages are given up too, so that their
    /// publishers do not wait for another timeout.
    pub(crate) fn fail(&mut self, batch: DeliverMessagesRequest) {
        self.has_failed = true;
        self.queued_bytes = 0;
        if batch.all_lost {
            self.lost_bytes = usize::MAX;
        }
        let queued = std::mem::take(&mut self.queue).into_iter().map(|(message, _)| message);
        let channels = batch.messages.into_iter().chain(queued).filter_map(|message| message.channel);
        self.record_loss(channels.chain(batch.lost_channels));
    }

    fn record_loss(&mut self, channels: impl IntoIterator<Item = PubSubChannel>) {
        for channel in channels {
            if self.lost_bytes <= MAX_LOST_BYTES && !self.lost.contains(&channel) {
                self.lost_bytes += channel.encoded_len() + size_of::<PubSubChannel>();
                // The name must not keep the whole buffer that it has arrived in.
                self.lost.insert(PubSubChannel { name: Bytes::copy_from_slice(&channel.name), ..channel });
            }
        }
    }
}

fn queued_bytes(message: &PublishedMessage) -> usize {
    message.encoded_len() + size_of::<(PublishedMessage, Waiter)>()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn message(name: &str, bytes: usize) -> PublishedMessage {
        let channel = PubSubChannel { name: name.to_owned().into(), ..PubSubChannel::default() };
        PublishedMessage { channel: Some(channel), payload: vec![0; bytes].into() }
    }

    fn lost_names(batch: &DeliverMessagesRequest) -> Vec<Bytes> {
        let mut names: Vec<Bytes> = batch.lost_channels.iter().map(|channel| channel.name.clone()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_loss_is_reported_until_a_batch_arrives() {
        let mut send_queue = SendQueue::default();
        send_queue.push(message("sent", 1), true);
        let (batch, _) = send_queue.next_batch().unwrap();
        let mut receivers = send_queue.push(message("queued", 1), true).unwrap();
        send_queue.fail(batch);
        assert_eq!(receivers.try_recv(), Err(TryRecvError::Closed), "the publisher no longer waits");

        let (batch, _) = send_queue.next_batch().expect("a loss is sent without a message");
        send_queue.fail(batch);
        assert!(send_queue.push(message("later", 1), true).is_none(), "a failed node is not waited for");
        let (batch, _) = send_queue.next_batch().unwrap();
        assert_eq!(lost_names(&batch), ["queued", "sent"]);
        assert_eq!(batch.messages, [message("later", 1)]);
        send_queue.confirm();
        assert!(send_queue.next_batch().is_none());
        assert!(send_queue.push(message("again", 1), true).is_some());
    }

    #[test]
    fn a_batch_has_few_long_channels() {
        let mut send_queue = SendQueue::default();
        (0..100).for_each(|_| drop(send_queue.push(message(&"a".repeat(4096), 1), true)));
        assert_eq!(send_queue.next_batch().unwrap().0.messages.len(), 16);
    }

    #[test]
    fn the_memory_for_an_unresponsive_node_is_bounded() {
        let mut send_queue = SendQueue::default();
        send_queue.push(message("large", MAX_UNRESPONSIVE_QUEUE_BYTES), false);
        (0..10_000).for_each(|number| drop(send_queue.push(message(&number.to_string(), 1), false)));
        let (batch, _) = send_queue.next_batch().unwrap();
        assert!(batch.all_lost && batch.messages.len() == 1 && batch.lost_channels.len() < 10_000);
        send_queue.fail(batch);
        assert!(send_queue.next_batch().unwrap().0.all_lost);
        assert!(send_queue.next_batch().is_none());
    }
}
