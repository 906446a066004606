//! Logs browsers in and out.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse as _;
use proto::failure;
use proto::v1::Grant;
use runtime::security::access::Caller;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api_docs::{ClusterReadProblems, SessionProblems};
use super::{Api, ApiResult, json};
use crate::basic_authentication;
use crate::connections::ClientConnection;
use crate::http::session;

/// Who makes the request.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Session)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SessionView {
    /// The name of the user; null if the client is anonymous.
    pub user: Option<String>,
    /// Whether the cluster has users, so that one can log in.
    pub has_users: bool,
    /// The rights of the user, which add up; null if the client may do everything.
    pub grants: Option<Vec<GrantView>>,
}

/// Rights on a table, or on the keys with a prefix.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Grant)]
pub(crate) struct GrantView {
    /// The name of the table; null for all tables.
    pub table: Option<String>,
    /// Whether the rights apply to a part of the keys only.
    pub partial: bool,
    /// The rights: `read`, `write`, `alter` or `admin`. Later versions may add rights.
    pub rights: Vec<String>,
}

impl From<&Grant> for GrantView {
    fn from(grant: &Grant) -> Self {
        Self {
            table: Some(grant.table.clone()).filter(|table| !table.is_empty()),
            partial: !grant.prefix.is_empty(),
            rights: grant.rights().map(|right| right.name()).collect(),
        }
    }
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(current, log_in, log_out))
}

/// Show who makes the request
#[utoipa::path(
    get, path = "/session", tag = "session", operation_id = "getSession",
    responses((status = 200, body = SessionView, description = "The user"), ClusterReadProblems)
)]
async fn current(api: Api) -> ApiResult {
    json(StatusCode::OK, &view(&api))
}

/// Log in
///
/// The name and the secret are in the header `Authorization: Basic`. The response sets a cookie that
/// authenticates further requests to all nodes for 12 hours.
#[utoipa::path(
    post, path = "/session", tag = "session", operation_id = "logIn",
    responses((status = 200, body = SessionView, description = "The user has logged in"), SessionProblems)
)]
async fn log_in(api: Api, request: Request) -> ApiResult {
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    // With such a header, the caller is its user. A session cannot extend itself.
    let secret = header.and_then(basic_authentication::secret_in);
    let (Caller::User(login), Some(secret)) = (&api.caller, secret) else {
        return Err(failure::unauthenticated().into());
    };
    // Only the hash of a secret can protect a session, and a ServiceAccount has none.
    let session = session::create(login, &secret)
        .ok_or_else(|| failure::invalid("a session needs a user with a secret or a password, not a token"))?;
    let cookie = session::set_cookie(Some(&session), client(&request));
    Ok(([(header::SET_COOKIE, cookie)], json(StatusCode::OK, &view(&api))?).into_response())
}

/// Log out
///
/// Deletes the cookie in the browser.
#[utoipa::path(
    delete, path = "/session", tag = "session", operation_id = "logOut",
    responses((status = 204, description = "The user has logged out"), SessionProblems)
)]
async fn log_out(request: Request) -> ApiResult {
    let cookie = session::set_cookie(None, client(&request));
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}

fn view(api: &Api) -> SessionView {
    let user = match &api.caller {
        Caller::User(login) => Some(login.name.clone()),
        Caller::Anonymous | Caller::System => None,
    };
    let policy = api.operations.node().access.policy();
    let grants = user.as_ref().map(|name| {
        let grants = policy.users.get(name).into_iter().flat_map(|user| &user.grants);
        grants.map(GrantView::from).collect()
    });
    SessionView { user, has_users: !policy.users.is_empty(), grants }
}

fn client(request: &Request) -> Option<&ClientConnection> {
    request.extensions().get::<Arc<ClientConnection>>().map(|client| &**client)
}
