//! Decides whether a snippet of nginx's or HAProxy's configuration keeps clients out. Orlop runs no snippets.

use fancy_regex::Regex;
use std::sync::LazyLock;

const RESTRICTING_WORDS: [&str; 15] = [
    "allow",
    "deny",
    "reject",
    "silent-drop",
    "tarpit",
    "auth",
    "satisfy",
    "internal",
    "include",
    "ssl_verify_client",
    "limit_except",
    "401",
    "403",
    "404",
    "444",
];
const RESTRICTING_PREFIXES: [&str; 6] =
    ["auth_", "http_auth", "access_by_lua", "rewrite_by_lua", "secure_link", "modsecurity"];

/// The variables that describe what is requested, and not who requests it.
const REQUEST_VARIABLES: [&str; 9] = [
    "host",
    "http_host",
    "server_name",
    "scheme",
    "http_x_forwarded_proto",
    "request_method",
    "request_uri",
    "uri",
    "http_origin",
];

/// Matches a quoted argument, a comment, a separator or a plain argument.
static TOKEN: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#""(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|#.*|[;{}\n]|[^\s;{}]+"#).ok());

/// Returns the arguments of each statement. nginx ends a statement with a semicolon, and HAProxy with the line.
fn statements(snippet: &str) -> Option<Vec<Vec<&str>>> {
    let tokens = TOKEN.as_ref()?.find_iter(snippet).map(|token| Some(token.ok()?.as_str()));
    let mut tokens: Vec<&str> = tokens.collect::<Option<_>>()?;
    tokens.retain(|token| !token.starts_with('#'));
    Some(tokens.split(|token| matches!(*token, ";" | "\n")).flat_map(split_blocks).collect())
}

/// HAProxy puts a condition into braces too, which then counts as another statement.
fn split_blocks<'a>(tokens: &[&'a str]) -> Vec<Vec<&'a str>> {
    tokens.split(|token| matches!(*token, "{" | "}")).map(<[_]>::to_vec).collect()
}

fn words<'a>(statement: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-';
    statement.iter().flat_map(move |argument| argument.split(is_separator)).filter(|word| !word.is_empty())
}

/// The value of a header can be any word, as in `X-Frame-Options DENY`.
fn sets_header(statement: &[&str]) -> bool {
    matches!(
        statement,
        ["add_header" | "more_set_headers" | "more_set_input_headers" | "proxy_set_header", ..]
            | ["http-request" | "http-response", "set-header" | "add-header", ..]
    )
}

fn rejects(statement: &[&str]) -> bool {
    let words: Vec<&str> = words(statement).collect();
    let is_restricting = |word: &&str| {
        RESTRICTING_WORDS.contains(word) || RESTRICTING_PREFIXES.iter().any(|prefix| word.starts_with(prefix))
    };
    let returns_error =
        |pair: &[&str]| matches!(pair, ["return", code] if code.parse().is_ok_and(|code: u16| code >= 400));

    words.iter().any(is_restricting) || words.windows(2).any(returns_error)
}

fn tests_client(statement: &[&str]) -> bool {
    let variables = statement.iter().flat_map(|argument| argument.split('$').skip(1));
    let mut names =
        variables.filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next());

    words(statement).next() == Some("if")
        && names.any(|name| !name.is_empty() && !REQUEST_VARIABLES.contains(&name))
}

/// Whether a snippet rejects clients, or sends some of them elsewhere, such as to a login page.
pub(crate) fn snippet_restricts(snippet: &str) -> bool {
    let snippet = snippet.to_ascii_lowercase();
    let Some(mut statements) = statements(&snippet) else { return true };
    statements.retain(|statement| !sets_header(statement));

    let mut for_some_clients = statements.iter().skip_while(|statement| !tests_client(statement));
    statements.iter().any(|statement| rejects(statement))
        || for_some_clients.any(|statement| matches!(statement.first(), Some(&("return" | "rewrite"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_comments_and_redirects_for_everybody_restrict_nothing() {
        for snippet in [
            "add_header X-Frame-Options DENY always;",
            "more_set_headers \"Content-Security-Policy: default-src 'self'; sandbox allow\";",
            "client_max_body_size 1g; # allow large uploads, don't deny them",
            "http-response set-header X-Frame-Options DENY",
            "if ($host ~ ^www\\.example$) { return 301 https://example$request_uri; }",
            "if ($request_method = OPTIONS) { return 204; }",
        ] {
            assert!(!snippet_restricts(snippet), "{snippet}");
        }
    }

    #[test]
    fn a_restriction_is_found_beside_them() {
        for snippet in [
            "add_header X-Frame-Options DENY; deny all;",
            "add_header A \"#\"; deny all;",
            "# office\nallow 10.0.0.0/8;",
            "http-request set-header A b\nhttp-request deny if !{ src 10.0.0.0/8 }",
            "if ($http_x_key != abc) { return 302 https://login.example; }",
            "if($cookie_session = \"\") {\n  rewrite ^ /login;\n}",
            "include /etc/nginx/access.conf;",
        ] {
            assert!(snippet_restricts(snippet), "{snippet}");
        }
    }
}
