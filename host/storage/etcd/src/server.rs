//! The listener: authenticates clients and dispatches calls.

mod auth;
mod kv;
mod leases;
mod maintenance;
mod members;
mod pages;
mod queues;
mod requests;
mod watch;

pub use requests::{ProbeError, probe, samples};

use crate::convert::signed;
use crate::errors::{NO_LEADER, denied};
use crate::permissions::Permissions;
use crate::wire::{self, method};
use futures::FutureExt;
use http::{Request, Response};
use hyper::body::Incoming;
use orlop_grpc::{Body, Reply, Requests, Status};
use orlop_pki::{ClientIdentity, Clients};
use orlop_raft::RaftStore;
use orlop_serving::{Limits, Peer};
use orlop_store::{MAX_TXN, Store};
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The etcd release whose API is implemented. Clients use it to detect features.
const VERSION: &str = "3.5.21";
/// Maximum message size: a transaction plus protobuf overhead.
const MAX_MESSAGE_BYTES: usize = MAX_TXN + (512 << 10);
/// How long the cluster may be without a leader before streams that require one are closed.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);
const LIMITS: Limits = Limits {
    connections: 8192,
    authentication_timeout: Some(Duration::from_secs(30)),
    drain: Duration::from_secs(1),
    idle: Duration::from_mins(1),
    streams: 16_384,
};

/// Serves the etcd API for one member.
pub struct Server {
    /// The member.
    pub store: Arc<RaftStore>,
    /// Authenticates clients by their certificates.
    pub clients: Arc<Clients>,
    /// Tracks the server's tasks.
    pub tracker: TaskTracker,
    /// Stops the server.
    pub cancel: CancellationToken,
}

/// One client's connection.
struct Session {
    server: Arc<Server>,
    store: Arc<RaftStore>,
    permissions: Permissions,
    certificate: ClientIdentity,
}

impl Server {
    /// Serves until cancelled. `tls` must request client certificates.
    pub async fn serve(self, listener: TcpListener, tls: Arc<ServerConfig>) {
        let (tracker, cancel, server) = (self.tracker.clone(), self.cancel.clone(), Arc::new(self));
        orlop_serving::serve(listener, tls, LIMITS, tracker, cancel, move |peer| {
            let (server, session) = (server.clone(), server.session(peer));
            hyper::service::service_fn(move |request| {
                answer(server.clone(), session.clone(), request).map(Ok::<_, Infallible>)
            })
        })
        .await;
    }

    fn session(self: &Arc<Self>, peer: &Peer) -> Result<Arc<Session>, Status> {
        let certificate = self.clients.identify(&peer.certificates, UnixTime::now());
        let user = certificate.user(UnixTime::now()).ok_or_else(uncertified)?;
        let permissions = Permissions::of(&user.name, &user.groups).ok_or_else(denied)?;
        peer.mark_authenticated();
        peer.allow_while(certificate.guard());
        Ok(Arc::new(Session { server: self.clone(), store: self.store.clone(), permissions, certificate }))
    }
}

fn uncertified() -> Status {
    Status::permission_denied(
        "a valid client certificate from the cluster's CA is required; get one with `orlop store env` or `orlop store credentials`",
    )
}

async fn answer(
    server: Arc<Server>,
    session: Result<Arc<Session>, Status>,
    request: Request<Incoming>,
) -> Response<Body> {
    if request.method() != http::Method::POST {
        return pages::answer(&server.store, request.uri().path()).await;
    }
    let (uri, needs_leader) =
        (request.uri().clone(), request.headers().get("hasleader").is_some_and(|value| value == "true"));
    orlop_grpc::answer(request, MAX_MESSAGE_BYTES, |requests| {
        Box::pin(async move { session?.call(uri.path(), needs_leader, requests).await })
    })
    .await
}

