//! The annotations with which other controllers limit an Ingress to HTTP or to HTTPS.

use super::annotations::foreign_name;
use super::nginx::PREFIX;
use crate::views::Annotations;

/// The schemes on which an Ingress is served.
#[derive(Default)]
pub(super) struct Schemes<'a> {
    pub(super) excludes_http: bool,
    pub(super) excludes_https: bool,
    /// HTTP is redirected for the hosts in a `tls` section.
    pub(super) redirects_with_tls: bool,
    /// The annotations that have taken effect.
    pub(super) read: Vec<&'a str>,
}

impl<'a> Schemes<'a> {
    pub(super) fn of(annotations: &'a Annotations) -> Self {
        let mut schemes = Self::default();
        for (key, value) in annotations {
            let name = match key.as_str() {
                "kubernetes.io/ingress.allow-http" => Some("allow-http".to_owned()),
                key if key.starts_with(PREFIX) => None,
                key => foreign_name(key),
            };
            let value = value.trim().to_ascii_lowercase();
            if name.is_some_and(|name| !value.is_empty() && schemes.apply(&name, &value)) {
                schemes.read.push(key);
            }
        }
        schemes
    }

    /// Returns whether the annotation is about schemes.
    fn apply(&mut self, name: &str, value: &str) -> bool {
        let is_on = !matches!(value, "false" | "f" | "0" | "off" | "disabled");
        match name {
            // Traefik's entry points have these names by convention. Any other one may be on a private network.
            "router-entrypoints" | "frontend-entrypoints" | "frontend-entry-points" | "protocols" => {
                let has = |names: [&str; 3]| value.split(',').any(|entry| names.contains(&entry.trim()));
                self.excludes_http |= !has(["web", "http", "grpc"]);
                self.excludes_https |= !has(["websecure", "https", "grpcs"]);
            }
            "listen-ports" if value.starts_with('[') => {
                self.excludes_http |= !value.contains("\"http\"");
                self.excludes_https |= !value.contains("\"https\"");
            }
            "allow-http" => self.excludes_http |= !is_on,
            "insecure-termination" => self.excludes_http |= value != "allow",
            "ssl-redirect" if value == "true" => self.redirects_with_tls = true,
            "router-tls"
            | "router-tls-certresolver"
            | "ssl-redirect"
            | "force-ssl-redirect"
            | "force-https"
            | "redirect-to-https"
            | "http-to-https"
            | "redirect-entry-point"
            | "frontend-redirect-entrypoint" => {
                self.excludes_http |= is_on;
            }
            _ => return false,
        }
        true
    }
}
