//! Prevents other sites, and pages served by pods, from acting through a user's browser.
//!
//! Cookies are never used for authentication. A browser presents its client certificate for any page's requests, so the
//! certificate is accepted only for the dashboard's own requests. No document except the dashboard gets this server's
//! origin.

use crate::body::{self, ResponseBody};
use crate::gzip;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::BodyExt;
use hyper::body::Body;

const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// This deliberately omits `allow-same-origin`.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";
/// Headers that a browser applies to the whole origin, regardless of which backend sent them.
const ORIGIN_WIDE: [&str; 9] = [
    "set-cookie",
    "clear-site-data",
    "alt-svc",
    "strict-transport-security",
    "service-worker-allowed",
    "nel",
    "report-to",
    "reporting-endpoints",
    "accept-ch",
];
/// Smaller responses fit into one packet.
const MIN_COMPRESSED_BYTES: u64 = 1024;

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Whether a browser is connected directly to this server. Behind `kubectl proxy` it sees another origin and presents
/// no certificate of its own. A page cannot fake that, because adding a header requires a preflight request, which
/// fails.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let agent = text(headers, header::USER_AGENT).unwrap_or_default();
    (headers.contains_key(SITE) || agent.starts_with("Mozilla/")) && !headers.contains_key("x-forwarded-for")
}

/// Whether a browser's request comes from a page of another origin. WebSockets send only their origin.
pub(crate) fn is_foreign(headers: &HeaderMap) -> bool {
    match (text(headers, SITE), text(headers, header::ORIGIN)) {
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            origin.strip_prefix("https://").is_none_or(|host| Some(host) != text(headers, header::HOST))
        }
        (None, None) => false,
    }
}

/// Gives a response an opaque origin. The response cannot override this, because browsers enforce all of its policies.
pub(crate) fn confine(headers: &mut HeaderMap) {
    ORIGIN_WIDE.into_iter().for_each(|name| drop(headers.remove(name)));
    headers.append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// Confines a page behind a link. It may read other content behind that link, and does not send its URL as a referrer.
pub(crate) fn confine_linked(headers: &mut HeaderMap) {
    confine(headers);
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
}

/// Compresses a complete JSON response, because browsers often have slow connections.
pub(crate) async fn compressed(response: Response<ResponseBody>) -> Response<ResponseBody> {
    let headers = response.headers();
    if !response.status().is_success()
        || response.body().size_hint().exact().is_none_or(|size| size < MIN_COMPRESSED_BYTES)
        || headers.contains_key(header::CONTENT_ENCODING)
        || !text(headers, header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("application/json"))
    {
        return response;
    }
    let (mut parts, plain) = response.into_parts();
    let plain = match plain.collect().await {
        Ok(plain) => plain.to_bytes(),
        Err(error) => return Response::from_parts(parts, body::frames(futures::stream::iter([Err(error)]))),
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    Response::from_parts(parts, gzip::body(plain.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origin_of_browsers_is_checked() {
        let classification = |pairs: &[(&'static str, &'static str)]| {
            let pairs = pairs.iter().chain(&[("host", "master:6443")]);
            let headers =
                pairs.map(|(n, v)| (HeaderName::from_static(n), HeaderValue::from_static(v))).collect();
            is_browser(&headers) && is_foreign(&headers)
        };
        let chrome = ("user-agent", "Mozilla/5.0");
        for site in ["cross-site", "same-site", ""] {
            assert!(classification(&[("sec-fetch-site", site)]), "{site}");
        }
        for origin in ["null", "https://master:8443", "http://master:6443", "https://master:6443.example"] {
            assert!(classification(&[chrome, ("origin", origin)]), "{origin}");
        }
        assert!(
            !classification(&[chrome, ("sec-fetch-site", "same-origin")])
                && !classification(&[("sec-fetch-site", "none")])
        );
        assert!(!classification(&[chrome, ("origin", "https://master:6443")]));
        assert!(!classification(&[("user-agent", "Go-http-client/1.1"), ("origin", "http://localhost")]));
        assert!(!classification(&[
            chrome,
            ("origin", "http://localhost:8001"),
            ("x-forwarded-for", "127.0.0.1")
        ]));
    }
}
