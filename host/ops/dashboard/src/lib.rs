//! The web dashboard.
//!
//! Its sources are in `web/`, and `cargo xtask dashboard` builds them into `dist/`. The pages call the API as their
//! user. This crate serves the data that would take too many requests or is not in any object, to users who can read
//! the underlying resources. The exceptions are a user's own queue usage, the cluster's free capacity, and the
//! sizes of its nodes.
//!
//! [`serve`] routes each request to the module of its page, which reads objects with the user's own client and returns a
//! type of `orlop-responses`. `overview` keeps its counts current from watch events, and `cached` shares the results that
//! do not depend on the user. Pages that read all pods or nodes decode only their `views`. An object that cannot be
//! decoded is logged and left out. The command line reuses [`queues`] and the explanations of pods.
#![forbid(unsafe_code)]

mod cached;
mod decisions;
mod devices;
mod files;
mod modules;
mod overview;
pub mod queues;
mod replay;
mod search;
mod simulate;
mod views;

pub use decisions::secondary::{decision_source, explain_foreign_pod, explain_from_replicas};
pub use decisions::{explain_from_status, read_pod};
pub use orlop_responses::sessions::Issuer;

use async_trait::async_trait;
use bytes::Bytes;
use cached::Cached;
use http::{HeaderMap, Method, Response};
use orlop_apimachinery::{ErrorChain, Gvr, Reason, Status, UserInfo};
use orlop_apiserver::{ApiServer, PageRequest, Pages};
use orlop_client::authorization::Attributes;
use orlop_client::{ApiClient, ApiError};
use orlop_responses::queues::ClusterCapacity;
use orlop_responses::sessions::User;
use orlop_scheduler::Decisions;
use orlop_types::resources::BATCH_QUEUES;
use queues::nodes::NodeSizes;
use queues::usage::Accounts;
use serde::Serialize;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The user that the dashboard acts as when it reads on behalf of several users.
const USER: &str = "system:dashboard";

/// The dashboard's dependencies and settings.
pub struct Options {
    /// The decisions that this master's scheduler recorded.
    pub decisions: Decisions,
    /// Returns the currently configured issuers.
    pub issuers: Box<dyn Fn() -> Vec<Issuer> + Send + Sync>,
    /// The credentials for querying other masters about their decisions.
    pub kubeconfig: PathBuf,
    /// The binary that runs `plugin replay` and `simulate`.
    pub program: PathBuf,
    /// The modules of built-in plugins, by name.
    pub builtins: orlop_plugin_set::object::Builtins,
    /// The directory of fetched modules.
    pub modules: PathBuf,
    /// The directory of compiled plugins.
    pub plugin_cache: PathBuf,
    /// The directory for the temporary files of replays and simulations.
    pub scratch: PathBuf,
    /// Tracks the background tasks.
    pub tasks: TaskTracker,
    /// Stops the background tasks.
    pub cancel: CancellationToken,
}

struct Dashboard {
    /// Weak, because the API server owns the dashboard.
    api: Weak<ApiServer>,
    options: Options,
    tallies: overview::Tallies,
    accounts: Cached<Accounts>,
    capacity: Cached<ClusterCapacity>,
    node_sizes: Cached<NodeSizes>,
    searches: Semaphore,
    plans: Semaphore,
    inventories: Semaphore,
    replays: Semaphore,
}

/// Registers the dashboard with `api`. It reads and counts nothing until its first request.
pub fn serve(api: &Arc<ApiServer>, options: Options) {
    options.decisions.keep();
    api.set_pages(Arc::new(Dashboard {
        api: Arc::downgrade(api),
        options,
        tallies: overview::Tallies::default(),
        accounts: Cached::default(),
        capacity: Cached::default(),
        node_sizes: Cached::default(),
        searches: Semaphore::new(2),
        plans: Semaphore::new(1),
        inventories: Semaphore::new(1),
        replays: Semaphore::new(1),
    }));
}

/// A request, with an API client that acts as its user.
struct UserRequest<'a> {
    api: Arc<ApiServer>,
    request: PageRequest<'a>,
}

