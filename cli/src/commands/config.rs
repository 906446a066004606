//! `trilith config …`

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use proto::v1::{
    ChangeSettingsRequest, ListSettingsRequest, ListSettingsResponse, Reason, SettingChange, SettingStatus,
    SettingUpdate, SettingsHistoryRequest,
};
use serde_json::json;
use trilith_client::Admin;

use self::apply::Apply;
use crate::arguments::Global;
use crate::columns::{Columns, bad};
use crate::duration::{now_ms, show_age};
use crate::exit::Exit;
use crate::output::{Output, note};

mod apply;

const EXAMPLES: &str = "\
Settings apply to all nodes. The flags, variables and config file of a node take precedence there.

Examples:
  trilith config list
  trilith config get slow_operation
  trilith config set slow_operation 200ms
  trilith config set max_connections=5000 max_value_bytes=1MiB
  trilith config unset slow_operation
  trilith config apply settings.yaml       # sets what the file declares
  trilith config history
  trilith config diff 7                    # changes since version 7";

#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ConfigCommand {
    List(List),
    /// Print the value of a setting.
    Get(SettingArgument),
    Set(Set),
    Unset(Unset),
    Apply(Apply),
    History(History),
    Diff(Diff),
}

/// Show all settings of the cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct List {
    /// Add a description of each setting.
    #[arg(long)]
    long: bool,
}

/// Show the history of changes.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct History {}

/// Print the value of a setting.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SettingArgument {
    /// The setting's name.
    name: String,
}

/// Change settings, either all of them or none.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// A name and its value, or one or more NAME=VALUE.
    #[arg(required = true, value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    terms: ChangeFlags,
}

/// Reset settings to their defaults.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Unset {
    /// The names of the settings.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    terms: ChangeFlags,
}

/// The author and the condition of a change.
#[derive(Debug, Args)]
pub struct ChangeFlags {
    /// The author to record in the history.
    #[arg(long, value_name = "WHO", default_value_t = user(), hide_default_value = true)]
    by: String,
    /// Change the settings only if they have this version.
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
}

/// The user of this process. The variable is not declared as `env`, because usage lines would then
/// show the flag as required.
pub(super) fn user() -> String {
    std::env::var("USER").unwrap_or_default()
}

/// Show the differences to an earlier version or to the defaults.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Diff {
    /// The earlier version [default: compare with the defaults]
    version: Option<u64>,
}

impl ConfigCommand {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = global.connect().await?.admin();
        match self {
            Self::List(List { long }) => {
                let listed = admin.list_settings(ListSettingsRequest {}).await?;
                out.show(|| settings_text(&listed, long), || views::SettingsView::from(listed.clone()))?;
            }
            Self::Get(SettingArgument { name }) => {
                let listed = admin.list_settings(ListSettingsRequest {}).await?;
                let Some(setting) = listed.settings.iter().find(|setting| setting.name == name) else {
                    note(format_args!("there is no setting {name:?}: `trilith config list` lists them"));
                    return Ok(Exit::NotMet);
                };
                out.show(|| value(setting).to_owned(), || views::SettingView::from(setting.clone()))?;
            }
            Self::Set(Set { settings, terms }) => {
                return change(&admin, out, parse_settings(settings)?, terms).await;
            }
            Self::Unset(Unset { names, terms }) => {
                let settings = names.into_iter().map(|name| SettingUpdate { name, value: None });
                return change(&admin, out, settings.collect(), terms).await;
            }
            Self::Apply(apply) => return apply.run(&admin, out).await,
            Self::History(History {}) => {
                let changes = admin.settings_history(SettingsHistoryRequest {}).await?.changes;
                out.show(
                    || history_text(&changes),
                    || views::SettingsHistory { changes: views::all(changes.clone()) },
                )?;
            }
            Self::Diff(Diff { version }) => {
                let listed = admin.list_settings(ListSettingsRequest {}).await?;
                let before = match version {
                    Some(version) => {
                        let changes = admin.settings_history(SettingsHistoryRequest {}).await?.changes;
                        Some(values_at_version(&changes, version, listed.version)?)
                    }
                    None => None,
                };
                let differing = differences(&listed, before.as_ref());
                out.show(
                    || differences_text(&differing),
                    || {
                        let settings = differing
                            .iter()
                            .map(|(name, before, now)| json!({"name": name, "before": before, "now": now}));
                        json!({"settings": settings.collect::<Vec<_>>()})
                    },
                )?;
            }
        }
        Ok(Exit::Done)
    }
}

