//! The CRDs in the chart and the reference match the types.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

const HEAD: &str =
    "# Generated from the types in crds/src: UPDATE_CRDS=1 cargo test --workspace --test generated\n";

#[test]
fn the_files_match_the_types() {
    for definition in crds::definitions::all() {
        let yaml = format!("{HEAD}{}", serde_yaml::to_string(&definition).unwrap());
        let file = format!("{}.yaml", definition.spec.names.plural);
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/trilith/crds").join(&file);
        if std::env::var_os("UPDATE_CRDS").is_some() {
            std::fs::write(&path, &yaml).unwrap();
        }
        let found = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            found == yaml,
            "{file} does not match the types; run: UPDATE_CRDS=1 cargo test --workspace --test generated"
        );
    }
}

/// The fields of an object, or of the items of a list.
fn fields(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema.get("items").unwrap_or(schema)["properties"].as_object().into_iter().flatten()
}

/// Most deeper fields are those of Kubernetes.
#[test]
fn the_reference_names_the_first_two_levels_of_each_spec() {
    let reference = include_str!("../../docs/reference/kubernetes.md");
    for definition in crds::definitions::all() {
        let kind = &definition.spec.names.kind;
        let section = reference.split("\n## ").find(|section| section.starts_with(kind)).unwrap();
        let code_spans = section.split('`').skip(1).step_by(2);
        let documented: BTreeSet<_> =
            code_spans.flat_map(|code| code.split(|c: char| !c.is_alphanumeric())).collect();

        let schema = serde_json::to_value(&definition.spec.versions[0].schema).unwrap();
        let spec = schema.pointer("/openAPIV3Schema/properties/spec").unwrap();
        for (name, _) in fields(spec).chain(fields(spec).flat_map(|(_, field)| fields(field))) {
            assert!(
                documented.contains(name.as_str()),
                "add {name} of {kind} to docs/reference/kubernetes.md"
            );
        }
    }
}
