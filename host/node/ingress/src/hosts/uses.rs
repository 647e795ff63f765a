//! Finds the hosts that Ingresses, Gateways and HTTPRoutes use.

use super::{Api, CLAIMED_HOSTS, GUEST_PREFIX, Names, REFUSED_PREFIX, SHARE_HOSTS_WITH, by_namespace, names};
use crate::routes::{allows, attachment_hosts, gateway_of, is_canary, names_listener, www_alias};
use crate::settings::CONTROLLER;
use crate::watches::{CLASSES, GATEWAY_CLASSES, GATEWAYS, HTTP_ROUTES, INGRESSES, NAMESPACES};
use crate::{items, text};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, ListOptions};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The objects of a cluster that decide who can use a host.
#[derive(Default)]
pub struct RoutingObjects {
    /// All Namespaces.
    pub namespaces: Vec<Arc<Object>>,
    /// All IngressClasses.
    pub ingress_classes: Vec<Arc<Object>>,
    /// The Ingresses of all namespaces and classes.
    pub ingresses: Vec<Arc<Object>>,
    /// All GatewayClasses. Empty without Gateway API, like the next two.
    pub gateway_classes: Vec<Arc<Object>>,
    /// All Gateways.
    pub gateways: Vec<Arc<Object>>,
    /// All HTTPRoutes.
    pub http_routes: Vec<Arc<Object>>,
}

/// How an object uses a host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Ingress { has_all_paths: bool },
    Listener { port: u64, is_tls: bool },
    HttpRoute { has_all_paths: bool },
}

/// An object's use of a host, which can be a wildcard or empty.
pub(crate) struct Use {
    pub(crate) object: Arc<Object>,
    pub(crate) host: String,
    pub(crate) kind: Kind,
    /// The namespaces with which the object shares the host.
    pub(crate) guests: Arc<Names>,
}

impl Use {
    pub(crate) const fn api(&self) -> Api {
        if matches!(self.kind, Kind::Ingress { .. }) { Api::Ingress } else { Api::Gateway }
    }
}

/// The sort key that orders objects oldest first.
pub(crate) fn age(object: &Object) -> (&str, &str, &str) {
    (&object.meta().creation_timestamp, object.namespace(), object.name())
}

/// Returns the class that an Ingress names.
pub(crate) fn class(ingress: &Value) -> Option<&str> {
    ingress["spec"]["ingressClassName"]
        .as_str()
        .or(ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str())
}

fn parsed(objects: &[Arc<Object>]) -> impl Iterator<Item = (Arc<Object>, Value)> {
    objects.iter().map(|object| (object.clone(), object.to_unmanaged_value()))
}

impl RoutingObjects {
    /// Lists the objects.
    ///
    /// # Errors
    ///
    /// If a request fails, except because Gateway API is not installed.
    pub async fn read(client: &dyn ApiClient) -> Result<Self, ApiError> {
        async fn list(client: &dyn ApiClient, gvr: &Gvr) -> Result<Vec<Arc<Object>>, ApiError> {
            match client.list(gvr, &ListOptions::default()).await {
                Err(error) if error.is_not_found() => Ok(Vec::new()),
                listed => Ok(listed?.items),
            }
        }

        Ok(Self {
            namespaces: list(client, &NAMESPACES).await?,
            ingress_classes: list(client, &CLASSES).await?,
            ingresses: list(client, &INGRESSES).await?,
            gateway_classes: list(client, &GATEWAY_CLASSES).await?,
            gateways: list(client, &GATEWAYS).await?,
            http_routes: list(client, &HTTP_ROUTES).await?,
        })
    }

    /// Returns the Ingresses of our classes, and the others, oldest first.
    pub(crate) fn partition_ingresses(&self) -> [Vec<(Arc<Object>, Value)>; 2] {
        let (ours, others): (Vec<_>, Vec<_>) =
            self.ingress_classes.iter().partition(|class| class.value_at("spec.controller") == CONTROLLER);
        let is_default = others.is_empty()
            || ours.iter().any(|class| {
                class.annotation("ingressclass.kubernetes.io/is-default-class").is_some_and(|it| it == "true")
            });

        let mut all: Vec<_> = parsed(&self.ingresses).collect();
        all.sort_by(|(a, _), (b, _)| age(a).cmp(&age(b)));
        let (served, foreign) = all.into_iter().partition(|(_, ingress)| {
            class(ingress).map_or(is_default, |class| ours.iter().any(|own| own.name() == class))
        });
        [served, foreign]
    }

    /// Returns the uses of the served `ingresses`, and those of Gateway API.
    pub(crate) fn uses(&self, ingresses: &[(Arc<Object>, Value)]) -> Vec<Use> {
        let mut uses = ingress_uses(ingresses);

        let mut classes = self.gateway_classes.clone();
        classes.retain(|class| class.value_at("spec.controllerName") == CONTROLLER);
        let gateways: Vec<_> = parsed(&self.gateways)
            .filter(|(_, it)| classes.iter().any(|class| it["spec"]["gatewayClassName"] == class.name()))
            .collect();
        if !gateways.is_empty() {
            self.add_listeners(&gateways, &mut uses);
            self.add_http_routes(&gateways, &mut uses);
        }
        uses
    }

