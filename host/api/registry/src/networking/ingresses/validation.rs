//! Validates Ingresses. Source: `pkg/apis/networking/validation`.

use super::{CLASS_ANNOTATION, class};
use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr};

const FORBIDDEN_IN_PATHS: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const FORBIDDEN_AT_THE_END: [&str; 2] = ["/..", "/."];
const NO_ADDRESS: &str = "must be a DNS name, not an IP address";
const WILDCARD: &str = r"a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for validation is '\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";

/// Invalid values that are tolerated because the stored object already has them.
struct Tolerated {
    secret_names: bool,
    wildcard_rules: bool,
}

impl Tolerated {
    fn of(old: &Value) -> Self {
        let has_bad_secret = |tls: &Value| !secret_name(text(tls, &["secretName"])).is_empty();
        let is_bad_wildcard = |rule: &Value| {
            let mut errors = Vec::new();
            http(rule, &Path::root(), &mut errors);
            text(rule, &["host"]).contains('*') && !errors.is_empty()
        };
        Self {
            secret_names: items(old, &["spec", "tls"]).iter().any(has_bad_secret),
            wildcard_rules: items(old, &["spec", "rules"]).iter().any(is_bad_wildcard),
        }
    }
}

/// Validates an Ingress. For an update, `old` is the stored object.
pub(super) fn errors(ingress: &Value, old: Option<&Value>) -> Vec<Cause> {
    let tolerated = old.map_or(Tolerated { secret_names: false, wildcard_rules: false }, Tolerated::of);
    let path = Path::new("spec");
    let spec = ingress.get("spec").unwrap_or(&Value::Null);
    let (rules, mut errors) = (items(spec, &["rules"]), Vec::new());
    let default = given(spec, "defaultBackend");
    if rules.is_empty() && default.is_none() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        errors.push(invalid(&path, spec.get("rules").cloned().unwrap_or_default(), detail));
    }
    if let Some(default) = default {
        backend(default, &path.child("defaultBackend"), &mut errors);
    }
    for (i, rule) in rules.iter().enumerate() {
        let path = path.child("rules").index(i);
        let name = text(rule, &["host"]);
        if !name.is_empty() {
            if is_address(name) {
                errors.push(invalid(&path.child("host"), name, NO_ADDRESS));
            }
            host(name, &path.child("host"), &mut errors);
        }
        if !(tolerated.wildcard_rules && name.contains('*')) {
            http(rule, &path, &mut errors);
        }
    }
    for (i, tls) in items(spec, &["tls"]).iter().enumerate() {
        let path = path.child("tls").index(i);
        for (i, name) in items(tls, &["hosts"]).iter().enumerate() {
            host(name.as_str().unwrap_or_default(), &path.child("hosts").index(i), &mut errors);
        }
        let name = text(tls, &["secretName"]);
        if !tolerated.secret_names {
            let path = path.child("secretName");
            errors.extend(secret_name(name).iter().map(|reason| invalid(&path, name, reason)));
        }
    }
    if let Some(class) = class(ingress) {
        let path = path.child("ingressClassName");
        errors.extend(names::dns1123_subdomain(class).iter().map(|reason| invalid(&path, class, reason)));
    }
    let annotation = at(ingress, &["metadata", "annotations", CLASS_ANNOTATION]).and_then(Value::as_str);
    if let (None, Some(annotation), Some(class)) = (old, annotation, class(ingress))
        && annotation != class
    {
        let path = Path::new("annotations").child(CLASS_ANNOTATION);
        errors.push(invalid(&path, annotation, "must match `ingressClassName` when both are specified"));
    }
    errors
}

/// Validates a status update. Addresses that are already stored remain valid.
pub(super) fn status_errors(new: &Value, old: &Value) -> Vec<Cause> {
    const POINTS: &[&str] = &["status", "loadBalancer", "ingress"];
    let path = Path::new("status").child("loadBalancer").child("ingress");
    let stored: Vec<&str> = items(old, POINTS).iter().map(|point| text(point, &["ip"])).collect();
    let mut errors = Vec::new();
    for (i, point) in items(new, POINTS).iter().enumerate() {
        let (ip, hostname) = (text(point, &["ip"]), text(point, &["hostname"]));
        if !ip.is_empty() && !stored.contains(&ip) {
            errors.extend(address_error(ip).map(|reason| invalid(&path.index(i).child("ip"), ip, reason)));
        }
        if !hostname.is_empty() {
            let path = path.index(i).child("hostname");
            errors.extend(
                names::dns1123_subdomain(hostname).iter().map(|reason| invalid(&path, hostname, reason)),
            );
            if is_address(hostname) {
                errors.push(invalid(&path, hostname, NO_ADDRESS));
            }
        }
    }
    errors
}

fn address_error(text: &str) -> Option<&'static str> {
    match text.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) if ip.to_ipv4_mapped().is_some() => {
            Some("must not be an IPv4-mapped IPv6 address")
        }
        Ok(_) => None,
        Err(_) if is_address(text) => Some("must not have leading 0s"),
        Err(_) => Some("must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"),
    }
}

