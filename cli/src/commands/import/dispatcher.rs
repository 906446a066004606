//! Reads the items of an import and distributes them to the workers. It has its own thread, because
//! reading a file blocks.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use trilith_client::{Condition, ContentKind};

use super::collection::PartWrite;
use super::source::Pass;
use super::tracker::{Counts, ImportError, Tracker};
use super::worker::{CHUNK_BYTES, Chunk, worker_of};
use crate::item_file::{FileItem, ItemReader, Omission, Position, ReadError, show_key};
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
    collection: Option<OpenCollection>,
}

/// A collection whose last part has not been read yet.
struct OpenCollection {
    key: Bytes,
    content: ContentKind,
    next_part: u64,
    id: u32,
    /// The position of its first part.
    position: Position,
    /// An empty chunk in the tracker, which keeps the checkpoint before the first part.
    chunk: u64,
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
    pub pass: Pass,
}

#[derive(Debug, Default)]
struct PartialChunk {
    number: u64,
    positions: Vec<Position>,
    operations: Vec<trilith_client::Operation>,
    parts: Vec<PartWrite>,
    /// The keys of these parts.
    part_keys: HashSet<Bytes>,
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
        (Self { reader, tracker, stop, options, queues, chunks, permits: room, collection: None }, ends)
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
            let taken = match self.next_item() {
                Ok(Some((position, item))) => self.add(item, position, runtime),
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
                    self.leave_out(&key, why);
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

    /// Reads the next item, and checks that no part of a collection is missing. Such an error cannot be skipped,
    /// because earlier parts may be in the table.
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        let next = self.reader.next_item();
        let found = next.as_ref().ok().and_then(Option::as_ref);
        let number = found.and_then(|(_, item)| item.part.as_ref()).map_or(0, |part| part.number);
        let (position, key, missing) = match (&self.collection, found) {
            (Some(open), Some((_, item)))
                if item.key == open.key && item.content == open.content && number == open.next_part =>
            {
                return next;
            }
            (Some(open), _) => (open.position, open.key.clone(), open.next_part),
            (None, Some((position, item))) if number > 0 => (*position, item.key.clone(), 0),
            (None, _) => return next,
        };
        Err(match next {
            Err(ReadError::Item { at, why }) => ReadError::File { at, why },
            Err(fault) => fault,
            Ok(_) => ReadError::File {
                at: self.tracker.location(position),
                why: format!("the key {} is incomplete: its part {missing} is missing", show_key(&key)),
            },
        })
    }

    fn add(&mut self, mut item: FileItem, position: Position, runtime: &Handle) -> Result<(), WorkersEnded> {
        let worker = worker_of(&item.key, self.queues.len());
        // The parts in a chunk are written concurrently, and after its other items.
        if self.chunks.get(worker).is_some_and(|chunk| chunk.part_keys.contains(&item.key)) {
            self.send(worker, runtime)?;
        }
        let position = self.collection.as_ref().map_or(position, |open| open.position);
        let Some(chunk) = self.chunks.get_mut(worker) else { return Err(WorkersEnded) };
        if chunk.count() == 0 {
            chunk.number = self.tracker.open_chunk(position);
        }
        let size = item.size();
        if let Some(part) = item.part.take() {
            let open = self.collection.take();
            let id = open.as_ref().map_or_else(rand::random, |open| open.id);
            if part.has_more {
                let chunk = open.map_or_else(|| self.tracker.open_chunk(position), |open| open.chunk);
                let key = item.key.clone();
                let content = item.content;
                let next_part = part.number + 1;
                self.collection = Some(OpenCollection { key, content, next_part, id, position, chunk });
            } else if let Some(open) = open {
                self.tracker.close_chunk(open.chunk, Counts::default(), None);
            }
            chunk.bytes += size;
            chunk.part_keys.insert(item.key.clone());
            chunk.parts.push(PartWrite::new(position, item, part, id, self.options.condition.is_some()));
        } else {
            let operation = item.into_put(self.options.condition);
            chunk.bytes += operation.size();
            chunk.positions.push(position);
            chunk.operations.push(operation);
        }
        if chunk.count() >= self.options.chunk_items || chunk.bytes >= CHUNK_BYTES {
            return self.send(worker, runtime);
        }
        Ok(())
    }

    /// Names each loss at once. The summary has only examples.
    fn leave_out(&self, key: &[u8], why: Omission) {
        match why {
            Omission::NoKey if self.options.pass.is_first => {
                note(format_args!("not imported: {}", key.escape_ascii()));
            }
            Omission::NoKey => {}
            Omission::OtherDatabase(_) if self.options.pass.is_one_of_all => {}
            Omission::Type(_) => {
                note(format_args!("skipped the key {} {why}", show_key(key)));
                self.tracker.leave_out(key, why);
            }
            _ => self.tracker.leave_out(key, why),
        }
    }

    fn send_all(&mut self, runtime: &Handle) -> Result<(), WorkersEnded> {
        (0..self.queues.len()).try_for_each(|worker| self.send(worker, runtime))
    }

