//! Which headers cross the proxy. Those of a single connection do not, and neither does what proves to this server who is
//! asking.

use crate::websocket;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue};
use std::net::IpAddr;

/// Headers that concern one connection only.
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

/// Whether a header says who asks, or for whom.
fn is_credential(name: &str) -> bool {
    name == "authorization" || name.starts_with("impersonate-") || name.starts_with("x-remote-")
}

/// The names that `Connection` lists: they go no further either.
fn connection_names(headers: &HeaderMap) -> Vec<String> {
    let lines = headers.get_all(header::CONNECTION).iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(|line| line.split(',').map(|name| name.trim().to_ascii_lowercase())).collect()
}

/// The headers of a request as a backend gets them. Those of an upgrade stay where the request is one.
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
    // A browser's token travels among the subprotocols.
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

/// The headers of an answer as the client gets them.
pub(crate) fn back(from: &HeaderMap) -> HeaderMap {
    let named = connection_names(from);
    let mut out = HeaderMap::with_capacity(from.len());
    for (name, value) in from {
        let text = name.as_str();
        // A backend does not decide which sites may read this server's answers.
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
    fn credentials_and_headers_of_the_connection_stay_here() {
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
