//! The annotations that restrict access. Any error in them closes the Ingress.

use super::{PREFIX, Reader, URL, list};
use crate::access::external::{External, Server};
use crate::access::htpasswd::Format;
use crate::access::remote::{Remote, is_forbidden};
use crate::access::{Access, Basic};
use crate::backends::Protocol;
use crate::nginx_config::{self, ALLOW, AUTH_URL, BLOCK, Config, DENY, FORCE_HTTPS};
use crate::routes::Builder;
use crate::settings::{CLASS, cidrs};
use crate::template::Template;
use crate::views::ClassView;
use http::uri::Authority;
use http::{HeaderName, HeaderValue, Method};
use ipnet::IpNet;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::IntOrString;
use orlop_types::prelude::*;
use std::net::IpAddr;
use std::sync::Arc;

const MAX_HEADERS: usize = 64;

/// The access control that applies to all Ingresses of a class.
#[derive(Default)]
pub(in crate::routes) struct ClassAccess {
    allow: Arc<[IpNet]>,
    deny: Arc<[IpNet]>,
    blocked: Arc<[IpNet]>,
    pub(in crate::routes) forces_https: bool,
    /// An Ingress is closed unless it has its own authentication service, or opts out.
    has_auth_url: bool,
    /// Why all Ingresses are closed.
    errors: Vec<String>,
}

impl ClassAccess {
    pub(in crate::routes) fn new(class: &Object, config: Option<&Config>) -> Self {
        let mut access = Self::default();
        match ClassView::decode(class) {
            Ok(view) if view.spec.parameters.is_none() => {}
            Ok(_) => access.errors.push(format!(
                "the parameters of the IngressClass {} are not supported, and may restrict access; remove them",
                class.name()
            )),
            Err(error) => access.errors.push(ErrorChain(&error).to_string()),
        }

        for (key, value) in config.into_iter().flatten() {
            match (key.as_str(), cidrs(value)) {
                (ALLOW, Ok(list)) if !list.is_empty() => access.allow = list.into(),
                (DENY, Ok(list)) => access.deny = list.into(),
                (BLOCK, Ok(list)) => access.blocked = list.into(),
                (FORCE_HTTPS, _) => access.forces_https = value != "false",
                (AUTH_URL, _) => access.has_auth_url = true,
                _ => access.errors.push(unenforced(key)),
            }
        }
        access
    }
}

fn unenforced(key: &str) -> String {
    format!(
        "{key} of ingress-nginx's ConfigMap is invalid or not implemented; remove it from that ConfigMap or, if that is \
         deleted, from the annotation {} of the IngressClass {CLASS}",
        nginx_config::ANNOTATION
    )
}

struct AuthUrl {
    is_tls: bool,
    /// `None` for the host of the request.
    authority: Option<Authority>,
    target: Template,
}

impl AuthUrl {
    fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").filter(|_| !url.contains([' ', '"', '#']))?;
        let is_tls = scheme.eq_ignore_ascii_case("https");
        let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let authority = match host {
            _ if !is_tls && !scheme.eq_ignore_ascii_case("http") && scheme != "$scheme" => return None,
            "$host" | "${host}" | "$http_host" | "$best_http_host" | "$server_name" => None,
            _ if scheme == "$scheme" || host.contains(['$', '@']) => return None,
            _ => {
                let authority: Authority = host.to_ascii_lowercase().parse().ok()?;
                let has_valid_port = authority.port_u16().is_some() || authority.host() == authority.as_str();
                Some(Some(authority).filter(|it| has_valid_port && !it.host().is_empty())?)
            }
        };
        let target = Template::parse(&format!("/{}", target.strip_prefix('/').unwrap_or(target)))?;
        Some(Self { is_tls, authority, target })
    }
}

/// Parses the name of a header that a tenant may set or copy, which excludes headers that frame or address the message.
fn header_name(name: &str) -> Option<HeaderName> {
    let reserved = ["content-length", "transfer-encoding", "connection", "upgrade", "host"];
    name.parse::<HeaderName>().ok().filter(|name| !reserved.contains(&name.as_str()))
}

/// Parses an `auth-snippet` that consists only of `proxy_set_header` directives, as Authelia and authentik document it.
fn snippet(text: &str) -> Option<Vec<(HeaderName, Template)>> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
    let text = lines.join(" ");
    let directive = |directive: &str| {
        let (name, value) = directive.strip_prefix("proxy_set_header ")?.trim_start().split_once(' ')?;
        let value = value.trim();
        let quoted = ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        let value = quoted
            .or((!value.contains(' ')).then_some(value))
            .filter(|value| !value.contains(['"', '\'', '\\']))?;
        Some((header_name(name)?, Template::parse(value)?))
    };
    let headers: Option<Vec<_>> =
        text.split(';').map(str::trim).filter(|text| !text.is_empty()).map(directive).collect();
    headers.filter(|headers| headers.len() <= MAX_HEADERS)
}

