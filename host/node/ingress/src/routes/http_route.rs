//! HTTPRoutes: their rules, and the listeners that take them.

use super::gateway::{Fault, Gateway, allows, condition, follow};
use super::{Builder, SILENCE, timeout};
use crate::filters::Filters;
use crate::settings::CONTROLLER;
use crate::table::{Action, Match, Route, Spellings};
use crate::watches::{GATEWAY_API, GatewayApi, HTTP_ROUTES};
use crate::{items, text};
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::sync::Arc;

/// The names that both have, where they have some. An empty one stands for all.
fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    let covers = |wide: &str, narrow: &str| {
        wide.is_empty() || wide == narrow || wide.strip_prefix('*').is_some_and(|end| narrow.ends_with(end))
    };
    covers(one, other).then_some(other).or(covers(other, one).then_some(one))
}

fn matching(said: &Value) -> Result<Match, String> {
    if items(&said["headers"])
        .chain(items(&said["queryParams"]))
        .chain([&said["path"]])
        .any(|one| one["type"] == "RegularExpression")
    {
        return Err("a regular expression".to_owned());
    }
    let pairs = |field: &str| {
        items(&said[field])
            .map(|one| (text(&one["name"]).to_owned(), text(&one["value"]).to_owned()))
            .collect()
    };
    Ok(Match {
        method: said["method"].as_str().map(str::to_owned),
        headers: pairs("headers"),
        query: pairs("queryParams"),
        ..Match::path(text(&said["path"]["value"]), said["path"]["type"] == "Exact")
    })
}

