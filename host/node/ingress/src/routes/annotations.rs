//! Classifies the unimplemented annotations of other ingress controllers. If one restricts access, the Ingress is
//! *closed*: all its requests get status 403.

use super::snippet_restricts;

/// The annotation domains of controllers that do not contain the word `ingress`. Subdomains also match.
const DOMAINS: [&str; 20] = [
    "apisix.apache.org",
    "bunkerweb.io",
    "citrix.com",
    "f5.com",
    "getambassador.io",
    "haproxy.com",
    "haproxy.org",
    "higress.io",
    "konghq.com",
    "ngrok.com",
    "nginx.com",
    "nginx.org",
    "projectcontour.io",
    "router.openshift.io",
    "traefik.containo.us",
    "traefik.io",
    "tyk.io",
    "voyager.appscode.com",
    "voyagermesh.com",
    "zalando.org",
];

/// Words in the name of an annotation that authenticates clients or filters their addresses. Middlewares, plugins and
/// filters are defined elsewhere, so they may do either.
const RESTRICTING_WORDS: &str = "auth authn authz authentication authorization authenticated basicauth oauth oauth2 oidc \
    openid saml ldap jwt apikey mtls satisfy acl allowed allowlist whitelist denylist blacklist blocklist \
    middleware middlewares modules plugin plugins policies modsecurity owasp waf csrf internal private conditions snis";

/// Like the words above, for phrases of several words.
const RESTRICTING_PHRASES: [&str; 22] = [
    "allow-list",
    "white-list",
    "deny-list",
    "black-list",
    "source-range",
    "inbound-cidrs",
    "security-group",
    "client-ca",
    "verify-client",
    "tls-options",
    "traffic-policy",
    "skipper-filter",
    "skipper-predicate",
    "skipper-routes",
    "deny-ip",
    "allow-ip",
    "allow-methods",
    "block-",
    "app-protect",
    "security-prefix-lists",
    "listen-ports",
    "frontend-ip",
];

/// How an annotation of another controller is treated.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Foreign {
    /// It has no effect.
    Ignored,
    /// Serving the Ingress without it could admit clients that its owner keeps out.
    RestrictsAccess,
}

/// Returns the name of an annotation for another ingress controller, in lower case and with `-` between its words.
pub(super) fn foreign_name(key: &str) -> Option<String> {
    let key = key.to_ascii_lowercase();
    // Traefik 1 also accepted names without a domain.
    let (domain, name) =
        key.split_once('/').or_else(|| Some(("traefik.io", key.strip_prefix("traefik.")?)))?;
    let is_known =
        |known: &&str| domain.strip_suffix(known).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'));
    let is_foreign = domain.split(['.', '-']).any(|label| label == "ingress") || DOMAINS.iter().any(is_known);
    is_foreign.then(|| name.replace(['.', '_'], "-"))
}

/// `None` unless the annotation is for another ingress controller.
pub(super) fn classify(key: &str, value: &str) -> Option<Foreign> {
    let name = foreign_name(key)?;
    let value = value.trim().to_ascii_lowercase();
    // Kong's routes match only requests with these methods and headers.
    let is_condition = key == "konghq.com/methods" || key.starts_with("konghq.com/headers.");
    Some(if is_condition || restricts(&name, &value) { Foreign::RestrictsAccess } else { Foreign::Ignored })
}

/// Whether an annotation restricts access to the whole host, also for the paths of other Ingresses.
pub(super) fn restricts_host(key: &str, value: &str) -> bool {
    let is_of_host = |name: String| {
        ["auth-tls-secret", "server-snippet", "server-snippets", "router-tls-options"]
            .contains(&name.as_str())
    };
    foreign_name(key).is_some_and(is_of_host) && classify(key, value) == Some(Foreign::RestrictsAccess)
}

