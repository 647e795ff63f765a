//! APIServices: groups and versions for which other servers answer.
//!
//! Each master knows the APIServices from its watch cache and passes requests on itself. What it does not pass on, it serves:
//! an APIService without a Service only says so, and nothing depends on it.
//!
//! Source: `kube-aggregator/pkg/apiserver`.

mod availability;
mod documents;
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

/// The APIServices for which others answer.
pub(crate) struct Aggregation {
    known: Arc<Known>,
    /// Resolves the Services of aggregated API servers.
    cache: Arc<WatchCache>,
    /// The headers in which the front proxy names the user.
    request_header: RequestHeader,
    tasks: Tasks,
    /// Where this server itself listens.
    pub(crate) listening: OnceLock<std::net::SocketAddr>,
    /// Where tests have their servers: Services have no endpoints on this machine itself.
    #[cfg(test)]
    pub(crate) places: Mutex<Vec<std::net::SocketAddr>>,
}

struct Known {
    front_proxy: FrontProxy,
    remotes: Mutex<BTreeMap<Box<str>, Arc<Remote>>>,
    now: ArcSwap<Vec<Arc<Remote>>>,
}

impl Aggregation {
    /// Those in `cache`; call it before the cache is loaded.
    pub(crate) fn follow(
        cache: &Arc<WatchCache>,
        front_proxy: FrontProxy,
        request_header: RequestHeader,
        tasks: Tasks,
    ) -> Self {
        let known = Known { front_proxy, remotes: Mutex::default(), now: ArcSwap::default() };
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

    /// All of them, in the order of their names.
    pub(crate) fn remotes(&self) -> Arc<Vec<Arc<Remote>>> {
        self.known.now.load_full()
    }

    /// Who answers for a group and version, where it is not this server.
    pub(crate) fn remote(&self, group: &str, version: &str) -> Option<Arc<Remote>> {
        let now = self.known.now.load();
        now.iter().find(|remote| &*remote.group == group && &*remote.version == version).cloned()
    }

    /// The same for a path that is no resource's: discovery and OpenAPI of one version.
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

/// Keeps APIServices up until the server is cancelled.
pub(crate) async fn run(ctx: ControllerContext, aggregation: Arc<Aggregation>) {
    tokio::join!(registration::run(ctx.clone()), availability::run(ctx, aggregation));
}