    /// Returns the uses of Ingresses that are not served now, but whose namespace has a record for the host. A second IngressClass,
    /// for example, takes away the Ingresses without a class, and must not pass their hosts to another namespace.
    pub(crate) fn dormant_uses(&self, foreign: &[(Arc<Object>, Value)]) -> Vec<Use> {
        let recorded = by_namespace(&self.namespaces, CLAIMED_HOSTS);

        let mut uses = ingress_uses(foreign);
        uses.retain(|it| {
            recorded.get(it.object.namespace()).is_some_and(|entries| {
                ["", GUEST_PREFIX, REFUSED_PREFIX]
                    .iter()
                    .any(|prefix| entries.contains(&format!("{prefix}{}", it.host)))
            })
        });
        uses
    }

    /// A listener shares its hostname with the namespaces whose routes it allows.
    fn add_listeners(&self, gateways: &[(Arc<Object>, Value)], uses: &mut Vec<Use>) {
        for (object, gateway) in gateways {
            for spec in items(&gateway["spec"]["listeners"]) {
                let protocol @ ("HTTP" | "HTTPS") = text(&spec["protocol"]) else { continue };
                let guests = if spec["allowedRoutes"]["namespaces"]["from"] == "All" {
                    Names::from(["*".to_owned()])
                } else {
                    let all = self.namespaces.iter();
                    let allowed = all.filter(|it| allows(object.namespace(), spec, it.name(), Some(it)));
                    allowed.map(|it| it.name().to_owned()).collect()
                };

                let port = spec["port"].as_u64().unwrap_or_default();
                uses.push(Use {
                    object: object.clone(),
                    host: text(&spec["hostname"]).to_owned(),
                    kind: Kind::Listener { port, is_tls: protocol == "HTTPS" },
                    guests: Arc::new(guests),
                });
            }
        }
    }

    /// An HTTPRoute uses a host only through a listener that allows the route.
    fn add_http_routes(&self, gateways: &[(Arc<Object>, Value)], uses: &mut Vec<Use>) {
        let namespaces: HashMap<_, _> = self.namespaces.iter().map(|it| (it.name(), &**it)).collect();
        let gateways: HashMap<_, _> =
            gateways.iter().map(|(object, it)| ((object.namespace(), object.name()), it)).collect();

        for (object, route) in parsed(&self.http_routes) {
            let namespace = object.namespace();
            let mut hosts = BTreeSet::new();
            for parent in items(&route["spec"]["parentRefs"]) {
                let Some(key) = gateway_of(parent, namespace) else { continue };
                let listeners = gateways.get(&key).into_iter().flat_map(|it| items(&it["spec"]["listeners"]));
                let listeners = listeners.filter(|spec| {
                    names_listener(parent, spec)
                        && allows(key.0, spec, namespace, namespaces.get(namespace).copied())
                });
                hosts.extend(listeners.flat_map(|spec| attachment_hosts(&route, spec)).map(str::to_owned));
            }

            let has_all_paths = items(&route["spec"]["rules"]).any(matches_everything);
            let guests = Arc::new(names(&object, SHARE_HOSTS_WITH));
            uses.extend(hosts.into_iter().map(|host| Use {
                object: object.clone(),
                host,
                kind: Kind::HttpRoute { has_all_paths },
                guests: guests.clone(),
            }));
        }
    }
}

fn ingress_uses(ingresses: &[(Arc<Object>, Value)]) -> Vec<Use> {
    let mut uses = Vec::new();
    for (object, ingress) in ingresses.iter().filter(|(_, ingress)| !is_canary(ingress)) {
        let guests = Arc::new(names(object, SHARE_HOSTS_WITH));
        uses.extend(ingress_hosts(ingress).into_iter().map(|(host, has_all_paths)| Use {
            object: object.clone(),
            host,
            kind: Kind::Ingress { has_all_paths },
            guests: guests.clone(),
        }));
    }
    uses
}

/// Whether a rule of an HTTPRoute matches every request.
fn matches_everything(rule: &Value) -> bool {
    let is_root = |it: &Value| {
        it["path"]["value"] == "/"
            && it["path"]["type"] != "Exact"
            && it.as_object().is_some_and(|conditions| conditions.len() == 1)
    };
    rule["matches"][0].is_null() || items(&rule["matches"]).any(is_root)
}

/// Returns the hosts of an Ingress, each with whether the Ingress serves all of its paths.
fn ingress_hosts(ingress: &Value) -> BTreeMap<String, bool> {
    let spec = &ingress["spec"];
    let has_default = spec.get("defaultBackend").is_some();
    let is_root = |path: &Value| matches!(text(&path["path"]), "" | "/") && path["pathType"] != "Exact";
    let alias = www_alias(&ingress["metadata"]["annotations"]);

    let mut hosts = BTreeMap::from_iter(has_default.then(|| (String::new(), true)));
    for rule in items(&spec["rules"]) {
        let host = text(&rule["host"]);
        *hosts.entry(host.to_owned()).or_default() |=
            has_default || items(&rule["http"]["paths"]).any(is_root);
        hosts.extend(alias(host).map(|alias| (alias, true)));
    }

    // A certificate alone uses no host, because many namespaces can have a copy of it. But a rule without a host serves
    // the names of its certificate.
    if hosts.contains_key("") {
        let named = items(&spec["tls"]).flat_map(|tls| items(&tls["hosts"])).map(text);
        for host in named.filter(|host| !host.starts_with('*')) {
            hosts.entry(host.to_owned()).or_default();
        }
    }
    hosts
}
