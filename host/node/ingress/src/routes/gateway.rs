//! GatewayClasses, Gateways and their listeners. All Gateways share the ports of the nodes.

use super::{Builder, by_age};
use crate::certificates::Certificate;
use crate::hosts::Api;
use crate::settings::CONTROLLER;
use crate::table::{HostCertificate, Port};
use crate::watches::{GATEWAY_API, GATEWAY_CLASSES, GATEWAYS, GatewayApi};
use crate::{Key, items, port, text};
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::Selector;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// The reason and message of a failed condition.
pub(super) type ConditionFailure = (&'static str, String);

pub(super) struct Gateway {
    pub(super) object: Arc<Object>,
    value: Value,
    pub(super) listeners: Vec<Listener>,
    refusal: Option<ConditionFailure>,
}

pub(super) struct Listener {
    pub(super) spec: Value,
    /// The port on which the listener is served.
    pub(super) port: Option<u16>,
    pub(super) takes_http_routes: bool,
    pub(super) attached: usize,
    refusal: Option<ConditionFailure>,
    unresolved: Option<ConditionFailure>,
    conflict: Option<ConditionFailure>,
}

/// Builds a condition. It keeps its transition time from `old` if its status is unchanged.
pub(super) fn condition(of: &Object, old: &Value, kind: &str, failure: Option<&ConditionFailure>) -> Value {
    let (status, reason, message) = match (kind, failure) {
        // The one condition that is true when something is wrong.
        ("Conflicted", Some((reason, message))) => ("True", *reason, message.as_str()),
        ("Conflicted", None) => ("False", "NoConflicts", ""),
        (_, Some((reason, message))) => ("False", *reason, message.as_str()),
        (_, None) => ("True", kind, ""),
    };
    let since = items(&old["conditions"])
        .find(|c| c["type"] == kind && c["status"] == status)
        .map(|c| c["lastTransitionTime"].clone());
    let since = since.unwrap_or_else(|| format!("{:.0}", jiff::Timestamp::now()).into());
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "observedGeneration": of.meta().generation, "lastTransitionTime": since,
    })
}

/// Resolves a reference to an object of the core `kind`, if the referrer may use it. `wrong` is the condition reason
/// for another kind.
pub(super) fn follow(
    grants: &[(Arc<Object>, Value)],
    (by, from): (&str, &str),
    to: &Value,
    kind: &str,
    wrong: &'static str,
) -> Result<Key, ConditionFailure> {
    if !text(&to["group"]).is_empty() || to["kind"].as_str().is_some_and(|declared| declared != kind) {
        return Err((wrong, format!("only a {kind} is supported here")));
    }
    let (namespace, name) = (to["namespace"].as_str().unwrap_or(from), text(&to["name"]));
    let allows = |spec: &Value| {
        items(&spec["from"])
            .any(|one| one["group"] == GATEWAY_API && one["kind"] == by && one["namespace"] == from)
            && items(&spec["to"]).any(|one| {
                text(&one["group"]).is_empty()
                    && one["kind"] == kind
                    && one["name"].as_str().is_none_or(|only| only == name)
            })
    };
    if namespace != from
        && !grants.iter().any(|(grant, value)| grant.namespace() == namespace && allows(&value["spec"]))
    {
        return Err((
            "RefNotPermitted",
            format!("no ReferenceGrant in {namespace} allows the {kind} {name}"),
        ));
    }
    Ok((namespace.to_owned(), name.to_owned()))
}

/// Returns whether a listener of a Gateway in `home` allows routes from `namespace`, whose Namespace is `object`.
pub(crate) fn allows(home: &str, listener: &Value, namespace: &str, object: Option<&Object>) -> bool {
    let allowed = &listener["allowedRoutes"]["namespaces"];
    match text(&allowed["from"]) {
        "All" => true,
        "Selector" => Selector::from_label_selector(&allowed["selector"])
            .ok()
            .zip(object)
            .is_some_and(|(selector, it)| selector.matches(&it.meta().labels)),
        _ => namespace == home,
    }
}

/// The oldest Gateway that has a listener for each port and hostname.
type Owners = HashMap<(u16, String), Arc<Object>>;

/// Returns the conflict between a listener and another one of its Gateway. None of the conflicting listeners is served.
fn conflict(listeners: &Value, own: &Value) -> Option<ConditionFailure> {
    let is_rival = |other: &&Value| {
        other["name"] != own["name"]
            && other["port"] == own["port"]
            && matches!(text(&other["protocol"]), "HTTP" | "HTTPS")
    };
    items(listeners).filter(is_rival).find_map(|other| {
        let (reason, what) = if other["protocol"] != own["protocol"] {
            ("ProtocolConflict", "another protocol")
        } else if other["hostname"] == own["hostname"] {
            ("HostnameConflict", "the same hostname")
        } else {
            return None;
        };
        Some((reason, format!("the listener {} has {what} on port {}", text(&other["name"]), own["port"])))
    })
}

