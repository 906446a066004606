//! The OpenAPI document, and a web page that shows it.

use axum::Router;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::IntoResponse as _;
use axum::routing::get;
use bytes::Bytes;
use utoipa::OpenApi as _;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::SchemaType;
use utoipa::openapi::{ObjectBuilder, OpenApi, Required, ResponsesBuilder, Type};
use utoipa_axum::router::OpenApiRouter;

use super::api_docs::ProblemView;
use super::{Api, batch, cluster, command, indexes, keys, range, sessions, stats, tables, watch};

const PAGE: &str = include_str!("openapi/page.html");
const SCRIPT: &str = include_str!("openapi/page.js");
const STYLE: &str = include_str!("openapi/page.css");
/// The content security policy. The page loads nothing from other origins, so it works offline.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Trilith",
        description = "A replicated key-value store. Reads are linearizable, and acknowledged writes are on the disks \
                       of a quorum. The paths under `/api/v1/kv` use the table `default`.",
        license(name = "Apache-2.0 OR MIT", identifier = "Apache-2.0 OR MIT"),
    ),
    tags(
        (name = "keys", description = "Read, write and watch items"),
        (name = "tables", description = "List, create, describe, alter and drop tables and indexes"),
        (name = "cluster", description = "Nodes, partitions, moves, settings and backups"),
        (name = "session", description = "The login of a browser"),
    ),
    components(schemas(ProblemView))
)]
struct Document;

/// All routes with their documentation.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    let of_keys = || {
        OpenApiRouter::new()
            .merge(keys::routes())
            .merge(batch::routes())
            .merge(command::routes())
            .merge(range::routes())
            .merge(watch::routes())
            .merge(stats::routes())
    };
    OpenApiRouter::with_openapi(Document::openapi())
        .nest("/api/v1", of_keys())
        .nest("/api/v1/tables/{table}", of_keys())
        .nest("/api/v1", tables::routes())
        .nest("/api/v1", indexes::routes())
        .nest("/api/v1", cluster::routes())
        .nest("/api/v1", sessions::routes())
}

/// The routes of the document and of the page.
pub(crate) fn pages(document: OpenApi) -> Router {
    let document = add_derived_operations(document);
    // Serializing constants cannot fail; a test covers it.
    let document = Bytes::from(document.to_json().unwrap_or_default());
    let file = |media: &'static str, text: &'static str| {
        get(async move || {
            let headers = [
                (header::CONTENT_TYPE, HeaderValue::from_static(media)),
                (
                    HeaderName::from_static("content-security-policy"),
                    HeaderValue::from_static(CONTENT_SECURITY_POLICY),
                ),
            ];
            (headers, text)
        })
    };
    Router::new()
        .route(
            "/api/v1/openapi.json",
            get(async move || {
                let media = HeaderValue::from_static("application/json");
                ([(header::CONTENT_TYPE, media)], document.clone()).into_response()
            }),
        )
        .route("/api/v1/docs", file("text/html; charset=utf-8", PAGE))
        .route("/api/v1/docs/page.js", file("text/javascript; charset=utf-8", SCRIPT))
        .route("/api/v1/docs/page.css", file("text/css; charset=utf-8", STYLE))
}

/// Adds what the macros do not generate: the table in the path, and HEAD for each GET of a key.
fn add_derived_operations(mut document: OpenApi) -> OpenApi {
    for (path, item) in &mut document.paths.paths {
        let in_table = path
            .strip_prefix("/api/v1/tables/{table}")
            .is_some_and(|rest| rest.starts_with("/kv") || matches!(rest, "/watch" | "/command"));
        let of_key = path.ends_with("/kv") || path.ends_with("/kv/{key}");
        if of_key {
            item.head = item.get.as_ref().map(without_body);
        }
        let operations =
            [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete, &mut item.head];
        for operation in operations.into_iter().flatten().filter(|_| in_table) {
            operation.parameters.get_or_insert_default().insert(0, table_in_path().into());
            if let Some(id) = &mut operation.operation_id {
                id.push_str("InTable");
            }
        }
    }
    document
}

