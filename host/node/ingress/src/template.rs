//! Text with nginx's variables, such as `https://$host/oauth2/start?rd=$escaped_request_uri`.

use crate::forward::origin::Origin;
use crate::request_line::percent_encoded;
use http::header::COOKIE;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::borrow::Cow;
use std::sync::Arc;

const MAX_BYTES: usize = 4096;
/// Each variable can expand to a whole header.
const MAX_PIECES: usize = 64;
/// All but the unreserved characters of RFC 3986.
pub(crate) const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The request that variables refer to.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) request: &'a Parts,
    pub(crate) origin: &'a Origin,
    pub(crate) authority: &'a Authority,
}

impl<'a> Context<'a> {
    /// Path and query.
    pub(crate) fn request_uri(&self) -> Cow<'a, str> {
        percent_encoded(self.request.uri.path_and_query().map_or("/", |target| target.as_str()))
    }

    /// The host and port that the client used, which a trusted proxy may have reported.
    pub(crate) fn public_authority(&self) -> &'a Authority {
        self.origin.authority.as_ref().unwrap_or(self.authority)
    }
}

/// The value of a request's first cookie of this name.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all =
        headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = all.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(found, _)| *found == name).map(|(_, value)| value)
}

enum Piece {
    Text(String),
    Capture(usize),
    Header(HeaderName),
    Cookie(String),
    Argument(String),
    Variable(fn(&Context<'_>) -> String),
}

fn query(context: &Context<'_>) -> Option<String> {
    context.request_uri().split_once('?').map(|(_, query)| query.to_owned())
}

fn variable(name: &str) -> Option<Piece> {
    let value: fn(&Context<'_>) -> String = match name {
        "host" | "server_name" => |it| it.authority.host().to_ascii_lowercase(),
        "http_host" => |it| it.authority.to_string(),
        "best_http_host" => |it| it.public_authority().to_string(),
        "scheme" | "pass_access_scheme" => |it| it.origin.scheme().to_owned(),
        "server_port" | "pass_port" => |it| it.origin.port.to_string(),
        "remote_addr" | "binary_remote_addr" | "proxy_add_x_forwarded_for" => {
            |it| it.origin.address.to_string()
        }
        "request_method" => |it| it.request.method.to_string(),
        "request_uri" => |it| it.request_uri().into_owned(),
        "escaped_request_uri" => |it| utf8_percent_encode(&it.request_uri(), COMPONENT).to_string(),
        "uri" => |it| percent_encoded(it.request.uri.path()).into_owned(),
        "args" | "query_string" => |it| query(it).unwrap_or_default(),
        "is_args" => |it| if it.request.uri.query().is_some() { "?".to_owned() } else { String::new() },
        _ => {
            return match name.split_once('_')? {
                ("http", header) => header.replace('_', "-").parse().ok().map(Piece::Header),
                ("cookie", name) => Some(Piece::Cookie(name.to_owned())),
                ("arg", name) => Some(Piece::Argument(name.to_owned())),
                _ => None,
            };
        }
    };
    Some(Piece::Variable(value))
}

/// A parsed template. Clones share their pieces, because each host of an Ingress gets one.
#[derive(Clone)]
pub(crate) struct Template(Arc<[Piece]>);

impl Template {
    /// `None` if the text is too long, or has a control character or an unknown variable.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::parse_with_captures(text)
            .filter(|it| !it.0.iter().any(|piece| matches!(piece, Piece::Capture(_))))
    }

    /// Also accepts `$1` to `$9`.
    pub(crate) fn parse_with_captures(text: &str) -> Option<Self> {
        if text.len() > MAX_BYTES || text.contains(char::is_control) {
            return None;
        }
        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            let (name, tail) = match after.strip_prefix('{') {
                Some(braced) => braced.split_once('}')?,
                None if after.starts_with(|c: char| c.is_ascii_digit()) => after.split_at(1),
                None => after.split_at(
                    after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len()),
                ),
            };
            let piece = match name.parse::<usize>() {
                Ok(group @ 1..=9) => Piece::Capture(group),
                _ => variable(name)?,
            };
            pieces.extend([Piece::Text(before.to_owned()), piece]);
            rest = tail;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        (pieces.len() <= MAX_PIECES).then(|| Self(pieces.into()))
    }

    pub(crate) fn expand(&self, context: &Context<'_>) -> String {
        self.expand_with_captures(context, &|_| String::new())
    }

    pub(crate) fn expand_with_captures(
        &self,
        context: &Context<'_>,
        capture: &dyn Fn(usize) -> String,
    ) -> String {
        let (mut text, headers) = (String::new(), &context.request.headers);
        for piece in &*self.0 {
            match piece {
                Piece::Text(literal) => text.push_str(literal),
                Piece::Capture(group) => text.push_str(&capture(*group)),
                Piece::Variable(value) => text.push_str(&value(context)),
                Piece::Header(name) => {
                    text.extend(headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())));
                }
                Piece::Cookie(name) => text.extend(cookie(headers, name)),
                Piece::Argument(name) => {
                    let query = query(context).unwrap_or_default();
                    text.extend(
                        query.split('&').find_map(|pair| pair.strip_prefix(name.as_str())?.strip_prefix('=')),
                    );
                }
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Option<String> {
        let request =
            http::Request::get("/a%20b?x=1&id=7").header("cookie", "a=1; sid=2").header("x-user", "ann");
        let request = request.body(()).unwrap().into_parts().0;
        let origin = Origin::direct([192, 0, 2, 1].into(), true, 443);
        let authority = Authority::from_static("A.test:8443");
        Some(Template::parse(text)?.expand(&Context {
            request: &request,
            origin: &origin,
            authority: &authority,
        }))
    }

    #[test]
    fn variables_are_those_of_nginx() {
        assert_eq!(
            expand("$scheme://$http_host$uri$is_args$args").unwrap(),
            "https://A.test:8443/a%20b?x=1&id=7"
        );
        assert_eq!(expand("${host}_$escaped_request_uri").unwrap(), "a.test_%2Fa%2520b%3Fx%3D1%26id%3D7");
        assert_eq!(
            expand("$cookie_sid $arg_id $http_x_user $remote_addr $arg_i").unwrap(),
            "2 7 ann 192.0.2.1 "
        );
        for invalid in ["$unknown", "$", "${host", "$1", "a\nb", &"$host".repeat(40)] {
            assert_eq!(expand(invalid), None, "{invalid}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_rejected_or_expands_to_one_line(text in "(host|http_|arg_|[${}1é\n_]){0,12}") {
            assert!(expand(&text).is_none_or(|line| !line.contains('\n')));
        }
    }

    #[test]
    fn clones_share_their_pieces() {
        let template = Template::parse("$scheme://$host/app").unwrap();
        let clone = template.clone();
        assert!(Arc::ptr_eq(&template.0, &clone.0));
    }
}
