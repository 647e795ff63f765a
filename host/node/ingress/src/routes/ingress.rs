//! Translates Ingresses into routes on ports 80 and 443.

use super::annotations::{Foreign, classify, restricts_host};
use super::nginx::{ClassAccess, PREFIX, Reader};
use super::schemes::Schemes;
use super::{Builder, DEFAULT_IDLE_TIMEOUT, timeout};
use crate::backends::{Backend, BackendError, Protocol};
use crate::certificates::Certificate;
use crate::filters::Filters;
use crate::hosts::{Api, Owners};
use crate::nginx_config::NGINX;
use crate::policy::Policy;
use crate::settings::{CLASS, CONTROLLER};
use crate::table::{Action, HostCertificate, Match, Port, Route, Spellings, Syntax, pattern_start};
use crate::template::Template;
use crate::views::{Annotations, Decoded, IngressView};
use crate::watches::Watches;
use http::StatusCode;
use orlop_apimachinery::Object;
use orlop_types::IntOrString;
use orlop_types::networking::v1::IngressBackend;
use orlop_types::resources::INGRESSES;
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const HTTP: u16 = 80;
pub(super) const HTTPS: u16 = 443;

pub(super) struct Rule<'a> {
    pub(super) host: &'a str,
    pub(super) path: &'a str,
    path_type: &'a str,
    pub(super) is_default: bool,
    pub(super) backend: &'a IngressBackend,
}

/// A default backend serves the hosts of its own Ingress, and all hosts without any rule.
pub(super) fn rules(ingress: &IngressView) -> Vec<Rule<'_>> {
    let mut all = Vec::new();
    for (host, paths) in ingress.rules() {
        all.extend(paths.iter().map(|it| Rule {
            host,
            path: it.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/"),
            path_type: &it.path_type,
            is_default: false,
            backend: &it.backend,
        }));
    }

    if let Some(backend) = &ingress.spec.default_backend {
        all.extend(ingress.hosts().chain([""]).map(|host| Rule {
            host,
            path: "/",
            path_type: "",
            is_default: true,
            backend,
        }));
    }
    all
}

pub(crate) fn is_canary(ingress: &IngressView) -> bool {
    Reader::new(&ingress.metadata.annotations).flag("canary") == Some(true)
}

/// Returns a function from a host to the one that `from-to-www-redirect` redirects to it, if there is one.
pub(crate) fn www_alias(annotations: &Annotations) -> impl Fn(&str) -> Option<String> {
    let redirects = Reader::new(annotations).flag("from-to-www-redirect") == Some(true);
    move |host| {
        (redirects && !host.is_empty() && !host.starts_with('*'))
            .then(|| host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned))
    }
}

/// The settings that the Ingresses of a host share.
struct HostModes<'a> {
    owners: &'a Owners,
    /// The hosts in a `tls` section, each with the namespaces of those Ingresses.
    tls: HashMap<&'a str, HashSet<&'a str>>,
    /// Namespace and host. As in ingress-nginx, one `use-regex` or `rewrite-target` turns all paths of a host into
    /// regular expressions.
    regex: HashSet<(&'a str, &'a str)>,
    /// The Ingress and its annotation that close a whole host, by [`closed_key`].
    closed: HashMap<(&'a str, &'a str), (&'a Object, &'a str)>,
}

/// Rules without a host have no owner, so a namespace can close only its own.
fn closed_key<'a>(namespace: &'a str, host: &'a str) -> (&'a str, &'a str) {
    (if host.is_empty() { namespace } else { "" }, host)
}

impl<'a> HostModes<'a> {
    fn new(owners: &'a Owners) -> Self {
        Self { owners, tls: HashMap::new(), regex: HashSet::new(), closed: HashMap::new() }
    }

    fn add(&mut self, object: &'a Object, ingress: &'a IngressView) {
        let namespace = object.namespace();
        let annotations = &ingress.metadata.annotations;

        let covers_all = ingress.tls().iter().any(|tls| tls.hosts.as_ref().is_none_or(Vec::is_empty));
        for host in ingress.tls_hosts().chain(ingress.hosts().filter(|_| covers_all)) {
            self.tls.entry(host).or_default().insert(namespace);
        }

        let mut reader = Reader::new(annotations);
        let regex =
            rules(ingress).into_iter().filter(|rule| !rule.is_default && reader.uses_regex(rule.path));
        self.regex.extend(regex.map(|rule| (namespace, rule.host)));

        if let Some((key, _)) = annotations.iter().find(|(key, value)| restricts_host(key, value)) {
            for host in ingress.hosts().filter(|host| self.owners.admits(host, namespace, Api::Ingress)) {
                self.closed.entry(closed_key(namespace, host)).or_insert((object, key));
            }
        }
    }

