//! GatewayClasses, Gateways and their listeners. All Gateways share the ports of the nodes.

use super::Builder;
use crate::Key;
use crate::certificates::Certificate;
use crate::filters::Unsupported;
use crate::gateway_api::{
    Condition, FromNamespaces, GATEWAY_API, Gateway, GatewayClass, GatewaySpec, GroupKind, HttpRoute,
    ListenerSpec, ListenerTls, Reference, ReferenceGrant, Status,
};
use crate::hosts::Api;
use crate::settings::CONTROLLER;
use crate::table::{HostCertificate, Port};
use crate::views::Decoded;
use crate::watches::GatewayApi;
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::Selector;
use orlop_types::ConditionStatus;
use orlop_types::networking::v1::IngressLoadBalancerIngress;
use orlop_types::resources::{GATEWAY_CLASSES, GATEWAYS};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// The reason and message of a failed condition.
pub(super) type ConditionFailure = (&'static str, String);

/// A Gateway of one of our classes.
pub(super) struct OwnGateway<'a> {
    pub(super) object: &'a Arc<Object>,
    old_status: &'a Status,
    pub(super) listeners: Vec<Listener<'a>>,
    refusal: Option<ConditionFailure>,
}

pub(super) struct Listener<'a> {
    pub(super) spec: &'a ListenerSpec,
    /// The port on which the listener is served.
    pub(super) port: Option<u16>,
    pub(super) takes_http_routes: bool,
    pub(super) attached: usize,
    refusal: Option<ConditionFailure>,
    unresolved: Option<ConditionFailure>,
    conflict: Option<ConditionFailure>,
}

/// Builds a condition. It keeps its transition time from `old` if its status is unchanged.
pub(super) fn condition(
    of: &Object,
    old: &[Condition],
    kind: &str,
    failure: Option<&ConditionFailure>,
) -> Condition {
    let (status, reason, message) = match (kind, failure) {
        // The one condition that is true when something is wrong.
        ("Conflicted", Some((reason, message))) => (ConditionStatus::True, *reason, message.as_str()),
        ("Conflicted", None) => (ConditionStatus::False, "NoConflicts", ""),
        (_, Some((reason, message))) => (ConditionStatus::False, *reason, message.as_str()),
        (_, None) => (ConditionStatus::True, kind, ""),
    };

    let since = match old.iter().find(|it| it.r#type == kind && it.status == status) {
        Some(unchanged) => unchanged.last_transition_time.clone(),
        None => format!("{:.0}", jiff::Timestamp::now()),
    };
    Condition {
        r#type: kind.to_owned(),
        status,
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: of.meta().generation,
        last_transition_time: since,
    }
}

/// Resolves a reference to an object of the core `kind`, if the referrer may use it. `wrong` is the condition reason
/// for another kind.
pub(super) fn follow(
    grants: &[Decoded<ReferenceGrant>],
    (by, from): (&str, &str),
    to: &Reference,
    kind: &str,
    wrong: &'static str,
) -> Result<Key, ConditionFailure> {
    if !to.group.is_empty() || to.kind.as_ref().is_some_and(|declared| declared != kind) {
        return Err((wrong, format!("only a {kind} is supported here")));
    }

    let namespace = to.namespace.as_deref().unwrap_or(from);
    let name = &to.name;
    let allows = |ReferenceGrant { spec }: &ReferenceGrant| {
        spec.from.iter().any(|it| it.group == GATEWAY_API && it.kind == by && it.namespace == from)
            && spec.to.iter().any(|it| {
                it.group.is_empty() && it.kind == kind && it.name.as_ref().is_none_or(|only| only == name)
            })
    };
    if namespace != from
        && !grants.iter().any(|(object, grant)| object.namespace() == namespace && allows(grant))
    {
        return Err((
            "RefNotPermitted",
            format!("no ReferenceGrant in {namespace} allows the {kind} {name}"),
        ));
    }
    Ok((namespace.to_owned(), name.to_owned()))
}

/// Returns whether a listener of a Gateway in `home` allows routes from `namespace`, whose Namespace is `object`.
pub(crate) fn allows(home: &str, listener: &ListenerSpec, namespace: &str, object: Option<&Object>) -> bool {
    let allowed = &listener.allowed_routes.namespaces;
    match allowed.from {
        FromNamespaces::All => true,
        FromNamespaces::Selector => Selector::from_label_selector(&allowed.selector)
            .ok()
            .zip(object)
            .is_some_and(|(selector, it)| selector.matches(&it.meta().labels)),
        _ => namespace == home,
    }
}

/// The oldest Gateway that has a listener for each port and hostname.
type Owners = HashMap<(u16, String), Arc<Object>>;

