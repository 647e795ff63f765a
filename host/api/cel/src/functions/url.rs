//! URLs: `url("https://example.com:80/path?k=v")`. Nothing is made canonical: a part is as it was written.

use super::{Args, Function, Outcome};
use crate::cost::Price;
use crate::eval::Failure;
use crate::value::{Key, Opaque, Value};
use std::collections::BTreeMap;

/// The parts of a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    host: String,
    path: String,
    query: String,
    /// What stands before the host and behind all.
    rest: (String, String),
}

const OF_URL: &[&str] = &["url.() -> string"];

pub(super) const ALL: &[Function] = &[
    Function::new("url", Price::Read(1), &["(string) -> url"], |args| {
        let text = args.text(0)?;
        let failed = |why| {
            let why = format!("parse {text:?}: {why}");
            Failure::new(format!("URL parse error during conversion from string: {why}"))
        };
        parse(text).map(|url| Value::opaque(Opaque::Url(url))).map_err(failed)
    }),
    Function::new("isURL", Price::One, &["(string) -> bool"], |args| {
        Ok(Value::Bool(parse(args.text(0)?).is_ok()))
    }),
    Function::new("getScheme", Price::One, OF_URL, |args| part(args, |url| url.scheme.clone())),
    Function::new("getHost", Price::One, OF_URL, |args| part(args, |url| url.host.clone())),
    Function::new("getHostname", Price::One, OF_URL, |args| part(args, |url| split(&url.host).0.to_owned())),
    Function::new("getPort", Price::One, OF_URL, |args| part(args, |url| split(&url.host).1.to_owned())),
    Function::new("getEscapedPath", Price::One, OF_URL, |args| part(args, |url| escaped(&url.path))),
    Function::new("getQuery", Price::One, &["url.() -> map(string, list(string))"], query),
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

/// Name and port of a host; an address of version 6 loses its brackets.
fn split(host: &str) -> (&str, &str) {
    let port = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    let (name, port) =
        port.filter(|(name, _)| !name.starts_with('[') || name.ends_with(']')).unwrap_or((host, ""));
    (name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name), port)
}

/// An absolute URL, or an absolute path.
pub(crate) fn parse(text: &str) -> Result<Url, String> {
    if text.is_empty() {
        return Err("empty url".to_owned());
    }
    if text.contains(|c: char| c.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
    };
    let (scheme, rest) = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme.to_lowercase(), rest),
        Some(("", _)) => return Err("missing protocol scheme".to_owned()),
        _ => (String::new(), text),
    };
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !rest.starts_with('/') && scheme.is_empty() {
        return Err("invalid URI for request".to_owned());
    }
    let (authority, path) = match rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if let Some(bad) = host.chars().find(|c| " <>\"\\^`{|}".contains(*c)) {
        return Err(format!("invalid character {:?} in host name", bad.to_string()));
    }
    if host.starts_with('[') && !host.contains(']') {
        return Err("missing ']' in host".to_owned());
    }
    let port = host.rsplit_once(':').filter(|(name, _)| !name.contains('[') || name.contains(']'));
    if let Some((_, port)) = port.filter(|(_, port)| !port.bytes().all(|b| b.is_ascii_digit())) {
        return Err(format!("invalid port {:?} after host", format!(":{port}")));
    }
    broken_escape(path)?;
    let (host, path, query) = (host.to_owned(), path.to_owned(), query.to_owned());
    Ok(Url { scheme, host, path, query, rest: (user.to_owned(), fragment.to_owned()) })
}

fn broken_escape(text: &str) -> Result<(), String> {
    for (at, _) in text.match_indices('%') {
        let digits = text.get(at + 1..at + 3).unwrap_or_default();
        if digits.len() != 2 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            let bad: String = text.get(at..).unwrap_or_default().chars().take(3).collect();
            return Err(format!("invalid URL escape {bad:?}"));
        }
    }
    Ok(())
}

/// A path in which all that must not stand there is written as numbers.
fn escaped(path: &str) -> String {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@!'()*%[]".contains(&b);
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if is_plain(byte) { out.push(byte.into()) } else { out.push_str(&format!("%{byte:02X}")) }
    }
    out
}

fn query<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let url = url(args)?;
    args.pay_text(url.query.len())?;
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

fn decoded(text: &str) -> Option<String> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digits = [bytes.next()?, bytes.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            other => other,
        });
    }
    Some(String::from_utf8_lossy(&out).into_owned())
}
