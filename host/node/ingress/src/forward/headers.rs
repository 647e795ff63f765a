//! The headers that the proxy removes and adds.

use super::origin::Origin;
use crate::backends::Protocol;
use crate::request_line::percent_encoded;
use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, FORWARDED, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Version};

static OWN: [HeaderName; 7] = [
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-forwarded-scheme"),
    HeaderName::from_static("x-scheme"),
];
static ORIGINAL_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-original-forwarded-for");
/// CGI programs read it as `HTTP_PROXY`.
static PROXY: HeaderName = HeaderName::from_static("proxy");

/// The elements of the comma-separated lists in all headers of this name.
pub(crate) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lists = headers.get_all(name).into_iter();
    lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Removes the hop-by-hop headers (RFC 9110, 7.6.1).
pub(super) fn strip(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = tokens(headers, &CONNECTION)
        .filter_map(|name| str::from_utf8(name).ok())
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

/// The protocols that a client wants to switch to. HTTP/2 and TLS are not passed on: over them, a client could request
/// paths that no route allows.
pub(super) fn requested_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(UPGRADE)?;
    let list = protocols.to_str().ok()?.to_ascii_lowercase();
    let mut words = list.split(|c: char| !c.is_ascii_alphanumeric());
    let carries_http = words.any(|word| word.starts_with("h2") || matches!(word, "http" | "http2" | "tls"));
    (!carries_http && !list.is_empty()).then(|| protocols.clone())
}

pub(super) fn upgrade(headers: &mut HeaderMap, protocols: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocols);
}

/// Sets the version, host and target of a request for a backend.
pub(crate) fn address(request: &mut Parts, protocol: Protocol, host: &str, target: &str) -> Option<()> {
    if protocol.is_http2 {
        let scheme = if protocol.is_tls { "https" } else { "http" };
        request.version = Version::HTTP_2;
        request.headers.remove(HOST);
        request.uri = format!("{scheme}://{host}{}", percent_encoded(target)).try_into().ok()?;
    } else {
        request.version = Version::HTTP_11;
        request.headers.insert(HOST, host_value(&request.headers, host)?);
        if request.uri.authority().is_some() || request.uri.path_and_query().is_none_or(|old| old != target) {
            request.uri = target.try_into().ok()?;
        }
    }
    Some(())
}

/// Returns `host` as a header value, without allocating if the `Host` header has it.
fn host_value(headers: &HeaderMap, host: &str) -> Option<HeaderValue> {
    headers.get(HOST).filter(|value| *value == host).cloned().or_else(|| host.parse().ok())
}

/// Prepares the headers of a request for a backend. What a client claims about itself is replaced with `origin`.
pub(crate) fn prepare(headers: &mut HeaderMap, origin: &Origin, authority: &Authority) {
    let trailers = headers.remove(TE).filter(|te| te == "trailers");
    strip(headers);
    headers.extend(trailers.map(|te| (TE, te)));
    for name in [&FORWARDED, &PROXY, &ORIGINAL_FORWARDED_FOR] {
        headers.remove(name);
    }
    if origin.is_forwarded {
        let chain: Vec<HeaderValue> = headers.get_all(&OWN[0]).iter().cloned().collect();
        headers.extend(chain.into_iter().map(|line| (ORIGINAL_FORWARDED_FOR.clone(), line)));
    }
    // HTTP/2 may split cookies across several headers, but HTTP/1 allows only one.
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
            headers.insert(COOKIE, joined);
        }
    }
    let host = origin.authority.as_ref().unwrap_or(authority).as_str();
    let host = host_value(headers, host).unwrap_or(HeaderValue::from_static(""));
    let (address, port) = (origin.address_header.clone(), origin.port_header.clone());
    let scheme = HeaderValue::from_static(origin.scheme());
    let values = [address.clone(), address, host, port, scheme.clone(), scheme.clone(), scheme];
    headers.reserve(OWN.len());
    for (name, value) in OWN.iter().zip(values) {
        headers.insert(name, value);
    }
}
