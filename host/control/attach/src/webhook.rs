//! Admission plugins and the guard as webhooks of kube-apiserver.
//!
//! - [`review`]: converts AdmissionReviews
//! - `entries`, `exemptions`: compute the webhooks
//! - `configurations`: writes them

mod configurations;
mod entries;
mod exemptions;
pub mod review;

pub(crate) use configurations::notify_changes;
pub use configurations::{InstallError, MUTATING, VALIDATING, install, maintain};

use crate::server::{self, Body, Handler};
use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use orlop_apimachinery::ErrorChain;
use orlop_client::admission::Admission;
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin_manager::hooks::AdmissionHooks;
use std::sync::Arc;

const GUARD_PATH: &str = "/guard";

/// Returns the handler of all webhooks.
#[must_use]
pub fn handler(plugins: AdmissionHooks, guard: Arc<dyn Admission>) -> Arc<dyn Handler> {
    Arc::new(Webhooks { plugins, guard })
}

struct Webhooks {
    plugins: AdmissionHooks,
    guard: Arc<dyn Admission>,
}

#[async_trait]
impl Handler for Webhooks {
    fn needs_client_certificate(&self) -> bool {
        true
    }

    async fn handle(&self, http: Request<Bytes>) -> Response<Body> {
        let call = entries::parse_path(http.uri().path());
        if call.is_none() && http.uri().path() != GUARD_PATH {
            return server::text(StatusCode::NOT_FOUND, "not found");
        }
        if http.method() != Method::POST {
            return server::text(StatusCode::METHOD_NOT_ALLOWED, "expected a POST of an AdmissionReview");
        }

        let mut request = match review::parse(&http.into_body()) {
            Ok(request) => request,
            Err(error) => return server::text(StatusCode::BAD_REQUEST, ErrorChain(&error).to_string()),
        };
        let uid = request.uid.clone();
        let is_mutating = call.as_ref().is_some_and(|call| call.phase == Phase::Mutate);
        let original = request.object.as_ref().filter(|_| is_mutating).cloned();

        let verdict = match &call {
            Some(call) => self.plugins.admit(call, &mut request).await,
            None => self.guard.validate(std::slice::from_mut(&mut request)).await.pop(),
        };

        // Unlike a denial, an HTTP error makes kube-apiserver apply the failure policy.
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
        server::response(
            StatusCode::OK,
            "application/json",
            review::response(&uid, verdict, patch).to_string(),
        )
    }
}