/// The sign-in URL, with the URL of the request in `parameter` unless it has that parameter already.
fn signin(url: &str, parameter: &str) -> Option<Template> {
    let query = url.split_once('?').map(|(_, query)| query);
    if query.is_some_and(|query| query.split('&').any(|pair| pair.split('=').next() == Some(parameter))) {
        return Template::parse(url);
    }
    let separator = if query.is_some() { '&' } else { '?' };
    Template::parse(&format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri"))
}

impl Reader<'_> {
    /// Whether an annotation that switches access control on is set.
    fn is_on(&self, name: &str) -> bool {
        self.peek(name).is_some_and(|value| !matches!(value, "false" | "off" | "none"))
    }
}

impl Builder<'_> {
    pub(super) fn access(
        &mut self,
        object: &Arc<Object>,
        reader: &mut Reader<'_>,
        class: &ClassAccess,
    ) -> Access {
        reader.fatal.extend(class.errors.iter().cloned());
        if reader.flag("enable-global-auth") != Some(false) && class.has_auth_url && !reader.is_on("auth-url")
        {
            reader.fatal.push(unenforced(AUTH_URL));
        }

        let mut read = |name| {
            let parse = |text| cidrs(text).ok().filter(|all| !all.is_empty());
            reader.critical(name, "a comma-separated list of IP addresses and CIDRs", parse)
        };
        // The second name is used only if the first is absent. Otherwise it stays unread and closes the Ingress.
        let allow =
            read("allowlist-source-range").or_else(|| read("whitelist-source-range")).unwrap_or_default();
        let deny = read("denylist-source-range").unwrap_or_default();
        reader.satisfied("whitelist-source-range", |text| cidrs(text).is_ok_and(|same| same == allow));
        let satisfy = reader
            .critical("satisfy", "all or any", |value| ["all", "any"].contains(&value).then_some(value));
        Access {
            // As in ingress-nginx, the list of an Ingress replaces that of the ConfigMap.
            allow: if allow.is_empty() { class.allow.clone() } else { allow.into() },
            deny: if deny.is_empty() { class.deny.clone() } else { deny.into() },
            blocked: class.blocked.clone(),
            basic: if reader.is_on("auth-type") { self.basic(object, reader) } else { None },
            external: if reader.is_on("auth-url") { self.external(object, reader) } else { None },
            satisfies_any: satisfy == Some("any"),
        }
    }

    fn basic(&mut self, object: &Arc<Object>, reader: &mut Reader<'_>) -> Option<Basic> {
        reader.critical("auth-type", "basic", |kind| (kind == "basic").then_some(()));
        let format = reader.critical("auth-secret-type", "auth-file or auth-map", |format| match format {
            "auth-file" => Some(Format::File),
            "auth-map" => Some(Format::Map),
            _ => None,
        });
        let challenge = reader.critical("auth-realm", "one line of text", |realm| {
            format!("Basic realm=\"{}\"", realm.replace('\\', "\\\\").replace('"', "\\\""))
                .parse::<HeaderValue>()
                .ok()
        });
        if reader.peek("auth-secret").is_none() {
            reader.fatal.push(format!("{PREFIX}auth-type needs {PREFIX}auth-secret"));
        }
        let name = reader.critical(
            "auth-secret",
            "the name of a Secret in the namespace of the Ingress",
            |reference| {
                let (namespace, name) = reference.split_once('/').unwrap_or((object.namespace(), reference));
                (namespace == object.namespace() && crate::is_name(name)).then_some(name)
            },
        )?;
        let (format, key) =
            (format.unwrap_or(Format::File), (object.namespace().to_owned(), name.to_owned()));
        let (passwords, problem) = self.secrets.passwords.get(self.watcher, &key, |it| it.problem(format));
        if let Some(problem) = problem {
            self.findings.warn(
                object,
                "InvalidAuthSecret",
                format!("auth-type is basic, but {problem}; without a usable entry, requests get status 503"),
            );
        }
        Some(Basic {
            passwords,
            format,
            challenge: challenge.unwrap_or(HeaderValue::from_static("Basic realm=\"\"")),
        })
    }

    fn external(&mut self, object: &Arc<Object>, reader: &mut Reader<'_>) -> Option<External> {
        let url = reader.critical(
            "auth-url",
            "an http or https URL whose host is a name, an address or $host",
            AuthUrl::parse,
        );
        let method = reader.critical("auth-method", "an HTTP method", |method| {
            method.to_ascii_uppercase().parse::<Method>().ok().filter(|method| *method != Method::CONNECT)
        });
        let response_headers =
            reader.critical("auth-response-headers", "a comma-separated list of header names", |names| {
                let mut names: Vec<HeaderName> = list(names).map(header_name).collect::<Option<_>>()?;
                names.sort_by(|a, b| a.as_str().cmp(b.as_str()));
                names.dedup();
                (names.len() <= MAX_HEADERS).then_some(names)
            });
        let parameter = reader.text("auth-signin-redirect-param").unwrap_or("rd");
        let signin = reader.critical("auth-signin", URL, |url| signin(url, parameter));
        let redirect = reader.critical("auth-request-redirect", URL, Template::parse);
        let mut request_headers =
            Vec::from_iter(redirect.map(|url| (HeaderName::from_static("x-auth-request-redirect"), url)));
        request_headers.extend(
            reader.critical("auth-snippet", "only proxy_set_header directives", snippet).unwrap_or_default(),
        );
        let always_sets_cookie = reader.flag("auth-always-set-cookie") == Some(true);
        for name in [
            "auth-cache-key",
            "auth-cache-duration",
            "auth-keepalive",
            "auth-keepalive-requests",
            "auth-keepalive-share-vars",
            "auth-keepalive-timeout",
        ] {
            if reader.text(name).is_some() {
                reader.ignored.push(format!(
                    "{PREFIX}{name} has no effect: every request is checked, over pooled connections"
                ));
            }
        }
        let AuthUrl { is_tls, authority, target } = url?;
        let server = match &authority {
            Some(authority) => self.auth_server(object, reader, authority, is_tls)?,
            None => Server::SameHost,
        };
        Some(External {
            server,
            authority: authority.map(|authority| authority.to_string()),
            target,
            method: method.unwrap_or(Method::GET),
            request_headers,
            response_headers: response_headers.unwrap_or_default(),
            signin,
            always_sets_cookie,
        })
    }

    fn auth_server(
        &mut self,
        object: &Arc<Object>,
        reader: &mut Reader<'_>,
        authority: &Authority,
        is_tls: bool,
    ) -> Option<Server> {
        let host = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
        let port = authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let relative =
            host.strip_suffix(self.cluster_domain).and_then(|rest| rest.strip_suffix('.')).unwrap_or(host);
        if let Some((name, namespace)) =
            relative.strip_suffix(".svc").and_then(|service| service.split_once('.'))
        {
            let protocol = Some(Protocol { is_http2: false, is_tls });
            let port = IntOrString::Int(port.into());
            let backend =
                self.backend(object, (namespace.to_owned(), name.to_owned()), Some(&port), protocol);
            if let Err(why) = &backend {
                self.findings.warn(
                    object,
                    "InvalidBackend",
                    format!("{PREFIX}auth-url: {why}; requests get status 500"),
                );
            }
            return Some(Server::Service(backend.ok()));
        }
        if host.rsplit('.').next() == Some("localhost") || host.parse::<IpAddr>().is_ok_and(is_forbidden) {
            reader
                .fatal
                .push(format!("{PREFIX}auth-url must not be a loopback, link-local or metadata address"));
            return None;
        }
        Some(Server::Remote(Remote::new(host, port, is_tls)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_choose_the_authentication_server() {
        for url in [
            "https://$http_x_server/",
            "https://sso.$host/",
            "https://$host:81/",
            "http://a@b/",
            "http://a:x/",
            "ftp://a",
            "/auth",
        ] {
            assert!(AuthUrl::parse(url).is_none(), "{url}");
        }
    }

    #[test]
    fn snippets_may_only_set_headers() {
        let valid = "# for Authelia\nproxy_set_header X-Forwarded-Method $request_method;\nproxy_set_header  A \"b c\";";
        assert_eq!(snippet(valid).unwrap().len(), 2);
        for text in [
            "return 200;",
            "proxy_set_header Content-Length 5;",
            "proxy_set_header A \"b;c\";",
            "proxy_set_header A b c;",
        ] {
            assert!(snippet(text).is_none(), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_value_panics(text in r#"(http://|proxy_set_header |\$host|[a/?:;\[\]"' é\n$]){0,10}"#) {
            _ = (AuthUrl::parse(&text), snippet(&text), signin(&text, "rd"), super::super::size(&text));
        }
    }
}
