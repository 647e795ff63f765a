//! The routing table, which matches requests to routes.

use crate::backends::Backend;
use crate::balance::Canary;
use crate::certificates::Certificate;
use crate::filters::Filters;
use crate::forward::{MALFORMED, NO_ROUTE, Refusal};
use crate::hosts::{Api, Owners};
use crate::metrics::RouteMetrics;
use crate::pattern::{Pattern, Throttled, decode};
use crate::policy::Policy;
use crate::settings::Settings;
use crate::template::Context;
use http::request::Parts;
use orlop_apimachinery::Object;
use percent_encoding::{percent_decode_str, percent_encode_byte};
use rustls::sign::CertifiedKey;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) ports: BTreeMap<u16, Port>,
    pub(crate) settings: Settings,
}

impl Table {
    /// Returns the Ingress rule that matches a path and has exactly this host, which may be a wildcard or empty.
    /// The rules of the client's scheme come first.
    pub(crate) fn ingress_rule(
        &self,
        host: &str,
        path: &str,
        is_https: bool,
    ) -> Result<Option<&Route>, Throttled> {
        let ports = if is_https { [443, 80] } else { [80, 443] };
        let ports = ports.iter().filter_map(|number| self.ports.get(number));
        let path = Path::new(path);
        for route in ports.filter_map(|port| port.routes.0.get(host.trim_start_matches('*'))).flatten() {
            if route.when.listener.is_none() && !route.when.is_default && route.try_covers(&path)? {
                return Ok(Some(route));
            }
        }
        Ok(None)
    }
}

/// The certificate of an Ingress or a listener.
pub(crate) struct HostCertificate {
    pub(crate) certificate: Arc<Certificate>,
    pub(crate) source: Arc<Object>,
    pub(crate) api: Api,
}

#[derive(Default)]
pub(crate) struct Port {
    pub(crate) is_tls: bool,
    pub(crate) certificates: Hosts<HostCertificate>,
    /// The certificate for hosts without a usable one. Without it, a self-signed certificate is used.
    pub(crate) default_certificate: Option<Arc<Certificate>>,
    pub(crate) has_self_signed: bool,
    pub(crate) routes: Hosts<Route>,
    /// The hostnames of the Gateway listeners on this port.
    pub(crate) listeners: Hosts<Arc<str>>,
    pub(crate) owners: Arc<Owners>,
    /// The routes that were added since the last [`Port::sort`], to find duplicates.
    pub(crate) added: HashMap<RouteKey, Route>,
}

/// Values by exact hostname, by `*.name`, or for all hosts. A wildcard is stored without its `*`.
pub(crate) struct Hosts<T>(HashMap<String, Vec<T>>);

impl<T> Default for Hosts<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> Hosts<T> {
    pub(crate) fn at(&mut self, host: &str) -> &mut Vec<T> {
        self.0.entry(host.trim_start_matches('*').to_owned()).or_default()
    }

    /// Iterates over the hostnames, with `*` for a wildcard, and their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (String, &[T])> {
        self.0
            .iter()
            .map(|(key, all)| (if key.starts_with('.') { format!("*{key}") } else { key.clone() }, &all[..]))
    }

    /// Returns the values that match a host, most specific first, each with the number of labels that its `*` matched.
    pub(crate) fn of(&self, host: &str) -> impl Iterator<Item = (usize, &T)> {
        let wildcards = host.match_indices('.').filter_map(|(at, _)| host.get(at..));
        let keys = std::iter::once(host).chain(wildcards).enumerate().chain([(0, "")]);
        keys.flat_map(|(labels, key)| self.0.get(key).into_iter().flatten().map(move |found| (labels, found)))
    }
}

/// How the path of a route is compared.
#[derive(Clone, Default)]
pub(crate) enum Syntax {
    /// Exactly, or as a prefix of whole segments.
    #[default]
    Segments,
    /// As a prefix that may end within a segment: `ImplementationSpecific` of ingress-nginx.
    Characters,
    Regex(Arc<Pattern>),
}