/// Returns the conflict between a listener and another one of its Gateway. None of the conflicting listeners is served.
fn conflict(listeners: &[ListenerSpec], own: &ListenerSpec, port: u16) -> Option<ConditionFailure> {
    let is_rival = |other: &&ListenerSpec| {
        other.name != own.name && other.port == Some(port) && other.is_tls().is_some()
    };

    listeners.iter().filter(is_rival).find_map(|other| {
        let (reason, what) = if other.is_tls() != own.is_tls() {
            ("ProtocolConflict", "another protocol")
        } else if other.hostname == own.hostname {
            ("HostnameConflict", "the same hostname")
        } else {
            return None;
        };
        Some((reason, format!("the listener {} has {what} on port {port}", other.name)))
    })
}

fn invalid_parameters() -> ConditionFailure {
    ("InvalidParameters", "parametersRef is not supported".to_owned())
}

/// Returns a TLS setting of a listener that can require client certificates or exclude clients.
fn unsupported_tls(tls: &ListenerTls) -> Option<&'static str> {
    let settings = [("frontendValidation", &tls.frontend_validation), ("options", &tls.options)];
    settings.into_iter().find(|(_, entries)| !entries.is_empty()).map(|(field, _)| field)
}

fn refusal(spec: &GatewaySpec) -> Option<ConditionFailure> {
    if spec.infrastructure.parameters_ref.is_some() {
        return Some(invalid_parameters());
    }
    if spec.addresses.iter().any(|address| !address.value.is_empty()) {
        let message =
            "addresses are not supported; request an address in the Service kube-system/orlop-ingress";
        return Some(("UnsupportedAddress", message.to_owned()));
    }
    spec.tls.map(|_| ("Invalid", "client certificates and TLS towards pods are not supported".to_owned()))
}

