//! The CRDs and the OpenAPI document are compatible with those of all releases.
//!
//! The baselines are in `e2e/fixtures/releases`. `scripts/protos.sh` checks the protos.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use std::fs;
use std::path::Path;

use serde_json::{Map, Value, json};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Keywords that are only for readers.
const COMMENTS: [&str; 7] =
    ["additionalPrinterColumns", "description", "example", "examples", "info", "summary", "tags"];

#[derive(Clone, Copy, PartialEq)]
enum Api {
    Kubernetes,
    /// Requests and responses share schemas, and a response may get a required field. So `required` is left
    /// to [`new_requirements`].
    Rest,
}

/// Lists the breaking changes between two whole documents.
fn compare(api: Api, old: &Value, new: &Value) -> Vec<String> {
    let mut changes = breaking_changes(api, "", old, new);
    if api == Api::Rest {
        changes.extend(new_requirements(old, new));
    }
    changes
}

/// Lists what `new` removes, changes or restricts.
fn breaking_changes(api: Api, path: &str, old: &Value, new: &Value) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => changes_of_object(api, path, old, new),
        (Value::Array(old), Value::Array(new)) => {
            old.iter().flat_map(|element| changes_of_element(api, path, element, new)).collect()
        }
        _ if old == new => Vec::new(),
        (_, Value::Null) => vec![format!("{path} was removed")],
        _ => vec![format!("{path} was changed from {old} to {new}")],
    }
}

fn changes_of_object(
    api: Api,
    path: &str,
    old: &Map<String, Value>,
    new: &Map<String, Value>,
) -> Vec<String> {
    // A field may have the name of a keyword.
    let has_keywords = !path.ends_with("/properties");
    let mut changes = Vec::new();
    for key in old.keys().chain(new.keys().filter(|key| !old.contains_key(*key))) {
        if has_keywords && (COMMENTS.contains(&key.as_str()) || (api == Api::Rest && key == "required")) {
            continue;
        }
        let path = format!("{path}/{key}");
        let old = old.get(key).unwrap_or(&Value::Null);
        let new = new.get(key).unwrap_or(&Value::Null);
        match is_stricter(key, old, new).filter(|_| has_keywords) {
            Some(true) => changes.push(format!("{path} was restricted from {old} to {new}")),
            None if !old.is_null() => changes.extend(breaking_changes(api, &path, old, new)),
            _ => {}
        }
    }
    changes
}

/// Versions and parameters are identified by their names. The order of a list does not matter.
fn changes_of_element(api: Api, path: &str, old: &Value, new: &[Value]) -> Vec<String> {
    if let Some(name) = old["name"].as_str() {
        let same = new.iter().find(|other| other["name"] == name && other["in"] == old["in"]);
        return breaking_changes(api, &format!("{path}/{name}"), old, same.unwrap_or(&Value::Null));
    }
    match new.iter().any(|other| breaking_changes(api, path, old, other).is_empty()) {
        true => Vec::new(),
        false => vec![format!("{path} has lost {old}")],
    }
}

/// Whether a keyword may reject a value that it accepted before. `None`: the keyword is no restriction.
fn is_stricter(keyword: &str, old: &Value, new: &Value) -> Option<bool> {
    // Only the rule of a validation matters, not its message.
    let rules = |list: &Value| -> Vec<Value> {
        elements(list).map(|element| element.get("rule").unwrap_or(element).clone()).collect()
    };
    let has_more = |one: &Value, other: &Value| {
        let other = rules(other);
        rules(one).iter().any(|element| !other.contains(element))
    };
    let is_stricter = match keyword {
        "required" | "x-kubernetes-validations" => has_more(new, old),
        "enum" => has_more(old, new),
        "format" | "pattern" => old != new,
        "maximum" | "maxItems" | "maxLength" | "maxProperties" => new.as_f64() < old.as_f64(),
        "minimum" | "minItems" | "minLength" | "minProperties" => new.as_f64() > old.as_f64(),
        _ => return None,
    };
    Some(!new.is_null() && (old.is_null() || is_stricter))
}

/// Lists the operations that may reject an old request, because it lacks a parameter, a body or a field.
fn new_requirements(old: &Value, new: &Value) -> Vec<String> {
    let mut changes = Vec::new();
    for (path, methods) in members(&old["paths"]) {
        for (method, operation) in members(methods) {
            let before = request_of(old, operation);
            let after = request_of(new, &new["paths"][path][method]);
            changes.extend(newly_required(&format!("{method} {path}"), &before, &after));
        }
    }
    changes
}

