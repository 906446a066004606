//! Files with steps of metrics. Each has the steps of one hour or day, and the oldest ones are deleted.
//!
//! A step is stored as its length, its CRC-32C, and the encoded message. If the data folder is encrypted,
//! the message is too. The files are not synced: a crash of the machine loses the last steps.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use encryption::{Cipher, NONCE_BYTES};
use internal::MetricsStep;
use prost::Message as _;

/// The files with steps of the same length.
#[derive(Debug)]
pub(crate) struct StepFiles {
    folder: PathBuf,
    suffix: &'static str,
    /// The period of one file.
    period_ms: u64,
    max_files: usize,
    cipher: Option<Cipher>,
}

impl StepFiles {
    /// The files with this suffix. The folder is created when the first step is written.
    pub(crate) fn new(
        folder: &Path,
        suffix: &'static str,
        period_ms: u64,
        max_files: usize,
        cipher: Option<&Cipher>,
    ) -> Self {
        Self { folder: folder.to_owned(), suffix, period_ms, max_files, cipher: cipher.cloned() }
    }

    /// Adds an encoded step.
    pub(crate) fn append(&self, end_ms: u64, step: &[u8]) -> io::Result<()> {
        let content = match &self.cipher {
            Some(cipher) => {
                let mut content = [&[0; NONCE_BYTES][..], step].concat();
                cipher.encrypt_record(&mut content).map_err(io::Error::other)?;
                content
            }
            None => step.to_vec(),
        };
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        let checksum = crc32c::crc32c(&content).to_le_bytes();
        let record = [&length.to_le_bytes()[..], &checksum, &content].concat();
        fs::create_dir_all(&self.folder)?;
        let path = self.path(end_ms / self.period_ms);
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        let before = file.metadata()?.len();
        if let Err(error) = file.write_all(&record) {
            // Steps behind an incomplete one could not be read.
            file.set_len(before)?;
            return Err(error);
        }
        if before == 0 {
            let periods = self.periods()?;
            for old in periods.iter().rev().skip(self.max_files) {
                fs::remove_file(self.path(*old))?;
            }
        }
        Ok(())
    }

    /// Reads all steps of the files that may have steps after this time, oldest first.
    pub(crate) fn read(&self, after_ms: u64, mut visit: impl FnMut(MetricsStep)) -> io::Result<()> {
        let first = after_ms / self.period_ms;
        for period in self.periods()?.into_iter().filter(|period| *period >= first) {
            self.read_file(period, &mut visit)?;
        }
        Ok(())
    }

    /// Removes an incomplete step from the end of the last file, so that others can follow.
    pub(crate) fn repair(&self) -> io::Result<()> {
        let Some(last) = self.periods()?.pop() else { return Ok(()) };
        let complete = self.read_file(last, &mut |_| {})?;
        OpenOptions::new().write(true).open(self.path(last))?.set_len(complete)
    }

    /// Returns the length of the complete steps.
    fn read_file(&self, period: u64, visit: &mut impl FnMut(MetricsStep)) -> io::Result<u64> {
        let contents = fs::read(self.path(period))?;
        let mut left = contents.as_slice();
        while let Some((step, next)) = self.decode(left) {
            visit(step);
            left = next;
        }
        Ok((contents.len() - left.len()) as u64)
    }

    /// The first step, and what follows it. None: there is no complete one.
    fn decode<'c>(&self, contents: &'c [u8]) -> Option<(MetricsStep, &'c [u8])> {
        let (length, contents) = contents.split_first_chunk()?;
        let (checksum, contents) = contents.split_first_chunk()?;
        let (content, next) = contents.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        // After a crash of the machine, a file can end with zeros.
        if content.is_empty() || crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let step = match &self.cipher {
            Some(cipher) => MetricsStep::decode(cipher.decrypt_record(content)?.as_slice()),
            None => MetricsStep::decode(content),
        };
        Some((step.ok()?, next))
    }

    fn path(&self, period: u64) -> PathBuf {
        self.folder.join(format!("{period}{}", self.suffix))
    }

    /// The periods that have a file, oldest first.
    fn periods(&self) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut periods = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            let period = name.to_str().and_then(|name| name.strip_suffix(self.suffix)?.parse::<u64>().ok());
            periods.extend(period);
        }
        periods.sort_unstable();
        Ok(periods)
    }
}

#[cfg(test)]
mod tests {
    use encryption::{OpenedKey, UserKeys};

    use super::*;

    fn steps(files: &StepFiles) -> Vec<u64> {
        let mut ends = Vec::new();
        files.read(0, |step| ends.push(step.end_ms)).unwrap();
        ends
    }

    fn append(files: &StepFiles, end_ms: u64) {
        let step = MetricsStep { end_ms, ..MetricsStep::default() };
        files.append(end_ms, &step.encode_to_vec()).unwrap();
    }

    #[test]
    fn an_incomplete_step_is_removed_and_others_follow() {
        let folder = tempfile::tempdir().unwrap();
        let keys = UserKeys::parse(&[b'k'; 32]).unwrap();
        let cipher = OpenedKey::create(&keys).unwrap().cipher;
        for (suffix, cipher) in [(".plain", None), (".encrypted", Some(&cipher))] {
            let files = StepFiles::new(folder.path(), suffix, 1_000, 2, cipher);
            append(&files, 10);
            append(&files, 20);
            let path = files.path(0);
            let whole = fs::read(&path).unwrap();
            for torn in [&whole[..whole.len() - 1], &[&whole[..], &[0; 64]].concat()] {
                fs::write(&path, torn).unwrap();
                files.repair().unwrap();
                append(&files, 30);
                let complete = if torn.len() < whole.len() { vec![10, 30] } else { vec![10, 20, 30] };
                assert_eq!(steps(&files), complete, "{suffix}");
            }
        }
    }

    #[test]
    fn only_the_last_files_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let files = StepFiles::new(&folder.path().join("metrics"), ".10s", 100, 2, None);
        assert!(steps(&files).is_empty(), "there is no folder yet");
        for end_ms in [50, 150, 160, 950, 1_000] {
            append(&files, end_ms);
        }
        assert_eq!(steps(&files), [950, 1_000]);
        let mut found = Vec::new();
        files.read(1_001, |step| found.push(step.end_ms)).unwrap();
        assert_eq!(found, [1_000], "the caller selects the steps in a file");
    }
}
