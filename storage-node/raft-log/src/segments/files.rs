//! The files of the segments: numbered without gaps, filled with zeros before their first use, and
//! reused.
//!
//! Overwriting existing data does not change the metadata of the file, which a sync would have to
//! write as well.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread::JoinHandle;

use runtime::seams::threads;

use super::synced_file::SyncedFile;
use crate::error::LogError;

/// File sizes double up to the maximum, so that a log with few writes stays small.
const FIRST_BYTES: u64 = 1 << 20;
/// Zeros are synced in steps, so that concurrent writes do not wait for all of them.
const STEP_BYTES: usize = 1 << 20;
/// More free files are deleted: the log was larger once.
const MAX_FREE_SEGMENTS: usize = 4;
const EXTENSION: &str = "segment";
/// The name of a file until it is complete.
const UNFINISHED: &str = "unfinished";

/// The folder of the segments, and the files that are ready for use.
#[derive(Debug)]
pub(crate) struct Files {
    folder: PathBuf,
    max_bytes: u64,
    /// Segments that can be reused.
    free: Vec<u64>,
    next: Option<Preparation>,
}

/// A file that a thread fills with zeros in the background.
#[derive(Debug)]
struct Preparation {
    thread: JoinHandle<()>,
    done: mpsc::Receiver<io::Result<()>>,
}

impl Files {
    /// Opens or creates the folder. Returns the numbers of its segments, too.
    pub(crate) fn open(folder: PathBuf, most_bytes: u64) -> Result<(Self, Vec<u64>), LogError> {
        let failed = |source| LogError::File { path: folder.clone(), source };
        fs::create_dir_all(&folder).map_err(failed)?;
        let mut numbers = Vec::new();
        for item in fs::read_dir(&folder).map_err(failed)? {
            let path = item.map_err(failed)?.path();
            if path.extension().is_some_and(|end| end == EXTENSION) {
                let stem = path.file_stem().and_then(|stem| stem.to_str());
                numbers.extend(stem.and_then(|stem| stem.parse::<u64>().ok()));
            }
        }
        numbers.sort_unstable();
        Ok((Self { folder, max_bytes: most_bytes, free: Vec::new(), next: None }, numbers))
    }

    /// The path of a segment.
    pub(crate) fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number:010}.{EXTENSION}"))
    }

    /// Opens an existing segment.
    pub(crate) fn existing(&self, number: u64) -> Result<SyncedFile, LogError> {
        let path = self.path(number);
        SyncedFile::open(&path).map_err(|source| LogError::File { path, source })
    }

    /// Keeps a segment that is no longer needed for reuse, or deletes it.
    pub(crate) fn free(&mut self, number: u64) -> Result<(), LogError> {
        if self.free.len() < MAX_FREE_SEGMENTS {
            self.free.push(number);
            return Ok(());
        }
        let path = self.path(number);
        fs::remove_file(&path).map_err(|source| LogError::File { path, source })
    }

    /// Creates a segment. `length` is the length of the previous one.
    pub(crate) fn create(&mut self, number: u64, length: u64) -> Result<(SyncedFile, u64), LogError> {
        let path = self.path(number);
        let failed = |source| LogError::File { path: path.clone(), source };
        let from = match self.free.pop() {
            Some(free) => self.path(free),
            None => {
                self.take_prepared(length).map_err(failed)?;
                self.folder.join(UNFINISHED)
            }
        };
        fs::rename(from, &path).map_err(failed)?;
        // The new name must be durable before the segment gets any records.
        File::open(&self.folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
        let length = fs::metadata(&path).map_err(failed)?.len();
        self.prepare(length).map_err(failed)?;
        Ok((self.existing(number)?, length))
    }

    /// Starts to prepare the next file, unless one is ready.
    fn prepare(&mut self, length: u64) -> io::Result<()> {
        if self.free.is_empty() && self.next.is_none() {
            let path = self.folder.join(UNFINISHED);
            let length = self.length_after(length);
            let (tell, done) = mpsc::channel();
            let work = move || drop(tell.send(fill(&path, length)));
            self.next = Some(Preparation { thread: threads::spawn("log-segment", work)?, done });
        }
        Ok(())
    }

    /// Waits for the next file, or creates it now. An earlier error, such as a full disk, may be
    /// gone.
    fn take_prepared(&mut self, length: u64) -> io::Result<()> {
        match self.next.take().map(|next| next.done.recv()) {
            Some(Ok(Ok(()))) => Ok(()),
            _ => fill(&self.folder.join(UNFINISHED), self.length_after(length)),
        }
    }

    fn length_after(&self, length: u64) -> u64 {
        (length * 2).clamp(FIRST_BYTES.min(self.max_bytes), self.max_bytes)
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if let Some(next) = self.next.take() {
            // The next run checks the result when it opens the folder.
            let _ = next.thread.join();
        }
    }
}

fn fill(path: &Path, length: u64) -> io::Result<()> {
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(path)?;
    let zeros = vec![0; STEP_BYTES];
    let mut at = 0;
    while at < length {
        let step = zeros.get(..usize::try_from(length - at).unwrap_or(STEP_BYTES)).unwrap_or(&zeros);
        file.write_all_at(step, at)?;
        file.sync_data()?;
        at += step.len() as u64;
    }
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_could_not_be_prepared_is_created_when_it_is_needed() {
        let folder = tempfile::tempdir().unwrap();
        let (mut files, _) = Files::open(folder.path().to_owned(), 1 << 12).unwrap();
        let in_the_way = folder.path().join(UNFINISHED);
        fs::create_dir(&in_the_way).unwrap();
        files.prepare(0).unwrap();
        while !files.next.as_ref().unwrap().thread.is_finished() {
            std::thread::yield_now();
        }
        assert!(files.create(1, 0).is_err(), "it still cannot be created");
        files.prepare(0).unwrap();
        while !files.next.as_ref().unwrap().thread.is_finished() {
            std::thread::yield_now();
        }
        fs::remove_dir(&in_the_way).unwrap();
        let (mut file, length) = files.create(1, 0).unwrap();
        assert_eq!(length, 1 << 12);
        file.write(b"goes on", 0).unwrap();
    }
}
