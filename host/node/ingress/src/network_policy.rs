//! Subjects each request to the NetworkPolicies of its endpoint, whichever node that is on.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// How the ingress may connect to an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// With an ordinary socket.
    Open,
    /// With a socket that has this mark, by which the rules of the endpoint's node recognize the ingress.
    Marked(u32),
    /// Not at all, and not over an existing connection either.
    Closed,
}

/// The NetworkPolicies, as this node knows them.
pub trait NetworkPolicies: Send + Sync {
    /// Completes once they are known. No port is opened earlier.
    fn synced(&self) -> BoxFuture<'_, ()>;
    /// Sets the namespaces of the Services that routes point to.
    fn follow(&self, namespaces: &BTreeSet<String>);
    /// Must change after each change that affects [`access`](Self::access). It is called for every request.
    fn revision(&self) -> u64;
    /// Returns whether the egress rules of `client`, if it is a pod of this node, allow its connection to `destination`.
    fn admits(&self, client: IpAddr, destination: SocketAddr) -> bool;
    /// Decides about an endpoint of a Service in `namespace`, which is empty for an address without a Service.
    fn access(&self, namespace: &str, endpoint: SocketAddr) -> Access;
}

/// Caches the [`Access`] to one endpoint.
pub(crate) struct AccessCache {
    policies: Arc<dyn NetworkPolicies>,
    namespace: String,
    last: Mutex<Option<(u64, Access)>>,
}

impl AccessCache {
    pub(crate) fn new(policies: Arc<dyn NetworkPolicies>, namespace: &str) -> Self {
        Self { policies, namespace: namespace.to_owned(), last: Mutex::default() }
    }

    pub(crate) fn get(&self, endpoint: SocketAddr) -> Access {
        let revision = self.policies.revision();
        if let Some((_, access)) = self.last.lock().filter(|(cached, _)| *cached == revision) {
            return access;
        }

        let access = self.policies.access(&self.namespace, endpoint);
        *self.last.lock() = Some((revision, access));
        access
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backends::{Backend, Protocol};
    use crate::forward::body::Upload;
    use crate::forward::{Destination, exchange};
    use crate::pool::Endpoint;
    use http_body_util::BodyExt;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    /// Closed at every odd revision.
    #[derive(Default)]
    struct Alternating(AtomicU64);

    impl NetworkPolicies for Alternating {
        fn synced(&self) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }

        fn follow(&self, _: &BTreeSet<String>) {}

        fn revision(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }

        fn admits(&self, _: IpAddr, _: SocketAddr) -> bool {
            true
        }

        fn access(&self, _: &str, _: SocketAddr) -> Access {
            if self.revision().is_multiple_of(2) { Access::Open } else { Access::Closed }
        }
    }

    #[tokio::test]
    async fn a_policy_closes_a_pooled_connection() {
        // It accepts only one connection.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            drop(listener);
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    lines.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
                }
            }
        });

        let policies = Arc::new(Alternating::default());
        let endpoint = Endpoint::new(address, "", None, Some(AccessCache::new(policies.clone(), "a")));
        let backend = Backend::detached(Protocol { is_http2: false, is_tls: false });
        backend.endpoints.store(Arc::new(vec![Arc::new(endpoint)]));

        let (head, ()) = http::Request::new(()).into_parts();
        for expected in [true, false, true] {
            let destination = Destination { backend: &backend, preferred: None, connect_timeout: None };
            let response = exchange(destination, &head, Upload::empty()).await.ok();
            assert_eq!(response.is_some(), expected);

            if let Some(response) = response {
                response.into_body().collect().await.unwrap();
            }
            policies.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}