fn parameters(reference: &Value) -> Option<ConditionFailure> {
    reference.is_object().then(|| ("InvalidParameters", "parametersRef is not supported".to_owned()))
}

/// Returns a TLS setting of a listener that can require client certificates or exclude clients.
fn unsupported_tls(tls: &Value) -> Option<&'static str> {
    let is_set = |field: &&str| tls[*field].as_object().is_some_and(|entries| !entries.is_empty());
    ["frontendValidation", "options"].into_iter().find(is_set)
}

fn refusal(spec: &Value) -> Option<ConditionFailure> {
    let addresses = items(&spec["addresses"]).any(|one| !text(&one["value"]).is_empty());
    parameters(&spec["infrastructure"]["parametersRef"])
        .or(addresses.then(|| {
            (
                "UnsupportedAddress",
                "addresses are not supported; request an address in the Service kube-system/orlop-ingress"
                    .to_owned(),
            )
        }))
        .or(spec
            .get("tls")
            .map(|_| ("Invalid", "client certificates and TLS towards pods are not supported".to_owned())))
}

impl Builder<'_> {
    pub(super) fn gateways(&mut self, api: &GatewayApi, hosts: &crate::hosts::Owners) {
        let mut classes = by_age(&api.classes);
        classes.retain(|(object, class)| class["spec"]["controllerName"] == CONTROLLER && {
            let failure = parameters(&class["spec"]["parametersRef"]);
            self.findings.status(&GATEWAY_CLASSES, object, class, json!({ "conditions": [condition(object, &class["status"], "Accepted", failure.as_ref())] }));
            failure.is_none()
        });
        let (grants, mut gateways) = (by_age(&api.grants), Vec::new());
        let mut owners = Owners::new();
        for (object, value) in by_age(&api.gateways) {
            if classes.iter().any(|(class, _)| value["spec"]["gatewayClassName"] == class.name()) {
                let refusal = refusal(&value["spec"]);
                let listeners = items(&value["spec"]["listeners"])
                    .filter(|_| refusal.is_none())
                    .map(|spec| {
                        self.listener(&grants, &mut owners, &object, &value["spec"]["listeners"], spec)
                    })
                    .collect();
                gateways.push(Gateway { object, value, listeners, refusal });
            }
        }
        for gateway in &gateways {
            gateway.listeners.iter().for_each(|listener| self.isolate(listener));
        }
        for (object, route) in by_age(&api.routes) {
            self.http_route((api, hosts), &grants, &mut gateways, &object, &route);
        }
        for gateway in &gateways {
            self.findings.status(&GATEWAYS, &gateway.object, &gateway.value, gateway.status(&self.addresses));
        }
    }

    /// Reserves a listener's hostname against the routes of broader listeners. This also applies while the listener is
    /// not served because of its TLS settings.
    fn isolate(&mut self, listener: &Listener) {
        let (spec, hostname) = (&listener.spec, text(&listener.spec["hostname"]));
        let served = port(&spec["port"]).and_then(|number| self.table.ports.get_mut(&number));
        let has_protocol = |port: &&mut Port| spec["protocol"] == if port.is_tls { "HTTPS" } else { "HTTP" };
        if let Some(served) = served.filter(has_protocol).filter(|_| listener.conflict.is_none()) {
            served.listeners.at(hostname).push(hostname.into());
        }
    }

    fn listener(
        &mut self,
        grants: &[(Arc<Object>, Value)],
        owners: &mut Owners,
        gateway: &Arc<Object>,
        siblings: &Value,
        spec: &Value,
    ) -> Listener {
        let namespace = gateway.namespace();
        let mut this = Listener {
            spec: spec.clone(),
            port: None,
            takes_http_routes: false,
            attached: 0,
            refusal: None,
            unresolved: None,
            conflict: None,
        };
        let (Some(number), protocol @ ("HTTP" | "HTTPS")) = (port(&spec["port"]), text(&spec["protocol"]))
        else {
            return Listener {
                refusal: Some(("UnsupportedProtocol", "only HTTP and HTTPS are supported".to_owned())),
                ..this
            };
        };
        let kinds: Vec<bool> = items(&spec["allowedRoutes"]["kinds"])
            .map(|one| {
                one["kind"] == "HTTPRoute" && one["group"].as_str().is_none_or(|group| group == GATEWAY_API)
            })
            .collect();
        this.takes_http_routes = kinds.is_empty() || kinds.contains(&true);
        this.unresolved =
            kinds.contains(&false).then(|| ("InvalidRouteKinds", "only HTTPRoutes are supported".to_owned()));
        let hostname = text(&spec["hostname"]);
        let conflict = conflict(siblings, spec).or_else(|| {
            let owner = owners.entry((number, hostname.to_owned())).or_insert_with(|| gateway.clone());
            (!hostname.is_empty() && owner.namespace() != namespace).then(|| {
                let (namespace, name) = (owner.namespace(), owner.name());
                (
                    "HostnameConflict",
                    format!("the older Gateway {namespace}/{name} has {hostname} on port {number}"),
                )
            })
        });
        if conflict.is_some() {
            return Listener { refusal: conflict.clone(), conflict, takes_http_routes: false, ..this };
        }
        if let Some(field) = unsupported_tls(&spec["tls"]) {
            let message = format!(
                "the listener {} is not served, because tls.{field} is not supported and may restrict access; remove it",
                text(&spec["name"])
            );
            self.findings.refuse(gateway, "UnsupportedAccessControl", message.clone());
            return Listener { refusal: Some(("UnsupportedValue", message)), ..this };
        }
        let (is_tls, mut certificates) = (protocol == "HTTPS", Vec::new());
        for reference in items(&spec["tls"]["certificateRefs"]) {
            let failure =
                follow(grants, ("Gateway", namespace), reference, "Secret", "InvalidCertificateRef")
                    .map_or_else(Some, |key| {
                        let (certificate, failure) =
                            self.secrets.certificates.get(self.watcher, &key, Certificate::problem);
                        if certificate.key.load().is_some() {
                            certificates.push(HostCertificate {
                                certificate,
                                source: gateway.clone(),
                                api: Api::Gateway,
                            });
                        }
                        failure.map(|why| ("InvalidCertificateRef", why))
                    });
            this.unresolved = this.unresolved.or(failure);
        }
        if is_tls && certificates.is_empty() {
            return this;
        }
        let port = self.table.ports.entry(number).or_insert_with(|| Port { is_tls, ..Port::default() });
        if port.is_tls != is_tls {
            let message = format!("port {number} already serves another protocol");
            let (refusal, conflict) =
                (Some(("PortUnavailable", message.clone())), Some(("ProtocolConflict", message)));
            return Listener { refusal, conflict, ..this };
        }
        port.certificates.at(text(&spec["hostname"])).extend(certificates);
        Listener { port: Some(number), ..this }
    }
}

