//! Translates Ingresses into routes on ports 80 and 443.

use super::annotations::{Foreign, classify};
use super::nginx::{PREFIX, Reader};
use super::{Builder, DEFAULT_IDLE_TIMEOUT, by_age, timeout};
use crate::backends::{Backend, BackendError, Protocol};
use crate::certificates::Certificate;
use crate::filters::Filters;
use crate::policy::Policy;
use crate::settings::{CLASS, CONTROLLER};
use crate::table::{Action, Match, Port, Route, Spellings, Syntax, pattern_start};
use crate::template::Template;
use crate::watches::{INGRESSES, Watches};
use crate::{items, text};
use http::StatusCode;
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

pub(super) const HTTP: u16 = 80;
const HTTPS: u16 = 443;
/// Ingresses of this class get the defaults of ingress-nginx.
const NGINX: &str = "nginx";

pub(super) struct Rule<'a> {
    pub(super) host: &'a str,
    pub(super) path: &'a str,
    path_type: &'a str,
    pub(super) is_default: bool,
    pub(super) backend: &'a Value,
}

/// A default backend serves the hosts of its own Ingress, and all hosts without any rule.
pub(super) fn rules(spec: &Value) -> Vec<Rule<'_>> {
    let mut all = Vec::new();
    for rule in items(&spec["rules"]) {
        all.extend(items(&rule["http"]["paths"]).map(|path| Rule {
            host: text(&rule["host"]),
            path: Some(text(&path["path"])).filter(|path| !path.is_empty()).unwrap_or("/"),
            path_type: text(&path["pathType"]),
            is_default: false,
            backend: &path["backend"],
        }));
    }
    if let Some(backend) = spec.get("defaultBackend") {
        all.extend(hosts(spec).chain([""]).map(|host| Rule {
            host,
            path: "/",
            path_type: "",
            is_default: true,
            backend,
        }));
    }
    all
}

fn hosts(spec: &Value) -> impl Iterator<Item = &str> {
    items(&spec["rules"]).map(|rule| text(&rule["host"]))
}

fn class(ingress: &Value) -> Option<&str> {
    ingress["spec"]["ingressClassName"]
        .as_str()
        .or(ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str())
}

/// The settings that Ingresses in one namespace share for a host. Both sets hold namespace and host.
#[derive(Default)]
struct HostModes<'a> {
    /// The hosts in a `tls` section.
    tls: HashSet<(&'a str, &'a str)>,
    /// As in ingress-nginx, one `use-regex` or `rewrite-target` turns all paths of a host into regular expressions.
    regex: HashSet<(&'a str, &'a str)>,
}

impl<'a> HostModes<'a> {
    fn add(&mut self, namespace: &'a str, ingress: &'a Value) {
        let (spec, mut reader) = (&ingress["spec"], Reader::new(&ingress["metadata"]["annotations"]));
        for tls in items(&spec["tls"]) {
            self.tls.extend(items(&tls["hosts"]).map(|host| (namespace, text(host))));
        }
        if items(&spec["tls"]).any(|tls| tls["hosts"][0].is_null()) {
            self.tls.extend(hosts(spec).map(|host| (namespace, host)));
        }

        let regex = rules(spec).into_iter().filter(|rule| !rule.is_default && reader.uses_regex(rule.path));
        self.regex.extend(regex.map(|rule| (namespace, rule.host)));
    }

    fn has_tls(&self, namespace: &str, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        std::iter::once(host).chain(wildcard.as_deref()).any(|name| self.tls.contains(&(namespace, name)))
    }
}

/// The settings that all rules of an Ingress share.
struct Common<'a> {
    object: &'a Arc<Object>,
    policy: Arc<Policy>,
    idle_timeout: Option<Duration>,
    is_nginx_class: bool,
    is_closed: bool,
    redirects_always: bool,
    /// Only for hosts in a `tls` section.
    redirects_with_tls: bool,
}

impl Common<'_> {
    fn requires_https(&self, modes: &HostModes<'_>, host: &str) -> bool {
        self.redirects_always || self.redirects_with_tls && modes.has_tls(self.object.namespace(), host)
    }
}

