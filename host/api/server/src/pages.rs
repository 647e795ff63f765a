//! What is below `/dashboard/`: files that anybody may have, questions of users, their logins, and links to pods.
//!
//! No path here gives a right. Whoever answers a question asks for the rights to what he shows, and a link is a request
//! of its maker for the subresource `proxy`.

pub(crate) mod browser;
pub(crate) mod logins;
mod passes;

use crate::authn::Certificate;
use crate::body::{self, ResponseBody};
use crate::core::Core;
use crate::http::{HttpRequest, respond};
use crate::status;
use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use orlop_apimachinery::user::ANONYMOUS;
use orlop_apimachinery::{Status, UserInfo};
use serde_json::Value;
use std::collections::BTreeMap;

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

/// Which way a request takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Door {
    /// It is not for the dashboard.
    Api,
    /// Nobody need be known.
    Public,
    /// Of a user.
    Question,
    /// The path says who asks, and whom.
    Link,
}

const QUESTIONS: &str = "/dashboard/api/";
const LINKS: &str = "/dashboard/link/";

impl Door {
    pub(crate) fn of(core: &Core, path: &str) -> Self {
        match path {
            _ if core.pages.get().is_none() => Self::Api,
            _ if path.starts_with(QUESTIONS) => Self::Question,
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

/// Answers at [`Door::Public`].
pub(crate) async fn public(core: &Core, mut request: HttpRequest) -> Result<Response<ResponseBody>, Status> {
    let pages = core.pages.get().ok_or_else(status::no_such_path)?;
    match (&request.method, request.path.strip_prefix("/dashboard/")) {
        (_, None) => {
            let mut response = respond(302, "text/plain", body::full(Bytes::new()));
            response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/dashboard/"));
            Ok(response)
        }
        (&Method::POST, Some("redeem")) => Ok(json(&logins::redeem(core, &request.body().await?).await?)),
        (&Method::GET | &Method::HEAD, Some(name)) => {
            Ok(pages.file(name, &request.headers).ok_or_else(status::no_such_path)?.map(body::full))
        }
        _ => Err(status::method_not_allowed()),
    }
}

/// Answers at [`Door::Question`].
pub(crate) async fn question(
    core: &Core,
    (user, certificate): (&UserInfo, &Certificate),
    mut request: HttpRequest,
) -> Result<Response<ResponseBody>, Status> {
    let pages = core.pages.get().ok_or_else(status::no_such_path)?;
    if user.name == ANONYMOUS {
        return Err(status::unauthorized());
    }
    let body = request.body().await?;
    let asker = logins::Asker { user, certificate, headers: &request.headers };
    let answer = match (&request.method, request.path.strip_prefix(QUESTIONS).unwrap_or_default()) {
        (&Method::POST, "login") => logins::begin(core, &asker, &body).await?,
        (&Method::DELETE, "login") => logins::end(core, &asker).await?,
        (&Method::POST, "link") => logins::link(core, &asker, &body).await?,
        (method, name) => {
            let (method, query) = (method.clone(), request.query.firsts());
            pages.answer(PageRequest { user, method, name, query, body }).await?
        }
    };
    Ok(json(&answer))
}
