//! Derives from the method, path and query what a request asks for.

use crate::aggregation::Aggregation;
use crate::path::{self, ResourcePath, Route};
use crate::request::HttpRequest;
use http::Method;
use orlop_admission::context::RequestCx;
use orlop_admission::query::Query;
use orlop_auth::authz::{AGENT, Attributes, Selection};
use orlop_cacher::cache::WatchCache;
use orlop_registry::{NodeStream, PluginStream, SubresourceKind};

/// What a request asks for.
pub(crate) struct RequestInfo {
    pub(crate) route: Route,
    /// The verb that the method and the path imply.
    pub(crate) verb: &'static str,
    /// Whether the request is a watch or a streaming subresource, such as `exec`.
    pub(crate) is_stream: bool,
    pub(crate) path: String,
    /// The one name that a field selector selects.
    selected_name: Option<String>,
}

impl RequestInfo {
    pub(crate) fn resolve(cache: &WatchCache, aggregation: &Aggregation, request: &HttpRequest) -> Self {
        let route = path::route(&request.path);
        let watching = request.query.flag("watch") || matches!(&route, Route::Resource(r) if r.watch_prefix);
        let verb = verb(request, &route, watching);
        let is_stream = verb == "watch" || is_stream(cache, aggregation, request, &route);
        Self::new(request, route, verb, is_stream)
    }

    /// Treats a dashboard link as a request for the `proxy` subresource at `path`.
    pub(crate) fn of_link(request: &HttpRequest, path: ResourcePath) -> Self {
        let verb = path::verb(&request.method, &path, false);
        Self::new(request, Route::Resource(path), verb, true)
    }

    fn new(request: &HttpRequest, route: Route, verb: &'static str, is_stream: bool) -> Self {
        let selected_name = match &route {
            Route::Resource(path) => selected_name(&request.query, path, verb),
            Route::Other => None,
        };
        Self { route, verb, is_stream, path: request.path.clone(), selected_name }
    }

    /// Whether the response is a watch or a followed log, which has no end of its own.
    pub(crate) fn is_endless(&self) -> bool {
        self.verb == "watch" || self.is_stream && self.path.ends_with("/log")
    }

    /// The verb that is authorized and handled. Proxied requests have no collection verbs.
    pub(crate) fn effective_verb(&self) -> &'static str {
        match &self.route {
            Route::Resource(path) if path.subresource == "proxy" || self.verb.is_empty() => {
                proxied(self.verb)
            }
            _ => self.verb,
        }
    }

    /// The attributes that audit, flow control and authorization match against.
    pub(crate) fn attributes(&self) -> Attributes<'_> {
        let verb = self.effective_verb();
        match &self.route {
            Route::Other => Attributes { verb, path: &self.path, ..Attributes::default() },
            Route::Resource(path) => Attributes {
                verb,
                group: &path.group,
                version: &path.version,
                resource: &path.resource,
                subresource: &path.subresource,
                namespace: &path.namespace,
                name: self.selected_name.as_deref().unwrap_or(&path.name),
                path: "",
            },
        }
    }
}

/// Returns the selectors of a list or watch, on which the permissions of nodes depend.
pub(crate) fn selection<'a>(request: &'a HttpRequest, cx: &RequestCx) -> Selection<'a> {
    Selection {
        fields: request.query.get("fieldSelector"),
        labels: request.query.get("labelSelector"),
        is_agent: cx.agent == AGENT,
    }
}

fn verb(request: &HttpRequest, route: &Route, watching: bool) -> &'static str {
    match route {
        Route::Resource(path) => path::verb(&request.method, path, watching),
        Route::Other => match request.method {
            Method::GET => "get",
            Method::POST => "post",
            Method::PUT => "put",
            Method::PATCH => "patch",
            Method::DELETE => "delete",
            Method::HEAD => "head",
            Method::OPTIONS => "options",
            _ => "",
        },
    }
}

/// Whether a request is for a subresource that streams. A subresource's name alone does not make it one.
fn is_stream(cache: &WatchCache, aggregation: &Aggregation, request: &HttpRequest, route: &Route) -> bool {
    let Route::Resource(path) = route else { return false };
    if path.subresource.is_empty() {
        return false;
    }
    let follows = request.method == Method::GET && request.query.flag("follow");
    if aggregation.remote(&path.group, &path.version).is_some() {
        return matches!(path.subresource.as_str(), "exec" | "attach" | "portforward" | "proxy")
            || (path.subresource == "log" && follows);
    }
    let row = cache.resources.find(&path.group, &path.version, &path.resource);
    match row.as_ref().and_then(|row| row.subresource(&path.subresource)).map(|subresource| &subresource.kind)
    {
        Some(
            SubresourceKind::NodeStream(NodeStream::Log) | SubresourceKind::PluginStream(PluginStream::Log),
        ) => follows,
        Some(SubresourceKind::NodeStream(_) | SubresourceKind::Proxy) => true,
        _ => false,
    }
}

fn proxied(verb: &'static str) -> &'static str {
    match verb {
        "list" | "watch" => "get",
        "deletecollection" => "delete",
        other => other,
    }
}

/// A list or watch that selects one name is authorized for that name.
fn selected_name(query: &Query, path: &ResourcePath, verb: &str) -> Option<String> {
    if !path.name.is_empty() || !matches!(verb, "list" | "watch" | "deletecollection") {
        return None;
    }
    let selector = orlop_apimachinery::FieldSelector::parse(query.get("fieldSelector")).ok()?;
    selector.exact("metadata.name").map(str::to_owned)
}
