//! `trilith`, the command line. Each command is a file in `commands/`.
//!
//! ```text
//!   arguments ──▶ commands/… ──▶ client ──▶ cluster
//!                    │
//!                    ▼
//!               output (text or JSON)      exit (exit status and errors)
//! ```
//!
//! Under the name `kubectl-trilith` it is a kubectl plugin: see `kubectl.rs`.

use clap::CommandFactory as _;

use crate::commands::Arguments;
use crate::commands::lock::watchdog;

mod arguments;
mod atomic_file;
mod checkpoint_file;
mod cluster_selection;
mod columns;
pub mod commands;
pub mod contexts;
mod duration;
mod escape;
mod exit;
mod interrupt;
pub mod item_file;
mod json;
mod kubectl;
mod output;
mod progress;
mod quantity;
mod secret_input;

/// Runs the command of this process, and returns its exit status.
pub async fn run() -> std::process::ExitCode {
    if watchdog::is_this_process() {
        watchdog::run();
        return std::process::ExitCode::SUCCESS;
    }
    if kubectl::runs_as_plugin() {
        return kubectl::run().await.into();
    }
    let parsed = Arguments::read(Arguments::command(), std::env::args_os());
    let (arguments, _) = parsed.unwrap_or_else(|error| error.exit());
    let format = arguments.global.output;
    exit::report(&commands::run(arguments).await, format).into()
}
