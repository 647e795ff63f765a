//! Decides whether a snippet of nginx's or HAProxy's configuration can be left out. Orlop runs no snippets.
//!
//! There are too many ways to keep a client out to list them. So a snippet counts as a restriction unless each of its
//! directives is known to be none.

use fancy_regex::Regex;
use std::sync::LazyLock;

/// The directives of nginx that cannot keep a request from its backend. A final `_` stands for a family of them.
const NGINX: &str = "access_log add_header add_trailer allow charset chunked_transfer_encoding client_body_ client_header_ \
    client_max_body_size default_type error_log error_page etag expires grpc_read_timeout grpc_send_timeout \
    grpc_set_header grpc_socket_keepalive gzip gzip_ http2_ if keepalive_ large_client_header_buffers limit_conn limit_conn_ limit_rate \
    limit_req limit_req_ location log_ more_clear_headers more_set_headers opentelemetry_ proxy_buffer_size \
    proxy_buffering proxy_buffers proxy_busy_buffers_size proxy_cache proxy_cache_ proxy_connect_timeout proxy_cookie_ \
    proxy_hide_header proxy_http_version proxy_ignore_ proxy_intercept_errors proxy_max_temp_file_size proxy_next_upstream \
    proxy_no_cache proxy_pass_header proxy_read_timeout proxy_redirect proxy_request_buffering proxy_send_timeout \
    proxy_set_header proxy_socket_keepalive resolver send_timeout sendfile server_tokens set sub_filter sub_filter_ tcp_ \
    underscores_in_headers";

/// The blocks of nginx that define something else than the handling of an Ingress's requests.
const NGINX_DEFINITIONS: [&str; 5] = ["geo", "map", "server", "types", "upstream"];

const MAX_DEPTH: usize = 16;

/// Matches a quoted argument, a comment, a separator or a plain argument, which can contain `${variable}`.
static NGINX_TOKEN: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r#""(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|#.*|[;{}]|(?:\$\{\w*\}|[^\s;{}])+"#).ok()
});

fn is_harmless_directive(name: &str) -> bool {
    let matches = |known: &str| name == known || known.ends_with('_') && name.starts_with(known);
    NGINX.split_whitespace().any(matches) && !name.contains("lua")
}

/// A backend may trust a header such as `X-Forwarded-User`, which the proxy must therefore remove from requests.
fn removes_identity(statement: &[&str]) -> bool {
    matches!(statement, ["proxy_set_header", header, "\"\"" | "''"] if !matches!(*header, "accept-encoding" | "connection"))
}

/// `blocks` are the statements that opened the enclosing blocks.
fn is_harmless_statement(statement: &[&str], blocks: &[Vec<&str>]) -> bool {
    let Some(name) = statement.first().and_then(|word| word.split('(').next()) else { return true };

    let outermost = blocks.first().and_then(|block| block.first()).unwrap_or(&name);
    let is_preflight =
        |block: &Vec<&str>| block.concat().replace(['"', '\''], "") == "if($request_method=options)";

    is_harmless_directive(name) && !removes_identity(statement)
        || NGINX_DEFINITIONS.contains(outermost)
        || name == "return" && blocks.iter().any(is_preflight)
}

fn is_harmless_for_nginx(snippet: &str) -> Option<bool> {
    let mut blocks = Vec::new();
    let mut statement = Vec::new();
    for token in NGINX_TOKEN.as_ref()?.find_iter(snippet) {
        let token = token.ok()?.as_str();
        if !matches!(token, ";" | "{" | "}") {
            statement.extend((!token.starts_with('#')).then_some(token));
            continue;
        }

        if !is_harmless_statement(&statement, &blocks) || blocks.len() > MAX_DEPTH {
            return Some(false);
        }

        let complete = std::mem::take(&mut statement);
        match token {
            "{" => blocks.push(complete),
            "}" => _ = blocks.pop()?,
            _ => {}
        }
    }
    Some(is_harmless_statement(&statement, &blocks))
}

fn is_harmless_for_haproxy(snippet: &str) -> bool {
    let mut lines = snippet.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.all(|line| {
        matches!(
            line.split_whitespace().collect::<Vec<_>>()[..],
            ["acl" | "balance" | "compression" | "cookie" | "option" | "retries" | "timeout", ..]
                | ["http-request" | "http-response", "add-header" | "del-header" | "set-header", ..]
        )
    })
}

/// Whether serving an Ingress without the snippet could admit a request that the snippet keeps from the backend.
pub(crate) fn snippet_restricts(snippet: &str) -> bool {
    let snippet = snippet.to_ascii_lowercase();
    is_harmless_for_nginx(&snippet) != Some(true) && !is_harmless_for_haproxy(&snippet)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_and_tuning_restrict_nothing() {
        for snippet in [
            "add_header X-Frame-Options\n  DENY always;",
            "more_set_headers \"Content-Security-Policy: default-src 'self'; sandbox allow\";",
            "client_max_body_size 1g; # allow large uploads, don't deny them",
            "proxy_set_header Connection \"\";",
            "error_page 404 /404.html; allow all;",
            "location ~ \\.css$ { expires 1h; }",
            "if ($request_method = 'OPTIONS') { add_header Vary Origin; return 204; }",
            "server { listen 18080; location /status { allow 127.0.0.1; deny all; } }",
            "timeout server 5m\nhttp-response set-header X-Frame-Options DENY",
        ] {
            assert!(!snippet_restricts(snippet), "{snippet}");
        }
    }

    #[test]
    fn any_other_directive_is_a_restriction() {
        for snippet in [
            "add_header A \"#\"; deny all;",
            "# office\nallow 10.0.0.0/8; deny all",
            "map $a $b { default 1; } deny all;",
            "location /metrics { return 301 /; }",
            "if (${remote_addr}\n != 10.0.0.1) { rewrite ^ /login; }",
            "if ($request_method != OPTIONS) { return 204; }",
            "http-request set-header A b\nhttp-request redirect location /login unless { src 10.0.0.0/8 }",
            "proxy_set_header X-WEBAUTH-USER \"\";",
            "include /etc/nginx/access.conf;",
            "set_by_lua $a 'ngx.exit(403)';",
            "}",
            &"if ($a) {".repeat(100),
        ] {
            assert!(snippet_restricts(snippet), "{snippet}");
        }
    }
}
