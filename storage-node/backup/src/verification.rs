//! Verifies the files of backups. A large file takes longer than a call, so the next call continues.

use std::ops::RangeInclusive;
use std::time::Duration;

use backup_store::{BackupError, Catalog};
use internal::BackupFile;
use proto::v1::BackupSource;
use runtime::seams::clock;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Without a call for this long, the part gives way to another one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of a backup that is being verified.
#[derive(Debug, Default)]
pub(crate) struct Verification(Mutex<Option<RunningPart>>);

/// A part of a backup.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum VerifiedPart {
    /// A data file.
    File(BackupFile),
    /// Some increments after the backup.
    Increments(RangeInclusive<u64>),
}

#[derive(Debug)]
struct RunningPart {
    part: (BackupSource, VerifiedPart),
    last_call: Instant,
    /// The task ends when this is dropped.
    task: JoinSet<Result<(), BackupError>>,
}

impl Verification {
    /// Compares files with their checksums. None: the result is not known at the deadline. Call again.
    pub(crate) async fn verify(
        &self,
        catalog: &Catalog,
        source: &BackupSource,
        part: VerifiedPart,
        deadline: Instant,
    ) -> Option<Result<(), BackupError>> {
        let mut running = tokio::time::timeout_at(deadline, self.0.lock()).await.ok()?;
        let key = (source.clone(), part.clone());
        let is_same = running.as_ref().is_some_and(|known| known.part == key);
        let is_busy = running.as_ref().is_some_and(|known| known.last_call.elapsed() < IDLE_TIMEOUT);
        if !is_same && is_busy {
            drop(running);
            tokio::time::sleep_until(deadline).await;
            return None;
        }
        if !is_same {
            let catalog = catalog.clone();
            let mut task = JoinSet::new();
            task.spawn(async move {
                match part {
                    VerifiedPart::File(file) => catalog.verify(&file).await,
                    VerifiedPart::Increments(numbers) => catalog.verify_increments(numbers).await,
                }
            });
            *running = Some(RunningPart { part: key, last_call: clock::now(), task });
        }
        let current = running.as_mut()?;
        current.last_call = clock::now();
        let result = tokio::time::timeout_at(deadline, current.task.join_next()).await.ok()??;
        *running = None;
        match result {
            Ok(result) => Some(result),
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(_) => None,
            },
        }
    }
}
