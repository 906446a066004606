//! Who makes an HTTP request. Programs send the name and the secret, and browsers the cookie of a
//! [`session`].

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::header;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use proto::v1::Failure;
use runtime::security::access::{AccessControl, Action, Caller};

use super::rest::problem::Problem;
use super::session;
use crate::basic_authentication;
use crate::connections::ClientConnection;

/// A header that browsers add to each request, and pages cannot change.
const SEC_FETCH_MODE: &str = "sec-fetch-mode";

/// Makes the routes of a router require a caller who may read the state of the cluster. Handlers
/// find the [`Caller`] in the extensions of the request.
pub(crate) fn authenticate(router: Router, access: &Arc<AccessControl>) -> Router {
    let access = Arc::clone(access);
    router.route_layer(middleware::from_fn(move |request: Request, next: Next| {
        let access = Arc::clone(&access);
        async move { respond(request, next, &access).await }
    }))
}

async fn respond(mut request: Request, next: Next, access: &AccessControl) -> Response {
    // Copied, because the body of a request cannot be shared between threads.
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let header = header.map(str::to_owned);
    let session = session::in_cookies(request.headers()).map(str::to_owned);
    let is_browser = request.headers().contains_key(SEC_FETCH_MODE);
    let client = request.extensions().get::<Arc<ClientConnection>>().cloned();
    let mut response = match caller(header.as_deref(), session.as_deref(), client.as_deref(), access).await {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(failure) => Problem::from(failure).into_response(),
    };
    // A browser would ask for the secret in a dialog of its own, in place of the console's login page.
    // Without TLS, browsers do not send the header by which they are recognized.
    if is_browser || client.is_some_and(|client| !client.transport.is_secure()) {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    response
}

async fn caller(
    header: Option<&str>,
    session: Option<&str>,
    client: Option<&ClientConnection>,
    access: &AccessControl,
) -> Result<Caller, Failure> {
    let Some(client) = client else {
        return access.policy().check(&Caller::Anonymous, Action::Inspect).map(|()| Caller::Anonymous);
    };
    let mut caller = basic_authentication::authenticate(header, client, access).await?;
    if caller == Caller::Anonymous
        && let Some(session) = session
    {
        caller = session::authenticate(session, client, access).await?;
    }
    client.check_access(access, &access.policy(), &caller)?;
    client.record_request(access, &caller)?;
    Ok(caller)
}
