//! `e2e-workload-checker`: the workload checker. It runs in the Kubernetes cluster under test, writes and
//! reads without pause, and checks the history of its operations.

#![expect(clippy::print_stdout, reason = "standard output is its log")]

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;
use e2e::workload_checker::Settings;
use e2e::workload_checker::checker::Checker;
use e2e::workload_checker::data_types::DataTypes;
use e2e::workload_checker::isolated_reader::IsolatedReader;
use e2e::workload_checker::report::Verdict;
use e2e::workload_checker::server::{self, ServerState};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, watch};
use tokio::time::interval;

/// The port of the Redis protocol.
const REDIS_PORT: u16 = 6379;

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let settings = Settings::parse();
    let listener = listener::bind(settings.http).await.context("cannot bind the HTTP address")?;
    let mut terminate = signal(SignalKind::terminate())?;
    if settings.isolated || settings.data_types {
        let routes = if settings.isolated {
            let reader = IsolatedReader::new(&settings)?;
            tokio::spawn(Arc::clone(&reader).read());
            server::isolated_reader_routes(reader)
        } else {
            server::data_types_routes(Arc::new(start_data_types(&settings)?))
        };
        let ended = async move {
            terminate.recv().await;
        };
        axum::serve(listener, routes).with_graceful_shutdown(ended).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let work = Checker::new(&settings)?;
    let (verdict_sender, verdict) = watch::channel(None);
    let end = Arc::new(Notify::new());
    let state = ServerState { checker: Arc::clone(&work), stop: Arc::clone(&end), verdict: verdict.clone() };
    let mut published = verdict;
    let judged = async move {
        // Fails only when the program exits without a verdict.
        let _ = published.wait_for(Option::is_some).await;
    };
    let serving = tokio::spawn(
        axum::serve(listener, server::checker_routes(state)).with_graceful_shutdown(judged).into_future(),
    );
    let ended = async {
        tokio::select! {
            () = end.notified() => {}
            _ = terminate.recv() => {}
        }
    };
    let verdict = run_checker(&work, &settings, ended).await;
    println!("{}", serde_json::to_string(&verdict)?);
    verdict_sender.send_replace(Some(verdict.clone()));
    serving.await??;
    Ok(if verdict.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn start_data_types(settings: &Settings) -> anyhow::Result<DataTypes> {
    let user_folder = settings.user_folder.as_deref().context("--data-types needs --user-folder")?;
    let host = settings.endpoint.split(':').next().unwrap_or_default();
    let endpoints = vec![settings.endpoint.clone()];
    let redis = [format!("{host}:{REDIS_PORT}")];
    DataTypes::start(endpoints, &redis, user_folder, settings.deadline(), settings.seed)
}

/// Runs the workload until `ended` completes, prints a report every second, and returns the
/// verdict.
async fn run_checker(work: &Arc<Checker>, settings: &Settings, ended: impl Future<Output = ()>) -> Verdict {
    let reports = async {
        let mut seconds = interval(Duration::from_secs(1));
        loop {
            seconds.tick().await;
            if let Ok(line) = serde_json::to_string(&work.report()) {
                println!("{line}");
            }
        }
    };
    let works = async {
        work.start(settings).await;
        reports.await;
    };
    tokio::select! {
        () = works => {}
        () = ended => {}
    }
    work.finish().await
}