/// Parses `a 1`, `a=1` or `a=1 b=2`.
fn parse_settings(words: Vec<String>) -> anyhow::Result<Vec<SettingUpdate>> {
    if let [name, value] = words.as_slice()
        && !name.contains('=')
    {
        return Ok(vec![update(name, value)]);
    }
    words
        .iter()
        .map(|word| {
            let (name, value) =
                word.split_once('=').with_context(|| format!("{word:?} has no value: write {word}=VALUE"))?;
            Ok(update(name, value))
        })
        .collect()
}

/// The request to set a setting.
pub(super) fn update(name: &str, value: &str) -> SettingUpdate {
    SettingUpdate { name: name.to_owned(), value: Some(value.to_owned()) }
}

async fn change(
    admin: &Admin,
    out: &mut Output,
    settings: Vec<SettingUpdate>,
    terms: ChangeFlags,
) -> anyhow::Result<Exit> {
    let names: Vec<String> = settings.iter().map(|setting| setting.name.trim().to_owned()).collect();
    let request = ChangeSettingsRequest {
        settings,
        by: terms.by,
        declared_in: String::new(),
        expected_version: terms.if_version,
    };
    let answer = match admin.change_settings(request).await {
        Ok(answer) => answer,
        Err(why) if why.reason() == Some(Reason::Conflict) => {
            note(format_args!("not set: {why}"));
            return Ok(Exit::NotMet);
        }
        Err(error) => return Err(error.into()),
    };
    let version = answer.settings.map_or(0, |settings| settings.version);
    // The change has been made, even if the new values cannot be listed.
    let listed =
        admin.list_settings(ListSettingsRequest {}).await.map_or_else(|_| Vec::new(), |all| all.settings);
    let changed: Vec<_> = listed.iter().filter(|setting| names.contains(&setting.name)).collect();
    out.show(
        || {
            let result = if answer.already { "unchanged" } else { "set" };
            let lines = changed
                .iter()
                .map(|setting| format!("\n{} = {}{}", setting.name, value(setting), pending_remark(setting)));
            format!("version {version}: {result}{}", lines.collect::<String>())
        },
        || {
            let settings = changed
                .iter()
                .map(|setting| views::SettingView::from((*setting).clone()))
                .collect::<Vec<_>>();
            json!({"version": version, "already": answer.already, "settings": settings})
        },
    )?;
    Ok(Exit::Done)
}

/// The cluster-wide value of a setting.
fn value(setting: &SettingStatus) -> &str {
    match &setting.set {
        Some(set) => &set.value,
        None if setting.default_value.is_empty() => "(automatic)",
        None => &setting.default_value,
    }
}

/// Explains on which nodes a new value does not apply yet.
fn pending_remark(setting: &SettingStatus) -> String {
    let mut remarks = Vec::new();
    if !setting.pending_restart_on.is_empty() {
        remarks.push(format!("restart pending on {}", setting.pending_restart_on.join(", ")));
    } else if !setting.applies_immediately {
        remarks.push("applies after a restart".to_owned());
    }
    if !setting.overridden_on.is_empty() {
        remarks.push(format!("overridden on {}", setting.overridden_on.join(", ")));
    }
    if remarks.is_empty() { String::new() } else { format!("  ({})", remarks.join("; ")) }
}

fn settings_text(listed: &ListSettingsResponse, long: bool) -> String {
    let mut columns = Columns::new(["SETTING", "VALUE", "SET BY", "APPLIES"]);
    for setting in &listed.settings {
        let by = setting.set.as_ref().map_or(String::new(), |set| match set.declared_in.as_str() {
            "" => set.by.clone(),
            declared_in => declared_in.to_owned(),
        });
        let applies = match (setting.pending_restart_on.as_slice(), setting.overridden_on.as_slice()) {
            ([], []) if setting.applies_immediately => "immediately".to_owned(),
            ([], []) => "after a restart".to_owned(),
            ([], overridden) => format!("overridden on {}", overridden.join(", ")),
            (waiting, _) => bad(&format!("restart pending on {}", waiting.join(", "))),
        };
        columns.row([setting.name.clone(), value(setting).to_owned(), by, applies]);
    }
    let all = format!("version {}\n\n{columns}", listed.version);
    if !long {
        return all;
    }
    let descriptions = listed.settings.iter().map(|setting| {
        let description = setting.description.split_whitespace().collect::<Vec<_>>().join(" ");
        format!("{} ({})\n    {description}", setting.name, setting.value_format)
    });
    format!("{all}\n\n{}", descriptions.collect::<Vec<_>>().join("\n"))
}

