//! The port: who calls, and which method.

mod auth;
mod kv;
mod leases;
mod maintenance;
mod members;
mod pages;
mod queues;
mod requests;
mod watch;

pub use requests::{probe, samples};

use crate::convert::signed;
use crate::errors::{NO_LEADER, denied};
use crate::rights::Rights;
use crate::wire::{self, method};
use futures::FutureExt;
use http::{Request, Response};
use hyper::body::Incoming;
use orlop_grpc::{Body, Reply, Requests, Status};
use orlop_pki::{Clients, Shown};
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

/// The release of etcd whose API this is. Clients choose features by it.
const VERSION: &str = "3.5.21";
/// Largest message: a transaction, and room for its tags.
const MOST: usize = MAX_TXN + (512 << 10);
/// How long there may be no leader before the streams end whose clients want one.
const LEADERLESS: Duration = Duration::from_secs(3);
const LIMITS: Limits = Limits {
    connections: 8192,
    patience: Some(Duration::from_secs(30)),
    drain: Duration::from_secs(1),
    idle: Duration::from_mins(1),
    streams: 16_384,
};

/// etcd's API in front of one member.
pub struct Server {
    /// The member.
    pub store: Arc<RaftStore>,
    /// Knows clients by their certificates.
    pub clients: Arc<Clients>,
    /// Where its tasks run.
    pub tracker: TaskTracker,
    /// Ends it.
    pub cancel: CancellationToken,
}

/// One client's connection.
struct Session {
    server: Arc<Server>,
    store: Arc<RaftStore>,
    rights: Rights,
    certificate: Shown,
}

impl Server {
    /// Serves until it is cancelled. `tls` must ask clients for their certificates.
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
        let rights = Rights::of(&user.name, &user.groups).ok_or_else(denied)?;
        peer.welcome();
        peer.stays_while(certificate.guard());
        Ok(Arc::new(Session { server: self.clone(), store: self.store.clone(), rights, certificate }))
    }
}

fn uncertified() -> Status {
    Status::permission_denied(
        "show a valid certificate of the cluster's CA: `orlop store env` or `orlop store credentials` gives one",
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
    orlop_grpc::answer(request, MOST, |requests| {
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
            // The rest is seldom called, and would make the future of every call large.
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

    /// Answers that end with the server, so that the client goes to another one; and without a leader, if it wants.
    fn stream<M: prost::Message + 'static>(
        &self,
        needs_leader: bool,
        answers: impl futures::Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Reply {
        use futures::StreamExt;
        let (mut status, cancel) = (self.store.status(), self.server.cancel.clone());
        let leaderless = async move {
            while status.wait_for(|status| needs_leader && status.leader.is_none()).await.is_ok() {
                if tokio::time::timeout(LEADERLESS, status.wait_for(|status| status.leader.is_some()))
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

    /// With the newest revision here.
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
