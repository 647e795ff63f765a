//! The paths below `/dashboard/`: public files, API requests of users, logins, and links to pods.
//!
//! None of these paths grants a permission. The handler of an API request checks the permissions for what it returns,
//! and a link acts as its creator's request for the `proxy` subresource.

pub(crate) mod browser;
pub(crate) mod logins;
mod passes;

use crate::body::{self, ResponseBody};
use crate::request::HttpRequest;
use crate::response::respond;
use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use orlop_apimachinery::user::ANONYMOUS;
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authn::{Authenticator, Certificate};
use orlop_auth::authz::UnionAuthorizer;
use orlop_cacher::status;
use orlop_store::Store;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// An authenticated but not yet authorized request for `/dashboard/api/NAME`.
#[derive(Debug)]
pub struct PageRequest<'a> {
    /// The authenticated user.
    pub user: &'a UserInfo,
    /// The method.
    pub method: Method,
    /// `NAME`
    pub name: &'a str,
    /// The query parameters.
    pub query: BTreeMap<String, String>,
    /// The body.
    pub body: Bytes,
}

/// The dashboard.
#[async_trait]
pub trait Pages: Send + Sync + 'static {
    /// Returns the file `/dashboard/NAME` for a request with these headers, if it exists.
    fn file(&self, name: &str, headers: &HeaderMap) -> Option<Response<Bytes>>;

    /// Handles an API request.
    ///
    /// # Errors
    /// The status for the client.
    async fn answer(&self, request: PageRequest<'_>) -> Result<Value, Status>;
}

/// Serves the dashboard, and manages its sessions and links.
pub(crate) struct Dashboard {
    /// Not set if the dashboard is disabled.
    pub(crate) pages: OnceLock<Arc<dyn Pages>>,
    /// Holds the sessions and links.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) authorizer: Arc<UnionAuthorizer>,
}

/// How the dashboard affects the routing of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DashboardRoute {
    /// The request is not for the dashboard.
    Api,
    /// No authentication is required.
    Public,
    /// A dashboard API request of an authenticated user.
    Query,
    /// The path determines the user and the destination.
    Link,
}

const API_PREFIX: &str = "/dashboard/api/";
const LINKS: &str = "/dashboard/link/";

impl DashboardRoute {
    pub(crate) fn of(dashboard: &Dashboard, path: &str) -> Self {
        match path {
            _ if dashboard.pages.get().is_none() => Self::Api,
            _ if path.starts_with(API_PREFIX) => Self::Query,
            _ if path.starts_with(LINKS) => Self::Link,
            _ if path == "/dashboard" || path.starts_with("/dashboard/") => Self::Public,
            _ => Self::Api,
        }
    }
}

/// Returns a path that is safe to log. The path of a link is a secret.
pub(crate) fn without_secret(path: &str) -> std::borrow::Cow<'_, str> {
    match path.strip_prefix(LINKS) {
        Some(rest) => format!("{LINKS}-/{}", rest.split_once('/').unwrap_or_default().1).into(),
        None => path.into(),
    }
}

fn json(value: &impl Serialize) -> Result<Response<ResponseBody>, Status> {
    let text = serde_json::to_string(value).map_err(|error| Status::internal(error.to_string()))?;
    let mut response = respond(200, "application/json", body::full(text));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Handles [`DashboardRoute::Public`].
pub(crate) async fn public(
    dashboard: &Dashboard,
    mut request: HttpRequest,
) -> Result<Response<ResponseBody>, Status> {
    let pages = dashboard.pages.get().ok_or_else(status::no_such_path)?;
    match (&request.method, request.path.strip_prefix("/dashboard/")) {
        (_, None) => {
            let mut response = respond(302, "text/plain", body::full(Bytes::new()));
            response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/dashboard/"));
            Ok(response)
        }
        (&Method::POST, Some("redeem")) => json(&logins::redeem(dashboard, &request.body().await?).await?),
        (&Method::GET | &Method::HEAD, Some(name)) => {
            Ok(pages.file(name, &request.headers).ok_or_else(status::no_such_path)?.map(body::full))
        }
        _ => Err(status::method_not_allowed()),
    }
}

/// Handles [`DashboardRoute::Query`].
pub(crate) async fn api_request(
    dashboard: &Dashboard,
    (user, certificate): (&UserInfo, &Certificate),
    mut request: HttpRequest,
) -> Result<Response<ResponseBody>, Status> {
    let pages = dashboard.pages.get().ok_or_else(status::no_such_path)?;
    if user.name == ANONYMOUS {
        return Err(status::unauthorized());
    }
    let body = request.body().await?;
    let requester = logins::Requester { user, certificate, headers: &request.headers };
    match (&request.method, request.path.strip_prefix(API_PREFIX).unwrap_or_default()) {
        (&Method::POST, "login") => json(&logins::begin(dashboard, &requester, &body).await?),
        (&Method::DELETE, "login") => json(&logins::end(dashboard, &requester).await?),
        (&Method::POST, "link") => json(&logins::link(dashboard, &requester, &body).await?),
        (method, name) => {
            let (method, query) = (method.clone(), request.query.firsts());
            json(&pages.answer(PageRequest { user, method, name, query, body }).await?)
        }
    }
}
