//! URLs: `url("https://example.com:80/path?k=v")`. Components are not normalized.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Key, Opaque, Value};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::collections::BTreeMap;

/// The parts of a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    host: String,
    path: String,
    query: String,
    /// The user information and the fragment.
    rest: (String, String),
}

/// The reason a URL cannot be parsed. The messages are those of Go's `net/url`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("empty url")]
    Empty,
    #[error("net/url: invalid control character in URL")]
    ControlCharacter,
    #[error("missing protocol scheme")]
    MissingScheme,
    #[error("invalid URI for request")]
    Relative,
    #[error("invalid character {:?} in host name", .0.to_string())]
    HostCharacter(char),
    #[error("missing ']' in host")]
    UnclosedBracket,
    #[error("invalid port {port:?} after host")]
    Port { port: String },
    #[error("invalid URL escape {escape:?}")]
    Escape { escape: String },
}

/// The ASCII characters that a path may not contain. `%` is allowed, because existing escapes are kept.
const PATH_ESCAPES: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

const OF_URL: &[&str] = &["url.() -> string"];

pub(super) const ALL: &[Function] = &[
    Function::new("url", CostModel::Read(1), &["(string) -> url"], |args| {
        let text = args.text(0)?;
        let failed = |reason| {
            let reason = format!("parse {text:?}: {reason}");
            Failure::new(format!("URL parse error during conversion from string: {reason}"))
        };
        parse(text).map(|url| Value::opaque(Opaque::Url(url))).map_err(failed)
    }),
    Function::new("isURL", CostModel::One, &["(string) -> bool"], |args| {
        Ok(Value::Bool(parse(args.text(0)?).is_ok()))
    }),
    Function::new("getScheme", CostModel::One, OF_URL, |args| part(args, |url| url.scheme.clone())),
    Function::new("getHost", CostModel::One, OF_URL, |args| part(args, |url| url.host.clone())),
    Function::new("getHostname", CostModel::One, OF_URL, |args| {
        part(args, |url| split(&url.host).0.to_owned())
    }),
    Function::new("getPort", CostModel::One, OF_URL, |args| part(args, |url| split(&url.host).1.to_owned())),
    Function::new("getEscapedPath", CostModel::One, OF_URL, |args| part(args, |url| escaped(&url.path))),
    Function::new("getQuery", CostModel::One, &["url.() -> map(string, list(string))"], query),
];

fn url<'c>(args: &'c Args<'_, '_>) -> Result<&'c Url, Failure> {
    match args.opaque(0)? {
        Opaque::Url(url) => Ok(url),
        _ => Err(Failure::no_overload()),
    }
}

fn part<'a>(args: &Args<'_, 'a>, of: fn(&Url) -> String) -> Outcome<'a> {
    url(args).map(|url| Value::text(of(url)))
}

/// Splits a host into name and port, and strips the brackets of an IPv6 address.
fn split(host: &str) -> (&str, &str) {
    let port = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    let (name, port) =
        port.filter(|(name, _)| !name.starts_with('[') || name.ends_with(']')).unwrap_or((host, ""));
    (name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name), port)
}

/// Parses an absolute URL or an absolute path.
pub(crate) fn parse(text: &str) -> Result<Url, UrlError> {
    if text.is_empty() {
        return Err(UrlError::Empty);
    }
    if text.contains(|c: char| c.is_ascii_control()) {
        return Err(UrlError::ControlCharacter);
    }
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
    };
    let (scheme, rest) = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme.to_lowercase(), rest),
        Some(("", _)) => return Err(UrlError::MissingScheme),
        _ => (String::new(), text),
    };
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !rest.starts_with('/') && scheme.is_empty() {
        return Err(UrlError::Relative);
    }
    let (authority, path) = match rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if let Some(bad) = host.chars().find(|c| " <>\"\\^`{|}".contains(*c)) {
        return Err(UrlError::HostCharacter(bad));
    }
    if host.starts_with('[') && !host.contains(']') {
        return Err(UrlError::UnclosedBracket);
    }
    let port = host.rsplit_once(':').filter(|(name, _)| !name.contains('[') || name.contains(']'));
    if let Some((_, port)) = port.filter(|(_, port)| !port.bytes().all(|b| b.is_ascii_digit())) {
        return Err(UrlError::Port { port: format!(":{port}") });
    }
    check_escapes(path)?;
    let (host, path, query) = (host.to_owned(), path.to_owned(), query.to_owned());
    Ok(Url { scheme, host, path, query, rest: (user.to_owned(), fragment.to_owned()) })
}

fn check_escapes(text: &str) -> Result<(), UrlError> {
    for (at, _) in text.match_indices('%') {
        let digits = text.get(at + 1..at + 3).unwrap_or_default();
        if digits.len() != 2 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            let bad: String = text.get(at..).unwrap_or_default().chars().take(3).collect();
            return Err(UrlError::Escape { escape: bad });
        }
    }
    Ok(())
}

/// Percent-encodes the characters that a path may not contain.
fn escaped(path: &str) -> String {
    utf8_percent_encode(path, PATH_ESCAPES).to_string()
}

fn query<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let url = url(args)?;
    args.charge_text(url.query.len())?;
    let mut out: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for pair in url.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let (Some(key), Some(value)) = (decoded(key), decoded(value)) {
            out.entry(key).or_default().push(Value::text(value));
        }
    }
    Ok(Value::map(
        out.into_iter().map(|(key, values)| (Key::String(key.into()), Value::list(values))).collect(),
    ))
}

/// Decodes a key or value of a query. Returns `None` if it has an invalid escape.
fn decoded(text: &str) -> Option<String> {
    check_escapes(text).ok()?;
    Some(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
}
