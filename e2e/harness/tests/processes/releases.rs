//! This version reads the data folders, backups and resume tokens of all releases, and has their names.
//!
//! `e2e/fixtures/write.sh` wrote them, and `e2e/fixtures/check.sh` knows their content.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use e2e::commands::shell;
use e2e::programs::{find, run_blocking};
use e2e::{Cluster, ClusterOptions, Scenario};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../fixtures");

#[tokio::test(flavor = "multi_thread")]
async fn the_fixtures_of_all_releases_are_readable() -> anyhow::Result<()> {
    let scenario = Scenario::start("fixtures of releases")?;
    for entry in fs::read_dir(format!("{FIXTURES}/releases"))? {
        let release = entry?.path();
        if release.is_dir() {
            read_fixtures(&scenario, &release).await?;
        }
    }
    Ok(())
}

/// An unreleased version has no fixtures in the repository, so that its formats can change.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-programs"]
async fn this_version_writes_fixtures_and_reads_them() -> anyhow::Result<()> {
    let scenario = Scenario::start("fixtures of this version")?;
    let folder = tempfile::tempdir()?;
    let release = folder.path().join(env!("CARGO_PKG_VERSION"));
    let programs = find("trilith-node")?.with_file_name("");
    let line = format!("'{FIXTURES}/write.sh' '{}' '{}'", programs.display(), release.display());
    shell("", &line).await?.success()?;
    read_fixtures(&scenario, &release).await
}

async fn read_fixtures(scenario: &Scenario, release: &Path) -> anyhow::Result<()> {
    let files = unpack(release)?;
    let key = format!("--encryption-key={}", files.path().join("key").display());
    let credentials = format!("--backup-credentials={}", files.path().join("credentials").display());
    let read_data_folders = async {
        for (name, arguments) in
            [("plain", &[][..]), ("encrypted", &[key.as_str(), credentials.as_str()][..])]
        {
            scenario.log(format_args!("{}: {name}", release.display()));
            let cluster = start_node(release, files.path().join(name), arguments).await?;
            cluster.await_healthy().await?;
            check(cluster, name, release, files.path()).await?;
        }
        Ok(())
    };
    let restore_backup = async {
        scenario.log(format_args!("{}: backup", release.display()));
        let cluster = start_node(release, files.path().join("data"), &[]).await?;
        check(cluster, "backup", release, files.path()).await
    };
    tokio::try_join!(read_data_folders, restore_backup)?;
    Ok(())
}

fn unpack(release: &Path) -> anyhow::Result<tempfile::TempDir> {
    let folder = tempfile::tempdir()?;
    let target = folder.path().display().to_string();
    for name in ["data.tar.gz", "backup.tar.gz"] {
        run_blocking("tar", &["-xzf", &release.join(name).display().to_string(), "-C", &target])?;
    }
    Ok(folder)
}

/// Starts a node whose clock is a minute after the release's fixtures. Otherwise their TTLs and their history
/// would expire some day.
async fn start_node(release: &Path, data: PathBuf, arguments: &[&str]) -> anyhow::Result<Cluster> {
    let written_seconds: i64 = fs::read_to_string(release.join("time"))?.trim().parse()?;
    let now_seconds = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    let options = ClusterOptions { nodes: 0, fault_injection: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_nodes(options).await?;
    let node = cluster.add_stopped_node(Some(data))?;
    cluster.set_clock(node, (written_seconds + 60 - now_seconds) * 1000)?;
    cluster.start_with(node, arguments).await?;
    Ok(cluster)
}

async fn check(cluster: Cluster, name: &str, release: &Path, files: &Path) -> anyhow::Result<()> {
    let folders = format!("'{}' '{}'", release.display(), files.display());
    let addresses =
        format!("{} {} {}", cluster.http_address(0)?, cluster.redis_address(0)?, cluster.text_address(0)?);
    let line = format!("'{FIXTURES}/check.sh' {name} {folders} {addresses}");
    shell(&cluster.endpoints(), &line).await?.success()?;
    cluster.finish()
}
