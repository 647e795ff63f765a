//! The requests that a plugin may send, and the parts of a response that it may see.

use crate::client::{EndpointClient, Incoming};
use crate::endpoint::{self, Endpoint};
use crate::error::GatewayError;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, SET_COOKIE, TE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};

pub(crate) const MAX_HEADERS: usize = 32;
pub(crate) const MAX_HEADER: usize = 8 << 10;

/// Prefixes of headers that plugins may not set. They identify the client, change a request's destination or framing,
/// or request a partial or compressed response in which secrets could not be found.
const RESERVED_HEADERS: [&str; 20] = [
    "accept-charset",
    "accept-encoding",
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "expect",
    "forwarded",
    "host",
    "keep-alive",
    "proxy-",
    "range",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-",
    "x-http-method",
    "x-method-override",
    "x-original-url",
    "x-rewrite-url",
];

/// A cloud plugin does not see the response headers whose names contain one of these words. They can carry a session.
const SESSION_WORDS: [&str; 3] = ["cookie", "auth", "token"];

/// A plugin's request.
pub struct Request {
    pub method: String,
    /// An absolute URL.
    pub url: String,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// A response without credentials.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub(crate) fn validate(self, client: &EndpointClient) -> Result<reqwest::Request, GatewayError> {
        let url = endpoint::parse(&self.url).map_err(GatewayError::Url)?;
        if !endpoint::covers(&client.base, &url) {
            return Err(GatewayError::OutsideEndpoint(client.base.to_string()));
        }
        // A tenant's part of a path, as in `/NAMESPACE/KEY`, must not cancel the plugin's part.
        if client.endpoint.is_named() && endpoint::has_ambiguous_path(&self.url) {
            return Err(GatewayError::Url(endpoint::UrlError::AmbiguousPath));
        }
        if client.endpoint.is_named() && endpoint::has_dropped_part(&self.url) {
            return Err(GatewayError::Url(endpoint::UrlError::DroppedPart));
        }
        if self.body.len() > client.limits.request_bytes {
            return Err(GatewayError::BodyTooLarge(client.limits.request_bytes));
        }

        let allowed = [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
        let method = allowed.into_iter().find(|method| *method == *self.method);
        let mut request = reqwest::Request::new(method.ok_or(GatewayError::Method(self.method))?, url);
        *request.headers_mut() = headers(&self.headers, &client.endpoint)?;

        if !self.body.is_empty() {
            *request.body_mut() = Some(self.body.into());
        } else if matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH) {
            // Some servers respond with 411 otherwise.
            request.headers_mut().insert(CONTENT_LENGTH, 0.into());
        }
        Ok(request)
    }
}

fn headers(given: &[(String, String)], endpoint: &Endpoint) -> Result<HeaderMap, GatewayError> {
    if given.len() > MAX_HEADERS || given.iter().any(|(name, value)| name.len() + value.len() > MAX_HEADER) {
        return Err(GatewayError::HeadersTooLarge);
    }

    let is_allowed = |name: &HeaderName| {
        if name == AUTHORIZATION {
            // A controller may authenticate with a tenant's credentials, which it has read itself.
            return endpoint.is_named() && endpoint.secret_name.is_empty();
        }
        name != TE && !RESERVED_HEADERS.iter().any(|prefix| name.as_str().starts_with(prefix))
    };

    let parse = |(name, value): &(String, String)| {
        let header = name.parse().ok().filter(is_allowed).zip(HeaderValue::from_str(value).ok());
        header.ok_or_else(|| GatewayError::Header(name.clone()))
    };
    given.iter().map(parse).collect()
}

impl Response {
    /// Returns the response as the server sent it. Only the session cookies for the operator's credentials are left out.
    pub(crate) fn unchanged(incoming: Incoming, endpoint: &Endpoint) -> Result<Self, GatewayError> {
        let Incoming { status, mut headers, body, redactor } = incoming;
        if !endpoint.secret_name.is_empty() {
            headers.remove(SET_COOKIE);
        }

        let mut parts = headers.iter().flat_map(|(name, value)| [name.as_ref(), value.as_bytes()]);
        if redactor.is_in(&body) || parts.any(|part| redactor.is_in(part)) {
            return Err(GatewayError::ContainsCredentials(status.as_u16()));
        }

        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let headers =
            headers.iter().map(|(name, value)| (name.to_string(), text(value.as_bytes()))).collect();
        Ok(Self { status: status.as_u16(), headers, body })
    }

    /// For a cloud plugin, whose provider returns the join token in the user data of a machine.
    pub(crate) fn redacted(Incoming { status, headers, body, redactor }: Incoming) -> Self {
        let headers = headers
            .iter()
            .filter(|(name, _)| !SESSION_WORDS.iter().any(|word| name.as_str().contains(word)))
            .map(|(name, value)| (redactor.text(name.as_ref()), redactor.text(value.as_bytes())))
            .collect();
        Self { status: status.as_u16(), headers, body: redactor.bytes(body) }
    }
}
