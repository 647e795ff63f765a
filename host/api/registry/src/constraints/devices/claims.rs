//! Constraints on the spec and status of a ResourceClaim.

use crate::constraints::Rule::{AtMost, Format, NotNegative, OneOf, Required};
use crate::constraints::{QUALIFIED, Rule, each, unless};
use crate::json::{items, number, text};
use crate::resource::device_id;
use orlop_apimachinery::field::{Path, duplicate, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;

pub(super) fn one_form(request: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const RULE: &str = "exactly one of `exactly` or `firstAvailable` is required";
    match (request["exactly"].is_null(), items(request, &["firstAvailable"]).is_empty()) {
        (true, true) => errors.push(required(path, RULE)),
        (false, false) => {
            errors.push(invalid(path, Value::Null, &format!("{RULE}, but multiple fields are set")))
        }
        _ => {}
    }
}

pub(super) fn count(request: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let count = number(request, &["count"]);
    let reason = match text(request, &["allocationMode"]) {
        "All" if count != 0 => "must not be specified when allocationMode is 'All'",
        "ExactCount" if count <= 0 => "must be greater than zero",
        _ => return,
    };
    errors.push(invalid(&path.child("count"), count, reason));
}

pub(super) fn one_attribute(constraint: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if constraint["matchAttribute"].is_null() && constraint["distinctAttribute"].is_null() {
        errors.push(required(path, r#"exactly one of "matchAttribute" or "distinctAttribute" is required"#));
    }
}

pub(super) fn toleration(toleration: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let rule = match text(toleration, &["operator"]) {
        "Exists" => Format(|value| unless(value.is_empty(), "must be empty for operator `Exists`")),
        _ => Format(names::label_value),
    };
    rule.check(&toleration["value"], &path.child("value"), errors);
}

/// The names of a claim's requests, and of their subrequests.
struct RequestNames<'a>(BTreeSet<(&'a str, Option<&'a str>)>);

impl<'a> RequestNames<'a> {
    fn of(devices: &'a Value) -> Self {
        let names = items(devices, &["requests"]).iter().flat_map(|request| {
            let subrequests =
                items(request, &["firstAvailable"]).iter().map(|one| Some(text(one, &["name"])));
            subrequests.chain([None]).map(move |subrequest| (text(request, &["name"]), subrequest))
        });
        Self(names.collect())
    }

    fn check(&self, name: &str, path: &Path, errors: &mut Vec<Cause>) {
        const RULE: &str = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        let parts =
            name.split_once('/').map_or((name, None), |(request, subrequest)| (request, Some(subrequest)));
        if !self.0.contains(&parts) {
            errors.push(invalid(path, name, RULE));
        }
    }

    /// Checks the `requests` of each item of a list.
    fn check_list(&self, of: &Value, list: &str, path: &Path, errors: &mut Vec<Cause>) {
        for (item, path) in each(of, list, path) {
            each(item, "requests", &path).for_each(|(name, path)| self.check(text(name, &[]), &path, errors));
        }
    }
}

/// Checks that constraints and configurations refer to requests of the claim.
pub(super) fn references(devices: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let names = RequestNames::of(devices);
    names.check_list(devices, "constraints", path, errors);
    names.check_list(devices, "config", path, errors);
}

/// Checks that an allocation refers to requests of the claim.
pub(super) fn allocated_requests(claim: &Value, _: &Path, errors: &mut Vec<Cause>) {
    let Some(devices) = claim["status"]["allocation"].get("devices") else { return };
    let (names, path) = (RequestNames::of(&claim["spec"]["devices"]), Path::new("status.allocation.devices"));
    for (result, path) in each(devices, "results", &path) {
        names.check(text(result, &["request"]), &path.child("request"), errors);
    }
    names.check_list(devices, "config", &path, errors);
}

/// Checks that each status entry refers to another device that is allocated to the claim.
pub(super) fn allocated_devices(status: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let allocated: BTreeSet<_> =
        items(status, &["allocation", "devices", "results"]).iter().map(device_id).collect();
    let mut seen = BTreeSet::new();
    for (device, path) in each(status, "devices", path) {
        let (id, name) = (device_id(device), text(device, &["device"]));
        if !allocated.contains(&id) {
            errors.push(invalid(&path, name, "must be an allocated device in the claim"));
        } else if !seen.insert(id) {
            errors.push(duplicate(&path, name));
        }
    }
}

pub(super) fn share_id(id: &str) -> Vec<String> {
    const RULE: &str = "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase \
        hexadecimal characters";
    let is_hexadecimal = id.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'));
    unless(is_hexadecimal && id.split('-').map(str::len).eq([8, 4, 4, 4, 12]), RULE)
}

pub(super) fn interface_address(address: &str) -> Vec<String> {
    let canonical = address.split_once('/').and_then(|(ip, length)| {
        let (ip, length) = (ip.parse::<IpAddr>().ok()?, length.parse::<u8>().ok()?);
        (length <= if ip.is_ipv4() { 32 } else { 128 }).then(|| format!("{ip}/{length}"))
    });
    match canonical {
        Some(canonical) => {
            unless(canonical == address, &format!("must be in canonical form ({canonical:?})"))
        }
        None => unless(false, "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)"),
    }
}

pub(super) fn condition(condition: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const FIELDS: [(&str, &[Rule]); 6] = [
        ("type", &[Required, QUALIFIED]),
        ("status", &[Required, OneOf(&["False", "True", "Unknown"])]),
        ("observedGeneration", &[NotNegative]),
        ("lastTransitionTime", &[Required]),
        ("reason", &[Required, AtMost(1024), Format(reason)]),
        ("message", &[AtMost(32 * 1024)]),
    ];
    for (field, rules) in FIELDS {
        Rule::check_all(rules, &condition[field], &path.child(field), errors);
    }
}

fn reason(reason: &str) -> Vec<String> {
    const RULE: &str = "a condition reason must start with alphabetic character, optionally followed by a string of \
        alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'";
    let is_valid = reason.starts_with(|c: char| c.is_ascii_alphabetic())
        && reason.chars().all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c))
        && !reason.ends_with([',', ':']);
    unless(is_valid, RULE)
}
