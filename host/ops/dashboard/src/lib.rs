//! The pages of the cluster, for a browser.
//!
//! The pages are in `web/`, and what `cargo xtask dashboard` makes of them in `dist/`. They speak to the API as their
//! user. What would take them too many requests, or is in no object, is answered here, to users who may read what it is
//! made of.
#![forbid(unsafe_code)]

mod decisions;
mod files;
mod overview;
mod replay;
mod search;

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, Method, Response};
use orlop_apimachinery::{Gvr, Reason, Status, UserInfo};
use orlop_apiserver::{ApiServer, PageRequest, Pages};
use orlop_client::authorization::Attributes;
use orlop_client::{ApiClient, ApiError};
use orlop_scheduler::Decisions;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Who the dashboard is where it reads for several users at once.
const USER: &str = "system:dashboard";

/// An issuer of OpenID Connect at which users log in.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Issuer {
    /// `iss`
    pub url: String,
    /// `aud`
    pub client_id: String,
}

/// What a dashboard is made of.
pub struct Options {
    /// The book of this master's scheduler.
    pub decisions: Decisions,
    /// The issuers that count now.
    pub issuers: Box<dyn Fn() -> Vec<Issuer> + Send + Sync>,
    /// With which other masters are asked about their decisions.
    pub kubeconfig: PathBuf,
    /// The program that has the command `plugin replay`.
    pub program: PathBuf,
    /// The modules of built-in plugins, by name.
    pub builtins: &'static [(&'static str, &'static [u8])],
    /// Folder of the modules that were fetched.
    pub modules: PathBuf,
    /// What runs is tracked here.
    pub tasks: TaskTracker,
    /// Ends it all.
    pub cancel: CancellationToken,
}

struct Dashboard {
    /// It owns the dashboard.
    api: Weak<ApiServer>,
    options: Options,
    tallies: overview::Tallies,
    searches: Semaphore,
    replays: Semaphore,
}

/// Lets `api` serve the dashboard. Nothing is read or counted before somebody looks.
pub fn serve(api: &Arc<ApiServer>, options: Options) {
    options.decisions.keep();
    api.set_pages(Arc::new(Dashboard {
        api: Arc::downgrade(api),
        options,
        tallies: overview::Tallies::default(),
        searches: Semaphore::new(2),
        replays: Semaphore::new(1),
    }));
}

/// A request, and the API as its user sees it.
struct Asking<'a> {
    api: Arc<ApiServer>,
    request: PageRequest<'a>,
}

impl Asking<'_> {
    /// Empty where it is not given.
    fn text(&self, name: &str) -> &str {
        self.request.query.get(name).map_or("", String::as_str)
    }

    fn number(&self, name: &str) -> Result<usize, Status> {
        match self.text(name) {
            "" => Ok(0),
            text => text.parse().map_err(|_| Status::bad_request(format!("{name}: {text:?} is no number"))),
        }
    }

    fn client(&self) -> Arc<dyn ApiClient> {
        self.api.loopback(self.request.user.clone())
    }

    fn own_client(&self) -> Arc<dyn ApiClient> {
        self.api.loopback(UserInfo::master(USER))
    }

    async fn may(&self, attributes: Attributes<'_>) -> bool {
        self.api.is_authorized(self.request.user, &attributes).await
    }

    async fn may_list(&self, gvr: &Gvr, namespace: &str) -> bool {
        let (group, version, resource) = (&*gvr.group, &*gvr.version, &*gvr.resource);
        self.may(Attributes { verb: "list", group, version, resource, namespace, ..Attributes::default() })
            .await
    }
}

fn unavailable(why: impl Into<String>) -> Status {
    Status::failure(Reason::ServiceUnavailable, why.into())
}

fn status(error: ApiError) -> Status {
    match error {
        ApiError::Status(status) => status,
        other => unavailable(other.to_string()),
    }
}

#[async_trait]
impl Pages for Dashboard {
    fn file(&self, name: &str, headers: &HeaderMap) -> Option<Response<Bytes>> {
        files::answer(name, headers, &self.options.issuers)
    }

    async fn answer(&self, request: PageRequest<'_>) -> Result<Value, Status> {
        let api = self.api.upgrade().ok_or_else(|| unavailable("the server ends"))?;
        let asking = Asking { api, request };
        match (&asking.request.method, asking.request.name) {
            (&Method::GET, "user") => {
                Ok(json!({"name": asking.request.user.name, "groups": asking.request.user.groups}))
            }
            (&Method::GET, "overview") => Ok(self.tallies.answer(&asking, &self.options).await),
            (&Method::GET, "search") => {
                let _turn = self.searches.acquire().await;
                search::answer(&asking).await
            }
            (&Method::GET, "decisions") => decisions::answer(&asking, &self.options).await,
            (&Method::POST, "replay") => {
                let _turn = self.replays.acquire().await;
                replay::answer(&asking, &self.options).await
            }
            _ => Err(Status::failure(Reason::NotFound, "the dashboard has no such path")),
        }
    }
}
