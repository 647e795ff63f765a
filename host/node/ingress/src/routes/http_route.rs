//! Translates HTTPRoutes into rules and attaches them to listeners.

use super::annotations::{Foreign, classify};
use super::gateway::{ConditionFailure, Gateway, allows, condition, follow};
use super::{Builder, DEFAULT_IDLE_TIMEOUT, timeout};
use crate::filters::{Filters, Unsupported};
use crate::hosts::{Api, Owners};
use crate::settings::CONTROLLER;
use crate::table::{Action, Match, Route, Spellings};
use crate::watches::{GATEWAY_API, GatewayApi, HTTP_ROUTES};
use crate::{items, text};
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::sync::Arc;

/// Returns the intersection of two hostnames, if it is not empty. An empty hostname matches all hosts.
fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    let covers = |wide: &str, narrow: &str| {
        wide.is_empty() || wide == narrow || wide.strip_prefix('*').is_some_and(|end| narrow.ends_with(end))
    };
    covers(one, other).then_some(other).or(covers(other, one).then_some(one))
}

/// Returns the namespace and name of the Gateway that a route's parent reference names, if it names a Gateway.
pub(crate) fn gateway_of<'a>(parent: &'a Value, namespace: &'a str) -> Option<(&'a str, &'a str)> {
    let is_gateway = parent["kind"].as_str().is_none_or(|kind| kind == "Gateway")
        && parent["group"].as_str().is_none_or(|group| group == GATEWAY_API);
    is_gateway.then(|| (parent["namespace"].as_str().unwrap_or(namespace), text(&parent["name"])))
}

/// Whether a parent reference selects a listener of its Gateway.
pub(crate) fn names_listener(parent: &Value, listener: &Value) -> bool {
    [("sectionName", "name"), ("port", "port")]
        .iter()
        .all(|(declared, own)| parent.get(declared).is_none_or(|declared| *declared == listener[own]))
}

/// Returns the hosts that a route gets from a listener.
pub(crate) fn attachment_hosts<'a>(route: &'a Value, listener: &'a Value) -> Vec<&'a str> {
    let names = &route["spec"]["hostnames"];
    let hosts = items(names).map(text).chain(names[0].is_null().then_some(""));
    hosts.filter_map(|host| intersection(host, text(&listener["hostname"]))).collect()
}

/// Returns an annotation with the access control of another controller.
fn restricting_annotation(route: &Value) -> Option<&str> {
    let mut annotations = route["metadata"]["annotations"].as_object().into_iter().flatten();
    let found = annotations.find(|(key, value)| classify(key, text(value)) == Some(Foreign::RestrictsAccess));
    found.map(|(key, _)| key.as_str())
}

fn matching(declared: &Value) -> Result<Match, Unsupported> {
    if items(&declared["headers"])
        .chain(items(&declared["queryParams"]))
        .chain([&declared["path"]])
        .any(|one| one["type"] == "RegularExpression")
    {
        return Err(Unsupported::RegularExpression);
    }
    let pairs = |field: &str| {
        items(&declared[field])
            .map(|one| (text(&one["name"]).to_owned(), text(&one["value"]).to_owned()))
            .collect()
    };
    Ok(Match {
        method: declared["method"].as_str().map(str::to_owned),
        headers: pairs("headers"),
        query: pairs("queryParams"),
        ..Match::path(text(&declared["path"]["value"]), declared["path"]["type"] == "Exact")
    })
}

