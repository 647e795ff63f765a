//! Gateway API filters, which modify requests and responses.

use crate::gateway_api::{Destination, Filter, FilterType, HeaderModifier};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

/// A feature of an HTTPRoute that is not supported. The route is rejected until its owner removes the feature.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error("a header of {field} is not supported")]
    Header { field: &'static str },
    #[error("the filter {0} is not supported")]
    Filter(FilterType),
    #[error("filters on a single backend are not supported")]
    BackendFilter,
    #[error("a regular expression is not supported")]
    RegularExpression,
    #[error("the timeout `{0}` is not supported")]
    Timeout(String),
    #[error("{0} is not supported")]
    Field(&'static str),
    #[error("a field has an unexpected type")]
    Unreadable,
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
    fn of(HeaderModifier { set, add, remove }: &HeaderModifier) -> Option<Self> {
        // The proxy decides the framing of a message.
        let name = |name: &String| {
            name.parse::<HeaderName>()
                .ok()
                .filter(|name| name != "content-length" && name != "transfer-encoding")
        };

        let gone = remove.iter().chain(set.iter().map(|header| &header.name));
        let new = set.iter().chain(add).map(|header| Some((name(&header.name)?, header.value.parse().ok()?)));
        Some(Self(gone.map(name).collect::<Option<_>>()?, new.collect::<Option<_>>()?))
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        self.0.iter().for_each(|name| _ = headers.remove(name));
        self.1.iter().for_each(|(name, value)| _ = headers.append(name, value.clone()));
    }
}

impl Filters {
    pub(crate) fn of(list: &[Filter]) -> Result<Self, Unsupported> {
        let headers = |modifier, field| Headers::of(modifier).ok_or(Unsupported::Header { field });

        let mut all = Self::default();
        for filter in list {
            match &filter.r#type {
                FilterType::RequestHeaderModifier => {
                    all.request = headers(&filter.request_header_modifier, "requestHeaderModifier")?;
                }
                FilterType::ResponseHeaderModifier => {
                    all.response = headers(&filter.response_header_modifier, "responseHeaderModifier")?;
                }
                FilterType::UrlRewrite => all.set_destination(&filter.url_rewrite),
                FilterType::RequestRedirect => {
                    let to = &filter.request_redirect;
                    all.set_destination(to);
                    all.redirect = Some(Redirect {
                        status: to
                            .status_code
                            .and_then(|code| code.try_into().ok())
                            .unwrap_or(StatusCode::FOUND),
                        is_tls: to.scheme.as_ref().map(|scheme| scheme == "https"),
                        port: to.port,
                    });
                }
                other => return Err(Unsupported::Filter(other.clone())),
            }
        }
        Ok(all)
    }

    /// Only sets the `Host` header.
    pub(crate) fn with_host(host: Option<String>) -> Self {
        Self { host, ..Self::default() }
    }

    fn set_destination(&mut self, to: &Destination) {
        let whole = to.path.replace_full_path.clone().map(|path| (path, false));
        let prefix = to.path.replace_prefix_match.clone().map(|path| (path, true));

        self.host.clone_from(&to.hostname);
        self.path = whole.or(prefix);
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
