//! Tests that all clients behave alike: the Rust client and those in `clients`. Each is used through its
//! driver (`e2e::driver`).
//!
//! ```text
//!   languages    finds the clients that were built
//!   apis         the blocking and the asynchronous API of a client
//!   vectors      the tables in clients/contract
//!   arguments    invalid calls and user folders, and passwords in endpoints
//!   failures     scripted nodes that fail, and the requests that they receive
//!   requests     options that only a scripted node sees, renewals that hang, and the throttle
//!   calls        each ability and option on a real cluster
//!   locks        locks and elections between languages
//!   fencing      guarded writes while holders are paused and leaders are killed
//!   comparison   random calls on a real cluster, with the same results in all languages
//!   commands     Redis commands, their replies, and collections in scans and watches
//!   faults       a killed and a paused node under load, and cancelled calls
//!   examples     the example program of each language
//!   security     TLS and users
//! ```

mod apis;
mod arguments;
mod calls;
mod commands;
mod comparison;
mod examples;
mod failures;
mod faults;
mod fencing;
pub mod languages;
mod locks;
mod requests;
mod security;
mod vectors;

use anyhow::ensure;
use e2e::driver::Driver;
use e2e::programs::run_to_end;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use futures::future::try_join_all;
use serde_json::json;
use tokio::process::Command;

use apis::Api;
use languages::Language;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_decide_as_the_contract_defines() -> anyhow::Result<()> {
    try_join_all(languages::all()?.iter().map(vectors::check)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_handle_failures_of_nodes() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients: failures")?;
    let languages = languages::all()?;
    failures::requests_are_the_same(&languages).await?;
    scenario.log("all clients send the same requests");
    try_join_all(languages.iter().map(failures::check)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_work_with_a_real_cluster() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients: cluster")?;
    let languages = languages::all()?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    // One after the other, because they use the same keys. A tour can be repeated.
    for language in languages.iter().chain(&languages) {
        let mut tour = Command::new(&language.tour);
        tour.env("TRILITH_ENDPOINT", cluster.endpoints());
        let output = run_to_end(&language.name, &mut tour, b"").await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "the tour of {} failed: {errors}", language.name);
    }
    scenario.log("the tours work");
    let endpoints = cluster.endpoints();
    // The check of the Java example deletes all sessions, which would include that of the README.
    for language in &languages {
        examples::check(language, &endpoints).await?;
    }
    scenario.log("the examples work");
    comparison::run(&scenario, &cluster, &languages).await?;
    try_join_all(languages.iter().map(|language| commands::check(&cluster, language))).await?;
    scenario.log("all clients return the replies of commands");
    faults::run(&scenario, &mut cluster, &languages).await?;
    try_join_all(languages.iter().map(|language| forked_processes_write(language, &endpoints))).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_have_the_same_abilities_and_share_locks() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients: abilities")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let mut apis = Vec::new();
    for language in languages::all()? {
        apis.extend(Api::start(&language, &cluster.endpoints(), &[])?);
    }
    try_join_all(apis.iter().map(|api| calls::check(&cluster, api))).await?;
    scenario.log("all clients have all abilities");
    let pairs = apis.iter().zip(apis.iter().cycle().skip(2));
    tokio::try_join!(
        calls::check_rare_events(&cluster, &apis),
        try_join_all(apis.iter().map(|api| locks::is_renewed(&cluster, api))),
        try_join_all(pairs.map(|(holder, waiter)| locks::is_handed_over(holder, waiter))),
    )?;
    scenario.log("watches restart, and locks are renewed and handed over");
    fencing::run(&scenario, &mut cluster, &apis).await?;
    locks::outlive_their_holders(&apis).await?;
    scenario.log("waiters get the locks of killed holders");
    cluster.finish()
}

/// Two processes that share a client after a fork must not use the same sequence numbers: the writes of
/// one of them would be lost.
async fn forked_processes_write(language: &Language, endpoints: &str) -> anyhow::Result<()> {
    const WRITES: usize = 50;
    let driver = language.start(endpoints, &[])?;
    let prefix = format!("fork/{}/", language.name);
    match driver.call(json!({ "op": "fork", "key": prefix, "n": WRITES })).await? {
        Err(error) if error.name == "Unsupported" && language.name != "python" => {
            return driver.finish().await;
        }
        result => result?,
    };
    let items = driver.call(json!({ "op": "scan", "prefix": prefix, "keys_only": true })).await??;
    let count = items.as_array().map_or(0, Vec::len);
    ensure!(count == 2 * WRITES, "{}: {count} of {} writes were applied", language.name, 2 * WRITES);
    driver.finish().await
}

/// Checks that a client without calls has no tasks or threads left, and that its driver exits.
async fn end(language: &Language, driver: &Driver) -> anyhow::Result<()> {
    until("no task or thread is left", async || {
        let left = driver.call(json!({ "op": "memory" })).await??;
        ensure!(left == 0, "{} has {left}", language.name);
        Ok(())
    })
    .await?;
    driver.finish().await
}
