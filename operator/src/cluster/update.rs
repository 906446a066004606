//! The state of the update of a pool, and of its rollback. It is stored in the `StatefulSets` of the pool, in the
//! same write as the template that it describes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UpdateRecord {
    /// The target of a rollback.
    pub good: Option<GoodTemplate>,
    /// The last change that was rolled back.
    pub failed: Option<FailedChange>,
    /// When the operator last made the `StatefulSets` retry the creation of pods, in seconds since 1970.
    pub retried_at: Option<i64>,
}

/// The last template with which all pods of a pool were ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GoodTemplate {
    /// The hash of its inputs.
    pub inputs: String,
    /// The newest cluster version with which these pods were ready.
    pub cluster_version: u32,
}

/// A change that was rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedChange {
    /// The hash of its inputs.
    pub inputs: String,
    /// The pod that was rejected, or did not become ready.
    pub pod: String,
    pub cause: FailureCause,
    /// What Kubernetes reported, for humans.
    pub message: String,
}

/// Why a change has failed. It decides when the change is tried again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FailureCause {
    /// The image could not be pulled with the settings that have this hash. Other ones may help.
    MissingImage { start: String },
    /// No free machine suited the change. A further one may help.
    MissingMachine,
    /// Only another spec helps.
    Other,
}

/// What a step records in the `StatefulSets` of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplateNote {
    Unchanged,
    /// The current template is good.
    Good(GoodTemplate),
    /// The last good template is no target for a rollback any more.
    NotGood,
    Failed(FailedChange),
    /// The declared template is tried, so an earlier failure no longer counts.
    Tried,
    /// The processes of these nodes do not run any more.
    Fenced(BTreeSet<String>),
    /// The creation of pods is retried at this time.
    Retried(i64),
}

impl UpdateRecord {
    pub fn apply(&mut self, note: &TemplateNote) {
        match note {
            TemplateNote::Unchanged | TemplateNote::Fenced(_) => {}
            TemplateNote::Good(good) => self.good = Some(good.clone()),
            TemplateNote::NotGood => self.good = None,
            TemplateNote::Failed(failed) => self.failed = Some(failed.clone()),
            TemplateNote::Tried => self.failed = None,
            TemplateNote::Retried(at) => self.retried_at = Some(*at),
        }
    }

    /// The hash of the target of a rollback.
    pub fn good_inputs(&self) -> Option<&String> {
        Some(&self.good.as_ref()?.inputs)
    }

    /// The failure of the inputs with this hash, if they were the last to be rolled back.
    pub fn failure_of(&self, inputs: &str) -> Option<&FailedChange> {
        self.failed.as_ref().filter(|failed| failed.inputs == inputs)
    }
}