impl Builder<'_> {
    pub(super) fn http_route(
        &mut self,
        api: &GatewayApi,
        grants: &[(Arc<Object>, Value)],
        gateways: &mut [Gateway],
        object: &Arc<Object>,
        route: &Value,
    ) {
        let (old, mut parents): (Vec<Value>, Vec<Value>) =
            items(&route["status"]["parents"]).cloned().partition(|one| one["controllerName"] == CONTROLLER);
        let foreign = parents.len();
        for parent in items(&route["spec"]["parentRefs"]) {
            let is_gateway = parent["kind"].as_str().is_none_or(|kind| kind == "Gateway")
                && parent["group"].as_str().is_none_or(|group| group == GATEWAY_API);
            let named = (parent["namespace"].as_str().unwrap_or(object.namespace()), text(&parent["name"]));
            let Some(gateway) = gateways
                .iter_mut()
                .find(|it| is_gateway && (it.object.namespace(), it.object.name()) == named)
            else {
                continue;
            };
            let mut unresolved = None;
            let refusal = match self.rules(grants, object, &route["spec"], &mut unresolved) {
                Ok(routes) => self.attach(api, gateway, parent, route, &routes, true),
                Err(what) => {
                    let closed = self.closed_rules(object, &route["spec"]);
                    self.attach(api, gateway, parent, route, &closed, false);
                    Some(("UnsupportedValue", format!("{what} is not supported")))
                }
            };
            let old = old.iter().find(|old| old["parentRef"] == *parent).unwrap_or(&Value::Null);
            let conditions = [("Accepted", refusal), ("ResolvedRefs", unresolved)]
                .map(|(kind, fault)| condition(object, old, kind, fault.as_ref()));
            parents
                .push(json!({ "parentRef": parent, "controllerName": CONTROLLER, "conditions": conditions }));
        }
        // The order among those of other controllers is no reason to write.
        if parents.get(foreign..) != Some(&old) {
            self.findings.status(&HTTP_ROUTES, object, route, json!({ "parents": parents }));
        }
    }

    /// The rules of a refused route that have a filter which may authenticate. Their requests get 403, instead of falling
    /// through to a broader route.
    fn closed_rules(&mut self, object: &Arc<Object>, spec: &Value) -> Vec<Route> {
        let is_guarded = |rule: &&Value| {
            let lists = items(&rule["backendRefs"]).chain([*rule]).map(|owner| &owner["filters"]);
            lists
                .flat_map(items)
                .any(|filter| matches!(text(&filter["type"]), "ExtensionRef" | "ExternalAuth"))
        };
        let mut routes = Vec::new();
        for rule in items(&spec["rules"]).filter(is_guarded) {
            for said in items(&rule["matches"]).chain(rule["matches"][0].is_null().then_some(&Value::Null)) {
                let when =
                    matching(said).unwrap_or_else(|_| Match::path(text(&said["path"]["value"]), false));
                let (spellings, counts) = (Some(Spellings::new(&when)), self.counts("HTTPRoute", object));
                let action = Arc::new(Action { is_closed: true, spellings, counts, ..Action::default() });
                routes.push(Route { when, action, source: object.clone() });
            }
        }
        if !routes.is_empty() {
            let message = "rules with an ExtensionRef or ExternalAuth filter answer with status 403: these filters are not supported";
            self.findings.warn(object, "UnsupportedAccessControl", message.to_owned());
        }
        routes
    }

    /// The error says what is not supported.
    fn rules(
        &mut self,
        grants: &[(Arc<Object>, Value)],
        object: &Arc<Object>,
        spec: &Value,
        unresolved: &mut Option<Fault>,
    ) -> Result<Vec<Route>, String> {
        let mut routes = Vec::new();
        for rule in items(&spec["rules"]) {
            if let Some(field) =
                ["retry", "sessionPersistence"].into_iter().find(|field| rule.get(field).is_some())
            {
                return Err(field.to_owned());
            }
            let mut action = Action {
                filters: Filters::of(&rule["filters"])?,
                silence: Some(SILENCE),
                counts: self.counts("HTTPRoute", object),
                ..Action::default()
            };
            for said in
                ["request", "backendRequest"].iter().filter_map(|field| rule["timeouts"][field].as_str())
            {
                (action.silence, action.deadline) =
                    (None, timeout(said)?.into_iter().chain(action.deadline).min());
            }
            for to in items(&rule["backendRefs"]) {
                if !to["filters"][0].is_null() {
                    return Err("a filter of one backend".to_owned());
                }
                let key = follow(grants, ("HTTPRoute", object.namespace()), to, "Service", "InvalidKind");
                let backend = key.and_then(|key| match self.backend(key, &to["port"], None) {
                    // Gateway API expects the certificate to be verified, by a BackendTLSPolicy.
                    Ok(backend) if backend.protocol.is_tls => Err((
                        "UnsupportedProtocol",
                        "TLS to the backends of an HTTPRoute is not supported".to_owned(),
                    )),
                    found => found.map_err(|why| ("BackendNotFound", why)),
                });
                action.backends.push((
                    to["weight"].as_u64().unwrap_or(1),
                    backend.map_err(|fault| unresolved.get_or_insert(fault)).ok(),
                ));
            }
            let action = Arc::new(action);
            for said in items(&rule["matches"]).chain(rule["matches"][0].is_null().then_some(&Value::Null)) {
                routes.push(Route { when: matching(said)?, action: action.clone(), source: object.clone() });
            }
        }
        Ok(routes)
    }

    /// Returns why no listener takes it.
    fn attach(
        &mut self,
        api: &GatewayApi,
        gateway: &mut Gateway,
        parent: &Value,
        route: &Value,
        routes: &[Route],
        is_accepted: bool,
    ) -> Option<Fault> {
        let (namespace, names) = (text(&route["metadata"]["namespace"]), &route["spec"]["hostnames"]);
        let home = gateway.object.namespace();
        let is_named = |spec: &Value| {
            [("sectionName", "name"), ("port", "port")]
                .iter()
                .all(|(said, own)| parent.get(said).is_none_or(|said| *said == spec[own]))
        };
        let mut listeners: Vec<_> = gateway.listeners.iter_mut().filter(|it| is_named(&it.spec)).collect();
        if listeners.is_empty() {
            return Some(("NoMatchingParent", "the Gateway has no such listener".to_owned()));
        }
        listeners.retain(|it| it.takes_http_routes && allows(api, home, &it.spec, namespace));
        if listeners.is_empty() {
            return Some(("NotAllowedByListeners", format!("no listener allows HTTPRoutes of {namespace}")));
        }
        let mut fault =
            Some(("NoMatchingListenerHostname", "no listener has one of its hostnames".to_owned()));
        for listener in listeners {
            let hosts = items(names).map(text).chain(names[0].is_null().then_some(""));
            let hosts: Vec<&str> =
                hosts.filter_map(|host| intersection(host, text(&listener.spec["hostname"]))).collect();
            if !hosts.is_empty() {
                (listener.attached, fault) = (listener.attached + usize::from(is_accepted), None);
            }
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
        fault
    }
}
