//! `kubectl trilith report`: collects diagnostics for a support request into a folder. Users should
//! review it before they send it.
//!
//! It contains neither data nor secrets: values of environment variables and keys in logs are
//! redacted.

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use proto::v1::{
    ListEventsRequest, ListMovesRequest, ListPartitionsRequest, ListSettingsRequest, SettingsHistoryRequest,
    StatusRequest,
};
use serde_json::Value;

use super::{ClusterSelector, Tunnel};
use crate::exit::Exit;
use crate::output::note;

const REDACTED: &str = "(redacted)";
/// Fields of log lines that may contain a key.
const KEY_FIELDS: [&str; 2] = ["key", "path"];
/// Limits the log of each container.
const LOG_TAIL_FLAG: &str = "--tail=5000";

/// Collect diagnostics for a support request.
#[derive(Debug, Args)]
pub struct Report {
    /// The folder to create. It must not exist yet.
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
}

impl Report {
    /// Collects the diagnostics. A file that cannot be collected contains the error instead.
    pub async fn run(self, selector: &ClusterSelector) -> anyhow::Result<Exit> {
        let cluster = selector.cluster().await?;
        let out = self.out.unwrap_or_else(|| PathBuf::from(format!("trilith-report-{cluster}")));
        fs::create_dir(&out).with_context(|| format!("cannot create the folder {}", out.display()))?;
        let write = |name: &str, content: anyhow::Result<String>| {
            let text = content.unwrap_or_else(|error| format!("could not be collected: {error:#}\n"));
            fs::write(out.join(name), text).with_context(|| format!("cannot write {name}"))
        };
        let labels = format!("app.kubernetes.io/name=trilith,app.kubernetes.io/instance={cluster}");
        for (name, words) in [
            ("declared.json", vec!["get", "kvclusters,kvtables,kvusers,kvbackups", "--output", "json"]),
            (
                "objects.json",
                vec![
                    "get",
                    "statefulsets,pods,persistentvolumeclaims,services,configmaps",
                    "--selector",
                    &labels,
                    "--output",
                    "json",
                ],
            ),
        ] {
            write(name, selector.kubectl_output(&words).await.and_then(|text| redact_secrets(&text)))?;
        }
        write("events.txt", selector.kubectl_output(&["get", "events", "--sort-by=.lastTimestamp"]).await)?;
        write("version.txt", selector.kubectl_output(&["version"]).await)?;
        let pods = selector
            .kubectl_output(&[
                "get",
                "pods",
                "--selector",
                &labels,
                "--output",
                "jsonpath={.items[*].metadata.name}",
            ])
            .await;
        for pod in pods.unwrap_or_default().split_whitespace() {
            write(
                &format!("{pod}.log"),
                selector.kubectl_output(&["logs", pod, LOG_TAIL_FLAG]).await.map(|log| redact_keys(&log)),
            )?;
            // Most pods have never been restarted.
            if let Ok(previous) = selector.kubectl_output(&["logs", pod, "--previous", LOG_TAIL_FLAG]).await {
                write(&format!("{pod}-before.log"), Ok(redact_keys(&previous)))?;
            }
        }
        write("cluster.txt", data_plane_status(selector, &cluster).await)?;
        note(format_args!("the report is in {}: review it before you send it", out.display()));
        Ok(Exit::Done)
    }
}

/// Status, partitions, moves and settings from the metadata leader.
async fn data_plane_status(selector: &ClusterSelector, cluster: &str) -> anyhow::Result<String> {
    let tunnel = Tunnel::to(selector, cluster).await?;
    let admin =
        trilith_client::Client::connect_lazy(vec![tunnel.endpoint()], trilith_client::Options::default())?
            .admin();
    let status = admin.status(StatusRequest::default()).await?;
    let partitions = admin.list_partitions(ListPartitionsRequest::default()).await?;
    let moves = admin.list_moves(ListMovesRequest {}).await?;
    let settings = admin.list_settings(ListSettingsRequest {}).await?.settings;
    let changed: Vec<_> = settings.into_iter().filter_map(|setting| setting.set).collect();
    let history = admin.settings_history(SettingsHistoryRequest {}).await?;
    let events = admin.list_events(ListEventsRequest::default()).await?;
    Ok(format!("{status:#?}\n{partitions:#?}\n{moves:#?}\n{changed:#?}\n{history:#?}\n{events:#?}\n"))
}

/// Redacts parts of Kubernetes objects that may be secret.
fn redact_secrets(json: &str) -> anyhow::Result<String> {
    let mut objects: Value = serde_json::from_str(json)?;
    redact(&mut objects);
    Ok(serde_json::to_string_pretty(&objects)?)
}

fn redact(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.remove("managedFields");
            // The error of a failed index build names the conflicting keys.
            if let Some(failure) = members.get_mut("failure") {
                *failure = REDACTED.into();
            }
            // This annotation repeats the whole object as text.
            members.remove("kubectl.kubernetes.io/last-applied-configuration");
            if let Some(Value::Array(variables)) = members.get_mut("env") {
                for variable in variables.iter_mut().filter_map(Value::as_object_mut) {
                    let own = variable
                        .get("name")
                        .and_then(Value::as_str)
                        .is_some_and(|name| name.starts_with("TRILITH_"));
                    if !own && variable.contains_key("value") {
                        variable.insert("value".to_owned(), REDACTED.into());
                    }
                }
            }
            members.values_mut().for_each(redact);
        }
        Value::Array(items) => items.iter_mut().for_each(redact),
        _ => {}
    }
}

/// Redacts keys and request paths in the log of a node. Request paths contain keys.
fn redact_keys(log: &str) -> String {
    let line = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(Value::Object(mut fields)) => {
            for name in KEY_FIELDS {
                if let Some(value) = fields.get_mut(name) {
                    *value = REDACTED.into();
                }
            }
            Value::Object(fields).to_string()
        }
        // A line of plain text. A key can contain any character, so the rest of the line is
        // removed.
        _ => {
            let at = KEY_FIELDS.iter().filter_map(|name| line.find(&format!(" {name}="))).min();
            at.and_then(|at| line.get(..at)).map_or(line.to_owned(), |before| format!("{before} {REDACTED}"))
        }
    };
    log.lines().map(|text| line(text) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_keys_are_redacted() {
        let pod = r#"{"items":[{"metadata":{"managedFields":[1],"annotations":{"kubectl.kubernetes.io/last-applied-configuration":"hunter2"}},
            "spec":{"containers":[{"env":[{"name":"PASSWORD","value":"hunter2"},{"name":"TRILITH_NAME","value":"n"},
            {"name":"A","valueFrom":{"secretKeyRef":{"name":"s"}}}]}]}}]}"#;
        let shown = redact_secrets(pod).unwrap();
        assert!(!shown.contains("hunter2") && !shown.contains("managedFields"), "{shown}");
        assert!(shown.contains("\"n\"") && shown.contains("secretKeyRef"), "{shown}");
        let log = "{\"level\":\"WARN\",\"key\":\"user:anna\"}\n{\"path\":\"/api/v1/kv/user:anna\"}\n\
            WARN slow took=1s key=\"user:anna\" size=1\nplain\n";
        let shown = redact_keys(log);
        assert!(!shown.contains("anna") && shown.ends_with("took=1s (redacted)\nplain\n"), "{shown}");
    }
}
