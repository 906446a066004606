//! What a pod gives a server, for a process on this machine: a memory limit that includes the page cache, a
//! processor quota, and a volume of its own on a modelled disk. The benchmarks and the end-to-end tests share it.
//! All of it needs root.

mod control_group;
mod disk_model;
mod volume;

pub use control_group::ControlGroup;
pub use disk_model::{DiskModel, ModelledDisk};
pub use volume::{DiskUsage, Volume};

/// Runs a program, and returns its standard output.
fn run(command: &mut std::process::Command) -> anyhow::Result<String> {
    use anyhow::Context as _;
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{name} failed ({})\n{error}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
