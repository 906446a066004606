//! Plans the next steps for a table. Pure.
//!
//! A table belongs to the resource whose UID the meta group has stored, as long as that resource
//! exists. Otherwise the table was retained or created manually, and the oldest resource that
//! declares it becomes its owner. All other resources get the condition that the name is taken.

use std::fmt;

use crds::conditions::Reason;
use crds::table::TableRestore;
use proto::v1::{TableOptions, Transactions};
use units::counted;

use super::indexes::{Difference, difference};
use super::observe::{Claimant, Cluster, ObservedTable};
use super::validate::ValidTable;
use crate::dataplane::{TableView, restore_target};

/// One step of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Create(ValidTable),
    /// Starts to create the table from a backup.
    Restore {
        /// The name of the table.
        name: String,
        /// The backup.
        from: TableRestore,
    },
    /// Changes the table.
    Alter {
        /// The name of the table.
        name: String,
        /// The changed settings.
        change: Change,
    },
    /// Drops the table and all its items.
    Drop {
        /// The name of the table.
        name: String,
    },
}

/// Changed settings of a table. Settings that are None stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Change {
    /// The minimum number of partitions.
    pub partitions: Option<u32>,
    /// The maximum number of partitions; 0: the number of buckets.
    pub max_partitions: Option<u32>,
    /// The number of replicas.
    pub replicas: Option<u32>,
    pub options: TableOptions,
    /// Indexes to drop and to add.
    pub indexes: Option<Difference>,
}

/// The next steps for a table.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// Why the table cannot match its spec, with the machine-readable reason.
    pub problem: Option<(Reason, String)>,
}

/// Plans the next steps for a declared table.
pub fn plan(table: &ValidTable, observed: &ObservedTable, cluster: &str) -> Plan {
    if observed.paused {
        return paused();
    }
    let problem = match &observed.cluster {
        Cluster::Missing => {
            Some((Reason::ClusterNotFound, format!("there is no KVCluster {cluster} in this namespace")))
        }
        Cluster::Deleting => Some((Reason::ClusterNotReady, format!("KVCluster {cluster} is being deleted"))),
        Cluster::Unreachable(_) if observed.hibernated => {
            Some((Reason::Hibernated, format!("KVCluster {cluster} is hibernated")))
        }
        Cluster::Unreachable(why) => {
            Some((Reason::ClusterNotReady, format!("KVCluster {cluster} does not respond: {why}")))
        }
        Cluster::Reachable => None,
    };
    let mut plan = Plan { steps: Vec::new(), problem };
    if plan.problem.is_some() {
        return plan;
    }
    let Some(present) = &observed.table else {
        match (other_owner(table, observed, ""), &observed.unavailable) {
            (Some(rival), _) => plan.problem = Some(name_taken(table, rival)),
            // More partitions could prevent its recovery.
            (None, Some(why)) => {
                let message = format!("KVCluster {cluster} is unavailable and gets no new tables: {why}");
                plan.problem = Some((Reason::ClusterNotReady, message));
            }
            (None, None) => match restore(table, observed) {
                Some(step) => plan.steps.push(step),
                None if observed.has_existed => plan.problem = Some(table_missing(table)),
                None => plan.steps.push(Step::Create(table.clone())),
            },
        }
        return plan;
    };
    if let Some(rival) = other_owner(table, observed, &present.owner) {
        plan.problem = Some(name_taken(table, rival));
        return plan;
    }
    // Its settings are those of the backup until it is complete.
    if observed.restore.is_some() {
        if observed.is_retry_due && observed.unavailable.is_none() {
            plan.steps.extend(restore(table, observed));
        }
        return plan;
    }
    if let Some(why) = immutable_difference(table, present) {
        plan.problem = Some((Reason::Rejected, why));
    }
    let mut change = Change {
        partitions: (table.partitions != present.min_partitions).then_some(table.partitions),
        max_partitions: (table.max_partitions != present.max_partitions).then_some(table.max_partitions),
        replicas: (table.replicas != present.replicas).then_some(table.replicas),
        options: table.options.clone().changes_from(&present.options),
        indexes: difference(&table.indexes, &present.indexes),
    };
    let has_any_keys = present.options.transactions() == Transactions::AnyKeys;
    if has_any_keys && table.options.transactions.is_none() && table.partitions.max(table.max_partitions) > 1
    {
        // Applications may rely on any keys, so only the spec can take them away.
        change.partitions = None;
        change.max_partitions = None;
        plan.problem = Some(kept_in_one_partition(table));
    }
    let is_single = present.partitions == 1 && present.target_partitions == 0;
    if change.options.transactions() == Transactions::AnyKeys && !is_single {
        // The cluster accepts the option only after the partitions have been merged.
        change.options.transactions = None;
        change.max_partitions = (present.max_partitions != 1).then_some(1);
    }
    if change != Change::default() {
        plan.steps.push(Step::Alter { name: table.name.to_string(), change });
    }
    plan
}

