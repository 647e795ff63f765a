//! Builds a cluster's routes once, as its nodes do, without serving or writing anything.

use crate::backends::Backends;
use crate::own_node::status_of;
use crate::report::Findings;
use crate::routes::Builder;
use crate::settings::{CLASS, Settings};
use crate::table::Table;
use crate::text;
use crate::watches::{GatewayApi, Watcher, Watches};
use orlop_apimachinery::Object;
use orlop_client::{ApiClient, Cache, Delta, ServiceCaches, ServiceInformers, ServiceSubscriber};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A Service port that a route sends requests to.
pub struct RouteBackend {
    /// Such as `Ingress shop/web`.
    pub route: String,
    /// The namespace of the Service.
    pub namespace: String,
    /// Its current endpoints.
    pub endpoints: Vec<SocketAddr>,
}

/// Where the ingress of a cluster connects from and to.
#[derive(Default)]
pub struct Survey {
    /// The nodes that serve, except those that leave NetworkPolicies to other software.
    pub nodes: Vec<Arc<Object>>,
    /// The backends of all routes that they serve.
    pub backends: Vec<RouteBackend>,
}

#[derive(Default)]
struct Synced(SetOnce<ServiceCaches>);

impl ServiceSubscriber for Synced {
    fn on_service(&self, _: &Delta) {}

    fn on_slice(&self, _: &Delta) {}

    fn on_synced(&self, caches: &ServiceCaches) {
        _ = self.0.set(caches.clone());
    }
}

impl Survey {
    /// Reads the cluster. Failed requests are retried, so the caller needs a timeout. Cancel-safe.
    pub async fn read(client: Arc<dyn ApiClient>) -> Self {
        let cancel = CancellationToken::new();
        let _stop = cancel.clone().drop_guard();
        let synced = Arc::new(Synced::default());
        let mut informers = ServiceInformers::new(client.clone());
        informers.subscribe(synced.clone());
        tokio::spawn(informers.run(cancel.clone()));

        let watcher = Watcher { client, changed: Arc::default(), tasks: TaskTracker::new(), cancel };
        let mut watches = Watches::new(&watcher);
        while !(watches.update_watches(&watcher, "") && watches.gateway_api.iter().all(GatewayApi::is_known))
        {
            watcher.changed.notified().await;
        }

        let caches = synced.0.wait().await.clone();
        Self::of(&watcher, &watches, caches)
    }

    fn of(watcher: &Watcher, watches: &Watches, caches: ServiceCaches) -> Self {
        let Some(class) = watches.classes.get("", CLASS) else { return Self::default() };
        let settings = Settings::of(&class).ok();

        // With invalid settings, any node may still be serving with its earlier ones.
        let mut nodes = watches.nodes.as_ref().map(Cache::list).unwrap_or_default();
        nodes.retain(|node| settings.as_ref().is_none_or(|it| it.nodes.matches(&node.meta().labels)));
        nodes.retain(|node| !status_of(node).is_some_and(|status| status.ignores_policies));
        nodes.sort_by(|a, b| a.name().cmp(b.name()));

        let mut findings = Findings::default();
        Builder {
            watcher,
            backends: &mut Backends::new(caches),
            secrets: &mut Default::default(),
            patterns: &mut Default::default(),
            cluster_domain: "cluster.local",
            counts: &mut Default::default(),
            named: &Default::default(),
            addresses: Vec::new(),
            table: &mut Table::default(),
            findings: &mut findings,
        }
        .build(watches);

        let backends = findings.backends.into_iter().map(|(route, namespace, backend)| RouteBackend {
            route: format!("{} {}/{}", text(&route.value_at("kind")), route.namespace(), route.name()),
            namespace,
            endpoints: backend.endpoints.load().iter().map(|endpoint| endpoint.address).collect(),
        });
        Self { nodes, backends: backends.collect() }
    }
}
