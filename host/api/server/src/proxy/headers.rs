//! Filters the headers that cross the proxy. Hop-by-hop headers and credentials for this server are removed.

use crate::websocket;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue};
use std::net::IpAddr;

/// Hop-by-hop headers.
const HOP: [&str; 10] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "http2-settings",
];

/// Whether a header carries credentials or requests impersonation.
fn is_credential(name: &str) -> bool {
    name == "authorization" || name.starts_with("impersonate-") || name.starts_with("x-remote-")
}

/// Returns the headers listed in `Connection`, which are also hop-by-hop.
fn connection_names(headers: &HeaderMap) -> Vec<String> {
    let lines = headers.get_all(header::CONNECTION).iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(|line| line.split(',').map(|name| name.trim().to_ascii_lowercase())).collect()
}

/// Returns the request headers for a backend. Upgrade headers are kept if the request is an upgrade.
pub(crate) fn onward(from: &HeaderMap, peer: Option<IpAddr>, upgrading: bool) -> HeaderMap {
    let named = connection_names(from);
    let mut out = HeaderMap::with_capacity(from.len() + 4);
    for (name, value) in from {
        let text = name.as_str();
        // The length follows from the body, which this server has already asked the client to send.
        let computed = matches!(text, "content-length" | "expect");
        if !HOP.contains(&text) && !is_credential(text) && !computed && !named.iter().any(|n| n == text) {
            out.append(name.clone(), value.clone());
        }
    }
    // A browser sends its token as a subprotocol.
    let protocols = websocket::offered(from).join(", ");
    out.remove(header::SEC_WEBSOCKET_PROTOCOL);
    if let Some(value) = HeaderValue::from_str(&protocols).ok().filter(|v| !v.is_empty()) {
        out.insert(header::SEC_WEBSOCKET_PROTOCOL, value);
    }
    if upgrading {
        out.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        if let Some(upgrade) = from.get(header::UPGRADE) {
            out.insert(header::UPGRADE, upgrade.clone());
        }
    }
    if let Some(peer) = peer {
        let name = HeaderName::from_static("x-forwarded-for");
        let before = out.get_all(&name).iter().filter_map(|v| v.to_str().ok());
        let all: Vec<String> = before.map(str::to_owned).chain([peer.to_string()]).collect();
        if let Ok(value) = HeaderValue::from_str(&all.join(", ")) {
            out.insert(name, value);
        }
    }
    out
}

/// Returns the response headers for the client.
pub(crate) fn back(from: &HeaderMap) -> HeaderMap {
    let named = connection_names(from);
    let mut out = HeaderMap::with_capacity(from.len());
    for (name, value) in from {
        let text = name.as_str();
        // A backend must not control which sites can read this server's responses.
        let cors = matches!(
            text,
            "access-control-allow-credentials"
                | "access-control-allow-headers"
                | "access-control-allow-methods"
                | "access-control-allow-origin"
        );
        if !HOP.contains(&text) && !cors && !named.iter().any(|n| n == text) {
            out.append(name.clone(), value.clone());
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut all = HeaderMap::new();
        for (name, value) in pairs {
            all.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        all
    }

    #[test]
    fn credentials_and_hop_by_hop_headers_are_removed() {
        let from = headers(&[
            ("authorization", "Bearer secret"),
            ("impersonate-user", "jane"),
            ("impersonate-extra-reason", "x"),
            ("x-remote-user", "root"),
            ("connection", "keep-alive, X-Hop"),
            ("x-hop", "1"),
            ("te", "trailers"),
            ("content-length", "4"),
            ("cookie", "session=1"),
            ("accept", "a"),
            ("accept", "b"),
            ("x-forwarded-for", "10.0.0.1"),
        ]);
        let out = onward(&from, Some(IpAddr::from([10, 0, 0, 2])), false);
        let wanted = headers(&[
            ("cookie", "session=1"),
            ("accept", "a"),
            ("accept", "b"),
            ("x-forwarded-for", "10.0.0.1, 10.0.0.2"),
        ]);
        assert_eq!(out, wanted);
    }

    #[test]
    fn an_upgrade_keeps_its_headers_but_not_the_token() {
        let from = headers(&[
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-protocol", "base64url.bearer.authorization.k8s.io.YQ, chat"),
        ]);
        let wanted = headers(&[
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-protocol", "chat"),
        ]);
        assert_eq!(onward(&from, None, true), wanted);
        let alone = headers(&[("sec-websocket-protocol", "base64url.bearer.authorization.k8s.io.YQ")]);
        assert_eq!(onward(&alone, None, false), HeaderMap::new());
    }
}