/// Plans the next steps for a table whose resource is being deleted.
pub fn plan_deletion(table: &ValidTable, observed: &ObservedTable) -> Plan {
    if observed.paused {
        return paused();
    }
    let release = Plan::default();
    let drop = Plan { steps: vec![Step::Drop { name: table.name.to_string() }], problem: None };
    match (&observed.cluster, &observed.table) {
        _ if !table.drop_on_delete => release,
        // The data is deleted together with the cluster.
        (Cluster::Missing | Cluster::Deleting, _) | (Cluster::Reachable, None) => release,
        (Cluster::Reachable, Some(present)) => match other_owner(table, observed, &present.owner) {
            Some(_) => release,
            None => drop,
        },
        (Cluster::Unreachable(why), _) => Plan {
            steps: Vec::new(),
            problem: Some((
                Reason::ClusterNotReady,
                format!("the table is not dropped yet, because its cluster does not respond: {why}"),
            )),
        },
    }
}

/// The declared restore. One that was left in the spec does not bring back its old data again.
fn restore(table: &ValidTable, observed: &ObservedTable) -> Option<Step> {
    let from = table.restore.clone()?;
    let is_wanted = from == TableRestore::default() || table.restore != observed.used_restore;
    is_wanted.then(|| Step::Restore { name: table.name.to_string(), from })
}

fn table_missing(table: &ValidTable) -> (Reason, String) {
    let remark = if table.restore.is_some() { ", and spec.restore is from before that" } else { "" };
    let message = format!(
        "table {} was dropped or lost{remark}: set spec.restore to {{}} for its newest saved state, or delete \
         the KVTable and apply it again for an empty table",
        table.name
    );
    (Reason::TableMissing, message)
}

fn kept_in_one_partition(table: &ValidTable) -> (Reason, String) {
    let message = format!(
        "table {} stays in one partition, because it allows transactions over any keys: set \
         spec.transactions to OneSlot for more partitions",
        table.name
    );
    (Reason::Rejected, message)
}

fn paused() -> Plan {
    let why = "the operator is paused by the annotation kv.trilith.dev/paused on the table or its cluster";
    Plan { steps: Vec::new(), problem: Some((Reason::Paused, why.to_owned())) }
}

/// Another resource that owns the table. None: the given resource owns it.
fn other_owner<'a>(table: &ValidTable, observed: &'a ObservedTable, owner: &str) -> Option<&'a Claimant> {
    let living = observed.claimants.iter().find(|claimant| claimant.uid == owner);
    living.or_else(|| observed.claimants.first()).filter(|holder| holder.uid != table.owner)
}

fn name_taken(table: &ValidTable, rival: &Claimant) -> (Reason, String) {
    let message = format!(
        "table {} belongs to KVTable {}: set another spec.name, or delete one of them",
        table.name, rival.name
    );
    (Reason::NameTaken, message)
}

fn immutable_difference(table: &ValidTable, present: &TableView) -> Option<String> {
    (table.buckets != present.buckets).then(|| {
        format!(
            "table {} has {} buckets, which cannot change to {}, because keys are stored by bucket",
            table.name, present.buckets, table.buckets
        )
    })
}

