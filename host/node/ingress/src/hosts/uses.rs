//! Finds the hosts that Ingresses, Gateways and HTTPRoutes use.

use super::{Api, CLAIMED_HOSTS, GUEST_PREFIX, Names, REFUSED_PREFIX, SHARE_HOSTS_WITH, by_namespace, names};
use crate::gateway_api::{FromNamespaces, Gateway, GatewayClass, HttpRoute, RouteRule};
use crate::routes::{allows, attachment_hosts, gateway_of, is_canary, names_listener, www_alias};
use crate::settings::CONTROLLER;
use crate::views::{ClassView, Decoded, IngressView, decode_all};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, DynamicApi};
use orlop_types::decode_or_warn;
use orlop_types::networking::v1::HTTPIngressPath;
use orlop_types::resources::{
    GATEWAY_CLASSES, GATEWAYS, HTTP_ROUTES, INGRESS_CLASSES, INGRESSES, NAMESPACES,
};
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
    Listener { port: u16, is_tls: bool },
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

impl RoutingObjects {
    /// Lists the objects.
    ///
    /// # Errors
    ///
    /// If a request fails, except because Gateway API is not installed.
    pub async fn read(client: &dyn ApiClient) -> Result<Self, ApiError> {
        async fn list(client: &dyn ApiClient, gvr: &Gvr) -> Result<Vec<Arc<Object>>, ApiError> {
            match DynamicApi::dynamic(client, gvr, "").list().await {
                Err(error) if error.is_not_found() => Ok(Vec::new()),
                listed => listed,
            }
        }

        Ok(Self {
            namespaces: list(client, &NAMESPACES).await?,
            ingress_classes: list(client, &INGRESS_CLASSES).await?,
            ingresses: list(client, &INGRESSES).await?,
            gateway_classes: list(client, &GATEWAY_CLASSES).await?,
            gateways: list(client, &GATEWAYS).await?,
            http_routes: list(client, &HTTP_ROUTES).await?,
        })
    }

    /// Returns the Ingresses of our classes, and the others, oldest first.
    pub(crate) fn partition_ingresses(&self) -> [Vec<Decoded<IngressView>>; 2] {
        let (ours, others): (Vec<_>, Vec<_>) = self.ingress_classes.iter().partition(|class| {
            decode_or_warn(class).is_some_and(|it: ClassView| it.spec.controller == CONTROLLER)
        });
        let is_default = others.is_empty()
            || ours.iter().any(|class| {
                class.annotation("ingressclass.kubernetes.io/is-default-class").is_some_and(|it| it == "true")
            });

        let mut all = decode_all::<IngressView>(&self.ingresses);
        all.sort_by(|(a, _), (b, _)| age(a).cmp(&age(b)));
        let (served, foreign) = all.into_iter().partition(|(_, ingress)| {
            ingress.class().map_or(is_default, |class| ours.iter().any(|own| own.name() == class))
        });
        [served, foreign]
    }

    /// Returns the uses of the served `ingresses`, and those of Gateway API.
    pub(crate) fn uses(&self, ingresses: &[Decoded<IngressView>]) -> Vec<Use> {
        let mut uses = ingress_uses(ingresses);

        let mut classes = decode_all::<GatewayClass>(&self.gateway_classes);
        classes.retain(|(_, class)| class.spec.controller_name == CONTROLLER);
        let mut gateways = decode_all::<Gateway>(&self.gateways);
        gateways
            .retain(|(_, it)| classes.iter().any(|(class, _)| it.spec.gateway_class_name == class.name()));

        if !gateways.is_empty() {
            self.add_listeners(&gateways, &mut uses);
            self.add_http_routes(&gateways, &mut uses);
        }
        uses
    }

    /// Returns the uses of Ingresses that are not served now, but whose namespace has a record for the host. A second IngressClass,
    /// for example, takes away the Ingresses without a class, and must not pass their hosts to another namespace.
    pub(crate) fn dormant_uses(&self, foreign: &[Decoded<IngressView>]) -> Vec<Use> {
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
    fn add_listeners(&self, gateways: &[Decoded<Gateway>], uses: &mut Vec<Use>) {
        for (object, gateway) in gateways {
            for spec in &gateway.spec.listeners {
                let Some(is_tls) = spec.is_tls() else { continue };
                let guests = if spec.allowed_routes.namespaces.from == FromNamespaces::All {
                    Names::from(["*".to_owned()])
                } else {
                    let all = self.namespaces.iter();
                    let allowed = all.filter(|it| allows(object.namespace(), spec, it.name(), Some(it)));
                    allowed.map(|it| it.name().to_owned()).collect()
                };

                uses.push(Use {
                    object: object.clone(),
                    host: spec.hostname.clone(),
                    kind: Kind::Listener { port: spec.port.unwrap_or_default(), is_tls },
                    guests: Arc::new(guests),
                });
            }
        }
    }

    /// An HTTPRoute uses a host only through a listener that allows the route.
    fn add_http_routes(&self, gateways: &[Decoded<Gateway>], uses: &mut Vec<Use>) {
        let namespaces: HashMap<_, _> = self.namespaces.iter().map(|it| (it.name(), &**it)).collect();
        let gateways: HashMap<_, _> =
            gateways.iter().map(|(object, it)| ((object.namespace(), object.name()), it)).collect();

        for (object, route) in decode_all::<HttpRoute>(&self.http_routes) {
            let namespace = object.namespace();
            let mut hosts = BTreeSet::new();
            for parent in &route.spec.parent_refs {
                let Some(key) = gateway_of(parent, namespace) else { continue };
                let listeners = gateways.get(&key).into_iter().flat_map(|it| &it.spec.listeners);
                let listeners = listeners.filter(|spec| {
                    names_listener(parent, spec)
                        && allows(key.0, spec, namespace, namespaces.get(namespace).copied())
                });
                hosts.extend(listeners.flat_map(|spec| attachment_hosts(&route, spec)).map(str::to_owned));
            }

            let has_all_paths = route.spec.rules.iter().any(RouteRule::matches_everything);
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

fn ingress_uses(ingresses: &[Decoded<IngressView>]) -> Vec<Use> {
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

/// Returns the hosts of an Ingress, each with whether the Ingress serves all of its paths.
fn ingress_hosts(ingress: &IngressView) -> BTreeMap<String, bool> {
    let has_default = ingress.spec.default_backend.is_some();
    let is_root =
        |it: &HTTPIngressPath| matches!(it.path.as_deref(), None | Some("" | "/")) && it.path_type != "Exact";
    let alias = www_alias(&ingress.metadata.annotations);

    let mut hosts = BTreeMap::from_iter(has_default.then(|| (String::new(), true)));
    for (host, paths) in ingress.rules() {
        *hosts.entry(host.to_owned()).or_default() |= has_default || paths.iter().any(is_root);
        hosts.extend(alias(host).map(|alias| (alias, true)));
    }

    // A certificate alone uses no host, because many namespaces can have a copy of it. But a rule without a host serves
    // the names of its certificate.
    if hosts.contains_key("") {
        for host in ingress.tls_hosts().filter(|host| !host.starts_with('*')) {
            hosts.entry(host.to_owned()).or_default();
        }
    }
    hosts
}
