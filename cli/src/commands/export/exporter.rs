//! Writes pages to the target, and saves checkpoints between them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use redis_commands::rdb::AMBIGUOUS_WORD_BYTES;
use tokio::sync::mpsc;
use trilith_client::{ContentKind, Error, Page, Scan, ScanOptions, Table};

use super::collection::{ElementPage, read_elements, version_of};
use super::target::{ExportPosition, Target};
use crate::interrupt::Interrupt;
use crate::item_file::{FileFormat, FileItem, ItemWriter, PartBuilder, show_key};
use crate::output::note;
use crate::progress::{Progress, WorkDone};

/// The number of prefetched pages. By default, a page has at most 4 MiB.
const PREFETCHED_PAGES: usize = 4;
/// How often a checkpoint is saved.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// This many collections are read at once, with up to 4 MiB each.
const CONCURRENT_COLLECTIONS: usize = 16;
/// While collections are added, the buffer is written at this size.
const MAX_BUFFER_BYTES: usize = 1 << 20;

/// A running export.
pub struct Exporter {
    target: Target,
    writer: Box<dyn ItemWriter>,
    /// Encoded items that are not written yet.
    buffer: Vec<u8>,
    /// The position after the last page.
    position: ExportPosition,
    bytes: u64,
    progress: Progress,
}

impl Exporter {
    /// Starts at the beginning of the table, or where an earlier export stopped.
    pub fn begin(target: Target, position: ExportPosition, progress: Progress) -> Self {
        let mut writer = position.format.writer(position.items);
        let mut buffer = Vec::new();
        if position.cursor.is_empty() {
            writer.begin(&mut buffer);
        }
        Self { target, writer, buffer, position, bytes: 0, progress }
    }

    /// Writes the tables, each with the number of its Redis database. Returns false if the export was interrupted.
    pub async fn run(&mut self, tables: Vec<(u64, Table)>, mut interrupt: Interrupt) -> anyhow::Result<bool> {
        for (database, table) in tables {
            self.writer.select(database, &mut self.buffer);
            if !self.add_table(&table, &mut interrupt).await? {
                return Ok(false);
            }
        }
        self.writer.finish(&mut self.buffer);
        self.write_buffer()?;
        self.target.finish()?;
        Ok(true)
    }

    async fn add_table(&mut self, table: &Table, interrupt: &mut Interrupt) -> anyhow::Result<bool> {
        let ExportPosition { prefix, cursor, .. } = self.position.clone();
        let mut pages = prefetch(table.scan(ScanOptions { prefix, cursor, ..ScanOptions::default() }));
        let mut saved = Instant::now();
        loop {
            let page = tokio::select! {
                page = pages.recv() => page,
                () = interrupt.received() => {
                    self.save()?;
                    self.progress.clear();
                    return Ok(false);
                }
            };
            let now = Instant::now();
            match page {
                None => break,
                Some(Ok(page)) => {
                    // The middle of a page is no checkpoint, so the last one stays.
                    let added = tokio::select! {
                        biased;
                        added = self.add_page(table, page) => added.map(|()| true),
                        () = interrupt.received() => Ok(false),
                    };
                    if !matches!(added, Ok(true)) {
                        self.progress.clear();
                        return added;
                    }
                }
                Some(Err(error)) => {
                    self.progress.clear();
                    self.save()?;
                    return Err(error.into());
                }
            }
            if now.duration_since(saved) >= CHECKPOINT_INTERVAL {
                self.save()?;
                saved = now;
            }
            self.progress.show(now, self.done());
        }
        self.progress.clear();
        self.position.cursor.clear();
        Ok(true)
    }

    /// The work done so far.
    pub fn done(&self) -> WorkDone {
        WorkDone { items: self.position.items, bytes: self.bytes, fraction: None }
    }

    /// Prints how to resume the export.
    pub fn print_resume_hint(&self) {
        self.target.print_resume_hint();
    }

