//! API aggregation: groups and versions that other servers serve.
//!
//! Each master reads the APIServices from its watch cache and proxies requests itself. It serves everything else
//! locally. An APIService without a Service is purely informational.
//!
//! Source: `kube-aggregator/pkg/apiserver`.

mod availability;
mod documents;
mod error;
mod identity;
pub(crate) mod local_client;
mod priorities;
mod registration;
mod relay;
mod remote;

pub(crate) use documents::{merge_openapi, openapi_paths};
pub(crate) use priorities::priority;
pub(crate) use relay::answer;
pub(crate) use remote::Remote;

use arc_swap::ArcSwap;
use orlop_admission::tasks::Tasks;
use orlop_auth::authn::RequestHeader;
use orlop_cacher::cache::WatchCache;
use orlop_pki::FrontProxy;
use orlop_registry::apiregistration::{GROUP, RESOURCE};
use orlop_registry::find;
use orlop_rest::controller::ControllerContext;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The APIServices of aggregated API servers.
pub(crate) struct Aggregation {
    known: Arc<Registered>,
    /// Resolves the Services of aggregated API servers.
    cache: Arc<WatchCache>,
    /// The headers in which the front proxy names the user.
    request_header: RequestHeader,
    tasks: Tasks,
    /// The address that this server listens on.
    pub(crate) listening: OnceLock<std::net::SocketAddr>,
    /// The addresses of mock servers in tests, because Services cannot have loopback endpoints.
    #[cfg(test)]
    pub(crate) places: Mutex<Vec<std::net::SocketAddr>>,
}

struct Registered {
    front_proxy: FrontProxy,
    remotes: Mutex<BTreeMap<Box<str>, Arc<Remote>>>,
    now: ArcSwap<Vec<Arc<Remote>>>,
}

impl Aggregation {
    /// Follows the APIServices in `cache`. Call this before the cache is loaded.
    pub(crate) fn follow(
        cache: &Arc<WatchCache>,
        front_proxy: FrontProxy,
        request_header: RequestHeader,
        tasks: Tasks,
    ) -> Self {
        let known = Registered { front_proxy, remotes: Mutex::default(), now: ArcSwap::default() };
        let known = Arc::new(known);
        if let Some(cacher) = find(GROUP, "v1", RESOURCE).and_then(|row| cache.cacher(row)) {
            let known = known.clone();
            cacher.observe(Box::new(move |name, _, new| {
                let mut remotes = known.remotes.lock();
                let before = remotes.remove(name);
                let service = new.map(|entry| entry.object().to_value());
                let remote = service.and_then(|service| Remote::read(&service, before, &known.front_proxy));
                if let Some(remote) = remote {
                    remotes.insert(name.into(), Arc::new(remote));
                }
                known.now.store(Arc::new(remotes.values().cloned().collect()));
            }));
        }
        Self {
            known,
            cache: cache.clone(),
            request_header,
            tasks,
            listening: OnceLock::new(),
            #[cfg(test)]
            places: Mutex::default(),
        }
    }

    /// Returns all aggregated API servers, sorted by name.
    pub(crate) fn remotes(&self) -> Arc<Vec<Arc<Remote>>> {
        self.known.now.load_full()
    }

    /// Returns the aggregated API server for a group and version, if there is one.
    pub(crate) fn remote(&self, group: &str, version: &str) -> Option<Arc<Remote>> {
        let now = self.known.now.load();
        now.iter().find(|remote| &*remote.group == group && &*remote.version == version).cloned()
    }

    /// Returns the aggregated API server for a non-resource path: the discovery or OpenAPI document of one version.
    pub(crate) fn of_path(&self, path: &str) -> Option<Arc<Remote>> {
        if self.known.now.load().is_empty() {
            return None;
        }
        let path = path.trim_matches('/');
        let (group, version) =
            path.strip_prefix("openapi/v3/").unwrap_or(path).strip_prefix("apis/")?.split_once('/')?;
        self.remote(group, version)
    }
}

/// Runs the APIService controllers until the server is cancelled.
pub(crate) async fn run(ctx: ControllerContext, aggregation: Arc<Aggregation>) {
    tokio::join!(registration::run(ctx.clone()), availability::run(ctx, aggregation));
}