impl Builder<'_> {
    pub(super) fn ingresses(&mut self, watches: &Watches) {
        let all = self.served_ingresses(watches);
        let (canaries, main): (Vec<_>, Vec<_>) = all
            .iter()
            .partition(|(_, it)| Reader::new(&it["metadata"]["annotations"]).flag("canary") == Some(true));
        let mut modes = HostModes::default();
        for (object, ingress) in main.iter().copied() {
            modes.add(object.namespace(), ingress);
            self.secure(object, ingress);
        }
        if let Some(key) = self.table.settings.default_certificate.clone().filter(|_| !main.is_empty()) {
            let (certificate, problem) =
                self.secrets.certificates.get(self.watcher, &key, Certificate::problem);
            if let (Some(problem), Some(class)) = (problem, watches.classes.get("", CLASS)) {
                self.findings.warn(
                    &class,
                    "InvalidCertificate",
                    format!("orlop.dev/default-certificate: {problem}"),
                );
            }
            self.https_port().default_certificate = Some(certificate);
        }
        for (object, ingress) in main.iter().copied() {
            self.ingress(object, ingress, &modes);
        }
        self.canaries(&canaries);
        for (object, ingress) in &all {
            let balancer =
                if self.addresses.is_empty() { json!({}) } else { json!({ "ingress": self.addresses }) };
            self.findings.status(&INGRESSES, object, ingress, json!({ "loadBalancer": balancer }));
        }
    }

    /// Returns the Ingresses of our classes, oldest first.
    fn served_ingresses(&mut self, watches: &Watches) -> Vec<(Arc<Object>, Value)> {
        let (ours, others): (Vec<_>, Vec<_>) = by_age(&watches.classes)
            .into_iter()
            .partition(|(_, class)| class["spec"]["controller"] == CONTROLLER);
        let is_default = others.is_empty()
            || ours.iter().any(|(_, class)| {
                class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true"
            });
        let mut all = by_age(&watches.ingresses);
        all.retain(|(object, ingress)| {
            let Some(class) = class(ingress) else { return is_default };
            // The annotation needs no IngressClass, so another controller may serve the other names in it.
            let needs_class = class == NGINX || ingress["spec"]["ingressClassName"].is_string();
            if needs_class && watches.classes.get("", class).is_none() {
                let message = format!(
                    "the IngressClass {class} does not exist; install its controller, or let Orlop serve the class: \
                     create an IngressClass named {class} with spec.controller: {CONTROLLER}"
                );
                self.findings.warn(object, "UnknownClass", message);
            }
            ours.iter().any(|(own, _)| own.name() == class)
        });
        all
    }

    fn https_port(&mut self) -> &mut Port {
        self.table.ports.entry(HTTPS).or_insert_with(|| Port {
            is_tls: true,
            has_self_signed: true,
            ..Port::default()
        })
    }

    fn secure(&mut self, object: &Arc<Object>, ingress: &Value) {
        let is_forced =
            Reader::new(&ingress["metadata"]["annotations"]).flag("force-ssl-redirect") == Some(true);
        if is_forced || class(ingress) == Some(NGINX) || !ingress["spec"]["tls"][0].is_null() {
            self.https_port();
        }
        for tls in items(&ingress["spec"]["tls"]).filter(|tls| !text(&tls["secretName"]).is_empty()) {
            let key = (object.namespace().to_owned(), text(&tls["secretName"]).to_owned());
            let (certificate, problem) =
                self.secrets.certificates.get(self.watcher, &key, Certificate::problem);
            if let Some(problem) = problem {
                let message = format!(
                    "{problem}; HTTPS uses its last good certificate, or else the default certificate"
                );
                self.findings.warn(object, "InvalidCertificate", message);
            }
            for host in items(&tls["hosts"]).map(text).chain(tls["hosts"][0].is_null().then_some("")) {
                self.https_port().certificates.at(host).push(certificate.clone());
            }
        }
    }

    fn ingress(&mut self, object: &Arc<Object>, ingress: &Value, modes: &HostModes<'_>) {
        let (annotations, spec) = (&ingress["metadata"]["annotations"], &ingress["spec"]);
        let (mut reader, is_nginx_class) = (Reader::new(annotations), class(ingress) == Some(NGINX));
        let mut policy = self.policy(object, &mut reader, is_nginx_class);
        let own_timeout =
            annotations["orlop.dev/timeout"].as_str().map(timeout).transpose().unwrap_or_else(|which| {
                reader.ignored.push(format!("{which} is ignored; write it as 90s or 5m"));
                None
            });
        if own_timeout.is_some() && policy.read_timeout.take().is_some() {
            reader
                .ignored
                .push(format!("{PREFIX}proxy-read-timeout is ignored: orlop.dev/timeout takes precedence"));
        }
        reader.flag("canary");
        reader.flag("use-regex");
        let rules: Vec<_> = rules(spec)
            .into_iter()
            .map(|rule| (reader.upstream_host(object.namespace(), &rule.backend["service"]), rule))
            .collect();
        let (app_root, redirects_www) =
            (reader.app_root(), reader.flag("from-to-www-redirect") == Some(true));
        let redirects_always = reader.flag("force-ssl-redirect") == Some(true)
            || annotations["orlop.dev/redirect-to-https"] == "true";
        let redirects_with_tls = reader.flag("ssl-redirect").unwrap_or(is_nginx_class);
        let common = Common {
            object,
            idle_timeout: own_timeout.unwrap_or(policy.read_timeout.or(Some(DEFAULT_IDLE_TIMEOUT))),
            policy: Arc::new(policy),
            is_nginx_class,
            is_closed: self.check_annotations(object, annotations, &reader),
            redirects_always,
            redirects_with_tls,
        };
        for host in hosts(spec) {
            if let Some(location) = app_root.clone() {
                self.redirect(&common, host, Match::path("/", true), (StatusCode::FOUND, location));
            }
            let location = Template::parse(&format!("$scheme://{host}$request_uri"));
            if let Some(location) =
                location.filter(|_| redirects_www && !host.is_empty() && !host.starts_with('*'))
            {
                let other = host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
                let when = Match { is_default: true, ..Match::default() };
                self.redirect(&common, &other, when, (StatusCode::PERMANENT_REDIRECT, location));
            }
        }
        for (upstream_host, rule) in rules {
            self.rule(&common, &rule, upstream_host, modes, &mut reader);
        }
    }

    /// Adds a route that only redirects, unless an older route matches the same requests.
    fn redirect(&mut self, common: &Common<'_>, host: &str, when: Match, redirect: (StatusCode, Template)) {
        let policy = Arc::new(Policy { redirect: Some(redirect), ..Policy::default() });
        let action = Action { policy, counts: self.counts("Ingress", common.object), ..Action::default() };
        self.add(common.object, host, when, action);
    }

    /// Adds a route. Returns the older route that matches the same requests, if there is one.
    fn add(&mut self, object: &Arc<Object>, host: &str, when: Match, action: Action) -> Option<Route> {
        let route = Route {
            when: Match { one_label: true, ..when },
            action: Arc::new(action),
            source: object.clone(),
        };
        if let Some(port) = self.table.ports.get_mut(&HTTPS) {
            port.add(host, route.clone());
        }
        self.table.ports.entry(HTTP).or_default().add(host, route)
    }

    fn rule(
        &mut self,
        common: &Common<'_>,
        rule: &Rule<'_>,
        upstream_host: Option<String>,
        modes: &HostModes<'_>,
        reader: &mut Reader<'_>,
    ) {
        let Rule { host, path, is_default, .. } = *rule;
        let (object, policy) = (common.object, &common.policy);
        let is_regex = !is_default && modes.regex.contains(&(object.namespace(), host));
        let compiled = is_regex.then(|| self.patterns.path(object.namespace(), path)).transpose();
        let error = compiled.as_ref().err().copied().filter(|_| reader.uses_regex(path));
        let pattern = compiled.ok().flatten();
        let is_closed = common.is_closed || error.is_some();
        let literal = Match { is_default, ..Match::path(path, rule.path_type == "Exact") };
        let when = match &pattern {
            // As an expression, `/` matches everything; so it conflicts with the prefix `/` of other namespaces.
            Some(_) if path == "/" => Match::default(),
            Some(_) if is_closed => Match { syntax: Syntax::Characters, ..Match::path(path, false) },
            Some(pattern) => {
                Match { path: path.to_owned(), syntax: Syntax::Regex(pattern.clone()), ..Match::default() }
            }
            None if common.is_nginx_class
                && rule.path_type == "ImplementationSpecific"
                && !path.ends_with('/') =>
            {
                Match { syntax: Syntax::Characters, ..literal }
            }
            None => literal,
        };
        if let Some(error) = error {
            self.findings.warn(object, "InvalidPath", error.describe(path));
        } else if !is_closed && pattern.is_none() && pattern_start(path).is_some() {
            let message = format!(
                "the path {path} is matched literally; for a regular expression, set {PREFIX}use-regex: \"true\""
            );
            self.findings.warn(object, "InvalidPath", message);
        }
        let counts = self.counts("Ingress", object);
        let action = Action {
            // A redirect often names a Service that does not exist, because an Ingress must name one.
            backends: vec![(
                1,
                if policy.redirect.is_some() {
                    None
                } else {
                    self.ingress_backend(object, rule.backend, policy.protocol)
                },
            )],
            filters: Filters::with_host(upstream_host),
            policy: policy.clone(),
            host: host.to_owned(),
            path: path.to_owned(),
            rewrite_pattern: pattern.filter(|_| reader.rewrites(path)),
            requires_https: common.requires_https(modes, host),
            is_closed,
            spellings: (is_closed || !policy.access.is_open()).then(|| Spellings::new(&when)),
            idle_timeout: common.idle_timeout,
            counts: counts.clone(),
            ..Action::default()
        };
        let what = if is_default {
            format!("the default backend of `{host}`")
        } else {
            format!("{host}{:/<1}", when.path)
        };
        let earlier = self.add(object, host, when, action);
        if let Some(earlier) = earlier.filter(|earlier| earlier.action.counts.route != counts.route) {
            let message = format!(
                "{what} is served by the older {}; this rule has no effect",
                earlier.action.counts.route
            );
            self.findings.warn(object, "Conflict", message);
            if !host.is_empty() && earlier.source.namespace() != object.namespace() {
                let message =
                    format!("{} also claims {what}, without effect while this rule exists", counts.route);
                self.findings.warn(&earlier.source, "HostShared", message);
            }
        }
    }

    pub(super) fn ingress_backend(
        &mut self,
        object: &Arc<Object>,
        to: &Value,
        protocol: Option<Protocol>,
    ) -> Option<Arc<Backend>> {
        let (service, port) = (&to["service"]["name"], &to["service"]["port"]);
        let backend = match service.as_str() {
            Some(name) => {
                let key = (object.namespace().to_owned(), name.to_owned());
                self.backend(object, key, port.get("number").unwrap_or(&port["name"]), protocol)
            }
            None => Err(BackendError::NotAService),
        };
        backend
            .map_err(|why| {
                self.findings.warn(object, "InvalidBackend", format!("{why}; its requests get status 500"))
            })
            .ok()
    }

    /// Reports the annotations that are invalid or not implemented. Returns whether one of them closes the Ingress.
    fn check_annotations(&mut self, object: &Arc<Object>, annotations: &Value, reader: &Reader<'_>) -> bool {
        let fatal = reader.fatal.iter().map(|error| format!("all requests get status 403, because {error}"));
        for message in reader.ignored.iter().cloned().chain(fatal) {
            self.findings.warn(object, "InvalidAnnotation", message);
        }
        let mut restricting = Vec::new();
        for (key, value) in annotations.as_object().into_iter().flatten() {
            let is_unread = !reader.was_read(key) && !text(value).trim().is_empty();
            match classify(key, text(value)).filter(|_| is_unread) {
                Some(Foreign::RestrictsAccess) => restricting.push(key.as_str()),
                Some(Foreign::Ignored) => {
                    let why = if key.starts_with(PREFIX) {
                        "is not implemented, at least with this value, or needs another annotation"
                    } else {
                        "is for another controller"
                    };
                    self.findings.warn(object, "InvalidAnnotation", format!("{key} has no effect: it {why}"));
                }
                None => {}
            }
        }
        if !restricting.is_empty() {
            let message = format!(
                "all requests get status 403, because this controller cannot enforce the access control of \
                 {}. Use a controller that implements them, or remove these annotations to allow all \
                 clients",
                restricting.join(", ")
            );
            self.findings.warn(object, "UnsupportedAccessControl", message);
        }
        !restricting.is_empty() || !reader.fatal.is_empty()
    }
}