/// The conditions that a request must meet.
#[derive(Clone, Default)]
pub(crate) struct Match {
    /// A regular expression, or a path normalized by [`normalize`]. A prefix has no trailing `/`.
    pub(crate) path: String,
    pub(crate) syntax: Syntax,
    pub(crate) is_exact: bool,
    pub(crate) method: Option<String>,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) query: Vec<(String, String)>,
    /// An Ingress wildcard matches one label, and an HTTPRoute wildcard matches several.
    pub(crate) one_label: bool,
    /// The route applies only if nothing else matches.
    pub(crate) is_default: bool,
    /// For an HTTPRoute, the hostname of its listener; empty if that has none.
    pub(crate) listener: Option<Arc<str>>,
}

/// The paths that a route with access control matches. They include the other spellings that a backend, or the
/// controller that the route was written for, treats as the same path. Those must not reach the backend through a
/// broader, open route.
#[derive(Clone)]
pub(crate) struct Spellings {
    /// The prefix in the form that [`loose`] returns.
    prefix: String,
    /// The path is a regular expression or a glob, and `prefix` is only the literal prefix of its matches.
    is_pattern: bool,
}

/// Where a path stops being literal, if it looks like a regular expression or a glob.
pub(crate) fn pattern_start(path: &str) -> Option<usize> {
    path.find(['*', '+', '?', '{', '(', '[', '|', '^', '$', '\\'])
}

impl Spellings {
    pub(crate) fn new(when: &Match) -> Self {
        let path = when.path.as_str();
        let Some(start) = pattern_start(path).filter(|_| !when.is_exact) else {
            return Self { prefix: loose(path), is_pattern: !matches!(when.syntax, Syntax::Segments) };
        };
        let (mut literal, rest) = (path[..start].to_owned(), &path[start..]);
        // A quantifier applies to the character before it.
        if rest.starts_with(['*', '+', '?', '{']) {
            literal.pop();
        }
        let mut depth = 0;
        let has_alternative = rest.chars().any(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == '|' && depth <= 0
        });
        Self { prefix: if has_alternative { String::new() } else { loose(&literal) }, is_pattern: true }
    }

    fn covers(&self, path: &Path<'_>, is_exact: bool) -> bool {
        let is_below = |rest: &str| self.is_pattern || !is_exact && rest.starts_with('/');
        path.loose().strip_prefix(&self.prefix).is_some_and(|rest| rest.is_empty() || is_below(rest))
    }
}

/// Returns a path decoded and in lowercase, without empty segments and `;parameters`.
fn loose(path: &str) -> String {
    let decoded = percent_decode_str(path).decode_utf8_lossy().to_lowercase();
    let segments = decoded.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    segments.filter(|segment| !segment.is_empty()).flat_map(|segment| ["/", segment]).collect()
}

/// The path of a request. Its other spellings are computed when a route first needs them.
struct Path<'a> {
    normalize: &'a str,
    decoded: OnceCell<Vec<u8>>,
    loose: OnceCell<String>,
}

impl<'a> Path<'a> {
    const fn new(normalize: &'a str) -> Self {
        Self { normalize, decoded: OnceCell::new(), loose: OnceCell::new() }
    }

    fn decoded(&self) -> &[u8] {
        self.decoded.get_or_init(|| decode(self.normalize))
    }

    fn loose(&self) -> &str {
        self.loose.get_or_init(|| loose(self.normalize))
    }
}

impl Match {
    pub(crate) fn path(path: &str, is_exact: bool) -> Self {
        let path = if is_exact { path } else { path.trim_end_matches('/') };
        Self { path: normalize(path).unwrap_or(path.into()).into_owned(), is_exact, ..Self::default() }
    }

