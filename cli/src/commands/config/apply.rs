//! `trilith config apply`: settings from a file, without Kubernetes.
//!
//! ```text
//!   file ─▶ wanted ─▶ compare with the cluster ─┬─▶ conflicts: nothing is changed
//!                                               └─▶ set what differs, unset what the file has lost
//! ```
//!
//! The cluster stores which source has set a setting. Only the same source changes it afterwards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use proto::v1::{ChangeSettingsRequest, ListSettingsRequest, ListSettingsResponse, Reason, SettingUpdate};
use serde_json::json;
use serde_yaml::Value;
use trilith_client::{Admin, Error};

use super::{Difference, differences_text, update, user};
use crate::exit::Exit;
use crate::output::{Output, note};

const EXAMPLES: &str = "\
The file has one `name: value` per line:

  slow_operation: 200ms
  max_connections: 5000

Settings that were removed from the file return to their defaults. Settings that a person, the
operator or another source has set are not changed. If the file has another value for one of them,
nothing is changed, and the command fails.

Examples:
  trilith config apply settings.yaml --dry-run
  trilith config apply settings.yaml
  trilith config apply team.yaml --source team";

/// No settings have this version. The cluster checks a request that expects it, and then rejects it.
const IMPOSSIBLE_VERSION: u64 = u64::MAX;

/// Set what a file declares, for example from Git.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Apply {
    /// A YAML file with settings.
    file: PathBuf,
    /// The name under which the cluster remembers which settings the file has set. Each file needs its
    /// own. It does not depend on the path of the file.
    #[arg(long, value_name = "NAME", default_value = "default")]
    source: String,
    /// Check the file and show the differences, but change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// The differences between the file and the cluster.
#[derive(Debug, Default)]
struct Plan<'a> {
    /// The settings that change.
    changes: Vec<Difference<'a>>,
    /// The settings that belong to the source afterwards. The cluster unsets its others.
    declared: Vec<SettingUpdate>,
    /// Settings that others have set to another value.
    conflicts: Vec<String>,
}

impl Apply {
    pub async fn run(self, admin: &Admin, out: &mut Output) -> anyhow::Result<Exit> {
        let text = std::fs::read_to_string(&self.file);
        let text = text.with_context(|| format!("cannot read {}", self.file.display()))?;
        let wanted = parse(&self.file, &text)?;
        let listed = admin.list_settings(ListSettingsRequest {}).await?;
        // The prefix keeps a source from being taken for a KVCluster.
        let declared_in = format!("source {}", self.source);
        let Plan { changes, declared, conflicts } = compare(&listed, &declared_in, &wanted);
        let request = |settings: Vec<SettingUpdate>, version: u64| ChangeSettingsRequest {
            settings,
            by: user(),
            declared_in: declared_in.clone(),
            expected_version: Some(version),
        };

        if self.dry_run || !conflicts.is_empty() {
            let all = wanted.iter().map(|(name, value)| update(name, value)).collect();
            let checked = admin.change_settings(request(all, IMPOSSIBLE_VERSION)).await;
            let mut errors = conflicts;
            match checked {
                Ok(_) => {}
                Err(error) if error.reason() == Some(Reason::Conflict) => {}
                Err(Error::InvalidArgument(why) | Error::NotFound(why) | Error::FailedPrecondition(why)) => {
                    errors.push(why.message);
                }
                Err(error) => return Err(error.into()),
            }
            if !errors.is_empty() {
                bail!("nothing was changed: {}", errors.join("; "));
            }
        }
        let mut version = listed.version;
        if !self.dry_run && !changes.is_empty() {
            match admin.change_settings(request(declared, version)).await {
                Ok(answer) => version = answer.settings.map_or(version, |settings| settings.version),
                Err(why) if why.reason() == Some(Reason::Conflict) => {
                    note(format_args!("nothing was changed: {why}"));
                    return Ok(Exit::NotMet);
                }
                Err(error) => return Err(error.into()),
            }
        }
        out.show(
            || {
                let result = if self.dry_run { "dry run" } else { "applied" };
                format!("version {version}: {result}\n{}", differences_text(&changes))
            },
            || {
                let settings = changes
                    .iter()
                    .map(|(name, before, after)| json!({"name": name, "before": before, "after": after}));
                let settings = settings.collect::<Vec<_>>();
                json!({"version": version, "dryRun": self.dry_run, "settings": settings})
            },
        )?;
        Ok(Exit::Done)
    }
}

/// Parses the file. All errors are reported at once.
fn parse(file: &Path, text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let value: Value = serde_yaml::from_str(text).with_context(|| file.display().to_string())?;
    let entries = match value {
        Value::Null => return Ok(BTreeMap::new()),
        Value::Mapping(entries) => entries,
        _ => bail!("{} is not a list of settings: write one `name: value` per line", file.display()),
    };
    let mut settings = BTreeMap::new();
    let mut errors = Vec::new();
    for (name, value) in &entries {
        match (name.as_str(), setting_text(value)) {
            (Some(name), Some(value)) => {
                settings.insert(name.to_owned(), value);
            }
            (Some(name), None) => errors.push(format!("{name} needs a value: a text, a number or a list")),
            (None, _) => errors.push(format!("{name:?} is not the name of a setting")),
        }
    }
    if !errors.is_empty() {
        bail!("{}: {}", file.display(), errors.join("; "));
    }
    Ok(settings)
}

