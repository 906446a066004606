//! The web console: static files that call the REST API of the same node.
//!
//! The files are embedded in the binary at build time. They need no user, because the login page is one
//! of them.

use std::io::{self, Write as _};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;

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

struct ServedFile {
    file: File,
    /// A file is compressed only once. Otherwise a client without credentials could keep all threads busy.
    gzipped: OnceLock<Option<Bytes>>,
}

/// Serves these files. Without files, a page says that the console is missing.
pub(crate) fn router(files: &'static [File]) -> Router {
    let files = served(files);
    let serve = move |request: Request| std::future::ready(respond(&files, &request));
    Router::new()
        .route("/", get(async || Redirect::temporary("/console")))
        .route("/console", get(serve.clone()))
        .route("/console/", get(serve.clone()))
        .route("/console/{*view}", get(serve))
}

fn served(files: &[File]) -> Arc<[ServedFile]> {
    files.iter().map(|file| ServedFile { file: *file, gzipped: OnceLock::new() }).collect()
}

/// Returns the file with this path, and the page for the URL of any view.
fn respond(files: &[ServedFile], request: &Request) -> Response {
    let named = |name: &str| files.iter().find(|served| served.file.name == name);
    let name = request.uri().path().strip_prefix("/console/").unwrap_or_default();
    let Some(ServedFile { file, gzipped }) = named(name).or_else(|| named("index.html")) else {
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
        (header::VARY, HeaderValue::from_static("accept-encoding")),
    ];
    match accepts_gzip(request).then(|| gzipped.get_or_init(|| gzip(file.bytes).ok())) {
        Some(Some(bytes)) => (headers, [(header::CONTENT_ENCODING, "gzip")], bytes.clone()).into_response(),
        _ => (headers, file.bytes).into_response(),
    }
}

/// A client that gives gzip a weight gets the plain file, which every client accepts.
fn accepts_gzip(request: &Request) -> bool {
    let accepted = request.headers().get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.split(',').any(|encoding| encoding.trim() == "gzip"))
}

fn gzip(bytes: &[u8]) -> io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    encoder.finish().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use flate2::read::GzDecoder;

    use super::*;

    const FILES: &[File] =
        &[File { name: "index.html", bytes: b"page" }, File { name: "console.js", bytes: b"script" }];

    fn get(files: &[ServedFile], path: &str, encodings: &str) -> Response {
        let request = Request::get(path).header(header::ACCEPT_ENCODING, encodings);
        respond(files, &request.body(Body::empty()).unwrap())
    }

    fn media(files: &[File], path: &str) -> (StatusCode, String) {
        let response = get(&served(files), path, "");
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

    #[tokio::test]
    async fn a_file_is_compressed_once() {
        let files = served(FILES);
        let body = async |encodings| {
            to_bytes(get(&files, "/console/console.js", encodings).into_body(), usize::MAX).await.unwrap()
        };
        assert_eq!(body("br, gzip;q=0").await, "script");
        let first = body("br, gzip").await;
        assert_eq!(io::read_to_string(GzDecoder::new(&first[..])).unwrap(), "script");
        assert_eq!(body("gzip").await.as_ptr(), first.as_ptr());
    }
}
