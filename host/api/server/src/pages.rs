//! What is below `/dashboard/`: files that anybody may have, questions of users, their logins, and links to pods.
//!
//! No path here gives a right. Whoever answers a question asks for the rights to what he shows, and a link is a request
//! of its maker for the subresource `proxy`.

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
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// A request for `/dashboard/api/NAME` of somebody who is known, and not authorized for anything yet.
#[derive(Debug)]
pub struct PageRequest<'a> {
    /// Who asks.
    pub user: &'a UserInfo,
    /// The method.
    pub method: Method,
    /// `NAME`
    pub name: &'a str,
    /// The parameters of the URL.
    pub query: BTreeMap<String, String>,
    /// The body.
    pub body: Bytes,
}

/// The dashboard.
#[async_trait]
pub trait Pages: Send + Sync + 'static {
    /// The file `/dashboard/NAME` for a request with these headers, if there is one.
    fn file(&self, name: &str, headers: &HeaderMap) -> Option<Response<Bytes>>;

    /// Answers a question.
    ///
    /// # Errors
    /// What the client gets.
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

/// Which way a request takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DashboardRoute {
    /// It is not for the dashboard.
    Api,
    /// Nobody need be known.
    Public,
    /// Of a user.
    Query,
    /// The path says who asks, and whom.
    Link,
}

const QUESTIONS: &str = "/dashboard/api/";
const LINKS: &str = "/dashboard/link/";

impl DashboardRoute {
    pub(crate) fn of(dashboard: &Dashboard, path: &str) -> Self {
        match path {
            _ if dashboard.pages.get().is_none() => Self::Api,
            _ if path.starts_with(QUESTIONS) => Self::Query,
            _ if path.starts_with(LINKS) => Self::Link,
            _ if path == "/dashboard" || path.starts_with("/dashboard/") => Self::Public,
            _ => Self::Api,
        }
    }
}

/// A path as logs may have it: that of a link is a secret.
pub(crate) fn without_secret(path: &str) -> std::borrow::Cow<'_, str> {
    match path.strip_prefix(LINKS) {
        Some(rest) => format!("{LINKS}-/{}", rest.split_once('/').unwrap_or_default().1).into(),
        None => path.into(),
    }
}

fn json(value: &Value) -> Response<ResponseBody> {
    let mut response = respond(200, "application/json", body::full(value.to_string()));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Answers at [`DashboardRoute::Public`].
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
        (&Method::POST, Some("redeem")) => {
            Ok(json(&logins::redeem(dashboard, &request.body().await?).await?))
        }
        (&Method::GET | &Method::HEAD, Some(name)) => {
            Ok(pages.file(name, &request.headers).ok_or_else(status::no_such_path)?.map(body::full))
        }
        _ => Err(status::method_not_allowed()),
    }
}

/// Answers at [`DashboardRoute::Query`].
pub(crate) async fn question(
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
    let answer = match (&request.method, request.path.strip_prefix(QUESTIONS).unwrap_or_default()) {
        (&Method::POST, "login") => logins::begin(dashboard, &requester, &body).await?,
        (&Method::DELETE, "login") => logins::end(dashboard, &requester).await?,
        (&Method::POST, "link") => logins::link(dashboard, &requester, &body).await?,
        (method, name) => {
            let (method, query) = (method.clone(), request.query.firsts());
            pages.answer(PageRequest { user, method, name, query, body }).await?
        }
    };
    Ok(json(&answer))
}
