//! The annotations of ingress-nginx. Those that are not read here are left to [`super::annotations`].

mod access;

pub(super) use access::ClassAccess;

use super::Builder;
use crate::backends::Protocol;
use crate::balance::{Affinity, Canary};
use crate::cors::Cors;
use crate::pattern::{Patterns, Rewrite};
use crate::policy::Policy;
use crate::template::Template;
use crate::views::Annotations;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
};
use http::{HeaderName, HeaderValue, StatusCode};
use orlop_apimachinery::Object;
use orlop_types::networking::v1::IngressServiceBackend;
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const PREFIX: &str = "nginx.ingress.kubernetes.io/";
const URL: &str = "a URL with supported variables";

/// Reads annotations, and records which were read and which are invalid. Messages never contain a value.
pub(super) struct Reader<'a> {
    /// Trimmed values by name, without the prefix. Some are read for each rule, which must not cost their length.
    values: HashMap<&'a str, &'a str>,
    read: HashSet<&'static str>,
    /// Errors after which a default applies.
    pub(super) ignored: Vec<String>,
    /// Errors after which the Ingress must not be served.
    pub(super) fatal: Vec<String>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(annotations: &'a Annotations) -> Self {
        let values =
            annotations.iter().filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.trim())));
        Self { values: values.collect(), read: HashSet::new(), ignored: Vec::new(), fatal: Vec::new() }
    }

    pub(super) fn was_read(&self, key: &str) -> bool {
        key.strip_prefix(PREFIX).is_some_and(|name| self.read.contains(name))
    }

    fn peek(&self, name: &str) -> Option<&'a str> {
        self.values.get(name).copied().filter(|value| !value.is_empty())
    }

    fn text(&mut self, name: &'static str) -> Option<&'a str> {
        self.read.insert(name);
        self.peek(name)
    }

    /// Reads a value that is ignored if it is invalid.
    fn optional<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(self.text(name)?);
        if value.is_none() {
            self.ignored.push(format!("{PREFIX}{name} is ignored: it must be {expected}"));
        }
        value
    }

    /// Reads a value that closes the Ingress if it is invalid.
    fn critical<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(self.text(name)?);
        if value.is_none() {
            self.fatal.push(format!("{PREFIX}{name} must be {expected}"));
        }
        value
    }

    pub(super) fn flag(&mut self, name: &'static str) -> Option<bool> {
        self.optional(name, "true or false", |value| {
            let is_one_of = |words: [&str; 3]| words.iter().any(|word| word.eq_ignore_ascii_case(value));
            let is_true = is_one_of(["true", "t", "1"]);
            (is_true || is_one_of(["false", "f", "0"])).then_some(is_true)
        })
    }

    fn number(&mut self, name: &'static str) -> Option<u32> {
        self.optional(name, "a number", |value| value.parse().ok())
    }

    fn seconds(&mut self, name: &'static str) -> Option<Duration> {
        self.optional(name, "a positive number of seconds", |value| {
            let seconds = value.strip_suffix('s').unwrap_or(value).parse::<u32>().ok()?;
            (seconds > 0).then(|| Duration::from_secs(seconds.into()))
        })
    }

    fn header_value(&mut self, name: &'static str) -> Option<HeaderValue> {
        // Long lists are often written as a YAML block.
        self.optional(name, "a valid header value", |value| value.replace('\n', " ").parse().ok())
    }

    /// Accepts an annotation that requests this controller's default behavior.
    fn satisfied(&mut self, name: &'static str, is_satisfied: impl FnOnce(&str) -> bool) {
        if self.peek(name).is_none_or(is_satisfied) {
            self.read.insert(name);
        }
    }

    /// Whether the paths of the Ingress are regular expressions.
    pub(super) fn uses_regex(&mut self, path: &str) -> bool {
        self.flag("use-regex") == Some(true) || self.rewrites(path)
    }

    /// A `rewrite-target` that equals the path changes nothing.
    pub(super) fn rewrites(&self, path: &str) -> bool {
        self.peek("rewrite-target").is_some_and(|target| target != path)
    }

    pub(super) fn canary(&mut self, namespace: &str, patterns: &mut Patterns) -> Canary {
        Canary {
            header: self.optional("canary-by-header", "a header name", |name| name.parse().ok()),
            header_value: self.text("canary-by-header-value").map(str::to_owned),
            header_pattern: self.critical(
                "canary-by-header-pattern",
                "a regular expression within the size limits",
                |text| patterns.get(namespace, text).ok(),
            ),
            cookie: self.text("canary-by-cookie").map(str::to_owned),
            weight: self.number("canary-weight").unwrap_or(0),
            total: self.number("canary-weight-total").unwrap_or(100).max(100),
        }
    }

    fn redirect(&mut self) -> Option<(StatusCode, Template)> {
        let mut read = |name, code, default| {
            let url = self.critical(name, URL, Template::parse)?;
            let status = self.optional(code, "a status from 300 to 308", |code| {
                code.parse::<StatusCode>().ok().filter(|status| (300..=308).contains(&status.as_u16()))
            });
            Some((status.unwrap_or(default), url))
        };
        read("temporal-redirect", "temporal-redirect-code", StatusCode::FOUND)
            .or_else(|| read("permanent-redirect", "permanent-redirect-code", StatusCode::MOVED_PERMANENTLY))
    }

    fn cors(&mut self) -> Option<Cors> {
        const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
        const HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
        self.flag("enable-cors").filter(|is_enabled| *is_enabled)?;
        let mut origins: Vec<String> =
            list(self.text("cors-allow-origin").unwrap_or("*")).map(str::to_ascii_lowercase).collect();
        let (allows_all, count) = (origins.iter().any(|origin| origin == "*"), origins.len());
        origins.retain(|origin| {
            let is_host = |host: &str| {
                !host.is_empty() && !host.strip_prefix("*.").unwrap_or(host).contains(['*', '/', '$'])
            };
            origin == "null" || origin.split_once("://").is_some_and(|(_, host)| is_host(host))
        });
        if !allows_all && origins.len() < count {
            self.ignored.push(format!(
                "{PREFIX}cors-allow-origin has entries that are ignored: write each as scheme://host[:port]"
            ));
        }
        let or = |value: Option<HeaderValue>, default| value.unwrap_or(HeaderValue::from_static(default));
        let mut headers = vec![
            (ACCESS_CONTROL_ALLOW_METHODS, or(self.header_value("cors-allow-methods"), METHODS)),
            (ACCESS_CONTROL_ALLOW_HEADERS, or(self.header_value("cors-allow-headers"), HEADERS)),
            (ACCESS_CONTROL_MAX_AGE, self.number("cors-max-age").unwrap_or(1_728_000).into()),
        ];
        headers.extend(
            self.header_value("cors-expose-headers").map(|value| (ACCESS_CONTROL_EXPOSE_HEADERS, value)),
        );
        if self.flag("cors-allow-credentials") != Some(false) {
            headers.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")));
        }
        Some(Cors { origins: (!allows_all).then_some(origins), headers })
    }

    fn affinity(&mut self) -> Option<Affinity> {
        self.optional("affinity", "cookie", |kind| (kind == "cookie").then_some(()))?;
        self.satisfied("affinity-mode", |mode| mode == "persistent");
        self.satisfied("session-cookie-change-on-failure", |value| value == "true");
        let attribute =
            |value: &'a str| value.bytes().all(|c| c.is_ascii_graphic() && c != b';').then_some(value);
        let same_site = |value: &str| {
            ["None", "Lax", "Strict"].into_iter().find(|known| known.eq_ignore_ascii_case(value))
        };
        let attributes = [
            self.number("session-cookie-max-age").map(|seconds| format!("; Max-Age={seconds}")),
            self.optional("session-cookie-domain", "a domain", attribute)
                .map(|domain| format!("; Domain={domain}")),
            self.optional("session-cookie-samesite", "None, Lax or Strict", same_site)
                .map(|it| format!("; SameSite={it}")),
        ];
        let name = self.optional("session-cookie-name", "a cookie name", |name| {
            name.parse::<HeaderName>().ok().map(|_| name)
        });
        Some(Affinity {
            name: name.unwrap_or("INGRESSCOOKIE").to_owned(),
            path: self.optional("session-cookie-path", "a path", attribute).map(str::to_owned),
            attributes: attributes.into_iter().flatten().collect(),
            expires: self.number("session-cookie-expires"),
            is_secure: self.flag("session-cookie-secure"),
        })
    }

    /// The redirect for the path `/`.
    pub(super) fn app_root(&mut self) -> Option<Template> {
        self.optional("app-root", "a path other than /", |path| {
            Template::parse(&format!("$scheme://$best_http_host{path}"))
                .filter(|_| path.starts_with('/') && path != "/")
        })
    }

    /// The `Host` header for the Service of one rule.
    pub(super) fn upstream_host(
        &mut self,
        namespace: &str,
        service: Option<&IngressServiceBackend>,
    ) -> Option<String> {
        self.optional(
            "upstream-vhost",
            "a host of at most 300 characters, with no variables but $service_name, $service_port and $namespace",
            |host| {
                // Each rule gets a copy.
                if host.len() > 300 {
                    return None;
                }

                let port = service.and_then(|it| it.port.clone()).unwrap_or_default();
                let port = port.name.unwrap_or_else(|| json!(port.number).to_string());
                let host = host
                    .replace("$service_name", service.map_or("", |it| &it.name))
                    .replace("$service_port", &port)
                    .replace("$namespace", namespace);
                (host.parse::<http::uri::Authority>().is_ok() && !host.contains(['$', '@'])).then_some(host)
            },
        )
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// A size as nginx writes it, such as `8m`.
fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

fn protocol(text: &str) -> Option<Protocol> {
    let (is_http2, is_tls) = match text.to_ascii_uppercase().as_str() {
        "HTTP" => (false, false),
        "HTTPS" => (false, true),
        "GRPC" => (true, false),
        "GRPCS" => (true, true),
        _ => return None,
    };
    Some(Protocol { is_http2, is_tls })
}

impl Builder<'_> {
    /// `is_nginx_class` adds what ingress-nginx does without any annotation.
    pub(super) fn policy(
        &mut self,
        object: &Arc<Object>,
        reader: &mut Reader<'_>,
        is_nginx_class: bool,
        class: &ClassAccess,
    ) -> Policy {
        // Bodies are streamed, and response headers may be far larger than nginx's buffers.
        reader.satisfied("proxy-buffering", |value| value == "off");
        reader.satisfied("proxy-request-buffering", |value| value == "off");
        reader.satisfied("proxy-max-temp-file-size", |value| value == "0");
        reader.satisfied("proxy-buffer-size", |value| size(value).is_some_and(|bytes| bytes <= 256 << 10));
        reader.satisfied("proxy-http-version", |value| value == "1.1");
        reader.satisfied("load-balance", |value| value == "round_robin");
        reader.satisfied("preserve-trailing-slash", |value| value == "true");
        reader.critical(
            "proxy-ssl-verify",
            "off: the certificates of backends cannot be verified",
            |value| (value == "off").then_some(()),
        );
        Policy {
            access: self.access(object, reader, class),
            cors: reader.cors(),
            redirect: reader.redirect(),
            rewrite: reader.critical(
                "rewrite-target",
                "a path or URL with supported variables",
                Rewrite::parse,
            ),
            protocol: reader.optional("backend-protocol", "HTTP, HTTPS, GRPC or GRPCS", protocol),
            affinity: reader.affinity(),
            hash_by: reader.optional("upstream-hash-by", "text with supported variables", Template::parse),
            max_body_bytes: reader
                .optional("proxy-body-size", "a size such as 8m", size)
                .filter(|bytes| *bytes > 0),
            connect_timeout: reader.seconds("proxy-connect-timeout"),
            send_timeout: reader.seconds("proxy-send-timeout"),
            read_timeout: reader.seconds("proxy-read-timeout"),
            forwarded_prefix: reader.optional("x-forwarded-prefix", "a path without variables", |path| {
                path.parse().ok().filter(|_| !path.contains('$'))
            }),
            adds_request_id: is_nginx_class,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_those_of_nginx() {
        assert_eq!(["0", "512", "1k", "8M", "2g"].map(size), [0, 512, 1024, 8 << 20, 2 << 30].map(Some));
        assert_eq!(["8Mi", "1.5m", "-1", "m", "99999999999999g", "é"].map(size), [None; 6]);
    }
}
