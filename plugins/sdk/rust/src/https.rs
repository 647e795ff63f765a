//! HTTPS requests, which the host sends to an endpoint that the operator has granted.
//!
//! Errors appear in Events, so they omit the query string and the bodies.

use crate::{Error, Reader, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A server outside the cluster. Declare it with [`Plugin::endpoint`](crate::Plugin::endpoint).
#[derive(Clone, Copy, Debug)]
pub struct Endpoint(pub(crate) &'static str);

impl Endpoint {
    /// Names an endpoint. The operator supplies its URL and credentials.
    pub const fn new(name: &'static str) -> Self {
        Self(name)
    }

    /// Starts a GET request. `url` is a path to append to the endpoint's URL, or an absolute URL at or below it.
    pub fn get(self, url: impl Into<String>) -> Request {
        self.request("GET", url.into())
    }

    /// Starts a HEAD request.
    pub fn head(self, url: impl Into<String>) -> Request {
        self.request("HEAD", url.into())
    }

    /// Starts a POST request.
    pub fn post(self, url: impl Into<String>) -> Request {
        self.request("POST", url.into())
    }

    /// Starts a PUT request.
    pub fn put(self, url: impl Into<String>) -> Request {
        self.request("PUT", url.into())
    }

    /// Starts a PATCH request.
    pub fn patch(self, url: impl Into<String>) -> Request {
        self.request("PATCH", url.into())
    }

    /// Starts a DELETE request.
    pub fn delete(self, url: impl Into<String>) -> Request {
        self.request("DELETE", url.into())
    }

    fn request(self, method: &'static str, url: String) -> Request {
        Request {
            endpoint: self.0,
            method,
            url,
            headers: BTreeMap::new(),
            body: Ok(Vec::new()),
            accepts_any_status: false,
        }
    }
}

/// A request that has not been sent.
#[must_use]
pub struct Request {
    endpoint: &'static str,
    method: &'static str,
    url: String,
    headers: BTreeMap<String, String>,
    body: serde_json::Result<Vec<u8>>,
    accepts_any_status: bool,
}

#[derive(Deserialize)]
struct EncodedResponse {
    status: u16,
    headers: BTreeMap<String, String>,
    body: String,
}

impl Request {
    /// Adds a parameter to the query string.
    pub fn param(mut self, name: &str, value: &str) -> Self {
        self.url.push(if self.url.contains('?') { '&' } else { '?' });
        self.url.extend(utf8_percent_encode(name, ESCAPED));
        self.url.push('=');
        self.url.extend(utf8_percent_encode(value, ESCAPED));
        self
    }

    /// Sets a header.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.insert(name.to_ascii_lowercase(), value.into());
        self
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Vec<u8>>) -> Self {
        Self { body: Ok(body.into()), ..self }
    }

    /// Sets a JSON body. Its keys are sorted, so that a `HashMap` gives the same request in every round.
    pub fn json(mut self, body: &impl Serialize) -> Self {
        self.headers.entry("content-type".to_owned()).or_insert_with(|| "application/json".to_owned());
        self.body = serde_json::to_value(body).and_then(|mut value| {
            value.sort_all_objects();
            serde_json::to_vec(&value)
        });
        self
    }

    /// Returns a response whose status is not 2xx, instead of an error.
    pub fn any_status(self) -> Self {
        Self { accepts_any_status: true, ..self }
    }

    /// Sends the request through the host.
    #[track_caller]
    pub fn send(self, ctx: &Reader) -> Result<Response> {
        let EncodedResponse { status, headers, body } = ctx.round.ask(json!({ "https": {
            "endpoint": self.endpoint,
            "method": self.method,
            "url": self.url,
            "headers": self.headers,
            "body": BASE64_STANDARD.encode(self.body?),
        }}))?;

        let path = self.url.split('?').next().filter(|path| !path.is_empty()).unwrap_or("/");
        let summary = format!("{}: {} {path}", self.endpoint, self.method);
        let response = Response { status, headers, body: BASE64_STANDARD.decode(body)?, summary };
        if !response.is_success() && !self.accepts_any_status {
            bail!("{}: status {status}", response.summary);
        }
        Ok(response)
    }
}

/// An endpoint's response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The names are in lower case.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
    summary: String,
}

impl Response {
    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns the body, with invalid UTF-8 replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// Parses the body.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        let Ok(value) = serde_json::from_slice::<Value>(&self.body) else {
            bail!("{}: the response is not valid JSON", self.summary);
        };
        serde_path_to_error::deserialize(&value).map_err(|error| {
            // Serde's other messages quote the value.
            let message = error.inner().to_string();
            let problem = if message.starts_with("missing field") { &message } else { "unexpected value" };
            Error::new(format!("{}: {problem} in the response at `{}`", self.summary, error.path()))
        })
    }
}