    /// Returns the namespaces with a `tls` section for a host, and for its wildcard.
    fn tls_namespaces(&self, host: &str) -> impl Iterator<Item = &HashSet<&'a str>> {
        let wildcard =
            host.split_once('.').and_then(|(_, parent)| self.tls.get(format!("*.{parent}").as_str()));
        self.tls.get(host).into_iter().chain(wildcard)
    }

    fn has_tls(&self, namespace: &str, host: &str) -> bool {
        self.tls_namespaces(host).any(|namespaces| namespaces.contains(namespace))
    }
}

/// The settings that all rules of an Ingress share.
struct Common<'a> {
    object: &'a Arc<Object>,
    policy: Arc<Policy>,
    idle_timeout: Option<Duration>,
    is_nginx_class: bool,
    is_closed: bool,
    schemes: Schemes<'a>,
    redirects_always: bool,
    /// Only for hosts in a `tls` section of the namespace.
    redirects_with_tls: bool,
    /// The Ingress asks for credentials, so it redirects wherever there is TLS.
    protects_credentials: bool,
    has_default_certificate: bool,
    has_tls_section: bool,
}

impl Common<'_> {
    fn requires_https(&self, modes: &HostModes<'_>, host: &str) -> bool {
        let is_admitted = |namespace: &&str| modes.owners.admits(host, namespace, Api::Ingress);
        let has_any_tls = || {
            self.has_default_certificate
                || host.is_empty() && self.has_tls_section
                || modes.has_tls(self.object.namespace(), host)
                || !host.is_empty() && modes.tls_namespaces(host).flatten().any(is_admitted)
        };
        self.redirects_always
            || self.redirects_with_tls && modes.has_tls(self.object.namespace(), host)
            || self.protects_credentials && has_any_tls()
    }
}

/// A route on a port on which its Ingress is not served. It keeps requests from broader rules, and is added last, so that
/// it yields to an equal rule.
struct Guard {
    port: u16,
    host: String,
    route: Route,
}

fn route(object: &Arc<Object>, when: Match, action: Action) -> Route {
    Route { when: Match { one_label: true, ..when }, action: Arc::new(action), source: object.clone() }
}

fn guard(schemes: &Schemes<'_>, host: &str, route: Route) -> Option<Guard> {
    match (schemes.excludes_http, schemes.excludes_https) {
        // It redirects, because it requires HTTPS.
        (true, false) => Some(Guard { port: HTTP, host: host.to_owned(), route }),
        (false, true) if route.action.spellings.is_some() => {
            let Action { spellings, counts, .. } = &*route.action;
            let closed = Action {
                is_closed: true,
                spellings: spellings.clone(),
                counts: counts.clone(),
                ..Action::default()
            };
            Some(Guard {
                port: HTTPS,
                host: host.to_owned(),
                route: Route { action: Arc::new(closed), ..route },
            })
        }
        _ => None,
    }
}

