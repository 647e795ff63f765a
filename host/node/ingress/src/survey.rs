//! Builds a cluster's routes once, as its nodes do, without serving or writing anything.

use crate::Key;
use crate::backends::{Backend, Backends, slices_of};
use crate::nginx_config::{self, ConfigMaps};
use crate::report::Findings;
use crate::routes::Builder;
use crate::settings::{CLASS, Settings};
use crate::table::Table;
use crate::views::NodeReport;
use crate::watches::{GatewayApi, Watcher, Watches};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::text;
use orlop_client::{ApiClient, Cache, Delta, ServiceCaches, ServiceInformers, ServiceSubscriber};
use orlop_types::core::v1::Service;
use orlop_types::decode_or_warn;
use serde_json::{Value, json};
use std::collections::BTreeMap;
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
    /// Its current endpoints, ready or not.
    pub endpoints: Vec<SocketAddr>,
    /// The Service's selector, which may be empty.
    pub selector: BTreeMap<String, String>,
    /// The `targetPort`: a number or a name.
    pub target_port: Value,
}

/// An Ingress, Gateway or HTTPRoute that is not served as it asks, for the sake of access control.
pub struct RefusedRoute {
    /// Such as `Ingress shop/web`.
    pub route: String,
    /// The reason of its Event.
    pub reason: &'static str,
    /// What is wrong, and how to correct it.
    pub message: String,
}

fn describe(route: &Object) -> String {
    format!("{} {}/{}", text(&route.value_at("kind")), route.namespace(), route.name())
}

impl RouteBackend {
    fn of(route: &Object, (namespace, name): Key, backend: &Backend, caches: &ServiceCaches) -> Self {
        let slices = slices_of(caches, &namespace, &name);
        let service = caches.services.get(&namespace, &name).and_then(|it| decode_or_warn::<Service>(&it));
        let spec = service.and_then(|it| it.spec).unwrap_or_default();
        let port =
            spec.ports.iter().flatten().find(|port| port.name.as_deref().unwrap_or_default() == backend.name);

        Self {
            route: describe(route),
            namespace,
            endpoints: backend.listed(&slices).map(|(at, _)| at).collect(),
            selector: spec.selector.unwrap_or_default(),
            target_port: json!(port.and_then(|port| port.target_port.as_ref())),
        }
    }
}

/// Where the ingress of a cluster connects from and to.
#[derive(Default)]
pub struct Survey {
    /// The nodes that serve, except those that leave NetworkPolicies to other software.
    pub nodes: Vec<Arc<Object>>,
    /// The backends of all routes that they serve.
    pub backends: Vec<RouteBackend>,
    /// The routes that they refuse.
    pub refused: Vec<RefusedRoute>,
    /// The Ingresses with a rule that redirects HTTP to HTTPS, by kind, namespace and name.
    pub redirecting: BTreeMap<String, Arc<Object>>,
    /// The access control of ingress-nginx's ConfigMaps, as JSON by class.
    pub nginx_config: Option<String>,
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
        let survey = Self::of(&watcher, &watches, caches);
        Self { nginx_config: read_nginx_config(&watcher, &watches).await, ..survey }
    }

    fn of(watcher: &Watcher, watches: &Watches, caches: ServiceCaches) -> Self {
        let Some(class) = watches.classes.get("", CLASS) else { return Self::default() };
        let settings = Settings::of(&class).ok();

        // With invalid settings, any node may still be serving with its earlier ones.
        let mut nodes = watches.nodes.as_ref().map(Cache::list).unwrap_or_default();
        nodes.retain(|node| settings.as_ref().is_none_or(|it| it.nodes.matches(&node.meta().labels)));
        nodes.retain(|node| !NodeReport::of(node).ingress.is_some_and(|status| status.ignores_policies));
        nodes.sort_by(|a, b| a.name().cmp(b.name()));

        let mut table = Table { settings: settings.unwrap_or_default(), ..Table::default() };
        let mut findings = Findings::default();
        Builder {
            watcher,
            backends: &mut Backends::new(caches.clone()),
            secrets: &mut Default::default(),
            patterns: &mut Default::default(),
            cluster_domain: "cluster.local",
            counts: &mut Default::default(),
            named: &Default::default(),
            addresses: Vec::new(),
            table: &mut table,
            findings: &mut findings,
        }
        .build(watches);

        let refusals = findings.refusals.iter().filter_map(|position| findings.warnings.get(*position));
        let refused = refusals
            .map(|(route, reason, message)| RefusedRoute {
                route: describe(route),
                reason,
                message: message.clone(),
            })
            .collect();

        let routes = table.ports.values().flat_map(|port| port.routes.iter()).flat_map(|(_, routes)| routes);
        let sources: BTreeMap<_, _> =
            routes.filter(|it| it.action.requires_https).map(|it| (it.source.uid(), &it.source)).collect();
        let redirecting = sources.into_values().map(|it| (describe(it), it.clone())).collect();

        let backends = findings.backends.into_iter();
        let backends =
            backends.map(|(route, service, backend)| RouteBackend::of(&route, service, &backend, &caches));
        Self { nodes, backends: backends.collect(), refused, redirecting, nginx_config: None }
    }
}

/// Reads the ConfigMaps as the leader does.
async fn read_nginx_config(watcher: &Watcher, watches: &Watches) -> Option<String> {
    let recorded = watches.classes.get("", CLASS)?.annotation(nginx_config::ANNOTATION);
    let classes = watches.classes.list();
    let mut maps = ConfigMaps::default();

    // The first round finds the namespaces, and the second their ConfigMaps.
    for _ in 0..2 {
        maps.record(watcher, &classes, None);
        while !maps.are_known() {
            watcher.changed.notified().await;
        }
    }
    maps.record(watcher, &classes, recorded)
}
