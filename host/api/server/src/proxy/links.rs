//! Rewrites a backend's links to go through the proxy.

use super::{clean_path, encode_path};

/// The context for rewriting a backend's links.
#[derive(Clone, Debug)]
pub(super) struct Links {
    /// The path of the subresource, URL-encoded.
    base: String,
    /// The hosts that refer to the backend: its address, and the host that the client requested.
    hosts: [String; 2],
}

impl Links {
    pub(super) fn new(base: &str, backend: String, asked: String) -> Self {
        Self { base: encode_path(base), hosts: [backend, asked] }
    }

    /// Returns the link for a client of the proxy, or `None` if it is relative or points to another host.
    pub(super) fn rewrite(&self, link: &str) -> Option<String> {
        let (host, rest) = split(link)?;
        if !host.is_empty() && !self.hosts.iter().any(|own| own == host) {
            return None;
        }
        let end = rest.find(['?', '#']).unwrap_or(rest.len());
        let (path, tail) = rest.split_at(end);
        if !path.starts_with('/') {
            return None;
        }
        let below =
            path.strip_prefix(&self.base).is_some_and(|more| more.is_empty() || more.starts_with('/'));
        match (below, host.is_empty()) {
            (true, true) => None,
            (true, false) => Some(format!("{path}{tail}")),
            (false, _) => Some(format!("{}{}{tail}", self.base, clean_path(path))),
        }
    }
}

/// Splits an HTTP or schemeless link into its host, which may be empty, and the rest.
fn split(link: &str) -> Option<(&str, &str)> {
    let rest = match link.split_once(':') {
        Some((scheme, rest)) if !scheme.contains(['/', '?', '#']) => {
            let http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
            // Without a host, the link would be relative to a page with the same scheme.
            if !http || !rest.starts_with("//") {
                return None;
            }
            rest
        }
        _ => link,
    };
    match rest.strip_prefix("//") {
        Some(rest) => Some(rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()))),
        None => Some(("", rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_the_backend_lead_through_the_proxy() {
        let base = "/api/v1/namespaces/default/pods/http:web:80/proxy";
        let links = Links::new(base, "10.0.0.7:80".into(), "localhost:8001".into());
        let below = |path: &str| Some(format!("{base}{path}"));
        for (link, wanted) in [
            ("/a?b=1&amp;c#d", below("/a?b=1&amp;c#d")),
            ("/", below("/")),
            ("/a/", below("/a/")),
            ("/../../secret", below("/secret")),
            ("http://10.0.0.7:80/a", below("/a")),
            ("https://localhost:8001/a/", below("/a/")),
            ("//10.0.0.7:80/a", below("/a")),
            (&format!("http://localhost:8001{base}/a?b"), below("/a?b")),
            (&format!("{base}/a"), None),
            (&format!("{base}x/a"), Some(format!("{base}{base}x/a"))),
            ("http://example.com/a", None),
            ("//example.com/a", None),
            ("http://10.0.0.7/a", None),
            ("http://10.0.0.7:80", None),
            ("a/b", None),
            ("?x=/a", None),
            ("#/a", None),
            ("", None),
            ("a/b:c", None),
            ("mailto:a@example.com", None),
            ("javascript:alert(1)", None),
            ("http:/a", None),
        ] {
            assert_eq!(links.rewrite(link), wanted, "{link}");
        }
    }
}
