//! The node's HTTPS API: health, pods, logs, exec, attach, port-forward.
//!
//! Every request is authenticated and authorized before anything looks at its path; see `auth`.

mod auth;
mod cadvisor;
pub(crate) mod exposition;
pub(crate) mod health;
mod manifests;
mod metrics;
mod routes;
mod stats;
mod streams;
mod system_logs;

pub(crate) use auth::Access;

use crate::pod::actions::Shared;
use crate::pods::Registry;
use axum::{Extension, Router};
use hyper_util::service::TowerToHyperService;
use orlop_serving::{Limits, Peer};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// What clients may take of the node.
const LIMITS: Limits = Limits {
    streams: 250,
    connections: 4096,
    patience: Some(Duration::from_secs(60)),
    drain: Duration::from_secs(2),
    idle: Duration::from_hours(1),
};

/// See the module.
#[derive(Clone)]
pub(crate) struct Server {
    shared: Arc<Shared>,
    registry: Arc<Registry>,
    access: Arc<Access>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Server {
    pub(crate) fn new(
        shared: Arc<Shared>,
        registry: Arc<Registry>,
        access: Access,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Self {
        Self { shared, registry, access: Arc::new(access), tasks, cancel }
    }

    /// Serves until the cancellation that it was made with.
    pub(crate) async fn run(self, listener: TcpListener, tls: Arc<rustls::ServerConfig>) {
        let (tasks, cancel) = (self.tasks.clone(), self.cancel.clone());
        let router = routes::router(self);
        let service = move |peer: &Arc<Peer>| service(&router, peer);
        orlop_serving::serve(listener, tls, LIMITS, tasks, cancel, service).await;
    }

    /// Serves one connection whose client has `shown` these certificates.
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

/// What answers the requests of one connection.
fn service(router: &Router, peer: &Arc<Peer>) -> TowerToHyperService<Router> {
    TowerToHyperService::new(router.clone().layer(Extension(peer.clone())))
}