impl Builder<'_> {
    pub(super) fn http_route(
        &mut self,
        (api, owners): (&GatewayApi, &Owners),
        grants: &[(Arc<Object>, Value)],
        gateways: &mut [Gateway],
        object: &Arc<Object>,
        route: &Value,
    ) {
        let (old, mut parents): (Vec<Value>, Vec<Value>) =
            items(&route["status"]["parents"]).cloned().partition(|one| one["controllerName"] == CONTROLLER);
        let foreign = parents.len();
        for parent in items(&route["spec"]["parentRefs"]) {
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
                None => {
                    self.rules(grants, object, &route["spec"], &mut unresolved).map_err(|it| it.to_string())
                }
            };
            let refusal = match rules {
                Ok(routes) => self.attach((api, owners), gateway, parent, route, &routes, true),
                Err(error) => {
                    let closed = self.closed_rules(object, &route["spec"], annotation);
                    self.attach((api, owners), gateway, parent, route, &closed, false);
                    Some(("UnsupportedValue", error))
                }
            };
            let old = old.iter().find(|old| old["parentRef"] == *parent).unwrap_or(&Value::Null);
            let conditions = [("Accepted", refusal), ("ResolvedRefs", unresolved)]
                .map(|(kind, failure)| condition(object, old, kind, failure.as_ref()));
            parents
                .push(json!({ "parentRef": parent, "controllerName": CONTROLLER, "conditions": conditions }));
        }
        // A different position among the entries of other controllers does not require a write.
        if parents.get(foreign..) != Some(&old) {
            self.findings.status(&HTTP_ROUTES, object, route, json!({ "parents": parents }));
        }
    }

    /// Returns the rules of a rejected route that have a filter which may authenticate, or all rules if it has
    /// a restricting `annotation`. Their requests get status 403 instead of falling through to a broader route.
    fn closed_rules(&mut self, object: &Arc<Object>, spec: &Value, annotation: Option<&str>) -> Vec<Route> {
        let is_guarded = |rule: &&Value| {
            let lists = items(&rule["backendRefs"]).chain([*rule]).map(|owner| &owner["filters"]);
            lists
                .flat_map(items)
                .any(|filter| matches!(text(&filter["type"]), "ExtensionRef" | "ExternalAuth"))
        };
        let mut routes = Vec::new();
        for rule in items(&spec["rules"]).filter(|rule| annotation.is_some() || is_guarded(rule)) {
            for declared in
                items(&rule["matches"]).chain(rule["matches"][0].is_null().then_some(&Value::Null))
            {
                let when = matching(declared)
                    .unwrap_or_else(|_| Match::path(text(&declared["path"]["value"]), false));
                let (spellings, counts) = (Some(Spellings::new(&when)), self.counts("HTTPRoute", object));
                let action = Arc::new(Action { is_closed: true, spellings, counts, ..Action::default() });
                routes.push(Route { when, action, source: object.clone() });
            }
        }
        if !routes.is_empty() {
            let message = match annotation {
                Some(key) => format!("all requests get status 403, because {key} is not supported; remove it to allow all clients"),
                None => "rules with an ExtensionRef or ExternalAuth filter respond with status 403: these filters are not supported".to_owned(),
            };
            self.findings.refuse(object, "UnsupportedAccessControl", message);
        }
        routes
    }

    fn rules(
        &mut self,
        grants: &[(Arc<Object>, Value)],
        object: &Arc<Object>,
        spec: &Value,
        unresolved: &mut Option<ConditionFailure>,
    ) -> Result<Vec<Route>, Unsupported> {
        let mut routes = Vec::new();
        for rule in items(&spec["rules"]) {
            if let Some(field) =
                ["retry", "sessionPersistence"].into_iter().find(|field| rule.get(field).is_some())
            {
                return Err(Unsupported::Field(field));
            }
            let mut action = Action {
                filters: Filters::of(&rule["filters"])?,
                idle_timeout: Some(DEFAULT_IDLE_TIMEOUT),
                counts: self.counts("HTTPRoute", object),
                ..Action::default()
            };
            for declared in
                ["request", "backendRequest"].iter().filter_map(|field| rule["timeouts"][field].as_str())
            {
                (action.idle_timeout, action.deadline) =
                    (None, timeout(declared)?.into_iter().chain(action.deadline).min());
            }
            for to in items(&rule["backendRefs"]) {
                if !to["filters"][0].is_null() {
                    return Err(Unsupported::BackendFilter);
                }
                let key = follow(grants, ("HTTPRoute", object.namespace()), to, "Service", "InvalidKind");
                let backend = key.and_then(|key| match self.backend(object, key, &to["port"], None) {
                    // Gateway API expects the certificate to be verified, by a BackendTLSPolicy.
                    Ok(backend) if backend.protocol.is_tls => Err((
                        "UnsupportedProtocol",
                        "TLS to the backends of an HTTPRoute is not supported".to_owned(),
                    )),
                    found => found.map_err(|error| ("BackendNotFound", error.to_string())),
                });
                action.backends.push((
                    to["weight"].as_u64().unwrap_or(1),
                    backend.map_err(|failure| unresolved.get_or_insert(failure)).ok(),
                ));
            }
            let action = Arc::new(action);
            for declared in
                items(&rule["matches"]).chain(rule["matches"][0].is_null().then_some(&Value::Null))
            {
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
        gateway: &mut Gateway,
        parent: &Value,
        route: &Value,
        routes: &[Route],
        is_accepted: bool,
    ) -> Option<ConditionFailure> {
        let namespace = text(&route["metadata"]["namespace"]);
        let home = gateway.object.namespace();
        let mut listeners: Vec<_> =
            gateway.listeners.iter_mut().filter(|it| names_listener(parent, &it.spec)).collect();
        if listeners.is_empty() {
            return Some(("NoMatchingParent", "the Gateway has no such listener".to_owned()));
        }
        let object = api.namespaces.get("", namespace);
        listeners.retain(|it| it.takes_http_routes && allows(home, &it.spec, namespace, object.as_deref()));
        if listeners.is_empty() {
            return Some(("NotAllowedByListeners", format!("no listener allows HTTPRoutes of {namespace}")));
        }
        let mut failure = Some((
            "NoMatchingListenerHostname",
            "no listener matches any of the route's hostnames".to_owned(),
        ));
        for listener in listeners {
            let mut hosts = attachment_hosts(route, &listener.spec);
            if !hosts.is_empty() {
                (listener.attached, failure) = (listener.attached + usize::from(is_accepted), None);
            }

            // The rule of a refused namespace would displace an equal one of the owner.
            hosts.retain(|host| owners.admits(host, namespace, Api::Gateway));
            if let Some(port) = listener.port.and_then(|number| self.table.ports.get_mut(&number)) {
                let hostname: Arc<str> = text(&listener.spec["hostname"]).into();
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