impl Session {
    async fn call(
        self: Arc<Self>,
        path: &str,
        needs_leader: bool,
        requests: Requests,
    ) -> Result<Reply, Status> {
        self.certificate.user(UnixTime::now()).ok_or_else(uncertified)?;
        if needs_leader && self.store.status().borrow().leader.is_none() {
            return Err(Status::unavailable(NO_LEADER));
        }
        Ok(match path {
            method::RANGE => Reply::one(&self.range(requests.one().await?).await?),
            method::PUT => Reply::one(&self.put(requests.one().await?).await?),
            method::TXN => Reply::one(&self.txn(requests.one().await?).await?),
            // Box the rarely used methods, which would otherwise enlarge the future of every call.
            _ => Box::pin(self.other(path, needs_leader, requests)).await?,
        })
    }

    async fn other(
        self: Arc<Self>,
        path: &str,
        needs_leader: bool,
        requests: Requests,
    ) -> Result<Reply, Status> {
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        match (service, name) {
            ("etcdserverpb.KV", "DeleteRange") => {
                Ok(Reply::one(&self.delete_range(requests.one().await?).await?))
            }
            ("etcdserverpb.KV", "Compact") => Ok(Reply::one(&self.compact(requests.one().await?).await?)),
            ("etcdserverpb.Watch", "Watch") => {
                Ok(self.stream(needs_leader, watch::serve(self.clone(), requests)))
            }
            ("etcdserverpb.Lease", "LeaseKeepAlive") => {
                Ok(self.stream(needs_leader, self.clone().keep_alive(requests)))
            }
            ("v3electionpb.Election", "Observe") => {
                Ok(self.stream(needs_leader, self.clone().observe(requests.one().await?).await?))
            }
            ("etcdserverpb.Lease", _) => self.lease(name, requests).await,
            ("etcdserverpb.Cluster", _) => self.cluster(name, requests).await,
            ("etcdserverpb.Maintenance", _) => self.maintenance(name, requests).await,
            ("etcdserverpb.Auth", _) => self.auth(name, requests).await,
            ("v3lockpb.Lock" | "v3electionpb.Election", _) => self.queue(name, requests).await,
            _ => Err(unknown(path)),
        }
    }

    /// Wraps a response stream so that it ends at shutdown, which makes the client fail over. If the client requires a
    /// leader, the stream also ends when there is none.
    fn stream<M: prost::Message + 'static>(
        &self,
        needs_leader: bool,
        answers: impl futures::Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Reply {
        use futures::StreamExt;
        let (mut status, cancel) = (self.store.status(), self.server.cancel.clone());
        let leaderless = async move {
            while status.wait_for(|status| needs_leader && status.leader.is_none()).await.is_ok() {
                if tokio::time::timeout(LEADERLESS_TIMEOUT, status.wait_for(|status| status.leader.is_some()))
                    .await
                    .is_err()
                {
                    return;
                }
            }
        };
        let end = async move {
            let is_leaderless = cancel.run_until_cancelled(leaderless).await.is_some();
            Err(Status::unavailable(if is_leaderless { NO_LEADER } else { "etcdserver: server stopped" }))
        };
        let all = futures::stream::select(
            answers.map(Some).chain(futures::stream::iter([None])),
            end.map(Some).into_stream(),
        );
        Reply::until_failure(all.scan((), |(), answer| std::future::ready(answer)))
    }

    fn header(&self, revision: u64) -> Option<wire::Header> {
        let raft_term = self.store.term();
        Some(wire::Header {
            cluster_id: self.store.cluster().short(),
            member_id: self.store.member(),
            revision: signed(revision),
            raft_term,
        })
    }

    /// Returns a header with this member's newest revision.
    fn header_now(&self) -> Option<wire::Header> {
        self.header(self.store.revision())
    }

    fn done(&self) -> Reply {
        Reply::one(&wire::Done { header: self.header_now() })
    }
}

fn unknown(method: &str) -> Status {
    Status::unimplemented(format!("{method} is not supported by Orlop's store"))
}
