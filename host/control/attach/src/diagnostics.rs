//! Serves `orlop why`, `orlop plugin logs` and `orlop plugin record` from a replica's memory.
//!
//! A replica responds only with its own data to `GET /diagnostics/PURPOSE/NAME`, and the [`Client`] combines the
//! responses. Every route uses GET, so a user needs no permission to send other requests through `pods/proxy`.

mod client;
mod streams;
mod tokens;

pub use client::{Client, DiagnosticsError};

use crate::Installation;
use crate::certificate::Certificate;
use crate::server::{Body, Handler, response};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream};
use http::{HeaderName, Method, Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use orlop_apimachinery::{Reason, Status};
use orlop_client::plugin_streams::PluginStreams;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_plugin_api::Plugin;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokens::Token;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The start of all paths.
pub const PREFIX: &str = "/diagnostics/";
/// The Secrets with the tokens. Each has a Role of the same name for its users.
pub const SECRETS: [&str; 3] = ["orlop-attach-decisions", "orlop-attach-logs", "orlop-attach-recordings"];

/// The API server removes `Authorization` from the requests that it proxies.
const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-orlop-token");

/// Takes a pod's UID and whether its state is needed, and returns what this replica's scheduler knows.
pub type DecisionSource = Box<dyn Fn(String, bool) -> BoxFuture<'static, Value> + Send + Sync>;

/// What a token gives access to, in the order of [`SECRETS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Decisions,
    Logs,
    Recordings,
}

impl Purpose {
    const fn secret(self) -> &'static str {
        SECRETS[self as usize]
    }

    const fn path(self) -> &'static str {
        match self {
            Self::Decisions => "decisions/",
            Self::Logs => "logs/",
            Self::Recordings => "recordings/",
        }
    }

    const fn max_requests(self) -> usize {
        match self {
            Self::Decisions | Self::Logs => 64,
            Self::Recordings => 4,
        }
    }
}

/// Returns the handler for [`PREFIX`], and a future that maintains the tokens until it is dropped. `cancel` ends the
/// open streams.
pub fn start(
    client: Arc<dyn ApiClient>,
    installation: &Installation,
    certificate: &Certificate,
    streams: Arc<dyn PluginStreams>,
    decisions: Option<DecisionSource>,
    cancel: CancellationToken,
) -> (Arc<dyn Handler>, impl Future<Output = ()> + Send + use<>) {
    let mut routes = Vec::new();
    let mut maintaining = Vec::new();
    for purpose in [Purpose::Decisions, Purpose::Logs, Purpose::Recordings] {
        let token = Arc::new(Token::new(cancel.clone()));
        let namespace = installation.namespace.clone();
        maintaining.push(token.clone().maintain(client.clone(), namespace, purpose, certificate.clone()));
        routes.push(Route { purpose, token, requests: Arc::new(Semaphore::new(purpose.max_requests())) });
    }

    let handler = Arc::new(Diagnostics { client, streams, decisions, routes });
    (handler, async { drop(future::join_all(maintaining).await) })
}

struct Route {
    purpose: Purpose,
    token: Arc<Token>,
    requests: Arc<Semaphore>,
}

struct Diagnostics {
    client: Arc<dyn ApiClient>,
    streams: Arc<dyn PluginStreams>,
    decisions: Option<DecisionSource>,
    routes: Vec<Route>,
}

#[async_trait]
impl Handler for Diagnostics {
    async fn handle(&self, request: Request<Bytes>) -> Response<Body> {
        match self.respond(&request).await {
            Ok(body) => response(StatusCode::OK, "text/plain", "").map(|_| body),
            Err(status) => {
                let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                response(code, "application/json", status.to_json())
            }
        }
    }
}

impl Diagnostics {
    async fn respond(&self, request: &Request<Bytes>) -> Result<Body, Status> {
        let path = request.uri().path().strip_prefix(PREFIX).unwrap_or_default();
        let found =
            self.routes.iter().find_map(|route| Some((route, path.strip_prefix(route.purpose.path())?)));
        let (route, name) = found.ok_or_else(|| Status::failure(Reason::NotFound, "no such path"))?;
        if request.method() != Method::GET {
            return Err(Status::failure(Reason::MethodNotAllowed, "only GET is supported"));
        }

        let presented = request.headers().get(TOKEN_HEADER);
        let revoked = presented.and_then(|token| route.token.verify(token.as_bytes())).ok_or_else(|| {
            let message = "invalid token, or the replica cannot read its Secret; try again";
            Status::failure(Reason::Unauthorized, message)
        })?;
        let permit = route.requests.clone().try_acquire_owned().map_err(|_| {
            Status::failure(
                Reason::TooManyRequests,
                "too many such requests are in progress; try again later",
            )
        })?;

        let chunks = self.open(route.purpose, name, request.uri().query().unwrap_or_default()).await?;
        let frames = chunks.take_until(revoked.cancelled_owned()).map(move |chunk| {
            let _held = &permit;
            Ok(Frame::data(chunk))
        });
        Ok(Body::new(StreamBody::new(frames)))
    }

    async fn open(
        &self,
        purpose: Purpose,
        name: &str,
        query: &str,
    ) -> Result<BoxStream<'static, Bytes>, Status> {
        // All values are numbers or booleans, so none needs decoding.
        let pairs = query.split('&').filter_map(|pair| pair.split_once('=')).chain([("local", "true")]);
        let parameters: BTreeMap<_, _> =
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();

        match purpose {
            Purpose::Decisions => {
                let disabled =
                    || Status::failure(Reason::NotFound, DiagnosticsError::NoScheduler.to_string());
                let decisions = self.decisions.as_ref().ok_or_else(disabled)?;
                let needs_state = parameters.get("state").is_some_and(|value| value == "true");
                let body = decisions(name.to_owned(), needs_state).await.to_string();
                Ok(stream::iter([Bytes::from(body)]).boxed())
            }
            Purpose::Logs => {
                self.require_plugin(name).await?;
                self.streams.log(name, &parameters)
            }
            Purpose::Recordings => {
                self.require_plugin(name).await?;
                tracing::info!(plugin = name, "recording requested");
                self.streams.record(name, &parameters)
            }
        }
    }

    async fn require_plugin(&self, name: &str) -> Result<(), Status> {
        match Api::<Plugin>::all(&*self.client).undecoded().get(name).await {
            Ok(_) => Ok(()),
            Err(ApiError::Status(status)) if status.is(Reason::NotFound) || status.is(Reason::BadRequest) => {
                Err(status)
            }
            Err(error) => Err(Status::internal(format!("cannot read the Plugin: {error}"))),
        }
    }
}
