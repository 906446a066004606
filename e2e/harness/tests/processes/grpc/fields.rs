//! Shows that each field of each public request is obeyed or rejected.
//!
//! ```text
//!   descriptors ─▶ all fields ══ must equal ══ the fields of the cases ◀─ kv.yaml, admin.yaml
//!                                                       │
//!         without the field, again without it, with it  ▼  from the same state
//!                                       the same outcome twice, and then another one
//! ```
//!
//! The case of an operation also runs in a batch, an atomic batch, both lists of a transaction, and a stream.

mod cases;
mod messages;
mod runner;

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use serde_yaml::Value;

use self::cases::{Case, Phase};
use self::runner::Runner;

/// A field that needs a scenario of its own, with the file and the flag of that scenario.
const DROP_CHANGED_TABLES: (&str, &str, &str) =
    ("RecoverMetadata.drop_changed_tables", include_str!("../recovery.rs"), "--drop-changed-tables");

pub fn descriptors() -> anyhow::Result<DescriptorPool> {
    Ok(DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET)?)
}

/// Adds the paths of all fields that have no fields themselves. Each kind of `Operation` is the request of a
/// method, so its fields are found there.
fn add_fields(message: &MessageDescriptor, path: &str, fields: &mut BTreeSet<String>) {
    for field in message.fields() {
        let path = format!("{path}.{}", field.name());
        match field.kind() {
            Kind::Message(inner) if inner.fields().len() > 0 && inner.name() != "Operation" => {
                add_fields(&inner, &path, fields);
            }
            _ => drop(fields.insert(path)),
        }
    }
}

#[test]
fn each_field_has_a_case() -> anyhow::Result<()> {
    let pool = descriptors()?;
    let mut fields = BTreeSet::new();
    for service in pool.services() {
        service.methods().for_each(|method| add_fields(&method.input(), method.name(), &mut fields));
    }
    let (field, scenario, flag) = DROP_CHANGED_TABLES;
    ensure!(scenario.contains(flag) && fields.remove(field), "{field} has no scenario");
    let covered: BTreeSet<String> = cases::all(&pool)?.iter().map(Case::name).collect();
    let missing: Vec<_> = fields.symmetric_difference(&covered).collect();
    ensure!(missing.is_empty(), "add cases to kv.yaml or admin.yaml for {missing:#?}");

    let operation = pool.get_message_by_name("trilith.v1.Operation").context("no Operation")?;
    for kind in operation.fields() {
        let request = kind.kind().as_message().context("an operation is a message")?.name().to_owned();
        let method = request.trim_end_matches("Request");
        ensure!(
            covered.iter().any(|name| name.starts_with(&format!("{method}."))),
            "{request} has no method"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-exhaustive"]
async fn each_field_of_the_data_api_is_obeyed_or_rejected() -> anyhow::Result<()> {
    let _scenario = Scenario::start("fields of KV")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 0, ..ClusterOptions::default() }).await?;
    let mut runner = Runner::new(&cluster).await?;
    check_all(&mut runner, Phase::Data).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-exhaustive"]
async fn each_field_of_the_admin_api_is_obeyed_or_rejected() -> anyhow::Result<()> {
    let scenario = Scenario::start("fields of Admin")?;
    let store = tempfile::tempdir()?;
    let url = format!("file://{}", store.path().display());
    let arguments = ["--rebalance=manual", "--slow-operation=1ms", &format!("--backup-store={url}")];
    let arguments = arguments.map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::form(ClusterOptions { partitions: 0, arguments, ..Default::default() }).await?;
    cluster.await_meta_voters().await?;
    let mut runner = Runner::new(&cluster).await?;
    runner.define("store", url);
    let endpoint = cluster.endpoint(0)?;
    trilith(&endpoint, &["backup", "now"]).await?.success()?;
    runner.create_single_replicas().await?;
    check_all(&mut runner, Phase::Admin).await?;
    scenario.log("the cases of a healthy cluster hold");

    let cluster_folder =
        fs::read_dir(store.path())?.flatten().find(|entry| entry.path().join("data").exists());
    fs::remove_dir_all(cluster_folder.context("the store has no data")?.path().join("data"))?;
    cluster.kill9(2)?;
    check_all(&mut runner, Phase::NodeLost).await?;
    cluster.kill9(1)?;
    check_all(&mut runner, Phase::QuorumLost).await?;
    cluster.finish()
}

async fn check_all(runner: &mut Runner, phase: Phase) -> anyhow::Result<()> {
    let mut cases = cases::all(&descriptors()?)?;
    cases.retain(|case| case.group.phase == phase);
    let mut check_remaining = async || {
        let mut failures = Vec::new();
        for case in std::mem::take(&mut cases) {
            if let Err(error) = check(runner, &case).await {
                failures.push(format!("{}: {error:#}", case.name()));
                cases.push(case);
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        Ok(())
    };
    match phase {
        Phase::Data | Phase::Admin => check_remaining().await,
        // The nodes need a moment to notice the loss.
        Phase::NodeLost | Phase::QuorumLost => until("all cases hold", check_remaining).await,
    }
}

async fn check(runner: &mut Runner, case: &Case) -> anyhow::Result<()> {
    let field = case.field()?;
    // Each pair has a request and what it is compared with. `null` is the default value.
    let mut pairs = vec![(case.request.clone(), case.with_field(None))];
    if field.supports_presence() && field.kind().as_message().is_none() {
        pairs.push((case.request.clone(), case.with_field(Some(Value::Null))));
        if field.kind() == Kind::Bool {
            pairs.push((case.with_field(Some(Value::Null)), case.with_field(None)));
        }
    }
    for context in runner::contexts(&case.method) {
        for (index, (with, without)) in pairs.iter().enumerate() {
            let control = runner.stable_outcome(case, context, without).await?;
            let outcome = runner.outcome(case, context, with).await?;
            // The first comparison must differ. So a case whose other fields are invalid fails.
            let is_rejected =
                (context.is_some() || index > 0) && outcome.to_string().contains("InvalidRequest");
            ensure!(outcome != control || is_rejected, "in {context:?}, {with:?} has no effect: {outcome}");
        }
    }
    Ok(())
}