    fn covers_path(&self, path: &Path<'_>) -> bool {
        let rest = || path.normalize.strip_prefix(&self.path);
        match &self.syntax {
            Syntax::Segments => {
                rest().is_some_and(|rest| rest.is_empty() || !self.is_exact && rest.starts_with('/'))
            }
            Syntax::Characters => rest().is_some(),
            Syntax::Regex(pattern) => pattern.matches(path.decoded()) == Some(true),
        }
    }

    /// Returns whether a request matches the method, headers and query.
    fn matches_request(&self, request: &Parts) -> bool {
        let parameter = |name: &str| {
            let pairs =
                request.uri.query()?.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            let mut pairs = pairs
                .map(|(name, value)| [name, value].map(|text| percent_decode_str(text).decode_utf8_lossy()));
            pairs.find(|[found, _]| found == name).map(|[_, value]| value)
        };
        self.method.as_ref().is_none_or(|method| request.method == **method)
            && self
                .headers
                .iter()
                .all(|(name, value)| request.headers.get(name).is_some_and(|found| found == value))
            && self.query.iter().all(|(name, value)| parameter(name).is_some_and(|found| found == *value))
    }

    /// The sort key for Gateway API's precedence, which includes that of Ingresses. The smallest key wins. Regular
    /// expressions are ordered as in ingress-nginx: longest first, then in reverse alphabetical order.
    fn rank(&self) -> impl Ord {
        (
            self.is_default,
            Reverse((
                self.is_exact,
                self.path.len(),
                self.method.is_some(),
                self.headers.len(),
                self.query.len(),
                matches!(self.syntax, Syntax::Regex(_)).then_some(self.path.as_str()),
            )),
        )
    }
}

/// Routes with the same key compete for the same requests. The syntax of the path does not tell them apart.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct RouteKey {
    host: String,
    path: String,
    is_exact: bool,
    method: Option<String>,
    headers: Vec<(String, String)>,
    query: Vec<(String, String)>,
    one_label: bool,
    is_default: bool,
    listener: Option<Arc<str>>,
}

impl RouteKey {
    fn new(host: &str, when: Match) -> Self {
        let Match { path, syntax: _, is_exact, method, headers, query, one_label, is_default, listener } =
            when;
        let host = host.trim_start_matches('*').to_owned();
        Self { host, path, is_exact, method, headers, query, one_label, is_default, listener }
    }
}

#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) when: Match,
    pub(crate) action: Arc<Action>,
    /// The Ingress or HTTPRoute.
    pub(crate) source: Arc<Object>,
}

impl Route {
    /// Fails if matching or serving the path needs an expression of a throttled namespace.
    fn try_covers(&self, path: &Path<'_>) -> Result<bool, Throttled> {
        if let Syntax::Regex(pattern) = &self.when.syntax {
            pattern.check_share()?;
        }
        if !self.covers(path) {
            return Ok(false);
        }

        if let Some(pattern) = self.action.canary.get().and_then(|(canary, _)| canary.header_pattern.as_ref())
        {
            pattern.check_share()?;
        }
        Ok(true)
    }

    fn covers(&self, path: &Path<'_>) -> bool {
        match (&self.action.spellings, &self.when.syntax) {
            (None, _) => self.when.covers_path(path),
            // If the match cannot be decided, access control applies.
            (Some(_), Syntax::Regex(pattern)) => {
                let loose = path.loose();
                let with_slash = path.normalize.ends_with('/').then(|| format!("{loose}/"));
                [path.decoded(), with_slash.as_deref().unwrap_or(loose).as_bytes()]
                    .into_iter()
                    .any(|spelling| pattern.matches(spelling) != Some(false))
            }
            (Some(spellings), _) => spellings.covers(path, self.when.is_exact),
        }
    }

