//! `trilith backup …`

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use backup_store::{Catalog, DataFileReader, StoreUrl};
use bytes::Bytes;
use clap::{Args, Subcommand};
use placement::ClusterId;
use proto::v1::{
    BackupJob, BackupSource, BackupSummary, ChangeSettingsRequest, CheckBackupStoreRequest,
    DeleteBackupRequest, GetJobRequest, JobStatus, ListBackupsRequest, ListSettingsRequest,
    MarkBackupRequest, StartBackupRequest, TestBackupRequest, VerifyBackupRequest,
};
use serde_json::json;
use trilith_client::{Admin, Error, Item};
use units::{show_bytes, show_ms};

use super::{bytes, config};
use crate::arguments::Global;
use crate::columns::Columns;
use crate::duration::{now_ms, show_age};
use crate::exit::{Exit, UsageError};
use crate::interrupt::Interrupt;
use crate::item_file::{FileFormat, FileItem};
use crate::output::{Output, note};
use crate::progress::{Progress, ShowProgress, WorkDone};
use crate::quantity::show_count;

/// The deadline of a call without --timeout. The nodes repeat requests to a store for 20 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The setting with the URL of the store.
const STORE_SETTING: &str = "backup_store";

const EXAMPLES: &str = "\
Examples:
  trilith backup store file:///var/backups/trilith
  trilith backup store 's3://company/backups?region=eu-central-1'
  trilith backup now
  trilith backup list
  trilith backup describe 20261223T030000Z-1f0c
  trilith backup mark before-migration         # for `trilith restore TABLE --to before-migration`
  trilith backup verify                        # the newest backup
  trilith backup test                          # restore it, and compare
  trilith backup read s3://company/backups -t orders > orders.jsonl
  trilith backup delete 20261223T030000Z-1f0c";

#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum BackupCommand {
    Store(Store),
    Now(Now),
    Mark(Mark),
    /// List the backups.
    List(Source),
    /// Show the tables of a backup.
    Describe(Source),
    /// Read a backup, and compare it with its checksums.
    Verify(Source),
    /// Restore a backup into hidden tables, compare them with it, and drop them.
    Test(Source),
    Read(Read),
    Delete(Delete),
}

/// Show or set the store of backups. Checks that all nodes can use it.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Store {
    /// The URL of the store, or `off`.
    url: Option<String>,
}

/// Back up all tables, settings and users, and wait until it is done.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Now {
    /// Return when it has started. `trilith backup list` shows the backup when it is done.
    #[arg(long)]
    no_wait: bool,
}

/// Create a named restore point for all tables with continuous backup.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Mark {
    /// The name: letters, digits, `.`, `_` and `-`.
    name: String,
}

/// A backup in a store.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Source {
    /// The id of the backup [default: the newest one]
    pub id: Option<String>,
    /// Another store than that of the cluster.
    #[arg(long, value_name = "URL")]
    pub store: Option<String>,
    /// The UUID of the cluster that made the backup, if the store has backups of several clusters.
    #[arg(long, value_name = "UUID")]
    pub cluster: Option<uuid::Uuid>,
}

/// Print the items of a table in a backup as JSON lines. Needs no cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Read {
    /// The URL of the store.
    store: String,
    /// The id of the backup [default: the newest one]
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// The UUID of the cluster that made the backup, if the store has backups of several clusters.
    #[arg(long, value_name = "UUID")]
    cluster: Option<uuid::Uuid>,
    /// A folder with the credentials of the store, as nodes use it [default: the environment]
    #[arg(long, value_name = "DIR")]
    credentials: Option<std::path::PathBuf>,
    /// Only keys with this prefix.
    #[arg(long, default_value = "")]
    prefix: std::ffi::OsString,
}

/// Delete a backup.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Delete {
    /// The id of the backup.
    id: String,
}

/// Shows the progress of work that the cluster does by itself.
#[derive(Debug)]
pub(super) struct JobDisplay {
    progress: Progress,
    /// The last problem that was printed.
    problem: String,
}

