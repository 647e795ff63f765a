//! Validates `WebhookClientConfig`, the address of an admission or conversion webhook.
//!
//! Source: `apiserver/pkg/util/webhook/validation.go`.

use crate::at;
use crate::json::text;
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const FORM: &str = "; desired format: https://host[/path]";

pub(crate) fn errors(config: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let set = |key| config.get(key).filter(|v| !v.is_null());
    match (set("url"), set("service")) {
        (Some(address), None) => {
            url(address.as_str().unwrap_or_default(), &path.child("url"), errors);
        }
        (None, Some(one)) => service(one, &path.child("service"), errors),
        _ => errors.push(required(path, "exactly one of url or service is required")),
    }
}

/// Validates a URL, which must have the form `https://host[:port][/path]`.
fn url(url: &str, path: &Path, errors: &mut Vec<Cause>) {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    if !scheme.eq_ignore_ascii_case("https") {
        let reason = format!("'https' is the only allowed URL scheme{FORM}");
        errors.push(invalid(path, scheme, &reason));
        return;
    }
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, tail) = rest.split_at(end);
    let (user, host) =
        authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    let bad = |reason: &str| required(path, &format!("url must be a valid URL: {reason}{FORM}"));
    if url.contains(|c: char| c.is_control() || c == ' ') {
        errors.push(bad("net/url: invalid control character in URL"));
    }
    // A colon inside brackets is part of an IPv6 address.
    let port = host.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
    match port {
        Some((_, port)) if !port.is_empty() && port.parse::<u16>().is_err() => {
            errors.push(bad(&format!("invalid port \":{port}\" after host")));
        }
        _ => {}
    }
    if port.map_or(host, |(name, _)| name).is_empty() {
        errors.push(invalid(path, host, &format!("host must be provided{FORM}")));
    }
    if let Some(user) = user {
        errors.push(invalid(path, user, "user information is not permitted in the URL"));
    }
    let (tail, fragment) = tail.split_once('#').unwrap_or((tail, ""));
    if !fragment.is_empty() {
        errors.push(invalid(path, fragment, "fragments are not permitted in the URL"));
    }
    if let Some((_, query)) = tail.split_once('?').filter(|(_, query)| !query.is_empty()) {
        errors.push(invalid(path, query, "query parameters are not permitted in the URL"));
    }
}

/// Validates a `ServiceReference`.
fn service(service: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for key in ["name", "namespace"] {
        if text(service, &[key]).is_empty() {
            errors.push(required(&path.child(key), &format!("service {key} is required")));
        }
    }
    let port = at(service, &["port"]).and_then(Value::as_i64).unwrap_or(443);
    let wrong = names::port_number(port);
    if !wrong.is_empty() {
        let reason = format!("port is not valid: {}", wrong.join(", "));
        errors.push(invalid(&path.child("port"), port, &reason));
    }
    let place = text(service, &["path"]);
    if matches!(place, "" | "/") {
        return;
    }
    let mut error = |reason: &str| errors.push(invalid(&path.child("path"), place, reason));
    let Some(rest) = place.strip_prefix('/') else { return error("must start with a '/'") };
    for (i, segment) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        if segment.is_empty() {
            error(&format!("segment[{i}] may not be empty"));
            continue;
        }
        for reason in names::dns1123_subdomain(segment) {
            error(&format!("segment[{i}]: {reason}"));
        }
    }
}
