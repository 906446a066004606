//! The Kubernetes permissions that the operator needs. A test compares the roles of the chart with
//! this list, so that no permission is missing or unused.

/// One rule of a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// The API group. An empty string is the core group.
    pub group: &'static str,
    pub resource: &'static str,
    /// The allowed verbs.
    pub verbs: &'static [&'static str],
    /// Where the rule applies.
    pub scope: Scope,
}

/// Where a rule applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// In every watched namespace.
    Watched,
    /// In the operator's own namespace.
    Own,
    /// In the whole cluster, even if only some namespaces are watched: these resources are
    /// cluster-scoped.
    Cluster,
}

const READ: &[&str] = &["get", "list", "watch"];
const MANAGE: &[&str] = &["get", "list", "watch", "create", "patch"];
const MANAGE_AND_DELETE: &[&str] = &["get", "list", "watch", "create", "patch", "delete"];

/// The permissions of `trilith-operator run`.
pub const RUN: &[Rule] = &[
    rule("kv.trilith.dev", "kvclusters", &["get", "list", "watch", "patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvclusters/status", &["patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvclusters/finalizers", &["update"], Scope::Watched),
    rule("kv.trilith.dev", "kvtables", &["get", "list", "watch", "patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvtables/status", &["patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvusers", &["get", "list", "watch", "create", "patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvusers/status", &["patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvusers/finalizers", &["update"], Scope::Watched),
    rule("kv.trilith.dev", "kvbackups", &["get", "list", "watch", "patch"], Scope::Watched),
    rule("kv.trilith.dev", "kvbackups/status", &["patch"], Scope::Watched),
    // The operator can only read Secrets whose names it knows. They are deleted with their owners.
    rule("", "secrets", &["get", "create", "patch"], Scope::Watched),
    rule("", "namespaces", &["get"], Scope::Watched),
    rule("apps", "statefulsets", MANAGE_AND_DELETE, Scope::Watched),
    // The operator creates only preflight pods, and those of nodes in dry runs.
    rule("", "pods", MANAGE_AND_DELETE, Scope::Watched),
    rule("", "pods/status", &["patch"], Scope::Watched),
    rule("", "persistentvolumeclaims", MANAGE_AND_DELETE, Scope::Watched),
    rule("", "services", MANAGE, Scope::Watched),
    rule("", "configmaps", MANAGE_AND_DELETE, Scope::Watched),
    rule("", "serviceaccounts", MANAGE, Scope::Watched),
    rule("policy", "poddisruptionbudgets", MANAGE_AND_DELETE, Scope::Watched),
    rule("policy", "poddisruptionbudgets/status", &["patch"], Scope::Watched),
    rule("networking.k8s.io", "networkpolicies", MANAGE_AND_DELETE, Scope::Watched),
    rule("monitoring.coreos.com", "servicemonitors", &["get", "create", "patch", "delete"], Scope::Watched),
    rule("", "events", &["get", "list", "create", "patch"], Scope::Watched),
    rule("", "nodes", READ, Scope::Cluster),
    rule("", "persistentvolumes", READ, Scope::Cluster),
    rule("storage.k8s.io", "storageclasses", READ, Scope::Cluster),
    rule("coordination.k8s.io", "leases", &["get", "create", "update"], Scope::Own),
];

/// The permissions of `trilith-operator crds apply`. It watches the definitions until they are
/// established.
pub const CRDS_APPLY: &[Rule] = &[rule(
    "apiextensions.k8s.io",
    "customresourcedefinitions",
    &["list", "watch", "create", "patch"],
    Scope::Cluster,
)];

const fn rule(
    group: &'static str,
    resource: &'static str,
    verbs: &'static [&'static str],
    scope: Scope,
) -> Rule {
    Rule { group, resource, verbs, scope }
}

#[cfg(test)]
mod chart_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_have_no_wildcards_and_no_duplicates() {
        let all: Vec<&Rule> = RUN.iter().chain(CRDS_APPLY).collect();
        for rule in &all {
            assert!(!rule.verbs.contains(&"*") && rule.resource != "*" && rule.group != "*");
            let same =
                all.iter().filter(|other| (other.group, other.resource) == (rule.group, rule.resource));
            assert_eq!(same.count(), 1, "{}", rule.resource);
        }
    }
}
