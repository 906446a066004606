//! Finds the programs of the systems. Scripts of the repository download or build the other systems.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;

use super::output;
use crate::options::Options;
use crate::row::{Row, System};

#[derive(Default)]
pub struct Programs {
    paths: BTreeMap<System, PathBuf>,
    /// The name and the version of each system.
    pub versions: Vec<String>,
}

impl Programs {
    /// Finds all programs that the rows need, so that a missing one fails before the first load.
    pub fn find(options: &Options, rows: &[Row]) -> anyhow::Result<Self> {
        let mut programs = Self::default();
        if !options.endpoints.is_empty() {
            programs.versions.push("an existing cluster".to_owned());
            return Ok(programs);
        }
        let systems: BTreeSet<System> = rows.iter().flat_map(|row| options.systems(row)).collect();
        for system in systems {
            let path = locate(system, options).with_context(|| {
                format!("cannot get {system}: see the needs of `make bench`, or leave it out with --systems")
            })?;
            programs.versions.push(format!("{system} {}", version(&path)?));
            programs.paths.insert(system, std::path::absolute(path)?);
        }
        Ok(programs)
    }

    pub fn path(&self, system: System) -> anyhow::Result<&Path> {
        Ok(self.paths.get(&system).with_context(|| format!("{system} is not selected"))?)
    }
}

fn locate(system: System, options: &Options) -> anyhow::Result<PathBuf> {
    Ok(match system {
        System::Trilith => match &options.programs {
            Some(folder) => folder.join("trilith"),
            None => std::env::current_exe()?.with_file_name("trilith"),
        },
        System::Baseline => options.baseline.as_ref().context("--baseline is missing")?.join("trilith"),
        System::Etcd => match &options.etcd {
            Some(path) => path.clone(),
            None => script("bench/etcd.sh", &[])?,
        },
        System::Valkey | System::ValkeyAlone => script("bench/valkey.sh", &[])?.join("valkey-server"),
        System::Kvrocks => kvrocks()?,
    })
}

pub fn kvrocks() -> anyhow::Result<PathBuf> {
    script("scripts/prebuilt.sh", &["kvrocks"])
}

fn script(name: &str, arguments: &[&str]) -> anyhow::Result<PathBuf> {
    output(Command::new(name).args(arguments).stderr(Stdio::inherit())).map(PathBuf::from)
}

fn version(program: &Path) -> anyhow::Result<String> {
    let text = output(Command::new(program).arg("--version"))?;
    let version = text.split([' ', '=', '\n']).find(|word| word.starts_with(char::is_numeric));
    Ok(version.with_context(|| format!("{} prints no version", program.display()))?.to_owned())
}