fn is_in(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

fn restricts(name: &str, value: &str) -> bool {
    let has = |word: &str| name.split('-').any(|own| own == word);
    match (name, value) {
        (_, "" | "false" | "off" | "none") => return false,
        ("scheme", _) => return value == "internal",
        ("tls-minimum-protocol-version", _) => return value == "1.3",
        ("router-pathmatcher", _) => return value != "pathprefix",
        _ if has("actions") => return value.contains("fixed-response"),
        _ if has("snippet") || has("snippets") || name.starts_with("config-") => {
            return has("modsecurity") || snippet_restricts(value);
        }
        _ => {}
    }

    // Rate limit exemptions, CORS origins and a list that allows everyone do not restrict access.
    let is_allow_list = ["allow", "white", "inbound"].iter().any(|word| name.contains(word));
    if has("limit")
        || has("cors")
        || is_allow_list && !value.contains('!') && value.split(',').any(|range| range.trim() == "0.0.0.0/0")
    {
        return false;
    }
    name == "policy"
        || name.split('-').any(|word| is_in(RESTRICTING_WORDS, word))
        || RESTRICTING_PHRASES.iter().any(|phrase| name.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(expected: Option<&Foreign>, lines: &str) {
        for line in lines.lines() {
            let (key, value) = line.trim().split_once('=').unwrap_or((line.trim(), "x"));
            let key = key.replace("N/", "nginx.ingress.kubernetes.io/");
            assert_eq!(classify(&key, value).as_ref(), expected, "{line}");
        }
    }

    #[test]
    fn access_control_is_recognized() {
        check(
            Some(&Foreign::RestrictsAccess),
            "N/auth-type
            N/auth-url
            N/auth-tls-secret
            N/whitelist-source-range=10.0.0.0/8
            N/denylist-source-range=0.0.0.0/0
            N/server-snippet=location /admin { deny all; }
            N/configuration-snippet=auth_request /check;
            ingress.kubernetes.io/auth-secret
            traefik.ingress.kubernetes.io/router.middlewares
            traefik.ingress.kubernetes.io/router.tls.options
            traefik.frontend.auth.basic
            haproxy.org/auth-type
            haproxy.org/allow-list
            haproxy-ingress.github.io/allowlist-source-range=0.0.0.0/0,!192.0.2.0/24
            haproxy.org/backend-config-snippet=http-request deny if !office
            haproxy-ingress.github.io/oauth
            haproxy.router.openshift.io/ip_whitelist
            nginx.org/basic-auth-secret
            nginx.com/jwt-key
            konghq.com/plugins
            alb.ingress.kubernetes.io/inbound-cidrs
            k8s.apisix.apache.org/blocklist-source-range
            ingress.pomerium.io/policy
            ingress.pomerium.io/allowed_users
            N/enable-modsecurity=true
            N/configuration-snippet=if ($country != DE) { return 451; }
            alb.ingress.kubernetes.io/scheme=internal
            alb.ingress.kubernetes.io/conditions.web
            appgw.ingress.kubernetes.io/use-private-ip=true
            k8s.apisix.apache.org/http-block-methods
            konghq.com/methods=GET
            k8s.ngrok.com/modules
            alb.ingress.kubernetes.io/actions.block={\"type\":\"fixed-response\"}
            traefik.ingress.kubernetes.io/router.pathmatcher=Path
            zalando.org/skipper-filter",
        );
    }

    #[test]
    fn other_annotations_close_nothing() {
        check(
            Some(&Foreign::Ignored),
            "N/proxy-body-size
            N/enable-global-auth=false
            N/limit-whitelist
            N/cors-allow-headers=Authorization
            N/whitelist-source-range=0.0.0.0/0, ::/0
            N/configuration-snippet=more_set_headers \"Access-Control-Allow-Headers: Authorization\";
            alb.ingress.kubernetes.io/ssl-policy
            alb.ingress.kubernetes.io/scheme=internet-facing
            N/cors-allow-methods=GET
            N/server-snippet=keepalive_timeout 500;
            traefik.ingress.kubernetes.io/router.priority",
        );
        check(
            None,
            "kubernetes.io/ingress.class\ncert-manager.io/issuer\nexample.com/auth\norlop.dev/timeout\nauthor",
        );
    }
}
