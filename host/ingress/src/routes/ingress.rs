//! Ingresses, on the ports 80 and 443.

use super::annotations::{Foreign, classify};
use super::{Builder, SILENCE, by_age, timeout};
use crate::filters::Filters;
use crate::settings::CONTROLLER;
use crate::table::{Action, Closed, Match, Route, pattern_start};
use crate::watches::{INGRESSES, Watches};
use crate::{items, text};
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::sync::Arc;

const HTTP: u16 = 80;
const HTTPS: u16 = 443;

/// Host, match and backend of each rule. A default backend serves the hosts of its own Ingress, and all that nobody has.
fn rules(spec: &Value) -> Vec<(&str, Match, &Value)> {
    let mut all = Vec::new();
    for rule in items(&spec["rules"]) {
        let paths = items(&rule["http"]["paths"]);
        all.extend(paths.map(|path| {
            (
                text(&rule["host"]),
                Match::path(text(&path["path"]), path["pathType"] == "Exact"),
                &path["backend"],
            )
        }));
    }
    if let Some(backend) = spec.get("defaultBackend") {
        let hosts = items(&spec["rules"]).map(|rule| text(&rule["host"])).chain([""]);
        all.extend(hosts.map(|host| (host, Match { is_default: true, ..Match::default() }, backend)));
    }
    all
}

impl Builder<'_> {
    pub(super) fn ingresses(&mut self, watches: &Watches) {
        let (ours, others): (Vec<_>, Vec<_>) = by_age(&watches.classes)
            .into_iter()
            .partition(|(_, class)| class["spec"]["controller"] == CONTROLLER);
        let is_default = others.is_empty()
            || ours.iter().any(|(_, class)| {
                class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true"
            });
        let mut all = by_age(&watches.ingresses);
        all.retain(|(object, ingress)| {
            let class = ingress["spec"]["ingressClassName"].as_str();
            if let Some(class) = class.filter(|class| watches.classes.get("", class).is_none()) {
                let message = format!(
                    "the IngressClass {class} does not exist; install its controller, or use the class orlop"
                );
                self.findings.warn(object, "UnknownClass", message);
            }
            let named = ingress["spec"]["ingressClassName"]
                .as_str()
                .or(ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str());
            named.map_or(is_default, |named| ours.iter().any(|(class, _)| class.name() == named))
        });
        for (object, ingress) in &all {
            self.secure(object, &ingress["spec"]);
        }
        for (object, ingress) in &all {
            self.ingress(object, ingress);
            let balancer =
                if self.addresses.is_empty() { json!({}) } else { json!({ "ingress": self.addresses }) };
            self.findings.status(&INGRESSES, object, ingress, json!({ "loadBalancer": balancer }));
        }
    }

    fn secure(&mut self, object: &Arc<Object>, spec: &Value) {
        for tls in items(&spec["tls"]).filter(|tls| !text(&tls["secretName"]).is_empty()) {
            let (certificate, fault) = self
                .certificates
                .get(self.watcher, &(object.namespace().to_owned(), text(&tls["secretName"]).to_owned()));
            if let Some(fault) = fault {
                self.findings.warn(
                    object,
                    "InvalidCertificate",
                    format!("{fault}; HTTPS goes on with its last good certificate, if there is one"),
                );
            }
            let port = self.table.ports.entry(HTTPS).or_default();
            port.is_tls = true;
            for host in items(&tls["hosts"]).map(text).chain(tls["hosts"][0].is_null().then_some("")) {
                port.certificates.at(host).push(certificate.clone());
            }
        }
    }

    fn ingress(&mut self, object: &Arc<Object>, ingress: &Value) {
        let (annotations, counts) = (&ingress["metadata"]["annotations"], self.counts("Ingress", object));
        let silence = annotations["orlop.dev/timeout"]
            .as_str()
            .map_or(Ok(Some(SILENCE)), timeout)
            .unwrap_or_else(|which| {
                self.findings.warn(
                    object,
                    "InvalidAnnotation",
                    format!("{which} is ignored; write it as 90s or 5m"),
                );
                Some(SILENCE)
            });
        let is_closed = self.check_annotations(object, annotations);
        let redirect = (annotations["orlop.dev/redirect-to-https"] == "true" && !is_closed).then(|| {
            Arc::new(Action { filters: Filters::to_https(), counts: counts.clone(), ..Action::default() })
        });
        for (host, when, to) in rules(&ingress["spec"]) {
            if !is_closed && pattern_start(&when.path).is_some() {
                let message =
                    format!("the path {} is matched literally; patterns are not supported", when.path);
                self.findings.warn(object, "InvalidPath", message);
            }
            let (service, port) = (&to["service"]["name"], &to["service"]["port"]);
            let backend = match service.as_str() {
                Some(name) => self.backend(
                    (object.namespace().to_owned(), name.to_owned()),
                    port.get("number").unwrap_or(&port["name"]),
                ),
                None => Err("only Services are supported as backends".to_owned()),
            };
            let backend = backend.map_err(|why| {
                self.findings.warn(
                    object,
                    "InvalidBackend",
                    format!("{why}; its requests get the status 500"),
                )
            });
            let action = Arc::new(Action {
                backends: vec![(1, backend.ok())],
                closed: is_closed.then(|| Closed::new(&when)),
                silence,
                counts: counts.clone(),
                ..Action::default()
            });
            let what = if when.is_default {
                format!("what no rule has of `{host}`")
            } else {
                format!("{host}{:/<1}", when.path)
            };
            let when = Match { one_label: true, ..when };
            if let Some(port) = self.table.ports.get_mut(&HTTPS) {
                port.add(host, Route { when: when.clone(), action: action.clone(), source: object.clone() });
            }
            let earlier = self.table.ports.entry(HTTP).or_default().add(
                host,
                Route { when, action: redirect.clone().unwrap_or(action), source: object.clone() },
            );
            if let Some(earlier) = earlier.filter(|earlier| earlier.action.counts.route != counts.route) {
                self.findings.warn(
                    object,
                    "Conflict",
                    format!(
                        "{what} is served by the older {}; this rule has no effect",
                        earlier.action.counts.route
                    ),
                );
                if !host.is_empty() && earlier.source.namespace() != object.namespace() {
                    let message =
                        format!("{} also claims {what}, without effect while this rule exists", counts.route);
                    self.findings.warn(&earlier.source, "HostShared", message);
                }
            }
        }
    }

    /// Reports the annotations of other controllers. Returns whether one of them closes the Ingress.
    fn check_annotations(&mut self, object: &Arc<Object>, annotations: &Value) -> bool {
        let mut restricting = Vec::new();
        for (key, value) in annotations.as_object().into_iter().flatten() {
            match classify(key, text(value)) {
                Some(Foreign::RestrictsAccess) => restricting.push(key.as_str()),
                Some(Foreign::Ignored) => {
                    let message = format!("{key} is for another controller, and has no effect");
                    self.findings.warn(object, "InvalidAnnotation", message);
                }
                None => {}
            }
        }
        if !restricting.is_empty() {
            let message = format!(
                "all requests get status 403, because this controller does not implement the access control of {}. \
                 Use the controller that does, or remove these annotations to serve everybody",
                restricting.join(", ")
            );
            self.findings.warn(object, "UnsupportedAccessControl", message);
        }
        !restricting.is_empty()
    }
}