    fn send(&mut self, worker: usize, runtime: &Handle) -> Result<(), WorkersEnded> {
        let (Some(chunk), Some(to)) = (self.chunks.get_mut(worker), self.queues.get(worker)) else {
            return Err(WorkersEnded);
        };
        if chunk.count() == 0 {
            return Ok(());
        }
        let PartialChunk { number, positions, operations, parts, bytes, .. } = std::mem::take(chunk);
        // An item that is larger than the limit takes all permits.
        let permits = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).clamp(1, MAX_IN_FLIGHT_KIB);
        let room = runtime.block_on(Arc::clone(&self.permits).acquire_many_owned(permits)).ok();
        to.blocking_send(Chunk { number, positions, operations, parts, permits: room })
            .map_err(|_| WorkersEnded)
    }
}

impl PartialChunk {
    fn count(&self) -> usize {
        self.operations.len() + self.parts.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::import::source::SourceKind;
    use crate::item_file::{FileFormat, Selection};

    #[tokio::test]
    async fn an_item_after_an_empty_line_has_its_own_line_number() {
        let text: &[u8] = b"{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"value\":\"2\"}\n";
        let reader = FileFormat::Jsonl.read_stream(text, &Selection::default()).unwrap();
        let tracker = Arc::new(Tracker::new(SourceKind::Items(FileFormat::Jsonl), Position::FIRST));
        let options = ImportOptions {
            pass: Pass::only(0),
            condition: None,
            skip_bad: false,
            from_line: 2,
            chunk_items: 10,
        };
        let (_stop, stopped) = watch::channel(false);
        let (feed, mut queues) = Dispatcher::new(reader, tracker, stopped, options, 1);
        feed.start(Handle::current()).unwrap();
        let chunk = queues[0].recv().await.unwrap();
        let keys: Vec<_> = chunk.operations.iter().map(|operation| operation.key().clone()).collect();
        assert_eq!(keys, ["b"]);
        assert_eq!(chunk.positions.iter().map(|position| position.number).collect::<Vec<_>>(), [3]);
    }

    /// Dispatches lines to one worker that acknowledges everything. Returns the number of values and parts in each chunk.
    async fn dispatch(lines: &[&str]) -> (Vec<(usize, usize)>, Arc<Tracker>) {
        let reader = FileFormat::Jsonl
            .read_stream(std::io::Cursor::new(lines.join("\n")), &Selection::default())
            .unwrap();
        let tracker = Arc::new(Tracker::new(SourceKind::Items(FileFormat::Jsonl), Position::FIRST));
        let options = ImportOptions {
            pass: Pass::only(0),
            condition: None,
            skip_bad: true,
            from_line: 0,
            chunk_items: 10,
        };
        let (_stop, stopped) = watch::channel(false);
        let (feed, mut queues) = Dispatcher::new(reader, Arc::clone(&tracker), stopped, options, 1);
        feed.start(Handle::current()).unwrap();
        let mut sizes = Vec::new();
        while let Some(chunk) = queues[0].recv().await {
            tracker.close_chunk(chunk.number, Counts::default(), None);
            sizes.push((chunk.operations.len(), chunk.parts.len()));
        }
        (sizes, tracker)
    }

    const VALUE: &str = r#"{"key":"k","value":"v"}"#;
    const PARTS: [&str; 3] = [
        r#"{"key":"k","content":"list","more":true,"elements":["a"]}"#,
        r#"{"key":"k","content":"list","part":1,"more":true,"elements":["b"]}"#,
        r#"{"key":"k","content":"list","part":2,"elements":["c"]}"#,
    ];

    #[tokio::test]
    async fn the_writes_of_a_key_stay_in_order() {
        let (sizes, tracker) = dispatch(&[VALUE, PARTS[0], PARTS[1], PARTS[2], VALUE]).await;
        assert_eq!(sizes, [(1, 1), (0, 1), (0, 1), (1, 0)]);
        assert!(tracker.is_complete());
    }

    #[tokio::test]
    async fn a_missing_part_stops_the_import_before_its_collection() {
        for (lines, text) in [
            (&[VALUE, PARTS[0], PARTS[1]][..], "line 2: the key k is incomplete: its part 2 is missing"),
            (&[VALUE, PARTS[0], PARTS[2]][..], "its part 1 is missing"),
            (&[VALUE, PARTS[0], VALUE][..], "its part 1 is missing"),
            (&[VALUE, PARTS[1], PARTS[2]][..], "its part 0 is missing"),
            (&[VALUE, PARTS[0], "{", PARTS[2]][..], "line 3: not an item"),
        ] {
            let (_, tracker) = dispatch(lines).await;
            assert_eq!(tracker.resume_position().number, 2, "{text}");
            let Some(ImportError::File(error)) = tracker.take_error() else { panic!("{text}") };
            assert!(error.to_string().contains(text), "{error}");
        }
    }
}
