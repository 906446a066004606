//! The store fails in several ways. Writes continue, the reason is shown, and the backup is completed
//! later.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context as _, ensure};
use backup_store::Store;
use e2e::disk::Disk;
use e2e::s3::S3Server;
use e2e::{Scenario, TIMEOUT, limit, until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use trilith_client::PutOptions;

use super::{
    BackupStore, admin, await_job, check_restored, contents, progress, run, run_all, start_backup,
    start_restore,
};

/// The longest write while the store fails. It includes the moment of the backup.
const MAX_WRITE: Duration = Duration::from_secs(1);
const DISK_MIB: u64 = 64;

#[derive(Debug, Clone, Copy)]
enum Fault<'a> {
    Away,
    Paused,
    Overloaded,
    WrongSecret,
    Full(&'a Disk),
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_backup_waits_for_a_folder_that_is_away_or_full() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-failing-folder")?;
    let disk = Disk::mount(DISK_MIB)?;
    let faults = [(Fault::Away, "cannot be opened"), (Fault::Full(&disk), "No space left")];
    check(&scenario, BackupStore::folder(disk.path())?, &faults).await
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_saved_to_an_empty_mount_point() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mount_point = folder.path().to_owned();
    let elsewhere = mount_point.with_extension("moved");
    let store = BackupStore::Folder(folder);
    let mut cluster = store.node_with_orders().await?;
    cluster.stop(0).await?;
    fs::rename(&mount_point, &elsewhere)?;
    fs::create_dir(&mount_point)?;
    cluster.start(0).await?;
    cluster.await_healthy().await?;

    run_all(&cluster, &["put -t orders unmounted 1"]).await?;
    for line in ["backup mark lost", "backup list"] {
        let error = run(&cluster, line).await?.success().err().context("the command has succeeded")?;
        ensure!(format!("{error:#}").contains("mount the store"), "{line}: {error:#}");
    }
    let admin = admin(&cluster)?;
    let id = start_backup(&admin).await?;
    until("the backup names the mount", async || {
        let (status, _) = progress(&admin, &id).await?;
        ensure!(status.problem.contains("mount the store"), "{status:?}");
        Ok(())
    })
    .await?;

    fs::remove_dir(&mount_point).context("the node has written to the mount point")?;
    fs::rename(&elsewhere, &mount_point)?;
    await_job(&admin, &id).await?;
    let lines = ["put -t orders mounted 1", "backup mark last", "restore orders --as copy --to last"];
    let restored = run_all(&cluster, &lines).await?;
    ensure!(restored.contains("3 items"), "{restored}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_backup_waits_for_an_s3_server_that_does_not_respond() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-paused")?;
    let store = BackupStore::s3(&env::temp_dir()).await?;
    check(&scenario, store, &[(Fault::Paused, "respond")]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_backup_waits_for_an_s3_server_that_rejects_requests() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-failing-s3")?;
    let disk = Disk::mount(DISK_MIB)?;
    let store = BackupStore::s3(disk.path()).await?;
    let faults = [
        (Fault::Away, "refused"),
        (Fault::Overloaded, "503 Service Unavailable"),
        (Fault::WrongSecret, "403 Forbidden"),
        (Fault::Full(&disk), "507 Insufficient Storage"),
    ];
    check(&scenario, store, &faults).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn the_upload_of_a_large_file_continues_after_an_outage() -> anyhow::Result<()> {
    let mut server = S3Server::start(Ipv4Addr::LOCALHOST.into(), &env::temp_dir()).await?;
    let store = Store::open(&server.url().parse()?, Some(&server.credentials()))?;
    let half = vec![7; 30 << 20];
    let mut upload = store.upload_of_size("large", 1 << 30);
    upload.write(half.clone().into()).await?;
    server.kill();
    let rest = async {
        upload.write(half.clone().into()).await?;
        anyhow::Ok(upload.finish().await?)
    };
    let outage = async {
        for _ in 0..3 {
            ensure!(store.check("outage").await.is_err(), "the store responds");
        }
        server.restart_with_client_secret().await
    };
    tokio::try_join!(rest, outage)?;
    ensure!(
        fs::read(server.objects().join("trilith/large"))? == half.repeat(2),
        "the file has other content"
    );
    Ok(())
}

/// Creates a backup during each fault. Its reason must contain the text.
async fn check(
    scenario: &Scenario,
    mut store: BackupStore,
    faults: &[(Fault<'_>, &str)],
) -> anyhow::Result<()> {
    let cluster = store.cluster(8).await?;
    let admin = admin(&cluster)?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    for (number, (fault, text)) in faults.iter().enumerate() {
        table.put(format!("key-{number}"), "1", PutOptions::default()).await?;
        table.put("a", "1", PutOptions::default()).await?;
        let mut tasks = JoinSet::new();
        match (fault, &mut store) {
            (Fault::Full(disk), _) => disk.fill(0)?,
            (Fault::Paused, BackupStore::S3(server)) => server.pause()?,
            (Fault::WrongSecret, BackupStore::S3(server)) => server.set_client_secret("wrong")?,
            (Fault::Overloaded, BackupStore::S3(server)) => {
                server.kill();
                tasks.spawn(reject_all(server.address()));
            }
            (_, store) => store.take_away()?,
        }
        let id = start_backup(&admin).await?;
        let mut longest = Duration::ZERO;
        let problem = until("the reason is shown", async || {
            let began = Instant::now();
            table.put("a", "1", PutOptions::default()).await?;
            longest = longest.max(began.elapsed());
            let (response, job) = progress(&admin, &id).await?;
            ensure!(job.ended_ms == 0, "the job has ended: {job:?}");
            ensure!(response.problem.contains(text), "the reason for {fault:?} is {:?}", response.problem);
            Ok(response.problem)
        })
        .await?;
        scenario
            .log(format_args!("{fault:?}: the longest write took {longest:?}; the reason is {problem:?}"));
        limit::check("a write", longest, MAX_WRITE)?;
        tasks.shutdown().await;
        match fault {
            Fault::Full(disk) => disk.clear()?,
            _ => store.bring_back().await?,
        }
        await_job(&admin, &id).await?;
    }
    start_restore(&admin, "default", "copy").await?;
    check_restored(&cluster, "copy", &contents(&table).await?).await?;
    cluster.finish()
}

/// Responds to all requests as an overloaded S3 does.
async fn reject_all(address: SocketAddr) -> anyhow::Result<()> {
    let listener = TcpListener::bind(address).await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            stream.read_u8().await?;
            stream
                .write_all(b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .await?;
            // With unread data, closing would reset the connection.
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        });
    }
}