impl UserRequest<'_> {
    /// Returns a query parameter, or an empty string if it is absent.
    fn text(&self, name: &str) -> &str {
        self.request.query.get(name).map_or("", String::as_str)
    }

    fn number(&self, name: &str) -> Result<usize, Status> {
        match self.text(name) {
            "" => Ok(0),
            text => {
                text.parse().map_err(|_| Status::bad_request(format!("{name}: {text:?} is not a number")))
            }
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

fn to_json(response: impl Serialize) -> Result<Value, Status> {
    serde_json::to_value(response).map_err(internal)
}

fn unavailable(why: impl Into<String>) -> Status {
    Status::failure(Reason::ServiceUnavailable, why.into())
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

fn status(error: ApiError) -> Status {
    match error {
        ApiError::Status(status) => status,
        ApiError::Decode(error) => internal(ErrorChain(&error)),
        other => unavailable(other.to_string()),
    }
}

#[async_trait]
impl Pages for Dashboard {
    fn file(&self, name: &str, headers: &HeaderMap) -> Option<Response<Bytes>> {
        files::answer(name, headers, &self.options.issuers)
    }

    async fn answer(&self, request: PageRequest<'_>) -> Result<Value, Status> {
        let api = self.api.upgrade().ok_or_else(|| unavailable("the server is shutting down"))?;
        let user_request = UserRequest { api, request };
        match (&user_request.request.method, user_request.request.name) {
            (&Method::GET, "user") => {
                let user = user_request.request.user;
                to_json(User { name: user.name.clone(), groups: user.groups.clone() })
            }
            (&Method::GET, "overview") if user_request.request.query.contains_key("nodes") => {
                to_json(self.tallies.allocation(&user_request, &self.options).await)
            }
            (&Method::GET, "overview") => to_json(self.tallies.counts(&user_request, &self.options).await),
            (&Method::GET, "search") => {
                let _turn = self.searches.acquire().await;
                to_json(search::answer(&user_request).await?)
            }
            (&Method::GET, "queues") => {
                let _turn = self.plans.acquire().await;
                to_json(queues::page::answer(&user_request).await?)
            }
            (&Method::GET, "queue-usage" | "queue-capacity")
                if !user_request.may_list(&BATCH_QUEUES, "").await =>
            {
                Err(Status::failure(Reason::Forbidden, "this requires permission to list BatchQueues"))
            }
            (&Method::GET, "queue-usage") => {
                let read = Accounts::read(user_request.own_client());
                let accounts = self.accounts.get(&self.options.tasks, read).await?;
                to_json(accounts.answer(&user_request).await?)
            }
            (&Method::GET, "queue-capacity") => {
                let read = queues::capacity::read(user_request.own_client());
                to_json(&*self.capacity.get(&self.options.tasks, read).await?)
            }
            (&Method::GET, "queue-nodes") if !queues::nodes::may_read(&user_request).await => {
                Err(Status::failure(Reason::Forbidden, "this requires permission to create Jobs"))
            }
            (&Method::GET, "queue-nodes") => {
                let read = NodeSizes::read(user_request.own_client());
                let sizes = self.node_sizes.get(&self.options.tasks, read).await?;
                to_json(sizes.answer(user_request.text("selectors"))?)
            }
            (&Method::GET, "devices") => {
                let _turn = self.inventories.acquire().await;
                to_json(devices::answer(&user_request).await?)
            }
            (&Method::GET, "decisions") => to_json(decisions::answer(&user_request, &self.options).await?),
            (&Method::GET, "why") => to_json(decisions::answer(&user_request, &self.options).await?.why),
            (&Method::POST, "replay") => {
                let _turn = self.replays.acquire().await;
                to_json(replay::answer(&user_request, &self.options).await?)
            }
            (&Method::POST, "simulate") => {
                let _turn = self.replays.acquire().await;
                to_json(simulate::answer(&user_request, &self.options).await?)
            }
            (&Method::GET, "module") => to_json(modules::answer(&user_request, &self.options).await?),
            _ => Err(Status::failure(Reason::NotFound, "the dashboard has no such path")),
        }
    }
}
