//! Translates HTTPRoutes into rules and attaches them to listeners.

use super::annotations::{Foreign, classify};
use super::gateway::{ConditionFailure, OwnGateway, allows, condition, follow};
use super::{Builder, DEFAULT_IDLE_TIMEOUT, timeout};
use crate::filters::{Filters, Unsupported};
use crate::gateway_api::{
    FilterType, GATEWAY_API, HttpRoute, ListenerSpec, MatchType, ParentRef, ParentStatus, ReferenceGrant,
    RouteMatch, RouteRule, ValueMatch,
};
use crate::hosts::{Api, Owners};
use crate::settings::CONTROLLER;
use crate::table::{Action, Match, Route, Spellings};
use crate::views::{Decoded, hosts_or_any};
use crate::watches::GatewayApi;
use orlop_apimachinery::Object;
use orlop_types::IntOrString;
use orlop_types::resources::HTTP_ROUTES;
use serde_json::json;
use std::sync::Arc;

/// Returns the intersection of two hostnames, if it is not empty. An empty hostname matches all hosts.
fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    let covers = |wide: &str, narrow: &str| {
        wide.is_empty() || wide == narrow || wide.strip_prefix('*').is_some_and(|end| narrow.ends_with(end))
    };
    covers(one, other).then_some(other).or(covers(other, one).then_some(one))
}

/// Returns the namespace and name of the Gateway that a route's parent reference names, if it names a Gateway.
pub(crate) fn gateway_of<'a>(parent: &'a ParentRef, namespace: &'a str) -> Option<(&'a str, &'a str)> {
    let is_gateway = parent.kind.as_ref().is_none_or(|kind| kind == "Gateway")
        && parent.group.as_ref().is_none_or(|group| group == GATEWAY_API);
    is_gateway.then(|| (parent.namespace.as_deref().unwrap_or(namespace), parent.name.as_str()))
}

/// Whether a parent reference selects a listener of its Gateway.
pub(crate) fn names_listener(parent: &ParentRef, listener: &ListenerSpec) -> bool {
    parent.section_name.as_ref().is_none_or(|name| *name == listener.name)
        && parent.port.is_none_or(|port| Some(port) == listener.port)
}

/// Returns the hosts that a route gets from a listener.
pub(crate) fn attachment_hosts<'a>(route: &'a HttpRoute, listener: &'a ListenerSpec) -> Vec<&'a str> {
    hosts_or_any(&route.spec.hostnames).filter_map(|host| intersection(host, &listener.hostname)).collect()
}

/// Returns an annotation with the access control of another controller.
fn restricting_annotation(route: &HttpRoute) -> Option<&str> {
    let mut annotations = route.metadata.annotations.iter();
    let found = annotations.find(|(key, value)| classify(key, value) == Some(Foreign::RestrictsAccess));
    found.map(|(key, _)| key.as_str())
}

