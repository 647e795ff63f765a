//! Admission plugins and the guard as webhooks of kube-apiserver.
//!
//! - [`review`]: converts AdmissionReviews
//! - `entries`, `exemptions`, `filters`: compute the webhooks
//! - `configurations`: writes them
//! - `probe`: withholds new webhooks until kube-apiserver can reach them
//! - `signature`: keeps other clients from guessing their paths
//! - `callers`: refuses other clients that have seen a path

mod callers;
mod configurations;
mod entries;
mod exemptions;
mod filters;
mod probe;
pub mod review;
mod signature;
pub(crate) mod stored;

pub use callers::Connect;
pub(crate) use configurations::notify_changes;
pub use configurations::{InstallError, install};

use crate::certificate::Certificate;
use crate::guard::Guard;
use crate::installation::{Installation, NAME};
use crate::server::{self, Access, Body, Handler};
use async_trait::async_trait;
use bytes::Bytes;
use callers::Callers;
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use orlop_admission_adapter::hooks::AdmissionHooks;
use orlop_apimachinery::{ErrorChain, Status};
use orlop_client::admission::Verdict;
use orlop_client::{ApiClient, Cache};
use orlop_plugin::manifest::admission::Phase;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const GUARD_PATH: &str = "/guard";
/// Longer than the queries of plugins may take, and shorter than the timeout of every fail-closed webhook.
/// kube-apiserver shows the user the signed path after its own timeout, but not after an HTTP error.
const DEADLINE: Duration = Duration::from_secs(12);

/// Returns the handler of all webhooks, and a future that maintains their configurations until it is dropped.
pub fn start(
    client: Arc<dyn ApiClient>,
    connect: Connect,
    installation: Installation,
    certificate: Certificate,
    plugins: AdmissionHooks,
) -> (Arc<dyn Handler>, impl Future<Output = ()> + Send) {
    let callers =
        (!certificate.has_client_ca).then(|| Callers::new(client.clone(), connect, &installation.namespace));
    let guard = Guard::new(client.clone(), &installation);
    let (configurations, maintaining) =
        configurations::maintain(client, installation, certificate, plugins.clone());
    (Arc::new(Webhooks { plugins, guard, configurations, callers }), maintaining)
}

struct Webhooks {
    plugins: AdmissionHooks,
    guard: Guard,
    configurations: [Cache; 2],
    /// `None` if the API servers present a client certificate.
    callers: Option<Callers>,
}

impl Webhooks {
    async fn is_signed(&self, path: &str) -> bool {
        for cache in &self.configurations {
            cache.synced().await;
            if cache.get("", NAME).is_some_and(|it| signature::Keys::read(&it).accepts(path)) {
                return true;
            }
        }
        false
    }
}

#[async_trait]
impl Handler for Webhooks {
    async fn access(&self, path: &str, client: Option<IpAddr>) -> Access {
        if !self.is_signed(path).await {
            return Access::Denied("the path is not in the webhook configuration");
        }

        // A probe decides nothing.
        let Some(callers) = self.callers.as_ref().filter(|_| signature::strip(path) != probe::PATH) else {
            return Access::WithBody;
        };
        if let Some(address) = client
            && callers.is_api_server(address).await
        {
            return Access::WithBody;
        }

        tracing::warn!(?client, "refused a review from an address from which no API server has called");
        Access::Denied(
            "no API server has delivered Orlop's probes from this address; let Orlop connect to all API servers, or set \
             --webhook-client-ca",
        )
    }

    fn tenant(&self, body: &[u8]) -> String {
        review::tenant(body).unwrap_or_default()
    }

    async fn handle(&self, http: Request<Bytes>) -> Response<Body> {
        let path = signature::strip(http.uri().path());
        let call = entries::parse_path(path);
        if call.is_none() && ![GUARD_PATH, probe::PATH].contains(&path) {
            return server::text(StatusCode::NOT_FOUND, "not found");
        }
        let is_probe = path == probe::PATH;
        if http.method() != Method::POST {
            return server::text(StatusCode::METHOD_NOT_ALLOWED, "expected a POST of an AdmissionReview");
        }

        let (head, body) = http.into_parts();
        let mut request = match review::parse(&body) {
            Ok(request) => request,
            Err(error) => return server::text(StatusCode::BAD_REQUEST, ErrorChain(&error).to_string()),
        };
        drop(body);
        if is_probe
            && let (Some(callers), Some(address), Some(lease)) =
                (&self.callers, head.extensions.get::<IpAddr>(), &request.object)
        {
            callers.observe(*address, lease);
        }

        let uid = request.uid.clone();
        let is_mutating = call.as_ref().is_some_and(|call| call.phase == Phase::Mutate);
        let original = request.object.as_ref().filter(|_| is_mutating).cloned();

        let deciding = async {
            match &call {
                Some(call) => self.plugins.admit(call, &mut request).await,
                None if is_probe => Some(Verdict::deny(Status::bad_request(probe::RESPONSE))),
                None => {
                    Some(self.guard.check(&request).await.map_or_else(Verdict::deny, |()| Verdict::allow()))
                }
            }
        };

        // Unlike a denial, an HTTP error makes kube-apiserver apply the failure policy.
        let Ok(verdict) = tokio::time::timeout(DEADLINE, deciding).await else {
            return server::text(StatusCode::GATEWAY_TIMEOUT, "Orlop did not decide in time");
        };
        let Some(verdict) = verdict else {
            return server::text(
                StatusCode::SERVICE_UNAVAILABLE,
                "this Orlop replica has not loaded its plugins",
            );
        };
        let patch = match (&original, &request.object) {
            (Some(original), Some(mutated)) if verdict.changed => review::patch(original, mutated),
            _ => Vec::new(),
        };
        let body = review::response(&uid, verdict, patch).to_string();
        let mut response = server::response(StatusCode::OK, "application/json", body);

        // The next probe must be able to take another route, and to reach another replica.
        if is_probe && head.version < Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