fn history_text(changes: &[SettingChange]) -> String {
    let mut columns = Columns::new(["VERSION", "WHEN", "BY", "SETTING", "BEFORE", "AFTER"]);
    for change in changes {
        let by = if change.declared_in.is_empty() { &change.by } else { &change.declared_in };
        columns.row([
            change.version.to_string(),
            show_age(change.at_ms, now_ms()),
            by.clone(),
            change.name.clone(),
            or_default(change.before.as_deref()).to_owned(),
            or_default(change.after.as_deref()).to_owned(),
        ]);
    }
    columns.to_string()
}

fn or_default(value: Option<&str>) -> &str {
    value.unwrap_or("(default)")
}

/// The values at an earlier version of all settings that have changed since. `changes` must be
/// sorted from new to old.
fn values_at_version(
    changes: &[SettingChange],
    version: u64,
    now: u64,
) -> anyhow::Result<BTreeMap<String, Option<String>>> {
    if version > now {
        bail!("there is no version {version}: the settings have version {now}");
    }
    // The history is trimmed by single changes, so the oldest version in it may be incomplete.
    let oldest = changes.last().map_or(now + 1, |change| change.version);
    if oldest > version + 1 {
        bail!("changes before version {oldest} are no longer in the history");
    }
    let since = changes.iter().filter(|change| change.version > version);
    Ok(since.map(|change| (change.name.clone(), change.before.clone())).collect())
}

/// The name of a setting, its earlier value and its current value.
type Difference<'a> = (&'a str, Option<&'a str>, Option<&'a str>);

/// The settings that differ from `earlier`, or from their defaults if `earlier` is `None`.
fn differences<'a>(
    listed: &'a ListSettingsResponse,
    earlier: Option<&'a BTreeMap<String, Option<String>>>,
) -> Vec<Difference<'a>> {
    let of = |setting: &'a SettingStatus| {
        let now = setting.set.as_ref().map(|set| set.value.as_str());
        let before = match earlier {
            Some(earlier) => earlier.get(&setting.name)?.as_deref(),
            None => None,
        };
        (before != now).then_some((setting.name.as_str(), before, now))
    };
    listed.settings.iter().filter_map(of).collect()
}

fn differences_text(differing: &[Difference<'_>]) -> String {
    if differing.is_empty() {
        return "no difference".to_owned();
    }
    let lines = differing
        .iter()
        .map(|(name, before, now)| format!("{name}: {} -> {}", or_default(*before), or_default(*now)));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(version: u64, name: &str, before: Option<&str>) -> SettingChange {
        SettingChange {
            version,
            name: name.to_owned(),
            before: before.map(str::to_owned),
            ..SettingChange::default()
        }
    }

    #[test]
    fn settings_are_parsed_as_two_words_or_as_pairs() {
        let read = |words: &[&str]| {
            let settings = parse_settings(words.iter().map(|word| (*word).to_owned()).collect())?;
            Ok::<_, anyhow::Error>(
                settings.into_iter().map(|set| (set.name, set.value.unwrap())).collect::<Vec<_>>(),
            )
        };
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(read(&["a", "1"]).unwrap(), [pair("a", "1")]);
        assert_eq!(read(&["log_level", "info,x=debug"]).unwrap(), [pair("log_level", "info,x=debug")]);
        assert_eq!(read(&["a=1", "b=x=y"]).unwrap(), [pair("a", "1"), pair("b", "x=y")]);
        assert!(read(&["a"]).unwrap_err().to_string().contains("a=VALUE"));
        assert!(read(&["a=1", "b"]).is_err());
    }

    #[test]
    fn earlier_values_are_derived_from_the_history() {
        let changes = [changed(4, "a", Some("2")), changed(3, "b", None), changed(2, "a", Some("1"))];
        let at_1 = values_at_version(&changes, 1, 4).unwrap();
        assert_eq!(at_1.get("a").unwrap().as_deref(), Some("1"));
        assert_eq!(at_1.get("b").unwrap().as_deref(), None);
        assert_eq!(values_at_version(&changes, 3, 4).unwrap().len(), 1);
        assert!(values_at_version(&changes, 4, 4).unwrap().is_empty());
        assert!(
            values_at_version(&changes, 0, 4).unwrap_err().to_string().contains("no longer in the history")
        );
        assert!(values_at_version(&changes, 5, 4).is_err());
        assert!(values_at_version(&[], 0, 0).unwrap().is_empty());
    }
}