/// The value as `trilith config set` takes it. None: it is empty or not supported.
fn setting_text(value: &Value) -> Option<String> {
    let text = match value {
        Value::Bool(true) => "on".to_owned(),
        Value::Bool(false) => "off".to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.trim().to_owned(),
        Value::Sequence(items) => items.iter().map(setting_text).collect::<Option<Vec<_>>>()?.join(","),
        _ => return None,
    };
    Some(text).filter(|text| !text.is_empty())
}

/// Compares the settings in the file with those of the cluster.
fn compare<'a>(
    listed: &'a ListSettingsResponse,
    declared_in: &str,
    wanted: &'a BTreeMap<String, String>,
) -> Plan<'a> {
    let mut plan = Plan::default();
    let set =
        listed.settings.iter().filter_map(|setting| Some((setting.name.as_str(), setting.set.as_ref()?)));
    let set: BTreeMap<_, _> = set.collect();
    for (name, value) in wanted {
        let current = set.get(name.as_str());
        let before = current.map(|current| current.value.as_str());
        let is_same = before == Some(value.as_str());
        if let Some(other) = current.filter(|current| current.declared_in != declared_in) {
            if !is_same {
                plan.conflicts.push(conflict(name, value, &other.value, &other.by, &other.declared_in));
            }
            continue;
        }
        if !is_same {
            plan.changes.push((name.as_str(), before, Some(value.as_str())));
        }
        plan.declared.push(update(name, value));
    }
    let removed = set
        .into_iter()
        .filter(|(name, current)| current.declared_in == declared_in && !wanted.contains_key(*name));
    plan.changes.extend(removed.map(|(name, current)| (name, Some(current.value.as_str()), None)));
    plan
}

fn conflict(name: &str, value: &str, current: &str, by: &str, declared_in: &str) -> String {
    if !declared_in.is_empty() {
        return format!(
            "{name} is {current} in {declared_in}, and {value} in the file: declare it in one place"
        );
    }
    let by = if by.is_empty() { "a person" } else { by };
    format!(
        "{by} has set {name} to {current}, and the file has {value}: run `trilith config unset {name}`, or remove \
         it from the file"
    )
}

#[cfg(test)]
mod tests {
    use proto::v1::{ClusterSetting, SettingStatus};

    use super::*;

    const SOURCE: &str = "source default";

    fn listed(settings: &[(&str, &str, &str)]) -> ListSettingsResponse {
        let status = |(name, value, declared_in): &(&str, &str, &str)| SettingStatus {
            name: (*name).to_owned(),
            set: Some(ClusterSetting {
                value: (*value).to_owned(),
                declared_in: (*declared_in).to_owned(),
                ..ClusterSetting::default()
            }),
            ..SettingStatus::default()
        };
        let settings = settings.iter().map(status).collect();
        ListSettingsResponse { settings, ..ListSettingsResponse::default() }
    }

    #[test]
    fn only_the_settings_of_the_source_change() {
        let wanted = parse(Path::new("f"), "a: 2\nb: 1\nc: new\nsame: x").unwrap();
        let own = [("a", "1", SOURCE), ("b", "1", SOURCE), ("old", "1", SOURCE)];
        let listed = listed(&[own.as_slice(), &[("mine", "1", ""), ("same", "x", "")]].concat());
        let plan = compare(&listed, SOURCE, &wanted);
        let changes = [("a", Some("1"), Some("2")), ("c", None, Some("new")), ("old", Some("1"), None)];
        assert_eq!(plan.changes, changes);
        assert_eq!(plan.declared, [update("a", "2"), update("b", "1"), update("c", "new")]);
        assert!(plan.conflicts.is_empty(), "{:?}", plan.conflicts);
    }

    #[test]
    fn settings_of_others_are_conflicts() {
        let wanted = parse(Path::new("f"), "a: 2\nb: 2").unwrap();
        let listed = listed(&[("a", "1", ""), ("b", "1", "KVCluster shop/main")]);
        let plan = compare(&listed, SOURCE, &wanted);
        assert_eq!((plan.changes.len(), plan.declared.len()), (0, 0));
        assert!(plan.conflicts[0].contains("trilith config unset a"), "{:?}", plan.conflicts);
        assert!(plan.conflicts[1].contains("KVCluster shop/main"), "{:?}", plan.conflicts);
    }

    #[test]
    fn values_are_the_same_as_in_the_file_of_a_node() {
        let read = |text: &str| parse(Path::new("f"), text);
        let parsed = read("a: 200ms\nb: 5000\nc: off\nd: true\ne: [x, y]\n").unwrap();
        assert_eq!(parsed.into_values().collect::<Vec<_>>(), ["200ms", "5000", "off", "on", "x,y"]);
        assert!(read("# nothing\n").unwrap().is_empty());
        let error = read("a:\nb: {c: 1}\n1: x").unwrap_err().to_string();
        for part in ["a needs", "b needs", "not the name"] {
            assert!(error.contains(part), "{error}");
        }
        assert!(read("- a").is_err());
    }
}
