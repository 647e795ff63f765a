//! Watches the objects that routes are built from. Gateway API objects are watched once their CRDs are installed.

use crate::gateway_api::GATEWAY_API;
use crate::hosts::uses::RoutingObjects;
use crate::hosts::{ALLOWED_HOSTS, CLAIMED_HOSTS};
use crate::views::NodeReport;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions};
use orlop_types::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, GATEWAY_CLASSES, GATEWAYS, HTTP_ROUTES, INGRESS_CLASSES, INGRESSES,
    NAMESPACES, NODES, REFERENCE_GRANTS,
};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// Starts informers, which all wake the same task.
#[derive(Clone)]
pub(crate) struct Watcher {
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) changed: Arc<Notify>,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

impl Watcher {
    /// Returns a watcher whose informers stop when the guard is dropped.
    pub(crate) fn part(&self) -> (Self, DropGuard) {
        let cancel = self.cancel.child_token();
        (Self { cancel: cancel.clone(), ..self.clone() }, cancel.drop_guard())
    }

    fn watch(&self, gvr: &Gvr) -> Cache {
        self.watch_with(gvr, "", "", |_| true)
    }

    /// Watches one object by name, or all objects. It wakes the controller after the initial list and for each change
    /// that `matters`.
    pub(crate) fn watch_with(
        &self,
        gvr: &Gvr,
        namespace: &str,
        name: &str,
        matters: impl Fn(&Delta) -> bool + Send + Sync + 'static,
    ) -> Cache {
        let field_selector = if name.is_empty() { String::new() } else { format!("metadata.name={name}") };
        self.watch_fields(gvr, namespace, field_selector, matters)
    }

    /// Like [`Self::watch_with`], for the objects that match a field selector.
    pub(crate) fn watch_fields(
        &self,
        gvr: &Gvr,
        namespace: &str,
        field_selector: String,
        matters: impl Fn(&Delta) -> bool + Send + Sync + 'static,
    ) -> Cache {
        let options =
            ListOptions { namespace: namespace.to_owned(), field_selector, ..ListOptions::default() };
        let changed = self.changed.clone();
        let handler = Box::new(move |delta: &Delta| {
            if matters(delta) {
                changed.notify_one();
            }
        });
        let (cache, following) = Informer::new(self.client.clone(), gvr.clone(), options)
            .with_handler(handler)
            .start(self.cancel.clone());
        let (known, changed) = (cache.clone(), self.changed.clone());
        self.tasks.spawn(following);
        self.tasks.spawn(async move { known.synced().await.then(|| changed.notify_one()) });
        cache
    }
}

pub(crate) struct GatewayApi {
    pub(crate) classes: Cache,
    pub(crate) gateways: Cache,
    pub(crate) routes: Cache,
    pub(crate) grants: Cache,
    pub(crate) namespaces: Cache,
    _ends: DropGuard,
}

pub(crate) struct Watches {
    pub(crate) classes: Cache,
    pub(crate) ingresses: Cache,
    pub(crate) gateway_api: Option<GatewayApi>,
    /// Nodes and Namespaces are watched only once there is a route.
    pub(crate) nodes: Option<Cache>,
    namespaces: Option<Cache>,
    definition: Cache,
}

impl Watches {
    pub(crate) fn new(watcher: &Watcher) -> Self {
        let definition = watcher.watch_with(
            &CUSTOM_RESOURCE_DEFINITIONS,
            "",
            &format!("gatewayclasses.{GATEWAY_API}"),
            |_| true,
        );
        Self {
            classes: watcher.watch(&INGRESS_CLASSES),
            ingresses: watcher.watch(&INGRESSES),
            gateway_api: None,
            nodes: None,
            namespaces: None,
            definition,
        }
    }

    /// Starts and stops the watches that depend on other objects. An empty `node` watches all nodes. Returns whether
    /// the required caches are synced.
    pub(crate) fn update_watches(&mut self, watcher: &Watcher, node: &str) -> bool {
        let has_gateway_api = !self.definition.is_empty();
        if self.namespaces.is_none() && (has_gateway_api || !self.ingresses.is_empty()) {
            let facts = |namespace: &Option<Arc<Object>>| {
                let hosts = |it: &Object| [ALLOWED_HOSTS, CLAIMED_HOSTS].map(|key| it.annotation(key));
                namespace.as_ref().map(|it| (it.meta().labels.clone(), hosts(it)))
            };
            let matters = move |delta: &Delta| facts(&delta.old) != facts(&delta.new);
            self.namespaces = Some(watcher.watch_with(&NAMESPACES, "", "", matters));
        }

        let start = |namespaces: &Cache| {
            let (watcher, ends) = watcher.part();
            GatewayApi {
                classes: watcher.watch(&GATEWAY_CLASSES),
                gateways: watcher.watch(&GATEWAYS),
                routes: watcher.watch(&HTTP_ROUTES),
                grants: watcher.watch(&REFERENCE_GRANTS),
                namespaces: namespaces.clone(),
                _ends: ends,
            }
        };
        let running = self.gateway_api.take();
        self.gateway_api = self
            .namespaces
            .as_ref()
            .filter(|_| has_gateway_api)
            .map(|it| running.unwrap_or_else(|| start(it)));

        if self.nodes.is_none() && self.namespaces.is_some() {
            let facts = |node: &Option<Arc<Object>>| {
                let node = node.as_ref()?;
                let report = NodeReport::of(node);
                Some((node.meta().labels.clone(), report.ready_at(), report.ingress))
            };
            self.nodes = Some(
                watcher.watch_with(&NODES, "", node, move |delta| facts(&delta.old) != facts(&delta.new)),
            );
        }
        [&self.classes, &self.ingresses, &self.definition]
            .into_iter()
            .chain(&self.nodes)
            .chain(&self.namespaces)
            .all(|cache| cache.resource_version() > 0)
    }

    /// Returns the objects that decide who can use a host.
    pub(crate) fn objects(&self) -> RoutingObjects {
        // Without the Namespaces, an Ingress could get another namespace's host.
        let Some(namespaces) = &self.namespaces else { return RoutingObjects::default() };
        let api = self.gateway_api.as_ref().filter(|api| api.is_known());
        RoutingObjects {
            namespaces: namespaces.list(),
            ingress_classes: self.classes.list(),
            ingresses: self.ingresses.list(),
            gateway_classes: api.map(|api| api.classes.list()).unwrap_or_default(),
            gateways: api.map(|api| api.gateways.list()).unwrap_or_default(),
            http_routes: api.map(|api| api.routes.list()).unwrap_or_default(),
        }
    }
}

impl GatewayApi {
    pub(crate) fn is_known(&self) -> bool {
        [&self.classes, &self.gateways, &self.routes, &self.grants, &self.namespaces]
            .iter()
            .all(|cache| cache.resource_version() > 0)
    }
}