    async fn add_page(&mut self, table: &Table, page: Page) -> anyhow::Result<()> {
        let mut items = page.items.into_iter();
        let mut prefetched = VecDeque::new();
        while let Some(item) = items.next() {
            if !item.content().is_collection() {
                self.add_item(&FileItem::from(item));
                continue;
            }
            ensure!(
                self.position.format.holds_collections(),
                "the key {} holds a {}, and CSV cannot hold collections: use the format jsonl or binary",
                show_key(&item.key),
                item.content().name()
            );
            if prefetched.is_empty() {
                let others = items.as_slice().iter().filter(|other| other.content().is_collection());
                let reads: Vec<_> = std::iter::once(&item)
                    .chain(others)
                    .take(CONCURRENT_COLLECTIONS)
                    .map(|item| read_elements(table, item.key.clone(), Bytes::new()))
                    .collect();
                prefetched = VecDeque::from(try_join_all(reads).await?);
            }
            match prefetched.pop_front().flatten() {
                // The key was removed after the scan.
                None => {}
                Some(whole) if whole.cursor.is_empty() => {
                    let mut parts = whole.builder(item.key);
                    self.add_elements(&mut parts, whole)?;
                    self.add_item(&parts.finish());
                }
                Some(first) => self.add_large_collection(table, item.key, first.content).await?,
            }
        }
        self.position.cursor = page.cursor;
        self.write_buffer()
    }

    /// Adds a collection that needs several replies. It gets its last part only if it is usable, so that an import
    /// rejects it otherwise.
    async fn add_large_collection(
        &mut self,
        table: &Table,
        key: Bytes,
        content: ContentKind,
    ) -> anyhow::Result<()> {
        let name = show_key(&key);
        let version = version_of(table, &key).await?;
        let mut builder = None;
        let mut cursor = Bytes::new();
        let mut parts = loop {
            let page = read_elements(table, key.clone(), cursor).await?;
            let Some(page) = page.filter(|page| page.content == content) else {
                bail!("the key {name} was removed or replaced while it was exported: try again");
            };
            let mut parts = builder.take().unwrap_or_else(|| page.builder(key.clone()));
            cursor = page.cursor.clone();
            self.add_elements(&mut parts, page)?;
            if cursor.is_empty() {
                break parts;
            }
            builder = Some(parts);
        };
        if version_of(table, &key).await? != version {
            // The cursor of a list is a rank, so a change can repeat or omit other elements.
            ensure!(
                content != ContentKind::List,
                "the list {name} has more than 4 MiB, and changed while it was exported: pause its writers, \
                 or use a backup (`trilith backup now`)"
            );
            self.progress.clear();
            note(format_args!(
                "the key {name} changed while it was exported: its elements are from several moments"
            ));
        }
        self.add_item(&parts.finish());
        Ok(())
    }

    fn add_elements(&mut self, parts: &mut PartBuilder, page: ElementPage) -> anyhow::Result<()> {
        for element in page.elements {
            self.bytes += element.iter().map(Bytes::len).sum::<usize>() as u64;
            if let Some(part) = parts.push(element) {
                self.add_item(&part);
            }
        }
        let done = self.done();
        self.progress.show(Instant::now(), done);
        if self.buffer.len() >= MAX_BUFFER_BYTES { self.write_buffer() } else { Ok(()) }
    }

    fn add_item(&mut self, item: &FileItem) {
        if !item.has_more() {
            self.position.items += 1;
            self.bytes += (item.key.len() + item.value.len()) as u64;
        }
        let mut words = item.part.iter().flat_map(|part| &part.elements).flatten();
        if self.position.format == FileFormat::Rdb
            && item.content == ContentKind::Stream
            && let Some(word) = words.find(|word| AMBIGUOUS_WORD_BYTES.contains(&word.len()))
        {
            note(format_args!(
                "the stream {} has a value of {} bytes, which Redis 7.0 cannot read: use Redis 8.8 or Valkey 9.1",
                show_key(&item.key),
                word.len()
            ));
        }
        self.writer.write(item, &mut self.buffer);
    }

    fn save(&mut self) -> anyhow::Result<()> {
        // The cursor is empty before the first page and after the last one. Neither is a
        // checkpoint. The checksum of an RDB file cannot be continued.
        if self.position.cursor.is_empty() || self.position.format == FileFormat::Rdb {
            return Ok(());
        }
        self.writer.flush(&mut self.buffer);
        self.write_buffer()?;
        self.target.save(&self.position)
    }

    fn write_buffer(&mut self) -> anyhow::Result<()> {
        self.writer.check()?;
        self.target.write(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

/// Prefetches pages until the scan ends or the receiver is dropped.
fn prefetch(mut scan: Scan) -> mpsc::Receiver<Result<Page, Error>> {
    let (to, pages) = mpsc::channel(PREFETCHED_PAGES);
    tokio::spawn(async move {
        while let Some(page) = scan.next_page().await {
            if to.send(page).await.is_err() {
                return;
            }
        }
    });
    pages
}
