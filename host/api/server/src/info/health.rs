//! `/healthz`, `/livez` and `/readyz`, and their results as metrics at `/metrics/slis`.

use super::{HandlerResult, UrlQuery};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_store::Store;
use orlop_telemetry::metrics::Exposition;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub(super) const ENDPOINTS: [&str; 3] = ["healthz", "livez", "readyz"];
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the health checks examine.
pub(crate) struct Health {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) cancel: CancellationToken,
}

/// The checks of an endpoint, under upstream's names where it has them.
fn checks(endpoint: &str) -> &'static [&'static str] {
    match endpoint {
        "readyz" => &["ping", "log", "etcd", "informer-sync", "objects-readable", "shutdown"],
        _ => &["ping", "log", "etcd"],
    }
}

async fn passes(health: &Health, check: &str) -> bool {
    match check {
        "etcd" => matches!(tokio::time::timeout(STORE_TIMEOUT, health.store.read_index()).await, Ok(Ok(_))),
        "informer-sync" => health.cache.wait_for(health.store.revision()).await,
        "objects-readable" => !health.cache.is_degraded(),
        "shutdown" => !health.cancel.is_cancelled(),
        _ => true,
    }
}

/// Runs the checks of `endpoint`, or `only` one of them.
pub(super) async fn report(
    State(health): State<Arc<Health>>,
    UrlQuery(query): UrlQuery,
    endpoint: &'static str,
    only: Option<String>,
) -> HandlerResult {
    let excluded = query.all("exclude");
    let mut checks = checks(endpoint).to_vec();
    checks.retain(|check| only.as_ref().is_none_or(|only| only == check));
    if checks.is_empty() {
        return Err(status::no_such_path().into());
    }
    let (mut text, mut is_healthy) = (String::new(), true);
    for check in checks {
        let _ = if excluded.iter().any(|e| e == check) {
            writeln!(text, "[+]{check} excluded: ok")
        } else if passes(&health, check).await {
            writeln!(text, "[+]{check} ok")
        } else {
            is_healthy = false;
            writeln!(text, "[-]{check} failed: reason withheld")
        };
    }
    let text = match (is_healthy, query.has("verbose")) {
        (true, false) => "ok".to_owned(),
        (true, true) => format!("{text}{endpoint} check passed\n"),
        (false, _) => format!("{text}{endpoint} check failed\n"),
    };
    let code = if is_healthy { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    let headers =
        [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((code, headers, text).into_response())
}

/// Runs every check once.
pub(super) async fn slis(State(health): State<Arc<Health>>) -> Response {
    let mut out = Exposition::default();
    for check in checks("readyz") {
        let value = passes(&health, check).await;
        for endpoint in ENDPOINTS.into_iter().filter(|endpoint| checks(endpoint).contains(check)) {
            let labels = [("name", *check), ("type", endpoint)];
            out.gauge("kubernetes_healthcheck", "Whether a health check passes.", &labels, value);
        }
    }
    ([(header::CONTENT_TYPE, orlop_telemetry::metrics::CONTENT_TYPE)], out.text()).into_response()
}
