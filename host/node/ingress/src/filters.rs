//! Gateway API filters, which modify requests and responses.

use crate::{items, port, text};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde_json::Value;

/// A feature of an HTTPRoute that is not supported. The route is rejected until its owner removes the feature.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error("a header of {field} is not supported")]
    Header { field: &'static str },
    #[error("the filter {0} is not supported")]
    Filter(String),
    #[error("filters on a single backend are not supported")]
    BackendFilter,
    #[error("a regular expression is not supported")]
    RegularExpression,
    #[error("the timeout `{0}` is not supported")]
    Timeout(String),
    #[error("{0} is not supported")]
    Field(&'static str),
}

#[derive(Default)]
pub(crate) struct Filters {
    pub(crate) request: Headers,
    pub(crate) response: Headers,
    pub(crate) host: Option<String>,
    /// The replacement path, and whether it replaces only the matched prefix.
    path: Option<(String, bool)>,
    pub(crate) redirect: Option<Redirect>,
}

pub(crate) struct Redirect {
    pub(crate) status: StatusCode,
    is_tls: Option<bool>,
    port: Option<u16>,
}

/// The headers to remove, and then the headers to add.
#[derive(Default)]
pub(crate) struct Headers(Vec<HeaderName>, Vec<(HeaderName, HeaderValue)>);

impl Headers {
    fn of(modifier: &Value) -> Option<Self> {
        // The proxy decides the framing of a message.
        let name = |name: &Value| {
            text(name)
                .parse::<HeaderName>()
                .ok()
                .filter(|name| name != "content-length" && name != "transfer-encoding")
        };
        let gone = items(&modifier["remove"]).chain(items(&modifier["set"]).map(|one| &one["name"]));
        let new = items(&modifier["set"])
            .chain(items(&modifier["add"]))
            .map(|one| Some((name(&one["name"])?, text(&one["value"]).parse().ok()?)));
        Some(Self(gone.map(name).collect::<Option<_>>()?, new.collect::<Option<_>>()?))
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        self.0.iter().for_each(|name| _ = headers.remove(name));
        self.1.iter().for_each(|(name, value)| _ = headers.append(name, value.clone()));
    }
}

impl Filters {
    pub(crate) fn of(list: &Value) -> Result<Self, Unsupported> {
        let mut all = Self::default();
        for filter in items(list) {
            let headers = |field| Headers::of(&filter[field]).ok_or(Unsupported::Header { field });
            match text(&filter["type"]) {
                "RequestHeaderModifier" => all.request = headers("requestHeaderModifier")?,
                "ResponseHeaderModifier" => all.response = headers("responseHeaderModifier")?,
                "URLRewrite" => all.set_destination(&filter["urlRewrite"]),
                "RequestRedirect" => {
                    let to = &filter["requestRedirect"];
                    all.set_destination(to);
                    let status = port(&to["statusCode"])
                        .and_then(|code| code.try_into().ok())
                        .unwrap_or(StatusCode::FOUND);
                    all.redirect = Some(Redirect {
                        status,
                        is_tls: to["scheme"].as_str().map(|scheme| scheme == "https"),
                        port: port(&to["port"]),
                    });
                }
                other => return Err(Unsupported::Filter(other.to_owned())),
            }
        }
        Ok(all)
    }

    /// Only sets the `Host` header.
    pub(crate) fn with_host(host: Option<String>) -> Self {
        Self { host, ..Self::default() }
    }

    fn set_destination(&mut self, to: &Value) {
        self.host = to["hostname"].as_str().map(str::to_owned);
        let declared = |field: &str, is_prefix| Some((to["path"][field].as_str()?.to_owned(), is_prefix));
        self.path = declared("replaceFullPath", false).or_else(|| declared("replacePrefixMatch", true));
    }

    /// Returns the rewritten path and query, given that `path` matched `prefix`.
    pub(crate) fn target(&self, path: &str, prefix: &str, query: Option<&str>) -> String {
        let mut target = match &self.path {
            None => path.to_owned(),
            Some((whole, false)) => whole.clone(),
            Some((new, true)) => {
                [new.trim_end_matches('/'), path.strip_prefix(prefix).unwrap_or(path)].concat()
            }
        };
        if !target.starts_with('/') {
            target.insert(0, '/');
        }
        target.extend(query.into_iter().flat_map(|query| ["?", query]));
        target
    }
}

impl Redirect {
    /// Returns the `Location` for a request on a listener.
    pub(crate) fn location(&self, is_tls: bool, port: u16, host: &str, target: &str) -> String {
        let (scheme, usual) = if self.is_tls.unwrap_or(is_tls) { ("https", 443) } else { ("http", 80) };
        match self.port.or(self.is_tls.is_none().then_some(port)).filter(|port| *port != usual) {
            Some(port) => format!("{scheme}://{host}:{port}{target}"),
            None => format!("{scheme}://{host}{target}"),
        }
    }
}
