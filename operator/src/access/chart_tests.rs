//! The roles of the chart grant exactly the permissions that the operator uses. The test parses the
//! templates directly, so it does not need Helm.

use std::collections::BTreeSet;

use k8s_openapi::api::rbac::v1::PolicyRule;

use super::{CRDS_APPLY, RUN, Rule, Scope};

const RULES: &str = include_str!("../../../charts/trilith/templates/_rules.tpl");
const ROLES: &str = include_str!("../../../charts/trilith/templates/rbac.yaml");
const CRDS: &str = include_str!("../../../charts/trilith/templates/crds-upgrade.yaml");

/// Group, resource and verb.
type Permission = (String, String, String);

/// The rules after this line of a template.
fn rules_after(template: &str, line: &str) -> Vec<PolicyRule> {
    let (_, rest) = template.split_once(line).unwrap_or_else(|| panic!("the template has no {line:?}"));
    let plain = |line: &&str| !line.contains("{{") && !line.trim_start().starts_with('#');
    let is_rule = |line: &&str| {
        let line = line.trim_start();
        ["- apiGroups:", "resources:", "resourceNames:", "verbs:"].iter().any(|start| line.starts_with(start))
    };
    // The start of the next block of rules.
    let is_end =
        |line: &&str| line.contains("define \"") || line.starts_with("---") || line.starts_with("roleRef");
    let lines: Vec<&str> =
        rest.lines().skip(1).take_while(|line| !is_end(line)).filter(plain).filter(is_rule).collect();
    serde_yaml::from_str(&lines.join("\n")).expect("rules")
}

fn permissions(rules: &[PolicyRule]) -> BTreeSet<Permission> {
    let mut all = BTreeSet::new();
    for rule in rules {
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                all.extend(rule.verbs.iter().map(|verb| (group.clone(), resource.clone(), verb.clone())));
            }
        }
    }
    all
}

fn needed<'a>(rules: impl Iterator<Item = &'a Rule>) -> BTreeSet<Permission> {
    rules
        .flat_map(|rule| {
            let verbs = rule.verbs.iter();
            verbs.map(|verb| (rule.group.to_owned(), rule.resource.to_owned(), (*verb).to_owned()))
        })
        .collect()
}

fn in_scope(scope: Scope) -> BTreeSet<Permission> {
    needed(RUN.iter().filter(|rule| rule.scope == scope))
}

#[test]
fn the_chart_grants_exactly_the_permissions_of_the_operator() {
    let watched = rules_after(RULES, "define \"trilith.rules.watched\"");
    assert_eq!(permissions(&watched), in_scope(Scope::Watched));
    let cluster = rules_after(RULES, "define \"trilith.rules.cluster\"");
    assert_eq!(permissions(&cluster), in_scope(Scope::Cluster));
    let own = rules_after(ROLES, "name: {{ include \"trilith.name\" . }}-leader");
    assert_eq!(permissions(&own), in_scope(Scope::Own));
}

#[test]
fn the_chart_grants_exactly_the_permissions_to_apply_definitions() {
    let rules = rules_after(CRDS, "kind: ClusterRole\n");
    assert_eq!(permissions(&rules), needed(CRDS_APPLY.iter()));
}