impl BackupCommand {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        match self {
            Self::Store(store) => store.run(&connect(global).await?, out).await,
            Self::Now(now) => now.run(global, out).await,
            Self::Mark(Mark { name }) => {
                connect(global).await?.mark_backup(MarkBackupRequest { name: name.clone() }).await?;
                out.show(|| format!("created the mark {name}"), || json!({"mark": name}))?;
                Ok(Exit::Done)
            }
            Self::List(source) => {
                let request = ListBackupsRequest { source: Some(source.into()) };
                let listed = connect(global).await?.list_backups(request.clone()).await?;
                note_cluster(
                    request.source.as_ref(),
                    listed.backups.first().and_then(|backup| backup.source.as_ref()),
                );
                out.show(
                    || backup_columns(&listed.backups).to_string(),
                    || views::Backups::from(listed.clone()),
                )?;
                Ok(Exit::Done)
            }
            Self::Describe(source) => describe(&connect(global).await?, source.into(), out).await,
            Self::Verify(source) => verify(&connect(global).await?, source.into(), out).await,
            Self::Test(source) => test(global, source.into(), out).await,
            Self::Read(read) => read.run(&global.table, out).await,
            Self::Delete(Delete { id }) => {
                connect(global).await?.delete_backup(DeleteBackupRequest { id: id.clone() }).await?;
                out.show(|| format!("deleted {id}"), || json!({"deleted": id}))?;
                Ok(Exit::Done)
            }
        }
    }
}

impl Store {
    async fn run(self, admin: &Admin, out: &mut Output) -> anyhow::Result<Exit> {
        let Some(url) = self.url else {
            let settings = admin.list_settings(ListSettingsRequest {}).await?.settings;
            let setting = settings.into_iter().find(|setting| setting.name == STORE_SETTING);
            let setting = setting.unwrap_or_default();
            let url = setting.set.map_or(setting.default_value, |set| set.value);
            out.show(|| url.clone(), || json!({"store": url}))?;
            return Ok(Exit::Done);
        };
        if url != "off" {
            let store = parse_url(&url)?.to_string();
            let checked = admin.check_backup_store(CheckBackupStoreRequest { store }).await?;
            if checked.lacks_encryption {
                note(
                    "warning: the nodes encrypt their data, but backups will not be encrypted: add an `encryption_key` to `backup_credentials`",
                );
            }
            let problems = checked.problems;
            if !problems.is_empty() {
                out.show(|| problems.join("\n"), || json!({"store": url, "problems": problems}))?;
                note("the setting was not changed");
                return Ok(Exit::Failed);
            }
        }
        let request = ChangeSettingsRequest {
            settings: vec![config::update(STORE_SETTING, &url)],
            by: config::user(),
            ..ChangeSettingsRequest::default()
        };
        admin.change_settings(request).await?;
        out.show(|| format!("{STORE_SETTING} = {url}"), || json!({"store": url, "problems": []}))?;
        Ok(Exit::Done)
    }
}

impl Now {
    async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = connect(global).await?;
        let mut started = admin.start_backup(StartBackupRequest {}).await?;
        if let Some(running) = started.job.as_ref().filter(|_| started.already) {
            note(format_args!(
                "waiting for {}, which has started earlier and can lack the last writes",
                running.id
            ));
            if wait_for_end(global, &admin, &running.id).await?.is_none() {
                note("no new backup was started");
                return Ok(Exit::Failed);
            }
            started = admin.start_backup(StartBackupRequest {}).await?;
        }
        let job = started.job.unwrap_or_default();
        let id = job.id.clone();
        if self.no_wait {
            out.show(|| format!("started {id}"), || views::JobView::from(job))?;
            return Ok(Exit::Done);
        }
        let Some(ended) = wait_for_job(global, &admin, &id).await? else {
            note(format_args!("the backup continues: `trilith backup list` shows {id} when it is complete"));
            return Ok(Exit::Failed);
        };
        let source = Some(BackupSource { backup: id.clone(), ..job.source.unwrap_or_default() });
        let listed = admin.list_backups(ListBackupsRequest { source }).await;
        let listed = listed.with_context(|| format!("{id} is complete, but cannot be described"))?;
        let has_one_moment = listed.backups.iter().all(|backup| backup.has_one_moment);
        let moments = if has_one_moment { "" } else { "; its partitions were saved at several moments" };
        let mut view = json!(views::JobView::from(ended.clone()));
        if let Some(members) = view.as_object_mut() {
            members.insert("oneMoment".to_owned(), has_one_moment.into());
        }
        out.show(|| format!("{id} is complete: {}{moments}", show_bytes(ended.bytes)), || view)?;
        Ok(Exit::Done)
    }
}