    /// Path and query for the backend, or the URL that `rewrite-target` redirects to.
    pub(crate) fn target(
        &self,
        context: &Context<'_>,
        path: &str,
        query: Option<&str>,
    ) -> Result<String, Refusal> {
        let (Some(rewrite), Some(pattern)) = (&self.action.policy.rewrite, &self.action.rewrite_pattern)
        else {
            return Ok(self.action.filters.target(path, &self.when.path, query));
        };
        let target = rewrite.apply(pattern, context, path, query).ok_or(NO_ROUTE)?;
        // A capture can complete a `..` that the request did not have, as `/app..` does for `/app(.*)`.
        let is_safe = rewrite.is_redirect || target.split('?').next().and_then(normalize).is_some();
        is_safe.then_some(target).ok_or(MALFORMED)
    }
}

/// How a matched request is handled.
#[derive(Default)]
pub(crate) struct Action {
    /// The backends with their weights. `None` is an unresolved reference.
    pub(crate) backends: Vec<(u64, Option<Arc<Backend>>)>,
    pub(crate) filters: Filters,
    pub(crate) policy: Arc<Policy>,
    /// The host and path of the Ingress rule.
    pub(crate) host: String,
    pub(crate) path: String,
    /// The expression whose captures `rewrite-target` uses.
    pub(crate) rewrite_pattern: Option<Arc<Pattern>>,
    pub(crate) requires_https: bool,
    pub(crate) canary: OnceLock<(Arc<Canary>, Arc<Backend>)>,
    /// Every request gets status 403: the route has a setting that cannot be enforced.
    pub(crate) is_closed: bool,
    /// Set if the route is closed or has access control.
    pub(crate) spellings: Option<Spellings>,
    /// How long a backend may go without reading the request or starting its response.
    pub(crate) idle_timeout: Option<Duration>,
    /// The timeout of the whole request.
    pub(crate) deadline: Option<Duration>,
    pub(crate) counts: Arc<RouteMetrics>,
}

impl Port {
    /// Adds a route. If another route matches the same requests, returns that one instead. Call [`Self::sort`] after the
    /// last route.
    pub(crate) fn add(&mut self, host: &str, route: Route) -> Option<Route> {
        match self.added.entry(RouteKey::new(host, route.when.clone())) {
            Entry::Occupied(earlier) => Some(earlier.get().clone()),
            Entry::Vacant(vacant) => {
                self.routes.at(host).push(vacant.insert(route).clone());
                None
            }
        }
    }

    /// Orders each host's routes by precedence. Among equals, the one that was added first wins.
    pub(crate) fn sort(&mut self) {
        self.added = HashMap::new();
        for routes in self.routes.0.values_mut() {
            routes.sort_by(|a, b| a.when.rank().cmp(&b.when.rank()));
        }
    }

    /// Returns the keys for a server name, best first. That of a namespace which cannot use the host is only better than
    /// a self-signed one.
    pub(crate) fn keys(&self, host: &str) -> impl Iterator<Item = Arc<CertifiedKey>> {
        let of_namespaces = move |is_admitted: bool| {
            let all = self.certificates.of(host).map(|(_, it)| it);
            all.filter(move |it| self.owners.admits(host, it.source.namespace(), it.api) == is_admitted)
                .map(|it| &it.certificate)
        };
        let certificates = of_namespaces(true).chain(&self.default_certificate).chain(of_namespaces(false));
        let self_signed =
            self.has_self_signed.then_some(()).into_iter().filter_map(|()| crate::tls::self_signed());
        certificates.filter_map(|it| it.key.load_full()).chain(self_signed)
    }