/// Whether a rule has a filter that may authenticate. An unreadable rule may have one.
fn is_guarded(rule: &RouteRule) -> bool {
    rule.action.as_ref().is_none_or(|action| {
        let mut filters = action.backend_refs.iter().flat_map(|to| &to.filters).chain(&action.filters);
        filters.any(|filter| matches!(filter.r#type, FilterType::ExtensionRef | FilterType::ExternalAuth))
    })
}

fn matching(declared: &RouteMatch) -> Result<Match, Unsupported> {
    let headers = declared.headers.as_deref().unwrap_or_default();
    let query = declared.query_params.as_deref().unwrap_or_default();
    let path = &declared.path;
    if headers.iter().chain(query).chain([path]).any(|it| it.r#type == Some(MatchType::RegularExpression)) {
        return Err(Unsupported::RegularExpression);
    }

    let pairs = |list: &[ValueMatch]| list.iter().map(|it| (it.name.clone(), it.value.clone())).collect();
    Ok(Match {
        method: declared.method.clone(),
        headers: pairs(headers),
        query: pairs(query),
        ..Match::path(&path.value, path.r#type == Some(MatchType::Exact))
    })
}

impl Builder<'_> {
    pub(super) fn http_route(
        &mut self,
        (api, owners): (&GatewayApi, &Owners),
        grants: &[Decoded<ReferenceGrant>],
        gateways: &mut [OwnGateway<'_>],
        object: &Arc<Object>,
        route: &HttpRoute,
    ) {
        let (old, mut parents) = route.parent_statuses();

        let mut own = Vec::new();
        for parent in &route.spec.parent_refs {
            let named = gateway_of(parent, object.namespace());
            let Some(gateway) =
                gateways.iter_mut().find(|it| Some((it.object.namespace(), it.object.name())) == named)
            else {
                continue;
            };

            let mut unresolved = None;
            let annotation = restricting_annotation(route);
            let rules = match annotation {
                Some(key) => Err(format!("the annotation {key} is not supported")),
                None if route.error.is_some() => Err(Unsupported::Unreadable.to_string()),
                None => self
                    .rules(grants, object, &route.spec.rules, &mut unresolved)
                    .map_err(|it| it.to_string()),
            };
            let refusal = match rules {
                Ok(routes) => self.attach((api, owners), gateway, parent, (object, route), &routes, true),
                Err(error) => {
                    let closed = self.closed_rules(object, route, annotation);
                    self.attach((api, owners), gateway, parent, (object, route), &closed, false);
                    Some(("UnsupportedValue", error))
                }
            };

            let old = old.iter().find(|old| old.parent_ref == *parent).map_or(&[][..], |old| &old.conditions);
            let conditions = [("Accepted", refusal), ("ResolvedRefs", unresolved)]
                .map(|(kind, failure)| condition(object, old, kind, failure.as_ref()));
            own.push(ParentStatus {
                parent_ref: parent.clone(),
                controller_name: CONTROLLER.to_owned(),
                conditions: conditions.into(),
            });
        }

        // A different position among the entries of other controllers does not require a write.
        if own != old {
            parents.extend(own.iter().map(|entry| json!(entry)));
            self.findings.status(&HTTP_ROUTES, object, json!({ "parents": parents }));
        }
    }

    /// Returns the rules of a rejected route that have a filter which may authenticate, or all rules if it has
    /// a restricting `annotation` or is unreadable. Their requests get status 403 instead of falling through to a
    /// broader route.
    fn closed_rules(
        &mut self,
        object: &Arc<Object>,
        route: &HttpRoute,
        annotation: Option<&str>,
    ) -> Vec<Route> {
        let rules = &route.spec.rules;
        let closes_all = annotation.is_some() || route.error.is_some();

        let mut routes = Vec::new();
        for rule in rules.iter().filter(|rule| closes_all || is_guarded(rule)) {
            for declared in rule.matches() {
                let mut when =
                    matching(declared).unwrap_or_else(|_| Match::path(&declared.path.value, false));
                // An unreadable method can be any.
                when.method = when.method.filter(|method| !method.is_empty());

                let (spellings, counts) = (Some(Spellings::new(&when)), self.counts("HTTPRoute", object));
                let action = Arc::new(Action { is_closed: true, spellings, counts, ..Action::default() });
                routes.push(Route { when, action, source: object.clone() });
            }
        }

        if let Some(error) = &route.error {
            let message = format!("all requests get status 403, because the route cannot be read: {error}");
            self.findings.refuse(object, "Unreadable", message);
        } else if !routes.is_empty() {
            let message = match annotation {
                Some(key) => format!("all requests get status 403, because {key} is not supported; remove it to allow all clients"),
                None if rules.iter().any(|rule| rule.action.is_none()) => "rules that cannot be read respond with status 403, because they may restrict access".to_owned(),
                None => "rules with an ExtensionRef or ExternalAuth filter respond with status 403: these filters are not supported".to_owned(),
            };
            self.findings.refuse(object, "UnsupportedAccessControl", message);
        }
        routes
    }

    fn rules(
        &mut self,
        grants: &[Decoded<ReferenceGrant>],
        object: &Arc<Object>,
        rules: &[RouteRule],
        unresolved: &mut Option<ConditionFailure>,
    ) -> Result<Vec<Route>, Unsupported> {
        let mut routes = Vec::new();
        for rule in rules {
            let declared = rule.action.as_ref().ok_or(Unsupported::Unreadable)?;
            if declared.retry.is_some() {
                return Err(Unsupported::Field("retry"));
            }
            if declared.session_persistence.is_some() {
                return Err(Unsupported::Field("sessionPersistence"));
            }

            let mut action = Action {
                filters: Filters::of(&declared.filters)?,
                idle_timeout: Some(DEFAULT_IDLE_TIMEOUT),
                counts: self.counts("HTTPRoute", object),
                ..Action::default()
            };
            for limit in declared.timeouts.request.iter().chain(&declared.timeouts.backend_request) {
                action.idle_timeout = None;
                action.deadline = timeout(limit)?.into_iter().chain(action.deadline).min();
            }

            for to in &declared.backend_refs {
                if !to.filters.is_empty() {
                    return Err(Unsupported::BackendFilter);
                }
                let key =
                    follow(grants, ("HTTPRoute", object.namespace()), &to.target, "Service", "InvalidKind");
                let port = to.port.map(IntOrString::Int);
                let backend = key.and_then(|key| match self.backend(object, key, port.as_ref(), None) {
                    // Gateway API expects the certificate to be verified, by a BackendTLSPolicy.
                    Ok(backend) if backend.protocol.is_tls => Err((
                        "UnsupportedProtocol",
                        "TLS to the backends of an HTTPRoute is not supported".to_owned(),
                    )),
                    found => found.map_err(|error| ("BackendNotFound", error.to_string())),
                });
                action.backends.push((
                    to.weight.unwrap_or(1),
                    backend.map_err(|failure| unresolved.get_or_insert(failure)).ok(),
                ));
            }

            let action = Arc::new(action);
            for declared in rule.matches() {
                routes.push(Route {
                    when: matching(declared)?,
                    action: action.clone(),
                    source: object.clone(),
                });
            }
        }
        Ok(routes)
    }

    /// Attaches the routes to the matching listeners. Returns the reason if no listener accepts them.
    fn attach(
        &mut self,
        (api, owners): (&GatewayApi, &Owners),
        gateway: &mut OwnGateway<'_>,
        parent: &ParentRef,
        (object, route): (&Object, &HttpRoute),
        routes: &[Route],
        is_accepted: bool,
    ) -> Option<ConditionFailure> {
        let namespace = object.namespace();
        let home = gateway.object.namespace();
        let mut listeners: Vec<_> =
            gateway.listeners.iter_mut().filter(|it| names_listener(parent, it.spec)).collect();
        if listeners.is_empty() {
            return Some(("NoMatchingParent", "the Gateway has no such listener".to_owned()));
        }

        let labeled = api.namespaces.get("", namespace);
        listeners.retain(|it| it.takes_http_routes && allows(home, it.spec, namespace, labeled.as_deref()));
        if listeners.is_empty() {
            return Some(("NotAllowedByListeners", format!("no listener allows HTTPRoutes of {namespace}")));
        }

        let mut failure = Some((
            "NoMatchingListenerHostname",
            "no listener matches any of the route's hostnames".to_owned(),
        ));
        for listener in listeners {
            let mut hosts = attachment_hosts(route, listener.spec);
            if !hosts.is_empty() {
                (listener.attached, failure) = (listener.attached + usize::from(is_accepted), None);
            }

            // The rule of a refused namespace would displace an equal one of the owner.
            hosts.retain(|host| owners.admits(host, namespace, Api::Gateway));
            if let Some(port) = listener.port.and_then(|number| self.table.ports.get_mut(&number)) {
                let hostname: Arc<str> = listener.spec.hostname.as_str().into();
                for route in routes {
                    let when = Match { listener: Some(hostname.clone()), ..route.when.clone() };
                    hosts
                        .iter()
                        .for_each(|host| _ = port.add(host, Route { when: when.clone(), ..route.clone() }));
                }
            }
        }
        failure
    }
}
