//! Probes and metrics over plain HTTP. No response depends on the API server or on the state of a plugin.

use crate::server::{self, Body};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use orlop_serving::{Limits, Peer};
use orlop_telemetry::metrics::{CONTENT_TYPE, Server, Snapshot};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A new connection closes the oldest one, so that idle clients cannot make a probe fail.
const MAX_CONNECTIONS: usize = 64;
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

type Metrics = Box<dyn Fn() -> String + Send + Sync>;

/// What the health listener reports.
#[derive(Default)]
pub struct Health {
    is_ready: AtomicBool,
    plugin_metrics: OnceLock<Metrics>,
}

impl Health {
    pub fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    pub fn set_plugin_metrics(&self, render: impl Fn() -> String + Send + Sync + 'static) {
        self.plugin_metrics.get_or_init(|| Box::new(render));
    }

    /// Serves until the future is dropped.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, tasks: TaskTracker) {
        let limits = Limits { drain: Duration::from_secs(1), streams: 4, ..Limits::default() };
        let mut connections = VecDeque::new();

        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let close = CancellationToken::new();
            connections.push_front(close.clone().drop_guard());
            connections.truncate(MAX_CONNECTIONS);

            let health = self.clone();
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                std::future::ready(Ok::<_, Infallible>(health.respond(request.uri().path())))
            });
            let streams = tasks.clone();
            tasks.spawn(async move {
                orlop_serving::connection(stream, &Peer::default(), service, limits, streams, close).await;
            });
        }
    }

    fn respond(&self, path: &str) -> Response<Body> {
        match path {
            "/readyz" if !self.is_ready() => {
                server::text(StatusCode::SERVICE_UNAVAILABLE, "starting or stopping")
            }
            "/healthz" | "/livez" | "/readyz" => server::text(StatusCode::OK, "ok"),
            "/metrics" => {
                let mut text = Snapshot::take().text(Server::Api);
                text.extend(self.plugin_metrics.get().map(|render| render()));
                server::response(StatusCode::OK, CONTENT_TYPE, text)
            }
            _ => server::text(StatusCode::NOT_FOUND, "not found"),
        }
    }
}
