//! Writes pages to the target, and saves checkpoints between them.

use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use trilith_client::{Error, Page};

use super::target::{ExportPosition, Target};
use crate::interrupt::Interrupt;
use crate::item_file::{FileItem, ItemWriter};
use crate::progress::{Progress, WorkDone};

/// How often a checkpoint is saved.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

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

    /// Writes all pages. Returns false if the export was interrupted.
    pub async fn run(
        &mut self,
        mut pages: mpsc::Receiver<Result<Page, Error>>,
        mut interrupt: Interrupt,
    ) -> anyhow::Result<bool> {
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
                Some(Ok(page)) => self.add_page(page)?,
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
        self.writer.finish(&mut self.buffer);
        self.write_buffer()?;
        self.target.finish()?;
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

    fn add_page(&mut self, page: Page) -> anyhow::Result<()> {
        if let Some(item) = page.items.iter().find(|item| item.content().is_collection()) {
            anyhow::bail!(
                "the key {:?} holds a {}, and collections cannot be exported: a backup saves them \
                 (`trilith backup now`)",
                String::from_utf8_lossy(&item.key),
                item.content().name()
            );
        }
        for item in page.items {
            let item = FileItem::from(item);
            self.position.items += 1;
            self.bytes += (item.key.len() + item.value.len()) as u64;
            self.writer.write(&item, &mut self.buffer);
        }
        self.position.cursor = page.cursor;
        self.write_buffer()
    }

    fn save(&mut self) -> anyhow::Result<()> {
        // The cursor is empty before the first page and after the last one. Neither is a
        // checkpoint.
        if self.position.cursor.is_empty() {
            return Ok(());
        }
        self.writer.flush(&mut self.buffer);
        self.write_buffer()?;
        self.target.save(&self.position)
    }

    fn write_buffer(&mut self) -> anyhow::Result<()> {
        self.target.write(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}
