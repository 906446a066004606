//! Sets the node settings that apply at runtime. The data plane then rejects changes from
//! elsewhere.

use std::collections::BTreeMap;

use crate::cluster::intent::Intent;
use crate::cluster::observed::ObservedCluster;
use crate::cluster::validate::BACKUP_NAME;

use super::{Restore, Step, restore_state, security};

pub(super) fn declare(intent: &Intent, observed: &ObservedCluster) -> Option<Step> {
    let view = observed.data.known()?;
    let declared = view.settings.iter().filter(|(_, setting)| setting.declared_in == intent.declared_in);
    let declared: BTreeMap<_, _> = declared.map(|(name, setting)| (name, &setting.value)).collect();
    let mut settings = intent.settings.clone();
    settings.extend(security::setting(intent, view, observed.now));
    match restore_state(intent, observed) {
        None | Some(Restore::Recorded) => {
            let own = intent.restore.as_ref().and_then(|sources| sources.own.as_ref());
            settings.extend(own.map(|own| (BACKUP_NAME.to_owned(), own.cluster_name.clone())));
        }
        // The status records the result first, because a backup replaces the job that shows it.
        Some(Restore::Complete(_)) => return None,
        // A backup would hide those of the predecessor from the next restore.
        Some(_) => settings.retain(|name, _| !name.starts_with("backup_")),
    }
    let same = declared.into_iter().eq(&settings);
    (!same).then(|| Step::DeclareSettings { declared_in: intent.declared_in.clone(), settings })
}