/// Derives HEAD from GET: the same responses without bodies.
fn without_body(get: &Operation) -> Operation {
    let mut head = get.clone();
    head.operation_id = head.operation_id.map(|id| id.replacen("get", "head", 1));
    head.summary = Some("Check whether a key exists, and get its version".to_owned());
    head.description = None;
    let mut responses = ResponsesBuilder::new();
    for (status, response) in head.responses.responses {
        let response = match response {
            utoipa::openapi::RefOr::T(mut response) => {
                response.content.clear();
                utoipa::openapi::RefOr::T(response)
            }
            reference @ utoipa::openapi::RefOr::Ref(_) => reference,
        };
        responses = responses.response(status, response);
    }
    head.responses = responses.build();
    head
}

fn table_in_path() -> Parameter {
    let name = ObjectBuilder::new()
        .schema_type(SchemaType::Type(Type::String))
        .min_length(Some(1))
        .max_length(Some(128));
    ParameterBuilder::new()
        .name("table")
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .description(Some("The name of the table."))
        .schema(Some(name.build()))
        .build()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    fn document() -> Value {
        let (_, document) = routes().split_for_parts();
        serde_json::from_str(&add_derived_operations(document).to_json().unwrap()).unwrap()
    }

    fn operations(document: &Value) -> Vec<(String, String, Value)> {
        let paths = document["paths"].as_object().unwrap();
        let of_path = |(path, item): (&String, &Value)| {
            let operations = item.as_object().unwrap().iter();
            operations
                .map(|(method, found)| (method.clone(), path.clone(), found.clone()))
                .collect::<Vec<_>>()
        };
        paths.iter().flat_map(of_path).collect()
    }

    #[test]
    fn key_operations_exist_with_and_without_a_table() {
        let document = document();
        assert_eq!(document["openapi"], "3.1.0");
        let paths: BTreeSet<_> = document["paths"].as_object().unwrap().keys().cloned().collect();
        for path in ["/kv", "/kv/{key}", "/kv/batch", "/kv/range", "/kv/stats", "/command"] {
            assert!(paths.contains(&format!("/api/v1{path}")), "{path} is not in {paths:?}");
            assert!(paths.contains(&format!("/api/v1/tables/{{table}}{path}")), "{path} is not in {paths:?}");
        }
        for path in
            ["/tables/{table}", "/cluster/status", "/cluster/nodes/{node}/drain", "/cluster/rebalance"]
        {
            assert!(paths.contains(&format!("/api/v1{path}")), "{path} is not in {paths:?}");
        }
    }

    #[test]
    fn operation_ids_are_unique_and_path_parameters_described() {
        let mut names = BTreeSet::new();
        for (method, path, operation) in operations(&document()) {
            let name = operation["operationId"].as_str().unwrap().to_owned();
            assert!(names.insert(name.clone()), "duplicate operation ID {name}");
            let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
            for segment in path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
            {
                let named = parameters.iter().any(|parameter| parameter["name"] == segment);
                assert!(named, "{method} {path} does not describe {segment}");
            }
        }
        assert!(names.contains("headKey") && names.contains("patchKeyByQueryInTable"), "{names:?}");
    }

    #[test]
    fn the_document_of_the_console_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../console/openapi.json");
        let document = serde_json::to_string_pretty(&document()).unwrap() + "\n";
        if std::env::var_os("UPDATE_OPENAPI").is_some() {
            std::fs::write(path, &document).unwrap();
        }
        let is_same = std::fs::read_to_string(path).is_ok_and(|stored| stored == document);
        assert!(
            is_same,
            "storage-node/console/openapi.json is outdated: run this test with UPDATE_OPENAPI=1 to update it"
        );
    }

    #[test]
    fn all_references_resolve() {
        fn references(value: &Value, found: &mut BTreeSet<String>) {
            match value {
                Value::Object(object) => {
                    if let Some(Value::String(reference)) = object.get("$ref") {
                        found.insert(reference.clone());
                    }
                    object.values().for_each(|value| references(value, found));
                }
                Value::Array(list) => list.iter().for_each(|value| references(value, found)),
                _ => {}
            }
        }
        let document = document();
        let mut found = BTreeSet::new();
        references(&document, &mut found);
        assert!(found.len() > 10, "{found:?}");
        for reference in found {
            let pointer = reference.strip_prefix('#').unwrap();
            assert!(document.pointer(pointer).is_some(), "{reference} does not resolve");
        }
    }
}
