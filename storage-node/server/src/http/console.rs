//! The web console: static files that call the REST API of the same node.
//!
//! The files are embedded in the binary at build time. They need no user, because the login page is one
//! of them.

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use axum::routing::get;
use tower_http::compression::CompressionLayer;

/// The content security policy: nothing loads from other origins, and scripts in stored values do
/// not run.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const NOT_BUILT_PAGE: &str = "<!doctype html><title>Trilith</title><p>This node was built without the console. \
                         Install Node.js and run <code>make</code>, or use a container image, which includes it. \
                         See also the <a href=\"/api/v1/docs\">REST API</a>.";

/// A file of the console.
#[derive(Debug, Clone, Copy)]
pub struct File {
    /// The path below `/console/`. The page itself is `index.html`.
    pub name: &'static str,
    /// The content.
    pub bytes: &'static [u8],
}

/// Serves these files. Without files, a page says that the console is missing.
pub(crate) fn router(files: &'static [File]) -> Router {
    let serve = move |request: Request| std::future::ready(respond(files, request.uri().path()));
    Router::new()
        .route("/", get(async || Redirect::temporary("/console")))
        .route("/console", get(serve))
        .route("/console/", get(serve))
        .route("/console/{*view}", get(serve))
        .layer(CompressionLayer::new().gzip(true))
}

/// Returns the file with this path, and the page for the URL of any view.
fn respond(files: &[File], path: &str) -> Response {
    let named = |name: &str| files.iter().find(|file| file.name == name);
    let name = path.strip_prefix("/console/").unwrap_or_default();
    let Some(file) = named(name).or_else(|| named("index.html")) else {
        return (StatusCode::NOT_FOUND, Html(NOT_BUILT_PAGE)).into_response();
    };
    let media = match file.name.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "application/octet-stream",
    };
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media)),
        (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY)),
        // The file names stay the same in the next version, so browsers must revalidate.
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    ];
    (headers, file.bytes).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: &[File] =
        &[File { name: "index.html", bytes: b"page" }, File { name: "console.js", bytes: b"script" }];

    fn media(files: &[File], path: &str) -> (StatusCode, String) {
        let response = respond(files, path);
        let media = response.headers()[header::CONTENT_TYPE].to_str().unwrap().to_owned();
        (response.status(), media)
    }

    #[test]
    fn view_urls_return_the_page_and_file_urls_the_files() {
        for view in ["/console", "/console/", "/console/tables/a%2Fb/data"] {
            assert_eq!(media(FILES, view), (StatusCode::OK, "text/html; charset=utf-8".to_owned()), "{view}");
        }
        assert_eq!(media(FILES, "/console/console.js").1, "text/javascript; charset=utf-8");
        assert_eq!(media(&[], "/console").0, StatusCode::NOT_FOUND);
    }
}