/// The request of an operation as one schema. Its parameters and its body are the fields.
fn request_of(document: &Value, operation: &Value) -> Value {
    let body = &operation["requestBody"];
    let parameters = elements(&operation["parameters"]).filter(|parameter| parameter["required"] == true);
    let mut required: Vec<Value> = parameters.map(|parameter| parameter["name"].clone()).collect();
    if body["required"] == true {
        required.push(json!("requestBody"));
    }
    let mut schemas = Map::new();
    add_referenced_schemas(document, body, &mut schemas);
    json!({ "required": required, "content": body["content"], "schemas": schemas })
}

fn add_referenced_schemas(document: &Value, value: &Value, schemas: &mut Map<String, Value>) {
    if let Some(reference) = value["$ref"].as_str()
        && let Some(schema) = document.pointer(reference.trim_start_matches('#'))
        && schemas.insert(reference.to_owned(), schema.clone()).is_none()
    {
        add_referenced_schemas(document, schema, schemas);
    }
    for child in members(value).map(|(_, child)| child).chain(elements(value)) {
        add_referenced_schemas(document, child, schemas);
    }
}

/// Visits only what `old` has, so a new optional object may have required fields.
fn newly_required(path: &str, old: &Value, new: &Value) -> Vec<String> {
    let added = elements(&new["required"]).filter(|name| !elements(&old["required"]).any(|old| old == *name));
    let mut changes: Vec<String> = added.map(|name| format!("{path} now requires {name}")).collect();
    for (key, child) in members(old) {
        changes.extend(newly_required(&format!("{path}/{key}"), child, &new[key]));
    }
    for variant in elements(old) {
        let successors =
            elements(new).filter(|other| breaking_changes(Api::Rest, path, variant, other).is_empty());
        let closest = successors.map(|other| newly_required(path, variant, other)).min_by_key(Vec::len);
        changes.extend(closest.into_iter().flatten());
    }
    changes
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Reads YAML or JSON. A missing file is null.
fn read(file: &Path) -> Value {
    let Ok(text) = fs::read_to_string(file) else { return Value::Null };
    serde_json::from_str(&text).unwrap_or_else(|_| serde_yaml::from_str(&text).unwrap())
}

#[test]
fn no_release_is_broken() {
    let root = Path::new(ROOT);
    let mut files = Vec::new();
    let entries = fs::read_dir(root.join("e2e/fixtures/releases")).unwrap();
    for release in entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()) {
        files.push((Api::Rest, release.join("openapi.json"), root.join("storage-node/console/openapi.json")));
        for definition in fs::read_dir(release.join("crds")).unwrap() {
            let definition = definition.unwrap();
            let current = root.join("charts/trilith/crds").join(definition.file_name());
            files.push((Api::Kubernetes, definition.path(), current));
        }
    }
    for (api, baseline, current) in files {
        let old = read(&baseline);
        let name = baseline.display();
        assert!(old.is_object(), "{name} is missing");
        let changes = compare(api, &old, &read(&current)).join("\n");
        assert!(
            changes.is_empty(),
            "breaking changes since {name}; see docs/reference/stability.md:\n{changes}"
        );
    }
}

/// The breaking changes if a key of the object at `pointer` is set. Null removes it.
fn after_setting(api: Api, old: &Value, pointer: &str, key: &str, value: &Value) -> Vec<String> {
    let mut new = old.clone();
    let object = new.pointer_mut(pointer).unwrap().as_object_mut().unwrap();
    let previous = match value {
        Value::Null => object.remove(key),
        _ => object.insert(key.to_owned(), value.clone()),
    };
    assert_ne!(previous.unwrap_or_default(), *value, "{pointer}/{key} does not change");
    compare(api, old, &new)
}

