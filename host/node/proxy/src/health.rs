//! Serves kube-proxy's health endpoints for load balancers and monitors: `/healthz` and `/livez` on port 10256, and
//! `/proxyMode` on localhost port 10249.
//!
//! Source of the responses: `pkg/proxy/healthcheck/proxier_health.go`.

use crate::applied::Mode;
use crate::model::ServiceKey;
use crate::node_ports::NodePortAddresses;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use jiff::Timestamp;
use orlop_apimachinery::ErrorChain;
use orlop_serving::{Limits, Peer};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const HEALTH: u16 = 10256;
const STATUS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 10249);

/// The proxy is unhealthy if changes stay unapplied for this long.
const SYNC_DEADLINE: Duration = Duration::from_secs(60);
/// The maximum number of concurrent connections.
const CONNECTIONS: usize = 32;
/// Responses are immediate, so the timeouts are short.
const LIMITS: Limits = Limits {
    streams: 250,
    connections: CONNECTIONS,
    authentication_timeout: Some(Duration::from_secs(10)),
    drain: Duration::from_secs(1),
    idle: Duration::from_secs(10),
};
/// The delay before retrying a port that is in use.
const LISTEN_RETRY: Duration = Duration::from_secs(5);

#[derive(Default)]
struct State {
    /// When the rules were last known to be current.
    current: Option<Timestamp>,
    /// When the current sync started.
    busy: Option<Instant>,
    /// The node is about to be removed and should get no new connections.
    leaving: bool,
}

/// The proxy's health state.
#[derive(Default)]
pub(crate) struct Health(Mutex<State>);

impl Health {
    /// Records that changes are waiting to be applied.
    pub(crate) fn begin(&self) {
        self.0.lock().busy.get_or_insert_with(Instant::now);
    }

    /// Records that all changes are applied.
    pub(crate) fn done(&self) {
        let mut state = self.0.lock();
        (state.current, state.busy) = (Some(Timestamp::now()), None);
    }

    pub(crate) fn set_leaving(&self, leaving: bool) {
        self.0.lock().leaving = leaving;
    }

    /// Returns the response of a health check node port.
    pub(crate) fn of_service(
        &self,
        (namespace, name): &ServiceKey,
        endpoints: usize,
    ) -> (StatusCode, &'static str, String) {
        let works = self.report(false, Timestamp::now()).0.is_success();
        let service = format!(r#"{{"namespace": "{namespace}", "name": "{name}"}}"#);
        let body = format!(
            r#"{{"service": {service}, "localEndpoints": {endpoints}, "serviceProxyHealthy": {works}}}"#
        );
        (
            if works && endpoints > 0 { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE },
            "application/json",
            body,
        )
    }

    /// Returns the status and body. With `whole`, the node must also be eligible for new connections.
    fn report(&self, whole: bool, now: Timestamp) -> (StatusCode, String) {
        let state = self.0.lock();
        let works = match state.busy {
            None => state.current.is_some(),
            Some(since) => state.current.is_some() && since.elapsed() < SYNC_DEADLINE,
        };
        let updated = if works { now } else { state.current.unwrap_or(Timestamp::UNIX_EPOCH) };
        let eligible = !state.leaving;
        let good = works && (eligible || !whole);
        let status = if good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let body =
            format!(r#"{{"lastUpdated": "{updated}","currentTime": "{now}", "nodeEligible": {eligible}}}"#);
        (status, body)
    }
}

type Answer = Arc<dyn Fn(&str) -> (StatusCode, &'static str, String) + Send + Sync>;

fn health(health: &Health, path: &str) -> (StatusCode, &'static str, String) {
    match path {
        "/healthz" | "/livez" => {
            let (status, body) = health.report(path == "/healthz", Timestamp::now());
            (status, "application/json", body)
        }
        _ => missing(),
    }
}

fn status(mode: Mode, path: &str) -> (StatusCode, &'static str, String) {
    match path {
        "/proxyMode" => (StatusCode::OK, "text/plain; charset=utf-8", format!("{mode:?}").to_lowercase()),
        "/healthz" => (StatusCode::OK, "text/plain; charset=utf-8", "ok".to_owned()),
        _ => missing(),
    }
}

fn missing() -> (StatusCode, &'static str, String) {
    (StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n".to_owned())
}

/// Serves both ports until `cancel`. Its tasks run on `tracker`.
pub(crate) async fn serve(
    proxy_health: Arc<Health>,
    mode: Mode,
    tracker: TaskTracker,
    cancel: CancellationToken,
) {
    let health = listen(
        || orlop_serving::bind_everywhere(HEALTH),
        NodePortAddresses::default(),
        Arc::new(move |path| health(&proxy_health, path)),
        tracker.clone(),
        cancel.clone(),
    );
    let status = listen(
        || orlop_serving::bind(STATUS),
        NodePortAddresses::default(),
        Arc::new(move |path| status(mode, path)),
        tracker,
        cancel.clone(),
    );
    cancel.run_until_cancelled(async { tokio::join!(health, status) }).await;
}

/// Serves a port, and closes the connections that do not go to one of `addresses`.
pub(crate) async fn listen(
    bind: impl Fn() -> std::io::Result<TcpListener>,
    addresses: NodePortAddresses,
    answer: Answer,
    tracker: TaskTracker,
    cancel: CancellationToken,
) {
    let mut failed = false;
    let listener = loop {
        match bind() {
            Ok(listener) => break listener,
            Err(error) => {
                if !std::mem::replace(&mut failed, true) {
                    tracing::warn!(error = %ErrorChain(&error), "cannot listen on a health port of the proxy; retrying");
                }
                tokio::time::sleep(LISTEN_RETRY).await;
            }
        }
    };
    let seats = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok(seat) = seats.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            // This usually means that the process is out of file descriptors.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        if !stream.local_addr().is_ok_and(|local| addresses.contains(local.ip())) {
            continue;
        }
        let (answer, tasks, cancel) = (answer.clone(), tracker.clone(), cancel.clone());
        tracker.spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let (status, kind, body) = answer(request.uri().path());
                let mut response = Response::new(Full::new(Bytes::from(body)));
                *response.status_mut() = status;
                response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
                std::future::ready(Ok::<_, Infallible>(response))
            });
            let peer = Peer::default();
            orlop_serving::connection(stream, &peer, service, LIMITS, tasks, cancel).await;
            drop(seat);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stuck_proxy_reports_unhealthy() {
        let proxy_health = Health::default();
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let code = |whole| proxy_health.report(whole, now).0.as_u16();
        assert_eq!(code(true), 503, "nothing is applied yet");
        proxy_health.begin();
        proxy_health.done();
        assert_eq!(
            proxy_health.report(true, now),
            (
                StatusCode::OK,
                r#"{"lastUpdated": "2026-01-01T00:00:00Z","currentTime": "2026-01-01T00:00:00Z", "nodeEligible": true}"#
                    .to_owned()
            )
        );
        proxy_health.begin();
        tokio::time::advance(Duration::from_secs(59)).await;
        proxy_health.begin();
        assert_eq!(code(true), 200);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!((code(true), code(false)), (503, 503));
        proxy_health.done();
        proxy_health.set_leaving(true);
        assert_eq!((code(true), code(false)), (503, 200), "a leaving node is still live");
    }

    #[test]
    fn health_endpoints_are_routed_by_path() {
        let proxy_health = Health::default();
        assert_eq!(health(&proxy_health, "/x").0, StatusCode::NOT_FOUND);
        assert_eq!(status(Mode::Iptables, "/proxyMode").2, "iptables");
    }
}
