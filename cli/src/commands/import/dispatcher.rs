//! Reads the items of an import and distributes them to the workers. It has its own thread, because
//! reading a file blocks.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use trilith_client::Condition;

use super::tracker::{ImportError, Tracker};
use super::worker::{CHUNK_BYTES, Chunk, worker_of};
use crate::item_file::{FileItem, ItemReader, Position, ReadError};
use crate::output::note;

/// The maximum size of queued and in-flight items in KiB. In addition, memory is used for the
/// incomplete chunk of each worker, of at most [`CHUNK_BYTES`], and for the item that is being
/// read.
const MAX_IN_FLIGHT_KIB: u32 = 64 << 10;
/// The length of each worker's queue, in chunks.
const QUEUE_CHUNKS: usize = 2;

/// Reads items and distributes them to workers.
pub struct Dispatcher {
    reader: Box<dyn ItemReader>,
    tracker: Arc<Tracker>,
    stop: watch::Receiver<bool>,
    options: ImportOptions,
    queues: Vec<mpsc::Sender<Chunk>>,
    /// The incomplete chunk of each worker.
    chunks: Vec<PartialChunk>,
    permits: Arc<Semaphore>,
}

#[derive(Debug, Clone, Copy)]
pub struct ImportOptions {
    /// The condition of each write.
    pub condition: Option<Condition>,
    /// Whether invalid items are skipped.
    pub skip_bad: bool,
    /// Lines before this one are skipped.
    pub from_line: u64,
    /// A chunk is sent when it has this many items.
    pub chunk_items: usize,
}

#[derive(Debug, Default)]
struct PartialChunk {
    number: u64,
    places: Vec<Position>,
    operations: Vec<trilith_client::Operation>,
    bytes: usize,
}

/// The workers have ended, so no more items can be sent.
struct WorkersEnded;

impl Dispatcher {
    /// Creates a dispatcher for a number of workers, and returns the receivers of their queues.
    pub fn new(
        reader: Box<dyn ItemReader>,
        tracker: Arc<Tracker>,
        stop: watch::Receiver<bool>,
        options: ImportOptions,
        workers: usize,
    ) -> (Self, Vec<mpsc::Receiver<Chunk>>) {
        let (queues, ends): (Vec<_>, Vec<_>) = (0..workers).map(|_| mpsc::channel(QUEUE_CHUNKS)).unzip();
        let chunks = queues.iter().map(|_| PartialChunk::default()).collect();
        let room = Arc::new(Semaphore::new(MAX_IN_FLIGHT_KIB as usize));
        (Self { reader, tracker, stop, options, queues, chunks, permits: room }, ends)
    }

    /// Starts the thread. It is never joined, because it may be blocked on an idle pipe when the
    /// import ends.
    pub fn start(self, runtime: Handle) -> std::io::Result<()> {
        std::thread::Builder::new().name("import reader".to_owned()).spawn(move || self.read(&runtime))?;
        Ok(())
    }

    fn read(mut self, runtime: &Handle) {
        if let Err(fault) = self.reader.skip_to_line(self.options.from_line) {
            return self.tracker.fail(self.reader.position(), ImportError::File(fault));
        }
        while !*self.stop.borrow() {
            let before = self.reader.position();
            let taken = match self.reader.next_item() {
                Ok(Some((place, item))) => self.add(item, place, runtime),
                Ok(None) => {
                    if self.send_all(runtime).is_ok() {
                        self.tracker.read_to(before);
                        self.tracker.finish_reading();
                    }
                    return;
                }
                Err(ReadError::Item { at, why }) if self.options.skip_bad => {
                    note(format_args!("skipped {at}: {why}"));
                    self.tracker.skip();
                    Ok(())
                }
                Err(ReadError::LeftOut { key, why }) => {
                    self.tracker.leave_out(&key, why);
                    Ok(())
                }
                Err(fault) => {
                    if self.send_all(runtime).is_ok() {
                        self.tracker.read_to(before);
                    }
                    self.tracker.fail(before, ImportError::File(fault));
                    return;
                }
            };
            if taken.is_err() {
                return;
            }
        }
    }

    fn add(&mut self, item: FileItem, place: Position, runtime: &Handle) -> Result<(), WorkersEnded> {
        let worker = worker_of(&item.key, self.queues.len());
        let Some(chunk) = self.chunks.get_mut(worker) else { return Err(WorkersEnded) };
        if chunk.operations.is_empty() {
            chunk.number = self.tracker.open_chunk(place);
        }
        let operation = item.into_put(self.options.condition);
        chunk.bytes += operation.size();
        chunk.places.push(place);
        chunk.operations.push(operation);
        if chunk.operations.len() >= self.options.chunk_items || chunk.bytes >= CHUNK_BYTES {
            return self.send(worker, runtime);
        }
        Ok(())
    }

    fn send_all(&mut self, runtime: &Handle) -> Result<(), WorkersEnded> {
        (0..self.queues.len()).try_for_each(|worker| self.send(worker, runtime))
    }

    fn send(&mut self, worker: usize, runtime: &Handle) -> Result<(), WorkersEnded> {
        let (Some(chunk), Some(to)) = (self.chunks.get_mut(worker), self.queues.get(worker)) else {
            return Err(WorkersEnded);
        };
        if chunk.operations.is_empty() {
            return Ok(());
        }
        let PartialChunk { number, places, operations, bytes } = std::mem::take(chunk);
        // An item that is larger than the limit takes all permits.
        let permits = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).clamp(1, MAX_IN_FLIGHT_KIB);
        let room = runtime.block_on(Arc::clone(&self.permits).acquire_many_owned(permits)).ok();
        to.blocking_send(Chunk { number, places, operations, permits: room }).map_err(|_| WorkersEnded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::import::source::SourceKind;
    use crate::item_file::FileFormat;

    #[tokio::test]
    async fn an_item_after_an_empty_line_has_its_own_line_number() {
        let text: &[u8] = b"{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"value\":\"2\"}\n";
        let reader = FileFormat::Jsonl.read_stream(text, None).unwrap();
        let tracker = Arc::new(Tracker::new(SourceKind::Items(FileFormat::Jsonl), Position::FIRST));
        let options = ImportOptions { condition: None, skip_bad: false, from_line: 2, chunk_items: 10 };
        let (_stop, stopped) = watch::channel(false);
        let (feed, mut queues) = Dispatcher::new(reader, tracker, stopped, options, 1);
        feed.start(Handle::current()).unwrap();
        let chunk = queues[0].recv().await.unwrap();
        let keys: Vec<_> = chunk.operations.iter().map(|operation| operation.key().clone()).collect();
        assert_eq!(keys, ["b"]);
        assert_eq!(chunk.places.iter().map(|place| place.number).collect::<Vec<_>>(), [3]);
    }
}
