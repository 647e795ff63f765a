//! The node's HTTPS API: health, pods, logs, exec, attach, port-forward.
//!
//! Every request is authenticated and authorized before anything looks at its path; see `auth`.

mod auth;
mod cadvisor;
mod configz;
mod health;
mod manifests;
mod metrics;
mod probe_image;
mod routes;
mod stats;
mod streams;
mod system_logs;
mod transfers;

pub(crate) use auth::Access;
pub(crate) use transfers::Transfers;

use crate::config::NodeConfig;
use crate::eviction::EvictionCounts;
use crate::health::Health;
use crate::registry::Registry;
use crate::usage::Usage;
use axum::{Extension, Router};
use hyper_util::service::TowerToHyperService;
use orlop_container::Runtime;
use orlop_serving::{Limits, Peer};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The limits on the connections of clients.
const LIMITS: Limits = Limits {
    streams: 250,
    connections: 4096,
    authentication_timeout: Some(Duration::from_secs(60)),
    drain: Duration::from_secs(2),
    idle: Duration::from_hours(1),
};

/// The state of the HTTP handlers.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) access: Arc<Access>,
    pub(crate) health: Arc<Health>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) evictions: Arc<EvictionCounts>,
    /// In bytes.
    pub(crate) memory_capacity: i64,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

impl Server {
    /// Serves until `self.cancel` is cancelled.
    pub(crate) async fn run(self, listener: TcpListener, tls: Arc<rustls::ServerConfig>) {
        let (tasks, cancel) = (self.tasks.clone(), self.cancel.clone());
        let router = routes::router(self);
        let service = move |peer: &Arc<Peer>| service(&router, peer);
        orlop_serving::serve(listener, tls, LIMITS, tasks, cancel, service).await;
    }

    /// Serves one connection whose client has presented the certificates `shown`.
    #[cfg(test)]
    pub(crate) async fn serve<S>(self, stream: S, shown: Vec<rustls::pki_types::CertificateDer<'static>>)
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let (tasks, cancel) = (self.tasks.clone(), self.cancel.clone());
        let peer = Arc::new(Peer::new(None, shown));
        let service = service(&routes::router(self), &peer);
        orlop_serving::connection(stream, &peer, service, LIMITS, tasks, cancel).await;
    }
}

/// Returns the service for the requests of one connection.
fn service(router: &Router, peer: &Arc<Peer>) -> TowerToHyperService<Router> {
    TowerToHyperService::new(router.clone().layer(Extension(peer.clone())))
}