impl Read {
    async fn run(self, table: &str, out: &mut Output) -> anyhow::Result<Exit> {
        let store = backup_store::Store::open(&parse_url(&self.store)?, self.credentials.as_deref())?;
        let catalog = match self.cluster {
            Some(cluster) => Catalog::new(store, ClusterId(cluster)),
            None => Catalog::find(&store, "").await?.context("the backup store has no backup")?,
        };
        let manifest = catalog.manifest(self.id.as_deref().unwrap_or_default()).await?;
        let mut tables = manifest.tables.iter();
        let found = tables.find(|found| found.entry.as_ref().is_some_and(|entry| entry.name == table));
        let Some(found) = found else {
            let backup = manifest.source.unwrap_or_default().backup;
            note(format_args!("the backup {backup} has no table {table:?}"));
            return Ok(Exit::NotMet);
        };
        if found.entry.as_ref().is_some_and(backup_store::increments::is_continuous) {
            let time = backup_store::format_time(manifest.moment_ms);
            note(format_args!(
                "these are the items as of {time}: `trilith restore` also has the changes since"
            ));
        }
        let prefix = bytes(self.prefix);
        let mut writer = FileFormat::Jsonl.writer(0);
        let mut lines = Vec::new();
        let mut collections = 0_u64;
        let mut first_collection = None;
        for file in &found.files {
            let reader = DataFileReader::open(catalog.store(), file).await?;
            for bucket in reader.buckets() {
                let mut blocks = reader.read(bucket, None);
                while let Some(items) = blocks.next().await? {
                    let items = items.into_iter().filter(|item| item.backup_tree_node_number().is_none());
                    let items = items.filter(|item| item.key.starts_with(&prefix));
                    for item in items.filter_map(|item| exported(item, file.clock_ms)) {
                        if item.content.is_collection() {
                            collections += 1;
                            first_collection.get_or_insert(item.key);
                        } else {
                            writer.write(&item, &mut lines);
                        }
                    }
                    out.raw(&lines)?;
                    lines.clear();
                }
            }
        }
        if let Some(key) = first_collection {
            bail!(
                "collections cannot be printed, so {collections} keys are missing, such as {:?}: \
                 `trilith restore` restores them",
                String::from_utf8_lossy(&key)
            );
        }
        Ok(Exit::Done)
    }
}

impl Source {
    /// Parses the URL of a store, with an optional UUID of a cluster after `#`.
    pub fn parse(text: &str) -> Result<Self, UsageError> {
        let (store, cluster) = text.split_once('#').unwrap_or((text, ""));
        let invalid = |_| UsageError(format!("{cluster:?} is not the UUID of a cluster"));
        let cluster =
            (!cluster.is_empty()).then(|| cluster.parse::<uuid::Uuid>().map_err(invalid)).transpose()?;
        Ok(Self { id: None, store: Some(store.to_owned()), cluster })
    }
}

impl From<Source> for BackupSource {
    fn from(source: Source) -> Self {
        let cluster = source.cluster.map(|cluster| Bytes::copy_from_slice(cluster.as_bytes()));
        Self {
            store: source.store.unwrap_or_default(),
            cluster: cluster.unwrap_or_default(),
            backup: source.id.unwrap_or_default(),
            cluster_name: String::new(),
        }
    }
}

impl JobDisplay {
    /// Creates a display that has shown nothing yet.
    pub fn new() -> Self {
        Self { progress: Progress::new(ShowProgress::Auto), problem: String::new() }
    }