/// Whether this is an IP address, with leading zeros or without.
fn is_address(text: &str) -> bool {
    let plain = |part: &str| match part.trim_start_matches('0') {
        "" if !part.is_empty() => "0".to_owned(),
        part => part.to_owned(),
    };
    let without_zeros = || text.split('.').map(plain).collect::<Vec<_>>().join(".");
    text.parse::<IpAddr>().is_ok() || without_zeros().parse::<Ipv4Addr>().is_ok()
}

/// Returns a field if it is present and not null.
fn given<'v>(value: &'v Value, key: &str) -> Option<&'v Value> {
    value.get(key).filter(|value| !value.is_null())
}

fn secret_name(name: &str) -> Vec<String> {
    if name.is_empty() { Vec::new() } else { names::dns1123_subdomain(name) }
}

fn host(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    if !name.contains('*') {
        errors.extend(names::dns1123_subdomain(name).iter().map(|reason| invalid(path, name, reason)));
        return;
    }
    if name.len() > names::SUBDOMAIN_MAX {
        let detail = format!("must be no more than {} bytes", names::SUBDOMAIN_MAX);
        errors.push(invalid(path, name, &detail));
    }
    // The rest is shorter than the whole host, so its length needs no separate check.
    let is_subdomain = |rest: &str| !rest.is_empty() && rest.split('.').all(is_label);
    if !name.strip_prefix("*.").is_some_and(is_subdomain) {
        errors.push(invalid(path, name, WILDCARD));
    }
}

fn is_label(label: &str) -> bool {
    let is_inner = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
    !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_inner)
}

fn http(rule: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(http) = given(rule, "http") else { return };
    let (at, paths) = (path.child("http").child("paths"), items(http, &["paths"]));
    if paths.is_empty() {
        errors.push(required(&at, ""));
    }
    for (i, entry) in paths.iter().enumerate() {
        http_path(entry, &at.index(i), errors);
    }
}

fn http_path(entry: &Value, at: &Path, errors: &mut Vec<Cause>) {
    let Some(kind) = given(entry, "pathType").and_then(Value::as_str) else {
        errors.push(required(&at.child("pathType"), "pathType must be specified"));
        return;
    };
    let (path, at_path) = (text(entry, &["path"]), at.child("path"));
    match kind {
        "Exact" | "Prefix" => {
            if !path.starts_with('/') {
                errors.push(invalid(&at_path, path, "must be an absolute path"));
            }
            for part in FORBIDDEN_IN_PATHS.iter().filter(|part| path.contains(**part)) {
                errors.push(invalid(&at_path, path, &format!("must not contain '{part}'")));
            }
            for end in FORBIDDEN_AT_THE_END.iter().filter(|end| path.ends_with(**end)) {
                errors.push(invalid(&at_path, path, &format!("cannot end with '{end}'")));
            }
        }
        "ImplementationSpecific" => {
            if !path.is_empty() && !path.starts_with('/') {
                errors.push(invalid(&at_path, path, "must be an absolute path"));
            }
        }
        _ => {
            let kinds = ["Exact", "ImplementationSpecific", "Prefix"];
            errors.push(not_supported(&at.child("pathType"), kind, &kinds));
        }
    }
    backend(entry.get("backend").unwrap_or(&Value::Null), &at.child("backend"), errors);
}

fn backend(backend: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let service = match (given(backend, "resource"), given(backend, "service")) {
        (Some(_), Some(_)) => {
            errors.push(invalid(path, "", "cannot set both resource and service backends"));
            return;
        }
        (Some(resource), None) => return reference(resource, &path.child("resource"), errors),
        (None, None) => {
            errors.push(invalid(path, "", "resource or service backend is required"));
            return;
        }
        (None, Some(service)) => service,
    };
    let (name, at) = (text(service, &["name"]), path.child("service"));
    if name.is_empty() {
        errors.push(required(&at.child("name"), ""));
    } else {
        errors
            .extend(names::dns1123_label(name).iter().map(|reason| invalid(&at.child("name"), name, reason)));
    }
    let (name, number) = (text(service, &["port", "name"]), number(service, &["port", "number"]));
    let at = at.child("port");
    match (name, number) {
        ("", 0) => errors.push(required(path, "port name or number is required")),
        ("", number) => {
            let reason = names::port_number(number);
            errors.extend(reason.iter().map(|reason| invalid(&at.child("number"), number, reason)));
        }
        (name, 0) => {
            errors
                .extend(names::port_name(name).iter().map(|reason| invalid(&at.child("name"), name, reason)));
        }
        _ => errors.push(invalid(path, "", "cannot set both port name & port number")),
    }
}

/// Validates a reference to an object by group, kind and name.
pub(in crate::networking) fn reference(reference: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(group) = given(reference, "apiGroup").and_then(Value::as_str) {
        let path = path.child("apiGroup");
        errors.extend(names::dns1123_subdomain(group).iter().map(|reason| invalid(&path, group, reason)));
    }
    for key in ["kind", "name"] {
        let (value, path) = (text(reference, &[key]), path.child(key));
        if value.is_empty() {
            errors.push(required(&path, ""));
        }
        errors.extend(names::path_segment(value).iter().map(|reason| invalid(&path, value, reason)));
    }
}
