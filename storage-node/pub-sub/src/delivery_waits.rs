//! Merges the calls with which publishers wait until all nodes have delivered their committed messages.
//!
//! A table has one call in flight, and the messages that are committed meanwhile share the next one. So a publisher
//! waits for at most two calls, and a replica that is behind delays no other table.

use std::collections::BTreeMap;
use std::sync::Arc;

use internal::{AwaitMessagesRequest, MessagePosition};
use parking_lot::Mutex;
use placement::TableId;
use runtime::seams::fatal;
use tokio_util::sync::CancellationToken;

/// The next batch of each table. A table has an entry for as long as a task makes its calls.
#[derive(Default)]
pub struct DeliveryWaits(Mutex<BTreeMap<TableId, Batch>>);

#[derive(Default)]
struct Batch {
    /// The revision of the last message in each bucket. Earlier messages are delivered before it.
    revisions: BTreeMap<u32, u64>,
    done: CancellationToken,
}

impl DeliveryWaits {
    /// Adds a message to the next call for its table. The result is cancelled when that call has ended.
    pub fn add<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        table: TableId,
        position: MessagePosition,
        call_nodes: impl Fn(AwaitMessagesRequest) -> F + Send + 'static,
    ) -> CancellationToken {
        let mut batches = self.0.lock();
        let batch = batches.entry(table).or_insert_with(|| {
            // The calls must not depend on one publisher, whose connection may stall or close.
            tokio::spawn(fatal::stop_on_panic(Arc::clone(self).send_batches(table, call_nodes)));
            Batch::default()
        });
        let revision = batch.revisions.entry(position.bucket).or_default();
        *revision = position.revision.max(*revision);
        batch.done.clone()
    }

    async fn send_batches<F: Future<Output = ()>>(
        self: Arc<Self>,
        table: TableId,
        call_nodes: impl Fn(AwaitMessagesRequest) -> F,
    ) {
        while let Some(Batch { revisions, done }) = self.take_batch(table) {
            let positions =
                revisions.into_iter().map(|(bucket, revision)| MessagePosition { bucket, revision });
            call_nodes(AwaitMessagesRequest { table: table.0, positions: positions.collect() }).await;
            done.cancel();
        }
    }

    /// None: no publisher waits, and the task must end.
    fn take_batch(&self, table: TableId) -> Option<Batch> {
        let mut batches = self.0.lock();
        let batch = batches.remove(&table).filter(|batch| !batch.revisions.is_empty())?;
        batches.insert(table, Batch::default());
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    fn at(bucket: u32, revision: u64) -> MessagePosition {
        MessagePosition { bucket, revision }
    }

    #[tokio::test]
    async fn the_messages_of_a_table_share_the_call_after_the_one_in_flight() {
        let waits = Arc::new(DeliveryWaits::default());
        let (sender, mut calls) = mpsc::unbounded_channel();
        let call_nodes = move |request: AwaitMessagesRequest| {
            let response = CancellationToken::new();
            sender.send((request.positions, response.clone())).unwrap();
            response.cancelled_owned()
        };
        let add = |table, position| waits.add(TableId(table), position, call_nodes.clone());
        let mut expect_call = async |expected: &[MessagePosition]| {
            let (positions, response) = calls.recv().await.unwrap();
            assert_eq!(positions, expected);
            response
        };
        let first = add(1, at(0, 1));
        let first_response = expect_call(&[at(0, 1)]).await;
        let later = [at(0, 4), at(7, 2), at(0, 3)].map(|position| add(1, position));

        let of_other_table = add(2, at(0, 9));
        expect_call(&[at(0, 9)]).await.cancel();
        of_other_table.cancelled().await;
        assert!(!first.is_cancelled());

        first_response.cancel();
        let later_response = expect_call(&[at(0, 4), at(7, 2)]).await;
        assert!(first.is_cancelled());
        assert!(!later.iter().any(CancellationToken::is_cancelled));
        later_response.cancel();
        for done in later {
            done.cancelled().await;
        }
        assert!(waits.0.lock().is_empty(), "an idle table needs no memory");
    }
}