    /// Shows the progress, and waits until the next poll.
    pub async fn show(&mut self, bytes: u64, total_bytes: u64, problem: &str) {
        if self.problem != problem {
            self.clear();
            problem.clone_into(&mut self.problem);
            if !problem.is_empty() {
                note(format_args!("no progress: {problem}"));
            }
        }
        let fraction = (total_bytes > 0).then(|| (bytes as f64 / total_bytes as f64).min(1.0));
        self.progress.show(Instant::now(), WorkDone { items: 0, bytes, fraction });
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    /// Removes the progress from the terminal.
    pub fn clear(&mut self) {
        self.progress.clear();
    }
}

/// Connects for calls that use a store.
pub(super) async fn connect(global: &Global) -> Result<Admin, Error> {
    Ok(global.connect().await?.admin().with_deadline(global.timeout.unwrap_or(CALL_TIMEOUT)))
}

/// Waits for work that the cluster does by itself. Returns `None` if the user interrupts this, or after
/// --timeout.
pub(super) async fn wait_unless_interrupted<T>(
    global: &Global,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<Option<T>> {
    let mut interrupt = Interrupt::listen()?;
    tokio::select! {
        result = global.wait(work) => result,
        () = interrupt.received() => Ok(None),
    }
}

/// Waits until a job has succeeded. Returns `None` if the user interrupts this, or after --timeout. The
/// job continues then.
async fn wait_for_job(global: &Global, admin: &Admin, id: &str) -> anyhow::Result<Option<JobStatus>> {
    let ended = wait_for_end(global, admin, id).await?;
    match ended.as_ref().and_then(|ended| ended.job.as_ref()) {
        Some(job) if !job.failure.is_empty() => bail!("{id} failed: {}", job.failure),
        _ => Ok(ended),
    }
}

/// The same for a job that may fail.
pub(super) async fn wait_for_end(
    global: &Global,
    admin: &Admin,
    id: &str,
) -> anyhow::Result<Option<JobStatus>> {
    let mut display = JobDisplay::new();
    let mut last = JobStatus::default();
    let ended = wait_unless_interrupted(global, async {
        loop {
            match admin
                .get_job(GetJobRequest { id: id.to_owned() })
                .await
                .map(|job| job.status.unwrap_or_default())
            {
                Ok(response) => last = response,
                // The job continues, and the cluster may respond to the next poll.
                Err(error) if error.is_unreachable() => last.problem = error.to_string(),
                Err(error) => return Err(anyhow::Error::from(error)),
            }
            if last.job.as_ref().is_some_and(|job| job.ended_ms > 0) {
                return Ok(last);
            }
            display.show(last.bytes, last.total_bytes, &last.problem).await;
        }
    });
    let ended = ended.await;
    display.clear();
    ended
}

/// Names the cluster that was found in another store.
pub(super) fn note_cluster(requested: Option<&BackupSource>, found: Option<&BackupSource>) {
    let was_searched = requested.is_some_and(|source| !source.store.is_empty() && source.cluster.is_empty());
    if let Some(cluster) =
        found.filter(|_| was_searched).and_then(|source| ClusterId::from_bytes(&source.cluster))
    {
        note(format_args!("using the backups of cluster {cluster}"));
    }
}

async fn describe(admin: &Admin, mut source: BackupSource, out: &mut Output) -> anyhow::Result<Exit> {
    if source.backup.is_empty() {
        // Only a response with a single backup has its tables.
        let request = ListBackupsRequest { source: Some(source.clone()) };
        let newest = admin.list_backups(request).await?.backups.into_iter().next();
        source.backup = newest.and_then(|newest| newest.source).unwrap_or_default().backup;
    }
    let mut backups = Vec::new();
    if !source.backup.is_empty() {
        backups = admin.list_backups(ListBackupsRequest { source: Some(source) }).await?.backups;
    }
    let Some(backup) = backups.into_iter().next() else {
        note("there is no backup");
        return Ok(Exit::NotMet);
    };
    out.show(
        || {
            let mut tables = Columns::new(["TABLE", "ITEMS", "SIZE", "RESTORABLE UNTIL"]);
            for table in &backup.tables {
                tables.row([
                    table.name.clone(),
                    show_count(table.items),
                    show_bytes(table.bytes),
                    show_until(table.restorable_until_ms),
                ]);
            }
            format!("{}\n\n{tables}", backup_columns(std::slice::from_ref(&backup)))
        },
        || views::BackupDetails::from(backup.clone()),
    )?;
    Ok(Exit::Done)
}

async fn verify(admin: &Admin, source: BackupSource, out: &mut Output) -> anyhow::Result<Exit> {
    let mut request = VerifyBackupRequest { source: Some(source), after_files: 0 };
    let mut damages = Vec::new();
    loop {
        let response = admin.verify_backup(request.clone()).await?;
        if !out.is_json() {
            response.damages.iter().try_for_each(|damage| out.line(damage))?;
            out.flush()?;
        }
        note_cluster(request.source.as_ref(), response.source.as_ref());
        damages.extend(response.damages);
        // A large file takes several calls. Until it is checked, they return the same number of files.
        let is_complete = response.files >= response.total_files;
        request =
            VerifyBackupRequest { source: response.source.or(request.source), after_files: response.files };
        if is_complete {
            break;
        }
    }
    let backup = request.source.unwrap_or_default().backup;
    let files = request.after_files;
    out.show(
        || match damages.len() {
            0 => format!("{backup} is intact: {files} files"),
            count => format!("{backup} is damaged: {count} problems in {files} files"),
        },
        || json!({"backup": backup, "files": files, "damages": damages}),
    )?;
    Ok(if damages.is_empty() { Exit::Done } else { Exit::Failed })
}

async fn test(global: &Global, source: BackupSource, out: &mut Output) -> anyhow::Result<Exit> {
    let admin = connect(global).await?;
    let test =
        admin.test_backup(TestBackupRequest { source: Some(source.clone()) }).await?.job.unwrap_or_default();
    note_cluster(Some(&source), test.source.as_ref());
    let backup = test.source.unwrap_or_default().backup;
    let Some(ended) = wait_for_job(global, &admin, &test.id).await? else {
        note("the restore test continues: `trilith backup list` shows its result");
        return Ok(Exit::Failed);
    };
    let took_ms = ended.job.as_ref().map_or(0, |job| job.ended_ms.saturating_sub(job.started_ms));
    out.show(
        || format!("{backup} can be restored: the test took {}", show_ms(took_ms)),
        || views::JobView::from(ended),
    )?;
    Ok(Exit::Done)
}

fn parse_url(url: &str) -> Result<StoreUrl, UsageError> {
    url.parse().map_err(|error: backup_store::BadStoreUrl| UsageError(error.to_string()))
}

/// Converts an item to what an export at the moment of the backup would have. `None`: it had expired.
fn exported(item: Item, clock_ms: u64) -> Option<FileItem> {
    let deadline = item.expires_at_ms.filter(|deadline| *deadline > 0);
    let ttl_ms = deadline.map(|deadline| deadline.saturating_sub(clock_ms));
    (ttl_ms != Some(0)).then(|| Item { ttl_ms, ..item }.into())
}

fn backup_columns(backups: &[BackupSummary]) -> Columns {
    let mut columns =
        Columns::new(["BACKUP", "ONE MOMENT", "ITEMS", "SIZE", "RESTORABLE UNTIL", "RESTORE TEST", "DAMAGE"]);
    for backup in backups {
        columns.row([
            backup.source.as_ref().map_or_else(String::new, |source| source.backup.clone()),
            if backup.has_one_moment { "yes" } else { "no" }.to_owned(),
            show_count(backup.items),
            show_bytes(backup.bytes),
            show_until(backup.restorable_until_ms),
            backup.last_test.as_ref().map_or_default(test_text),
            backup.damage.clone(),
        ]);
    }
    columns
}

/// The latest time for `trilith restore --to`. Empty: there is none.
fn show_until(until_ms: u64) -> String {
    if until_ms > 0 { backup_store::format_time(until_ms) } else { String::new() }
}

/// The result of a restore test, and when it ended.
fn test_text(test: &BackupJob) -> String {
    match test {
        BackupJob { ended_ms: 0, .. } => "running".to_owned(),
        BackupJob { ended_ms, failure, .. } if failure.is_empty() => {
            format!("passed {}", show_age(*ended_ms, now_ms()))
        }
        BackupJob { ended_ms, failure, .. } => format!("failed {}: {failure}", show_age(*ended_ms, now_ms())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_the_ttl_that_they_had_at_the_moment_of_the_backup() {
        let ttl = |expires_at_ms| {
            let item = Item { key: "k".into(), expires_at_ms, ..Item::default() };
            exported(item, 1_000).map(|item| item.ttl_ms)
        };
        assert_eq!(ttl(None), Some(None));
        assert_eq!(ttl(Some(0)), Some(None));
        assert_eq!(ttl(Some(1_500)), Some(Some(500)));
        assert_eq!(ttl(Some(1_000)), None);
        assert_eq!(ttl(Some(1)), None);
    }

    #[test]
    fn a_store_can_have_the_uuid_of_a_cluster() {
        let source =
            BackupSource::from(Source::parse("s3://b/f#00000000-0000-0000-0000-000000000007").unwrap());
        assert_eq!((source.store.as_str(), source.cluster.last()), ("s3://b/f", Some(&7)));
        assert!(BackupSource::from(Source::parse("s3://b").unwrap()).cluster.is_empty());
        Source::parse("s3://b#x").unwrap_err();
    }

    #[tokio::test]
    async fn reading_needs_only_the_store() {
        let folder = tempfile::tempdir().unwrap();
        let read = |store: String| Read {
            store,
            id: None,
            cluster: None,
            credentials: None,
            prefix: std::ffi::OsString::new(),
        };
        let mut out = Output::new(crate::output::Format::Text);
        let error = read("http://host".to_owned()).run("orders", &mut out).await.unwrap_err();
        assert_eq!(crate::exit::exit_of(&error), Exit::Usage);
        let missing = folder.path().join("missing");
        let error = read(format!("file://{}", missing.display())).run("orders", &mut out).await.unwrap_err();
        assert!(error.to_string().contains("missing: No such file") && !missing.exists(), "{error}");
        let error = read(format!("file://{}", folder.path().display())).run("orders", &mut out).await;
        assert!(error.unwrap_err().to_string().contains("has no backup"));
    }
}
