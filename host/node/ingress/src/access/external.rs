//! External authentication: a subrequest without a body asks the service at `auth-url` whether the request is allowed.

use super::remote::Remote;
use super::{FORBIDDEN, UNAUTHORIZED, Verdict};
use crate::backends::Backend;
use crate::balance;
use crate::forward::body::Upload;
use crate::forward::{Destination, Refusal, exchange, headers};
use crate::request_line::percent_encoded;
use crate::server::Served;
use crate::table::{Action, normalize};
use crate::template::{Context, Template};
use http::header::{CONTENT_LENGTH, EXPECT, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A response body is read and discarded within these limits, so that its connection can be reused.
const MAX_BODY_BYTES: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// Marks our own requests, so that an `auth-url` that leads back to a protected route does not loop.
const MARKER: &str = "x-orlop-auth-request";

const FAILED: Refusal =
    Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the authentication service failed or is unreachable\n");

/// The location of the authentication service.
pub(crate) enum Server {
    /// `None` if the Service does not exist.
    Service(Option<Arc<Backend>>),
    /// `$host`: another rule for the host of the protected rule. The client's `Host` header never selects the server.
    SameHost,
    Remote(Arc<Remote>),
}

pub(crate) struct External {
    pub(crate) server: Server,
    /// The `Host` header; `None` for that of the request.
    pub(crate) authority: Option<String>,
    /// Path and query.
    pub(crate) target: Template,
    pub(crate) method: Method,
    /// Set on the request to the service; an empty value removes the header.
    pub(crate) request_headers: Vec<(HeaderName, Template)>,
    /// Copied from the service's response to the request for the backend.
    pub(crate) response_headers: Vec<HeaderName>,
    /// Where a client is sent instead of getting status 401.
    pub(crate) signin: Option<Template>,
    pub(crate) always_sets_cookie: bool,
}

impl External {
    pub(super) async fn check(&self, action: &Action, served: &Served, context: &Context<'_>) -> Verdict {
        let response = tokio::time::timeout(TIMEOUT, self.ask(action, served, context)).await;
        let Ok(Some((status, headers))) = response else { return FAILED.into() };
        let copy = |name: &HeaderName| -> Vec<_> {
            headers.get_all(name).iter().map(|value| (name.clone(), value.clone())).collect()
        };
        let signin = self.signin.as_ref().and_then(|url| url.expand(context).parse::<HeaderValue>().ok());
        let mut verdict = match (status, signin) {
            _ if status.is_success() => Verdict {
                request: self.response_headers.iter().flat_map(copy).collect(),
                ..Verdict::default()
            },
            (StatusCode::UNAUTHORIZED, Some(url)) => {
                Verdict { response: vec![(LOCATION, url)], ..Refusal(StatusCode::FOUND, "").into() }
            }
            (StatusCode::UNAUTHORIZED, None) => {
                Verdict { response: copy(&WWW_AUTHENTICATE), ..UNAUTHORIZED.into() }
            }
            (StatusCode::FORBIDDEN, _) => FORBIDDEN.into(),
            _ => return FAILED.into(),
        };
        if self.always_sets_cookie {
            verdict.response.extend(copy(&SET_COOKIE));
        } else {
            verdict.cookies.extend(headers.get_all(SET_COOKIE).iter().cloned());
        }
        verdict
    }

    async fn ask(
        &self,
        action: &Action,
        served: &Served,
        context: &Context<'_>,
    ) -> Option<(StatusCode, HeaderMap)> {
        if context.request.headers.contains_key(MARKER) {
            return None;
        }
        let (mut request, mut target) = (self.request(context)?, self.target.expand(context));
        let mut host = self.authority.as_deref().unwrap_or(context.authority.as_str());
        let is_same_host = match &self.server {
            Server::SameHost => true,
            Server::Remote(remote) => remote.host == action.host && remote.has_default_port(),
            Server::Service(_) => false,
        };
        let (path, query) =
            target.split_once('?').map_or((target.as_str(), None), |(path, query)| (path, Some(query)));
        let path = normalize(path)?;
        let route = if is_same_host {
            served.table.load().ingress_rule(&action.host, &path, context.origin.is_https).ok()?.cloned()
        } else {
            None
        };
        let remote;
        let backend = match (&route, &self.server) {
            (Some(route), _) => {
                let (own, access) = (&route.action, &route.action.policy.access);
                if own.is_closed || own.policy.redirect.is_some() || access.authenticates() {
                    return None;
                }
                if access.allows(context.origin.address) == Some(false) {
                    return Some((StatusCode::FORBIDDEN, HeaderMap::new()));
                }
                host = own.filters.host.as_deref().unwrap_or(host);
                let rewritten =
                    route.target(context, &path, query).ok().filter(|target| target.starts_with('/'))?;
                target = rewritten;
                balance::weighted(own)?
            }
            (None, Server::Service(backend)) => backend.as_deref()?,
            (None, Server::Remote(server)) => {
                remote = server.backend(served.policies.get()).await?;
                &*remote
            }
            (None, Server::SameHost) => return None,
        };
        headers::address(&mut request, backend.protocol, host, &percent_encoded(&target))?;
        let destination = Destination { backend, preferred: None, connect_timeout: None };
        let (head, body) = exchange(destination, &request, Upload::empty()).await.ok()?.into_parts();
        // The connection can be reused once the body has been read.
        tokio::spawn(tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()));
        Some((head.status, head.headers))
    }

    /// The client's headers, and those that ingress-nginx adds.
    fn request(&self, context: &Context<'_>) -> Option<Parts> {
        let mut request = Request::new(()).into_parts().0;
        request.method = self.method.clone();
        request.headers = context.request.headers.clone();
        let all = &mut request.headers;
        headers::prepare(all, context.origin, context.authority);
        // Services that also support Traefik read the last three, so a client must not set them.
        for name in [
            CONTENT_LENGTH.as_str(),
            EXPECT.as_str(),
            "x-forwarded-uri",
            "x-forwarded-method",
            "x-forwarded-url",
        ] {
            all.remove(name);
        }
        let uri = context.request_uri();
        let url = format!("{}://{}{uri}", context.origin.scheme(), context.authority);
        for (name, value) in [
            ("x-original-url", url.as_str()),
            ("x-original-uri", &*uri),
            ("x-original-method", context.request.method.as_str()),
            ("x-auth-request-redirect", &*uri),
            ("x-sent-from", "nginx-ingress-controller"),
        ] {
            all.insert(name, value.parse().ok()?);
        }
        for (name, template) in &self.request_headers {
            let value = template.expand(context);
            if value.is_empty() {
                all.remove(name);
            } else {
                all.insert(name, value.parse().ok()?);
            }
        }
        all.insert(MARKER, HeaderValue::from_static("1"));
        if matches!(self.method, Method::POST | Method::PUT | Method::PATCH) {
            all.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        Some(request)
    }
}
