//! The headers that a proxy takes away and adds.

use crate::server::Client;
use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, FORWARDED, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};

static OWN: [HeaderName; 5] = [
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-forwarded-port"),
];

/// Removes those that are about one connection (RFC 9110, 7.6.1).
pub(super) fn strip(headers: &mut HeaderMap) {
    let named = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','));
    let named: Vec<HeaderName> = named
        .map(str::trim)
        .filter(|name| headers.contains_key(*name))
        .filter_map(|name| name.parse().ok())
        .collect();
    if headers.remove(TRANSFER_ENCODING).is_some() {
        headers.remove(CONTENT_LENGTH);
    }
    for name in named.iter().chain(&[CONNECTION, UPGRADE]) {
        headers.remove(name);
    }
}

/// Only WebSocket: behind any other upgrade, such as h2c, a client could ask for paths that no route allows.
pub(super) fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

pub(super) fn upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Makes those of a request ready for a backend. What a client says of who it is counts for nothing.
pub(super) fn prepare(headers: &mut HeaderMap, client: &Client, host: HeaderValue) {
    let trailers = headers.remove(TE).filter(|te| te == "trailers");
    strip(headers);
    headers.extend(trailers.map(|te| (TE, te)));
    headers.remove(FORWARDED);
    // HTTP/2 splits them, and HTTP/1 allows one.
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
            headers.insert(COOKIE, joined);
        }
    }
    let scheme = HeaderValue::from_static(if client.is_tls { "https" } else { "http" });
    for (name, value) in
        OWN.iter().zip([client.address.clone(), client.address.clone(), host, scheme, client.port.into()])
    {
        headers.insert(name, value);
    }
}
