//! The CRDs in the chart match the types.

use std::path::Path;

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
