//! Serves the files in `dist/`, with their security headers.

use crate::Issuer;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::read::GzDecoder;
use http::{HeaderMap, Response, StatusCode, Uri, header};
use sha2::{Digest, Sha256};
use std::sync::LazyLock;

const SCRIPT: &str = "text/javascript; charset=utf-8";
const PAGE: &[u8] = include_bytes!("../dist/index.html.gz");
/// The name, content type and gzipped content of each file.
const FILES: [(&str, &str, &[u8]); 6] = [
    ("", "text/html; charset=utf-8", PAGE),
    ("editor.js", SCRIPT, include_bytes!("../dist/editor.js.gz")),
    ("terminal.js", SCRIPT, include_bytes!("../dist/terminal.js.gz")),
    ("queues.js", SCRIPT, include_bytes!("../dist/queues.js.gz")),
    ("devices.js", SCRIPT, include_bytes!("../dist/devices.js.gz")),
    ("licenses.txt", "text/plain; charset=utf-8", include_bytes!("../dist/licenses.txt.gz")),
];

static TAGS: LazyLock<[String; FILES.len()]> =
    LazyLock::new(|| FILES.map(|(_, _, packed)| format!("W/\"{}\"", &digest(packed)[..22])));

/// The digest of the page's only script.
static SCRIPT_DIGEST: LazyLock<String> = LazyLock::new(|| script_digest(PAGE));

fn digest(bytes: &[u8]) -> String {
    STANDARD.encode(Sha256::digest(bytes))
}

fn unpacked(packed: &[u8]) -> String {
    std::io::read_to_string(GzDecoder::new(packed)).unwrap_or_default()
}

fn script_digest(page: &[u8]) -> String {
    let page = unpacked(page);
    let script = page.split_once("<script>").and_then(|(_, rest)| rest.rsplit_once("</script>"));
    digest(script.unwrap_or_default().0.as_bytes())
}

/// The content security policy. It avoids `script-src 'self'`, because proxied pods share this origin. The editor and
/// the terminal create inline styles, which cannot load anything.
fn policy(issuers: &[Issuer]) -> String {
    let origin = |issuer: &Issuer| {
        let uri: Uri = issuer.url.parse().ok()?;
        let host = uri.authority()?.as_str();
        let is_plain = host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.:".contains(&b));
        is_plain.then(|| format!(" https://{host}"))
    };
    format!(
        "default-src 'none'; script-src 'sha256-{}' 'strict-dynamic'; style-src 'unsafe-inline'; img-src data:; \
         connect-src 'self'{}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        *SCRIPT_DIGEST,
        issuers.iter().filter_map(origin).collect::<String>(),
    )
}

pub(crate) fn answer(
    name: &str,
    asked: &HeaderMap,
    issuers: &dyn Fn() -> Vec<Issuer>,
) -> Option<Response<Bytes>> {
    let mut response = Response::builder()
        .header(header::CACHE_CONTROL, "no-cache")
        .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    if name == "issuers.json" {
        let body = serde_json::to_vec(&issuers()).ok()?;
        return response.header(header::CONTENT_TYPE, "application/json").body(body.into()).ok();
    }
    let ((_, kind, packed), tag) = FILES.iter().zip(&*TAGS).find(|((known, ..), _)| *known == name)?;
    if name.is_empty() {
        response = response
            .header(header::CONTENT_SECURITY_POLICY, policy(&issuers()))
            .header("cross-origin-opener-policy", "same-origin")
            .header(header::REFERRER_POLICY, "no-referrer");
    }
    let response = response
        .header(header::CONTENT_TYPE, *kind)
        .header(header::ETAG, tag)
        .header(header::VARY, "Accept-Encoding");
    let has =
        |name, what: &str| asked.get(name).and_then(|v| v.to_str().ok()).is_some_and(|v| v.contains(what));
    if has(header::IF_NONE_MATCH, tag) {
        response.status(StatusCode::NOT_MODIFIED).body(Bytes::new()).ok()
    } else if has(header::ACCEPT_ENCODING, "gzip") {
        response.header(header::CONTENT_ENCODING, "gzip").body(Bytes::from_static(packed)).ok()
    } else {
        response.body(unpacked(packed).into()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_together_are_small() {
        let size: usize = FILES.iter().map(|(_, _, packed)| packed.len()).sum();
        assert!(size < 308_000, "{size} bytes");
    }

    #[test]
    fn an_issuer_adds_its_origin_to_the_policy_and_nothing_else() {
        let issuer = |url: &str| Issuer { url: url.to_owned(), client_id: String::new() };
        let policy = policy(&[issuer("https://login.example:8443/realm"), issuer("https://a;script-src*")]);
        assert!(policy.contains("connect-src 'self' https://login.example:8443; base-uri"), "{policy}");
    }

    #[test]
    fn files_are_cached_and_follow_accept_encoding() {
        let get = |pairs: &[(header::HeaderName, &str)]| {
            let asked = pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
            answer("", &asked, &Vec::new).unwrap()
        };
        let plain = get(&[]);
        assert!(plain.body().starts_with(b"<!doctype html>"));
        assert_eq!(get(&[(header::ACCEPT_ENCODING, "gzip, br")]).body(), PAGE);
        assert_eq!(
            get(&[(header::IF_NONE_MATCH, plain.headers()[header::ETAG].to_str().unwrap())]).status(),
            304
        );
        assert!(answer("../Cargo.toml", &HeaderMap::new(), &Vec::new).is_none());
    }
}