    /// Finds the route for a request. Among HTTPRoutes, only those of the listener with the most specific hostname are
    /// considered.
    pub(crate) fn find(&self, host: &str, path: &str, request: &Parts) -> Result<Option<&Route>, Throttled> {
        let listener = self.listeners.of(host).next().map(|(_, hostname)| hostname);
        let path = Path::new(path);
        let fitting = self.routes.of(host).filter(|(labels, route)| {
            let when = &route.when;
            (when.listener.is_none() || when.listener.as_ref() == listener)
                && (*labels <= 1 || !when.one_label)
        });

        // The rules of one object are mostly adjacent, so the last answer is kept.
        let mut last: Option<(&Arc<Object>, bool)> = None;
        let fitting = fitting.filter(|&(_, route)| {
            let api = if route.when.listener.is_some() { Api::Gateway } else { Api::Ingress };
            let known = last.filter(|(source, _)| Arc::ptr_eq(source, &route.source));
            let is_admitted =
                known.map_or_else(|| self.owners.admits(host, route.source.namespace(), api), |it| it.1);
            last = Some((&route.source, is_admitted));
            is_admitted
        });

        let mut default: Option<&Route> = None;
        for (_, route) in fitting {
            // A host's default backend yields only to the broader rules of its own namespace.
            if default.is_some_and(|default| default.source.namespace() != route.source.namespace()) {
                continue;
            }
            if !route.try_covers(&path)? || !route.when.matches_request(request) {
                continue;
            }
            if !route.when.is_default {
                return Ok(Some(route));
            }
            default = default.or(Some(route));
        }
        Ok(default)
    }
}

/// Normalizes a path (RFC 3986, 6.2.2), so that a backend sees the same path that was matched. Returns `None` if it has
/// a `.` or `..` segment.
pub(crate) fn normalize(path: &str) -> Option<Cow<'_, str>> {
    let decoded: Cow<[u8]> = percent_decode_str(path).into();
    if decoded
        .split(|byte| b"/\\".contains(byte))
        .any(|segment| matches!(segment, b"." | b".." | [b'.', b'.', b';', ..]))
    {
        return None;
    }
    let Some((head, rest)) = path.split_once('%') else { return Some(path.into()) };
    let mut out = head.to_owned();
    for piece in rest.split('%') {
        let (digits, tail) = piece
            .split_at_checked(2)
            .filter(|(digits, _)| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))?;
        match u8::from_str_radix(digits, 16).ok()? {
            plain if plain.is_ascii_alphanumeric() || b"-._~".contains(&plain) => out.push(plain.into()),
            other => out.push_str(percent_encode_byte(other)),
        }
        out.push_str(tail);
    }
    Some(out.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_route_wins() {
        let mut port = Port::default();
        let rules = [
            ("", "/", false),
            ("a.test", "/aaa/", false),
            ("a.test", "/aaa/bbb", false),
            ("a.test", "/aaa", true),
            ("*.test", "/", false),
        ];
        for (weight, (host, path, is_exact)) in (0..).zip(rules) {
            let action = Arc::new(Action { backends: vec![(weight, None)], ..Action::default() });
            let source =
                Arc::new(Object::from_value(&serde_json::json!({"metadata": {"name": "a"}})).unwrap());
            let route =
                Route { when: Match { one_label: true, ..Match::path(path, is_exact) }, action, source };
            assert!(port.add(host, route.clone()).is_none() && port.add(host, route).is_some());
        }
        port.sort();
        let request = http::Request::new(()).into_parts().0;
        let found = |host, path| port.find(host, path, &request).unwrap().unwrap().action.backends[0].0;
        assert_eq!(
            ["/aaa", "/aaa/", "/aaa/bbb/c", "/aaa/bbbx", "/aaax"].map(|path| found("a.test", path)),
            [3, 1, 2, 1, 4]
        );
        assert_eq!(["b.test", "c.b.test", "test"].map(|host| found(host, "/")), [4, 0, 0]);
    }

    #[test]
    fn no_path_leaves_its_prefix() {
        assert_eq!(normalize("/%61dmin/a%2fb..c").unwrap(), "/admin/a%2Fb..c");
        for path in ["/a/../b", "/a/%2e%2E/b", "/a/..%2fb", "/a/..;/b", "/a/%%32e", "/%"] {
            assert_eq!(normalize(path), None, "{path}");
        }
    }

    proptest::proptest! {
        #[test]
        fn normalization_is_idempotent(path in "[/.%2e5fé]{0,12}") {
            if let Some(once) = normalize(&path) {
                assert_eq!(normalize(&once).as_ref(), Some(&once));
            }
        }
    }
}