#[test]
fn only_breaking_changes_of_a_crd_are_reported() {
    let old = json!({ "versions": [{ "name": "v1", "served": true, "schema": {
        "required": ["size"],
        "x-kubernetes-validations": [{ "rule": "a", "message": "old" }],
        "properties": {
            "description": { "type": "string", "description": "old", "pattern": "^a" },
            "mode": { "type": "string", "enum": ["A", "B"], "default": "A" },
            "size": { "type": "integer", "minimum": 1, "maximum": 9 },
        },
    }}]});
    for (is_breaking, pointer, key, value) in [
        (true, "", "name", json!("v2")),
        (true, "", "served", json!(false)),
        (true, "/schema", "required", json!(["size", "mode"])),
        (true, "/schema", "x-kubernetes-validations", json!([{ "rule": "a" }, { "rule": "b" }])),
        (true, "/schema/properties", "description", Value::Null),
        (true, "/schema/properties/description", "maxLength", json!(5)),
        (true, "/schema/properties/description", "pattern", json!("^b")),
        (true, "/schema/properties/mode", "default", json!("B")),
        (true, "/schema/properties/mode", "enum", json!(["A"])),
        (true, "/schema/properties/size", "maximum", json!(8)),
        (true, "/schema/properties/size", "minimum", json!(2)),
        (true, "/schema/properties/size", "type", json!("string")),
        (false, "/schema", "required", Value::Null),
        (false, "/schema", "x-kubernetes-validations", json!([{ "rule": "a", "message": "new" }])),
        (false, "/schema/properties", "format", json!({ "type": "string", "maxLength": 5 })),
        (false, "/schema/properties/description", "description", json!("new")),
        (false, "/schema/properties/description", "pattern", Value::Null),
        (false, "/schema/properties/mode", "enum", json!(["C", "B", "A"])),
        (false, "/schema/properties/size", "maximum", json!(10)),
        (false, "/schema/properties/size", "minimum", json!(0)),
    ] {
        let changes = after_setting(Api::Kubernetes, &old, &format!("/versions/0{pointer}"), key, &value);
        assert_eq!(changes.len(), usize::from(is_breaking), "{pointer}/{key} = {value}: {changes:?}");
    }
}

#[test]
fn only_breaking_changes_of_the_rest_api_are_reported() {
    let old = json!({ "get": {
        "parameters": [{ "name": "limit", "in": "query" }],
        "responses": { "200": { "required": ["key"], "oneOf": [{ "$ref": "Item" }] } },
    }});
    for (is_breaking, pointer, key, value) in [
        (true, "", "get", Value::Null),
        (true, "/get", "parameters", json!([{ "name": "limit", "in": "header" }])),
        (true, "/get/responses/200", "oneOf", json!([{ "$ref": "Other" }])),
        (false, "", "put", json!({})),
        (false, "/get", "parameters", json!([{ "name": "end" }, { "name": "limit", "in": "query" }])),
        (false, "/get/responses/200", "required", json!(["key", "size"])),
    ] {
        let changes = after_setting(Api::Rest, &old, pointer, key, &value);
        assert_eq!(changes.len(), usize::from(is_breaking), "{pointer}/{key} = {value}: {changes:?}");
    }
}

#[test]
fn only_new_requirements_of_old_requests_are_reported() {
    let old = json!({
        "paths": { "kv": { "put": {
            "parameters": [{ "name": "ttl", "required": false }],
            "requestBody": { "content": { "json": { "schema": { "$ref": "#/Batch" } } } },
            "responses": { "200": { "$ref": "#/Item" } },
        }}},
        "Batch": { "required": ["steps"], "properties": { "steps": { "items": { "$ref": "#/Step" } } } },
        "Step": { "oneOf": [{ "properties": { "key": { "type": "string" } } }, { "$ref": "#/Batch" }] },
        "Item": { "type": "object" },
    });
    let with_parameter = |required: bool| json!([{ "name": "ttl" }, { "name": "new", "required": required }]);
    for (is_breaking, pointer, key, value) in [
        (true, "/paths/kv/put", "parameters", with_parameter(true)),
        (true, "/paths/kv/put/parameters/0", "required", json!(true)),
        (true, "/paths/kv/put/requestBody", "required", json!(true)),
        (true, "/Batch", "required", json!(["steps", "atomic"])),
        (true, "/Step/oneOf/0", "required", json!(["key"])),
        (false, "/paths/kv", "post", json!({ "parameters": with_parameter(true) })),
        (false, "/paths/kv/put", "parameters", with_parameter(false)),
        (false, "/Batch", "required", Value::Null),
        (false, "/Batch/properties", "condition", json!({ "required": ["version"] })),
        (false, "/Item", "required", json!(["key"])),
    ] {
        let changes = after_setting(Api::Rest, &old, pointer, key, &value);
        assert_eq!(changes.len(), usize::from(is_breaking), "{pointer}/{key} = {value}: {changes:?}");
    }
}