impl Step {
    /// The name of the step in metrics and fault points.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Create(_) => "create-table",
            Self::Restore { .. } => "restore-table",
            Self::Alter { .. } => "alter-table",
            Self::Drop { .. } => "drop-table",
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(partitions) = self.partitions {
            write!(f, ", at least {}", counted(partitions, "partition"))?;
        }
        match self.max_partitions {
            Some(0) => write!(f, ", no maximum number of partitions")?,
            Some(max) => write!(f, ", at most {}", counted(max, "partition"))?,
            None => {}
        }
        if let Some(replicas) = self.replicas {
            write!(f, ", {}", counted(replicas, "replica"))?;
        }
        self.options.names().try_for_each(|option| write!(f, ", new {option}"))?;
        let Some(Difference { drop, add }) = &self.indexes else { return Ok(()) };
        drop.iter().try_for_each(|name| write!(f, ", without index {name}"))?;
        add.iter().try_for_each(|index| write!(f, ", with index {} over {}", index.name, index.path))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(table) => write!(
                f,
                "create table {} with {} of {}",
                table.name,
                counted(table.partitions, "partition"),
                counted(table.replicas, "replica")
            ),
            Self::Restore { name, from } => {
                let table = from.table.as_ref().unwrap_or(name);
                let [backup, to] = [&from.backup, &from.to].map(|text| text.as_deref().unwrap_or_default());
                write!(f, "create table {name} from table {table} in {}", restore_target(backup, to))
            }
            Self::Alter { name, change } => write!(f, "alter table {name}{change}"),
            Self::Drop { name } => write!(f, "drop table {name}"),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            writeln!(f, "  - {step}")?;
        }
        if let Some((reason, message)) = &self.problem {
            writeln!(f, "  ! {reason}: {message}")?;
        }
        if self.steps.is_empty() && self.problem.is_none() {
            writeln!(f, "  no steps")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use placement::TableName;
    use proto::v1::{ValueSettings, value_settings};

    use super::*;

    fn declared() -> ValidTable {
        ValidTable {
            name: TableName::parse("orders").unwrap(),
            owner: "uid-1".to_owned(),
            partitions: 8,
            max_partitions: 0,
            buckets: 64,
            replicas: 3,
            options: TableOptions::of(&proto::v1::TableEntry::default()),
            indexes: Vec::new(),
            restore: None,
            drop_on_delete: false,
        }
    }

    #[test]
    fn one_partition_is_singular() {
        let step = Step::Create(ValidTable { partitions: 1, replicas: 1, ..declared() });
        assert_eq!(step.to_string(), "create table orders with 1 partition of 1 replica");
    }

    fn present(owner: &str) -> TableView {
        TableView {
            id: 7,
            name: "orders".to_owned(),
            replicas: 3,
            partitions: 8,
            target_partitions: 0,
            buckets: 64,
            options: TableOptions::of(&proto::v1::TableEntry::default()),
            indexes: Vec::new(),
            min_partitions: 8,
            max_partitions: 0,
            owner: owner.to_owned(),
        }
    }

    /// The resources of this table. `uid-0` is the UID of `orders-0`.
    fn claimants(uids: &[&str]) -> Vec<Claimant> {
        let claimant = |uid: &&str| Claimant { uid: (*uid).to_owned(), name: uid.replace("uid", "orders") };
        uids.iter().map(claimant).collect()
    }

    fn observed(table: Option<TableView>) -> ObservedTable {
        ObservedTable {
            cluster: Cluster::Reachable,
            table,
            claimants: claimants(&["uid-1"]),
            ..ObservedTable::default()
        }
    }

    #[test]
    fn tables_are_changed_to_match_the_spec() {
        let mut transcript = String::new();
        let mut add = |case: &str, plan: &Plan| write!(transcript, "{case}\n{plan}").unwrap();
        add(
            "no cluster",
            &plan(&declared(), &ObservedTable { cluster: Cluster::Missing, ..observed(None) }, "kv"),
        );
        let unreachable = Cluster::Unreachable("no node is ready".to_owned());
        add(
            "an unreachable cluster",
            &plan(&declared(), &ObservedTable { cluster: unreachable, ..observed(None) }, "kv"),
        );
        add("no table", &plan(&ValidTable { drop_on_delete: true, ..declared() }, &observed(None), "kv"));
        add("as declared", &plan(&declared(), &observed(Some(present("uid-1"))), "kv"));
        let changed = ValidTable {
            replicas: 5,
            options: TableOptions { default_ttl_ms: Some(1000), ..TableOptions::default() },
            ..declared()
        };
        let json_only = ValueSettings {
            constraint: value_settings::Constraint::JsonOnly.into(),
            ..ValueSettings::default()
        };
        let constrained = ValidTable {
            options: TableOptions {
                values: Some(json_only),
                touch_on_read_ms: Some(60_000),
                ..TableOptions::default()
            },
            ..declared()
        };
        add("value constraints", &plan(&constrained, &observed(Some(present("uid-1"))), "kv"));
        add("changed", &plan(&changed, &observed(Some(present("uid-1"))), "kv"));
        let split = ValidTable { partitions: 16, ..declared() };
        add("split", &plan(&split, &observed(Some(present("uid-1"))), "kv"));
        let splitting =
            TableView { partitions: 11, min_partitions: 16, target_partitions: 16, ..present("uid-1") };
        add("being split", &plan(&split, &observed(Some(splitting)), "kv"));
        let fewer = ValidTable { partitions: 4, ..declared() };
        add("fewer", &plan(&fewer, &observed(Some(present("uid-1"))), "kv"));
        let exactly = ValidTable { max_partitions: 4, ..fewer };
        add("exactly four", &plan(&exactly, &observed(Some(present("uid-1"))), "kv"));
        let merging =
            TableView { min_partitions: 4, max_partitions: 4, target_partitions: 4, ..present("uid-1") };
        add("being merged", &plan(&exactly, &observed(Some(merging)), "kv"));
        let grown = TableView { partitions: 12, ..present("uid-1") };
        add("split by load", &plan(&declared(), &observed(Some(grown)), "kv"));
        add("paused", &plan(&changed, &ObservedTable { paused: true, ..observed(None) }, "kv"));
        insta::assert_snapshot!(transcript);
    }

    /// The declared table with one partition and this option.
    fn declared_with(transactions: Option<Transactions>) -> ValidTable {
        let options = TableOptions { transactions: transactions.map(Into::into), ..declared().options };
        ValidTable { partitions: 1, options, ..declared() }
    }

    /// The present table with one partition and this option.
    fn present_with(transactions: Transactions) -> TableView {
        let options = declared_with(Some(transactions)).options;
        TableView { partitions: 1, min_partitions: 1, options, ..present("uid-1") }
    }

    #[test]
    fn a_spec_without_transactions_does_not_change_them() {
        for transactions in [Transactions::OneSlot, Transactions::AnyKeys] {
            let observed = observed(Some(present_with(transactions)));
            assert_eq!(plan(&declared_with(None), &observed, "kv"), Plan::default());
        }
        let any_keys = observed(Some(present_with(Transactions::AnyKeys)));
        let more = ValidTable { partitions: 4, ..declared_with(None) };
        let rejected = Plan { steps: Vec::new(), problem: Some(kept_in_one_partition(&more)) };
        assert_eq!(plan(&more, &any_keys, "kv"), rejected);
        let explicit = ValidTable { partitions: 4, ..declared_with(Some(Transactions::OneSlot)) };
        assert_eq!(
            plan(&explicit, &any_keys, "kv").to_string(),
            "  - alter table orders, at least 4 partitions, new rule for transactions\n"
        );
    }

    #[test]
    fn a_table_is_merged_before_it_gets_any_keys() {
        let table = declared_with(Some(Transactions::AnyKeys));
        let next = |present| plan(&table, &observed(Some(present)), "kv").to_string();
        assert_eq!(
            next(present("uid-1")),
            "  - alter table orders, at least 1 partition, at most 1 partition\n"
        );
        let merged = TableView { max_partitions: 1, ..present_with(Transactions::OneSlot) };
        assert_eq!(next(TableView { partitions: 3, target_partitions: 1, ..merged.clone() }), "  no steps\n");
        assert_eq!(
            next(merged),
            "  - alter table orders, no maximum number of partitions, new rule for transactions\n"
        );
        assert_eq!(next(present_with(Transactions::AnyKeys)), "  no steps\n");
    }

    #[test]
    fn an_unavailable_cluster_gets_no_new_tables() {
        let unavailable = |table| ObservedTable {
            unavailable: Some("2 of 8 partitions have no leader".to_owned()),
            ..observed(table)
        };
        assert_eq!(
            plan(&declared(), &unavailable(None), "kv").to_string(),
            "  ! ClusterNotReady: KVCluster kv is unavailable and gets no new tables: 2 of 8 partitions have no leader\n"
        );
        let changed = ValidTable {
            options: TableOptions { default_ttl_ms: Some(1000), ..TableOptions::default() },
            ..declared()
        };
        let steps = plan(&changed, &unavailable(Some(present("uid-1"))), "kv").steps;
        assert_eq!(steps.len(), 1, "existing tables can be changed");
    }

    #[test]
    fn changed_indexes_are_dropped_and_added() {
        let index = |name: &str, path: &str| crate::dataplane::Index {
            name: name.to_owned(),
            path: path.to_owned(),
            kind: proto::v1::IndexType::String,
            unique: false,
            sparse: false,
        };
        let table = ValidTable { indexes: vec![index("city", "$.city")], ..declared() };
        let existing = TableView { indexes: vec![index("age", "$.age")], ..present("uid-1") };
        let steps = plan(&table, &observed(Some(existing)), "kv").to_string();
        assert_eq!(steps, "  - alter table orders, without index age, with index city over $.city\n");
        let existing = TableView { indexes: vec![index("city", "$.city")], ..present("uid-1") };
        assert!(plan(&table, &observed(Some(existing)), "kv").steps.is_empty());
    }

    #[test]
    fn a_table_name_has_one_owner() {
        let mut transcript = String::new();
        let mut add = |case: &str, plan: &Plan| write!(transcript, "{case}\n{plan}").unwrap();
        let two = |table| ObservedTable { claimants: claimants(&["uid-0", "uid-1"]), ..observed(table) };
        add("no table: the oldest resource gets it", &plan(&declared(), &two(None), "kv"));
        add("the other resource owns it", &plan(&declared(), &two(Some(present("uid-0"))), "kv"));
        add("this resource owns it", &plan(&declared(), &two(Some(present("uid-1"))), "kv"));
        add(
            "the table was retained and its owner is deleted",
            &plan(&declared(), &observed(Some(present("uid-9"))), "kv"),
        );
        insta::assert_snapshot!(transcript);
    }

    #[test]
    fn a_deletion_follows_the_policy() {
        let mut transcript = String::new();
        let mut add = |case: &str, plan: &Plan| write!(transcript, "{case}\n{plan}").unwrap();
        let existing = || observed(Some(present("uid-1")));
        let drops = ValidTable { drop_on_delete: true, ..declared() };
        add("retain", &plan_deletion(&declared(), &existing()));
        add("delete", &plan_deletion(&drops, &existing()));
        add(
            "the cluster is being deleted",
            &plan_deletion(&drops, &ObservedTable { cluster: Cluster::Deleting, ..existing() }),
        );
        let unreachable = Cluster::Unreachable("no node is ready".to_owned());
        add(
            "the cluster is unreachable",
            &plan_deletion(&drops, &ObservedTable { cluster: unreachable, ..existing() }),
        );
        add("paused", &plan_deletion(&drops, &ObservedTable { paused: true, ..existing() }));
        let other = ObservedTable { claimants: claimants(&["uid-0"]), ..observed(Some(present("uid-0"))) };
        add("another resource owns it", &plan_deletion(&drops, &other));
        insta::assert_snapshot!(transcript);
    }
}