impl Builder<'_> {
    pub(super) fn gateways(&mut self, api: &GatewayApi, hosts: &crate::hosts::Owners) {
        let classes = self.gateway_classes(api);
        let grants = self.by_age::<ReferenceGrant>(&api.grants);
        let mut declared = self.by_age::<Gateway>(&api.gateways);
        declared.retain(|(_, it)| classes.iter().any(|class| it.spec.gateway_class_name == class.name()));

        let mut gateways = Vec::new();
        let mut owners = Owners::new();
        for (object, gateway) in &declared {
            if let Some(error) = &gateway.error {
                let message = format!("no listener is served, because the Gateway cannot be read: {error}");
                self.findings.refuse(object, "Unreadable", message);
            }

            let refusal = refusal(&gateway.spec);
            let listeners = gateway.spec.listeners.iter().filter(|_| refusal.is_none());
            let listeners =
                listeners.map(|own| self.listener(&grants, &mut owners, (object, gateway), own)).collect();
            gateways.push(OwnGateway { object, old_status: &gateway.status, listeners, refusal });
        }
        for listener in gateways.iter().flat_map(|gateway| &gateway.listeners) {
            self.isolate(listener);
        }

        for (object, route) in self.by_age::<HttpRoute>(&api.routes) {
            self.http_route((api, hosts), &grants, &mut gateways, &object, &route);
        }

        // A listener's status counts its routes.
        for gateway in &gateways {
            self.findings.status(&GATEWAYS, gateway.object, gateway.status(&self.addresses));
        }
    }

    /// Sets the status of our GatewayClasses, and returns the accepted ones.
    fn gateway_classes(&mut self, api: &GatewayApi) -> Vec<Arc<Object>> {
        let mut accepted = Vec::new();
        for (object, class) in self.by_age::<GatewayClass>(&api.classes) {
            if class.spec.controller_name != CONTROLLER {
                continue;
            }

            let failure = class.spec.parameters_ref.map(|_| invalid_parameters());
            let condition = condition(&object, &class.status.conditions, "Accepted", failure.as_ref());
            self.findings.status(&GATEWAY_CLASSES, &object, json!({ "conditions": [condition] }));
            if failure.is_none() {
                accepted.push(object);
            }
        }
        accepted
    }

    /// Reserves a listener's hostname against the routes of broader listeners. This also applies while the listener is
    /// not served because of its TLS settings, or because its Gateway is unreadable.
    fn isolate(&mut self, listener: &Listener<'_>) {
        let spec = listener.spec;
        let hostname = spec.hostname.as_str();

        let served = spec.port.and_then(|number| self.table.ports.get_mut(&number));
        let has_protocol = |port: &&mut Port| spec.is_tls() == Some(port.is_tls);
        if let Some(served) = served.filter(has_protocol).filter(|_| listener.conflict.is_none()) {
            served.listeners.at(hostname).push(hostname.into());
        }
    }

    fn listener<'g>(
        &mut self,
        grants: &[Decoded<ReferenceGrant>],
        owners: &mut Owners,
        (gateway, declared): (&Arc<Object>, &Gateway),
        spec: &'g ListenerSpec,
    ) -> Listener<'g> {
        let namespace = gateway.namespace();
        let mut this = Listener {
            spec,
            port: None,
            takes_http_routes: false,
            attached: 0,
            refusal: None,
            unresolved: None,
            conflict: None,
        };
        let (Some(number), Some(is_tls)) = (spec.port, spec.is_tls()) else {
            return Listener {
                refusal: Some(("UnsupportedProtocol", "only HTTP and HTTPS are supported".to_owned())),
                ..this
            };
        };

        let kinds = &spec.allowed_routes.kinds;
        let is_http_route = |it: &GroupKind| {
            it.kind == "HTTPRoute" && it.group.as_ref().is_none_or(|group| group == GATEWAY_API)
        };
        this.takes_http_routes = kinds.is_empty() || kinds.iter().any(is_http_route);
        if !kinds.iter().all(is_http_route) {
            this.unresolved = Some(("InvalidRouteKinds", "only HTTPRoutes are supported".to_owned()));
        }

        let hostname = spec.hostname.as_str();
        let conflict = conflict(&declared.spec.listeners, spec, number).or_else(|| {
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

        if declared.error.is_some() {
            let refusal = Some(("UnsupportedValue", Unsupported::Unreadable.to_string()));
            return Listener { refusal, ..this };
        }
        if let Some(field) = unsupported_tls(&spec.tls) {
            let message = format!(
                "the listener {} is not served, because tls.{field} is not supported and may restrict access; remove it",
                spec.name
            );
            self.findings.refuse(gateway, "UnsupportedAccessControl", message.clone());
            return Listener { refusal: Some(("UnsupportedValue", message)), ..this };
        }

        let mut certificates = Vec::new();
        for reference in &spec.tls.certificate_refs {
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
        port.certificates.at(hostname).extend(certificates);
        Listener { port: Some(number), ..this }
    }
}

fn not_served() -> ConditionFailure {
    ("Invalid", "the listener is not served".to_owned())
}

impl OwnGateway<'_> {
    fn status(&self, addresses: &[IngressLoadBalancerIngress]) -> Value {
        let failure = if self.listeners.iter().all(|it| it.port.is_none()) {
            Some(not_served())
        } else {
            addresses
                .is_empty()
                .then(|| ("AddressNotAssigned", "no Ready node serves the ingress".to_owned()))
        };
        let programmed = condition(self.object, &self.old_status.conditions, "Programmed", failure.as_ref());

        let address = |it: &IngressLoadBalancerIngress| match &it.ip {
            Some(ip) => json!({ "type": "IPAddress", "value": ip }),
            None => json!({ "type": "Hostname", "value": it.hostname }),
        };
        let addresses: Value = addresses.iter().map(address).collect();
        let listeners: Value = self.listeners.iter().map(|it| self.listener_status(it)).collect();
        json!({ "addresses": addresses, "conditions": [self.accepted(), programmed], "listeners": listeners })
    }

    /// A Gateway is accepted while one of its listeners is. The condition names the others.
    fn accepted(&self) -> Condition {
        let refused = self.listeners.iter().filter(|it| it.refusal.is_some());
        let refused: Vec<&str> = refused.map(|it| it.spec.name.as_str()).collect();
        let none_left = (refused.len() == self.listeners.len())
            .then(|| ("ListenersNotValid", "no listener is accepted".to_owned()));

        let refusal = self.refusal.as_ref().or(none_left.as_ref());
        let mut accepted = condition(self.object, &self.old_status.conditions, "Accepted", refusal);
        if !refused.is_empty() {
            accepted.reason = "ListenersNotValid".to_owned();
            accepted.message = format!("listeners that are not accepted: {}", refused.join(", "));
        }
        accepted
    }

    fn listener_status(&self, listener: &Listener<'_>) -> Value {
        let name = &listener.spec.name;
        let old = self.old_status.listeners.iter().find(|old| old.name == *name);
        let old = old.map_or(&[][..], |old| &old.conditions);

        let not_served = listener.port.is_none().then(not_served);
        let failures = [
            ("Accepted", &listener.refusal),
            ("ResolvedRefs", &listener.unresolved),
            ("Programmed", &not_served),
            ("Conflicted", &listener.conflict),
        ];
        let conditions = failures.map(|(kind, failure)| condition(self.object, old, kind, failure.as_ref()));

        let kind = listener.takes_http_routes.then(|| json!({ "group": GATEWAY_API, "kind": "HTTPRoute" }));
        json!({ "name": name, "attachedRoutes": listener.attached, "supportedKinds": kind.as_slice(), "conditions": conditions })
    }
}