impl Gateway {
    fn status(&self, addresses: &[Value]) -> Value {
        let (of, old, idle) =
            (&self.object, &self.value["status"], ("Invalid", "the listener is not served".to_owned()));
        let listener = |it: &Listener| {
            let old =
                items(&old["listeners"]).find(|old| old["name"] == it.spec["name"]).unwrap_or(&Value::Null);
            let faults = [
                ("Accepted", it.refusal.as_ref()),
                ("ResolvedRefs", it.unresolved.as_ref()),
                ("Programmed", it.port.is_none().then_some(&idle)),
                ("Conflicted", it.conflict.as_ref()),
            ];
            let conditions = faults.map(|(kind, failure)| condition(of, old, kind, failure));
            let kinds = Vec::from_iter(
                it.takes_http_routes.then(|| json!({ "group": GATEWAY_API, "kind": "HTTPRoute" })),
            );
            json!({ "name": it.spec["name"], "attachedRoutes": it.attached, "supportedKinds": kinds, "conditions": conditions })
        };
        let refused = self.listeners.iter().filter(|it| it.refusal.is_some()).count();
        let refusal = self.refusal.clone().or((refused == self.listeners.len())
            .then(|| ("ListenersNotValid", "no listener is accepted".to_owned())));
        let mut accepted = condition(of, old, "Accepted", refusal.as_ref());
        if refused > 0 {
            let names =
                self.listeners.iter().filter(|it| it.refusal.is_some()).map(|it| text(&it.spec["name"]));
            accepted["reason"] = "ListenersNotValid".into();
            accepted["message"] =
                format!("listeners that are not accepted: {}", names.collect::<Vec<_>>().join(", ")).into();
        }
        let nowhere = addresses
            .is_empty()
            .then(|| ("AddressNotAssigned", "no Ready node serves the ingress".to_owned()));
        let programmed = condition(
            of,
            old,
            "Programmed",
            self.listeners.iter().all(|it| it.port.is_none()).then_some(&idle).or(nowhere.as_ref()),
        );
        let address = |one: &Value| match one.get("ip") {
            Some(ip) => json!({ "type": "IPAddress", "value": ip }),
            None => json!({ "type": "Hostname", "value": one["hostname"] }),
        };
        let (addresses, listeners): (Value, Value) =
            (addresses.iter().map(address).collect(), self.listeners.iter().map(listener).collect());
        json!({ "addresses": addresses, "conditions": [accepted, programmed], "listeners": listeners })
    }
}