impl Builder<'_> {
    /// `all` has the Ingresses of our classes, oldest first.
    pub(super) fn ingresses(&mut self, watches: &Watches, all: &[Decoded<IngressView>], owners: &Owners) {
        let (canaries, main): (Vec<_>, Vec<_>) = all.iter().partition(|(_, it)| is_canary(it));
        let mut modes = HostModes::new(owners);
        for (object, ingress) in main.iter().copied() {
            modes.add(object, ingress);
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

        let configs = &self.table.settings.nginx_configs;
        let classes: HashMap<String, ClassAccess> = (watches.classes.list().iter())
            .map(|class| (class.name().to_owned(), ClassAccess::new(class, configs.get(class.name()))))
            .collect();
        let unrestricted = ClassAccess::default();
        let access =
            |ingress: &IngressView| classes.get(ingress.class().unwrap_or(CLASS)).unwrap_or(&unrestricted);
        if main.iter().any(|(_, ingress)| access(ingress).forces_https) {
            self.https_port();
        }

        let mut guards = Vec::new();
        for (object, ingress) in main.iter().copied() {
            guards.extend(self.ingress(object, ingress, access(ingress), &modes));
        }
        self.canaries(&canaries, &main);
        for Guard { port, host, route } in guards {
            if let Some(port) = self.table.ports.get_mut(&port) {
                port.add(&host, route);
            }
        }

        for (object, _) in all {
            let balancer =
                if self.addresses.is_empty() { json!({}) } else { json!({ "ingress": self.addresses }) };
            self.findings.status(&INGRESSES, object, json!({ "loadBalancer": balancer }));
        }
    }

    /// Reports the Ingresses whose class does not exist.
    pub(super) fn unknown_classes(&mut self, watches: &Watches, foreign: &[Decoded<IngressView>]) {
        for (object, ingress) in foreign {
            let Some(class) = ingress.class() else { continue };
            // The annotation needs no IngressClass, so another controller may serve the other names in it.
            let needs_class = class == NGINX || ingress.spec.ingress_class_name.is_some();
            if needs_class && watches.classes.get("", class).is_none() {
                let message = format!(
                    "the IngressClass {class} does not exist; install its controller, or let Orlop serve the class: \
                     create an IngressClass named {class} with spec.controller: {CONTROLLER}"
                );
                self.findings.warn(object, "UnknownClass", message);
            }
        }
    }

    fn https_port(&mut self) -> &mut Port {
        self.table.ports.entry(HTTPS).or_insert_with(|| Port {
            is_tls: true,
            has_self_signed: true,
            ..Port::default()
        })
    }

    fn secure(&mut self, object: &Arc<Object>, ingress: &IngressView) {
        let annotations = &ingress.metadata.annotations;
        let is_forced = Reader::new(annotations).flag("force-ssl-redirect") == Some(true)
            || Schemes::of(annotations).excludes_http;
        if is_forced || ingress.class() == Some(NGINX) || !ingress.tls().is_empty() {
            self.https_port();
        }

        for (secret, hosts) in ingress.certificates() {
            let key = (object.namespace().to_owned(), secret.to_owned());
            let (certificate, problem) =
                self.secrets.certificates.get(self.watcher, &key, Certificate::problem);
            if let Some(problem) = problem {
                let message = format!(
                    "{problem}; HTTPS uses its last good certificate, or else the default certificate"
                );
                self.findings.warn(object, "InvalidCertificate", message);
            }

            for host in hosts {
                let certificate = certificate.clone();
                let entry = HostCertificate { certificate, source: object.clone(), api: Api::Ingress };
                self.https_port().certificates.at(host).push(entry);
            }
        }
    }

    fn ingress(
        &mut self,
        object: &Arc<Object>,
        ingress: &IngressView,
        access: &ClassAccess,
        modes: &HostModes<'_>,
    ) -> Vec<Guard> {
        let annotations = &ingress.metadata.annotations;
        let is_nginx_class = ingress.class() == Some(NGINX);
        let mut reader = Reader::new(annotations);
        let mut policy = self.policy(object, &mut reader, is_nginx_class, access);

        let own_timeout = annotations
            .get("orlop.dev/timeout")
            .map(|declared| timeout(declared))
            .transpose()
            .unwrap_or_else(|which| {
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
        reader.flag("from-to-www-redirect");
        let is_admitted = |host: &str| modes.owners.admits(host, object.namespace(), Api::Ingress);
        let rules: Vec<_> = rules(ingress)
            .into_iter()
            .map(|rule| (reader.upstream_host(object.namespace(), rule.backend.service.as_ref()), rule))
            .collect();
        let app_root = reader.app_root();

        let schemes = Schemes::of(annotations);
        let ssl_redirect = reader.flag("ssl-redirect");
        let mut common = Common {
            object,
            idle_timeout: own_timeout.unwrap_or(policy.read_timeout.or(Some(DEFAULT_IDLE_TIMEOUT))),
            is_nginx_class,
            is_closed: false,
            redirects_always: reader.flag("force-ssl-redirect").unwrap_or(access.forces_https)
                || annotations.get("orlop.dev/redirect-to-https").is_some_and(|it| it == "true")
                || schemes.excludes_http,
            redirects_with_tls: ssl_redirect.unwrap_or(is_nginx_class) || schemes.redirects_with_tls,
            protects_credentials: policy.access.authenticates() && ssl_redirect != Some(false),
            has_default_certificate: self.table.settings.default_certificate.is_some(),
            has_tls_section: !ingress.tls().is_empty(),
            policy: Arc::new(policy),
            schemes,
        };
        if common.schemes.excludes_https {
            let keys = common.schemes.read.join(", ");
            if common.schemes.excludes_http {
                reader.fatal.push(format!(
                    "{keys} allows neither HTTP nor HTTPS; the only entry points are web and websecure"
                ));
            } else if common.protects_credentials
                && ingress.hosts().any(|host| common.requires_https(modes, host))
            {
                reader.fatal.push(format!("{keys} allows only HTTP, but passwords need HTTPS; allow HTTPS"));
            }
        }
        common.is_closed = self.check_annotations(&common, annotations, &reader);

        let alias = www_alias(annotations);
        for host in ingress.hosts().filter(|host| is_admitted(host)) {
            if let Some(location) = app_root.clone() {
                self.redirect(&common, host, Match::path("/", true), (StatusCode::FOUND, location));
            }
            if let Some(other) = alias(host).filter(|other| is_admitted(other))
                && let Some(location) = Template::parse(&format!("$scheme://{host}$request_uri"))
            {
                let when = Match { is_default: true, ..Match::default() };
                self.redirect(&common, &other, when, (StatusCode::PERMANENT_REDIRECT, location));
            }
        }

        let admitted = rules.into_iter().filter(|(_, rule)| is_admitted(rule.host));
        admitted
            .filter_map(|(upstream_host, rule)| self.rule(&common, &rule, upstream_host, modes, &mut reader))
            .collect()
    }

    /// Adds a route that only redirects, unless an older route matches the same requests.
    fn redirect(&mut self, common: &Common<'_>, host: &str, when: Match, redirect: (StatusCode, Template)) {
        let policy = Arc::new(Policy { redirect: Some(redirect), ..Policy::default() });
        let action = Action { policy, counts: self.counts("Ingress", common.object), ..Action::default() };
        self.add(common, host, &route(common.object, when, action));
    }

    /// Adds a route to the ports of its schemes. Returns the older route that matches the same requests, if there is one.
    fn add(&mut self, common: &Common<'_>, host: &str, route: &Route) -> Option<Route> {
        let Schemes { excludes_http, excludes_https, .. } = common.schemes;
        self.table.ports.entry(HTTP).or_default();

        // An Ingress that excludes both is closed, on both.
        let mut earlier = None;
        for (number, is_excluded) in
            [(HTTPS, excludes_https && !excludes_http), (HTTP, excludes_http && !excludes_https)]
        {
            if let Some(port) = self.table.ports.get_mut(&number).filter(|_| !is_excluded) {
                earlier = port.add(host, route.clone()).or(earlier);
            }
        }
        earlier
    }

    fn rule(
        &mut self,
        common: &Common<'_>,
        rule: &Rule<'_>,
        upstream_host: Option<String>,
        modes: &HostModes<'_>,
        reader: &mut Reader<'_>,
    ) -> Option<Guard> {
        let Rule { host, path, is_default, .. } = *rule;
        let (object, policy) = (common.object, &common.policy);
        let is_regex = !is_default && modes.regex.contains(&(object.namespace(), host));
        let compiled = is_regex.then(|| self.patterns.path(object.namespace(), path)).transpose();
        let error = compiled.as_ref().err().copied().filter(|_| reader.uses_regex(path));
        let pattern = compiled.ok().flatten();
        let closer = modes.closed.get(&closed_key(object.namespace(), host));
        if let Some((other, key)) = closer.filter(|_| !common.is_closed) {
            let message = format!(
                "requests for `{host}` get status 403, because this controller cannot enforce {key} of the Ingress \
                 {}/{}, which applies to the whole host",
                other.namespace(),
                other.name()
            );
            self.findings.refuse(object, "UnsupportedAccessControl", message);
        }
        let is_closed = common.is_closed || error.is_some() || closer.is_some();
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
        let route = route(object, when, action);
        let earlier = self.add(common, host, &route);
        if let Some(earlier) = earlier.filter(|earlier| earlier.action.counts.route != counts.route) {
            let message = format!(
                "{what} is served by the older {}; this rule has no effect",
                earlier.action.counts.route
            );
            if route.action.spellings.is_some() {
                self.findings.refuse(object, "Conflict", format!("{message}, nor has its access control"));
            } else {
                self.findings.warn(object, "Conflict", message);
            }
        }
        guard(&common.schemes, host, route)
    }

    pub(super) fn ingress_backend(
        &mut self,
        object: &Arc<Object>,
        to: &IngressBackend,
        protocol: Option<Protocol>,
    ) -> Option<Arc<Backend>> {
        let backend = match &to.service {
            Some(service) => {
                let key = (object.namespace().to_owned(), service.name.clone());
                let port = service.port.as_ref().and_then(|port| {
                    port.number.map(IntOrString::Int).or_else(|| port.name.clone().map(IntOrString::String))
                });
                self.backend(object, key, port.as_ref(), protocol)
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
    fn check_annotations(
        &mut self,
        common: &Common<'_>,
        annotations: &Annotations,
        reader: &Reader<'_>,
    ) -> bool {
        let object = common.object;
        for error in &reader.fatal {
            self.findings.refuse(
                object,
                "InvalidAnnotation",
                format!("all requests get status 403, because {error}"),
            );
        }
        for message in &reader.ignored {
            self.findings.warn(object, "InvalidAnnotation", message.clone());
        }

        let schemes: HashSet<&str> = common.schemes.read.iter().copied().collect();
        let mut restricting = Vec::new();
        for (key, value) in annotations {
            let is_unread =
                !reader.was_read(key) && !schemes.contains(key.as_str()) && !value.trim().is_empty();
            match classify(key, value).filter(|_| is_unread) {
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
            self.findings.refuse(object, "UnsupportedAccessControl", message);
        }
        !restricting.is_empty() || !reader.fatal.is_empty()
    }
}
