//! Scenario 22. A `KVBackup` completes with changed credentials, and a dropped table is created from it.
//! Then the whole namespace is deleted with all volumes. A new `KVCluster` of the same name gets its data
//! from the backup, although the operator crashes right after the start of the restore. No table of the
//! backup is created empty.

use std::collections::BTreeMap;
use std::fs;

use anyhow::ensure;
use crds::cluster::{Backup, Retention};
use crds::{KVBackup, KVBackupSpec, KVCluster, KVTable};
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::s3::S3Server;
use e2e::workload_checker::bulk::{IndexQuery, Load};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

const ITEMS: u64 = 20_000;
const PEOPLE: &str = "people";
pub const CREDENTIALS: &str = "backup-credentials";
const FAULT: &str = "after:restore";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut store = S3Server::start(stage.kube.test_address().await?, &std::env::temp_dir()).await?;
    let mut orders = samples::cluster("orders", 3);
    let secret = Some(CREDENTIALS.to_owned());
    orders.spec.backup = Some(Backup {
        store: store.url(),
        credentials: secret,
        schedule: None,
        keep: None,
        test_schedule: None,
    });

    stage.declare(&credentials(&store)?).await?;
    let checker = stage.start_cluster(&orders, &samples::table("before", "orders")).await?;
    stage.declare(&people(&Value::Null)?).await?;
    stage.await_condition::<KVTable>(PEOPLE, "Ready", "True").await?;
    checker.load(&Load { table: PEOPLE.to_owned(), items: ITEMS }).await?;
    let processes = async || {
        let statuses =
            stage.pods("orders").await?.into_iter().filter_map(|pod| pod.status?.container_statuses);
        anyhow::Ok(statuses.flatten().map(|status| status.container_id).collect::<Vec<_>>())
    };
    let before = processes().await?;
    // The server has another secret key after this.
    store.restart().await?;
    stage.declare(&credentials(&store)?).await?;
    let spec = KVBackupSpec { cluster: "orders".to_owned(), deletion_policy: Retention::Retain };
    stage.declare(&KVBackup::new("on-request", spec)).await?;
    stage.await_condition::<KVBackup>("on-request", "Ready", "True").await?;
    ensure!(processes().await? == before, "nodes were restarted for the changed Secret");
    stage.log("the backup has used the changed Secret");

    stage.delete::<KVTable>(PEOPLE).await?;
    stage.await_gone::<KVTable>(PEOPLE).await?;
    stage.declare(&people(&json!({}))?).await?;
    stage.await_condition::<KVTable>(PEOPLE, "Ready", "True").await?;
    check_items(&checker).await?;
    checker.finish().await?;
    stage.log("a dropped table was created from the backup");

    stage.recreate_namespace().await?;
    stage.log("the namespace is lost");
    stage.kube.set_fault(FAULT).await?;
    stage.declare(&credentials(&store)?).await?;
    stage.declare(&orders).await?;
    stage.declare(&people(&Value::Null)?).await?;
    stage.declare(&samples::table("after", "orders")).await?;
    stage.kube.await_fault(FAULT).await?;
    stage.log("the operator crashed during the restore");
    stage.await_ready("orders", PEOPLE).await?;
    stage.await_condition::<KVCluster>("orders", "Restored", "True").await?;
    stage.await_condition::<KVTable>("after", "Ready", "True").await?;
    check_items(&stage.start_checker("orders", "after").await?).await?;
    stage.ensure_operator().await
}

pub fn credentials(store: &S3Server) -> anyhow::Result<Secret> {
    let files = ["aws_access_key_id", "aws_secret_access_key"]
        .map(|name| fs::read(store.credentials().join(name)).map(|text| (name.to_owned(), ByteString(text))));
    let data: BTreeMap<_, _> = files.into_iter().collect::<Result<_, _>>()?;
    let metadata = ObjectMeta { name: Some(CREDENTIALS.to_owned()), ..ObjectMeta::default() };
    Ok(Secret { metadata, data: Some(data), ..Secret::default() })
}

fn people(restore: &Value) -> anyhow::Result<KVTable> {
    Ok(serde_json::from_value(json!({
        "apiVersion": "kv.trilith.dev/v1beta1",
        "kind": "KVTable",
        "metadata": { "name": PEOPLE },
        "spec": {
            "cluster": "orders",
            "restore": restore,
            "values": { "constraint": "Json" },
            "indexes": [{ "name": "city", "path": "$.city", "type": "String" }],
            "deletionPolicy": "Delete",
        },
    }))?)
}

async fn check_items(checker: &WorkloadChecker) -> anyhow::Result<()> {
    let query = IndexQuery { table: PEOPLE.to_owned(), index: "city".to_owned(), value: 7, loaded: ITEMS };
    let found = checker.count_by_index(&query).await?;
    ensure!(found.counted == found.loaded, "the index finds {} of {} items", found.counted, found.loaded);
    Ok(())
}
