//! Validates a pod's environment: security contexts, DNS, host aliases and projected files.
//!
//! Source of the rules and messages: `ValidatePodSecurityContext`, `ValidateSecurityContext`, `validatePodDNSConfig`,
//! `validateLocalNonReservedPath`.

use super::downward::{FILE_FIELDS, field_ref, resource_ref};
use crate::at;
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_supported, required, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

const ID: &str = "must be between 0 and 2147483647, inclusive";
pub(crate) const MODE: &str = "must be a number between 0 and 0777 (octal), both inclusive";
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;
/// Maximum length of a path, excluding the terminating NUL.
const MAX_PATH: usize = 4095;

fn flag(value: &Value, path: &[&str]) -> Option<bool> {
    at(value, path).and_then(Value::as_bool)
}

fn ids(context: &Value, keys: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    for key in keys {
        if let Some(id) = context.get(*key).and_then(Value::as_i64)
            && !(0..=i64::from(i32::MAX)).contains(&id)
        {
            errors.push(invalid(&path.child(key), id, ID));
        }
    }
}

fn seccomp(context: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(profile) = context.get("seccompProfile") else { return };
    let path = path.child("seccompProfile");
    let supported = ["Localhost", "RuntimeDefault", "Unconfined"];
    match text(profile, &["type"]) {
        "" => errors.push(required(&path.child("type"), "type is required when seccompProfile is set")),
        "Localhost" => {
            if text(profile, &["localhostProfile"]).is_empty() {
                let detail = "must be set when seccomp type is Localhost";
                errors.push(required(&path.child("localhostProfile"), detail));
            }
        }
        other if !supported.contains(&other) => {
            errors.push(not_supported(&path.child("type"), other, &supported));
        }
        _ => {
            let profile = text(profile, &["localhostProfile"]);
            if !profile.is_empty() {
                let detail = "can only be set when seccomp type is Localhost";
                errors.push(invalid(&path.child("localhostProfile"), profile, detail));
            }
        }
    }
}

/// Validates `spec.securityContext` and the pod's Linux namespaces.
pub(crate) fn pod_security(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if flag(spec, &["shareProcessNamespace"]) == Some(true) && flag(spec, &["hostPID"]) == Some(true) {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.push(invalid(&path.child("shareProcessNamespace"), true, detail));
    }
    host_users(spec, path, errors);
    let Some(context) = spec.get("securityContext") else { return };
    let path = path.child("securityContext");
    ids(context, &["fsGroup", "runAsUser", "runAsGroup"], &path, errors);
    for (i, group) in items(context, &["supplementalGroups"]).iter().enumerate() {
        if let Some(id) = group.as_i64()
            && !(0..=i64::from(i32::MAX)).contains(&id)
        {
            errors.push(invalid(&path.child("supplementalGroups").index(i), id, ID));
        }
    }
    sysctls(spec, context, &path.child("sysctls"), errors);
    if let Some(policy) = context.get("fsGroupChangePolicy").and_then(Value::as_str)
        && !["Always", "OnRootMismatch"].contains(&policy)
    {
        errors.push(not_supported(&path.child("fsGroupChangePolicy"), policy, &["Always", "OnRootMismatch"]));
    }
    for (key, supported) in [
        ("seLinuxChangePolicy", ["MountOption", "Recursive"]),
        ("supplementalGroupsPolicy", ["Merge", "Strict"]),
    ] {
        if let Some(policy) = context.get(key).and_then(Value::as_str)
            && !supported.contains(&policy)
        {
            errors.push(not_supported(&path.child(key), policy, &supported));
        }
    }
    seccomp(context, &path, errors);
    app_armor(context, &path, errors);
}

fn sysctls(spec: &Value, context: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut known = BTreeSet::new();
    for (i, sysctl) in items(context, &["sysctls"]).iter().enumerate() {
        let name = text(sysctl, &["name"]);
        let path = path.index(i).child("name");
        if name.is_empty() {
            errors.push(required(&path, ""));
        } else if !is_sysctl(name) {
            let detail = "must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            errors.push(invalid(&path, name, detail));
        } else if !known.insert(name) {
            errors.push(duplicate(&path, name));
        }
        for (flag_name, belongs) in
            [("hostNetwork", is_of_network as fn(&str) -> bool), ("hostIPC", is_of_ipc)]
        {
            if flag(spec, &[flag_name]) == Some(true) && belongs(&name.replace('/', ".")) {
                errors.push(invalid(&path, name, &format!("may not be set when '{flag_name}' is true")));
            }
        }
    }
}

fn is_of_network(sysctl: &str) -> bool {
    sysctl.starts_with("net.")
}

fn is_of_ipc(sysctl: &str) -> bool {
    sysctl == "kernel.sem" || ["kernel.shm", "kernel.msg", "fs.mqueue."].iter().any(|p| sysctl.starts_with(p))
}

fn is_sysctl(name: &str) -> bool {
    let word = |c: &u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 253
        && name.split(['.', '/']).all(|part| {
            let bytes = part.as_bytes();
            bytes.first().is_some_and(word)
                && bytes.last().is_some_and(word)
                && bytes.iter().all(|c| word(c) || b"-_".contains(c))
        })
}

fn app_armor(context: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(profile) = context.get("appArmorProfile").filter(|p| !p.is_null()) else { return };
    let path = path.child("appArmorProfile");
    let at_name = path.child("localhostProfile");
    let name = profile.get("localhostProfile").and_then(Value::as_str);
    let supported = ["Localhost", "RuntimeDefault", "Unconfined"];
    match (text(profile, &["type"]), name) {
        ("", _) => errors.push(required(&path.child("type"), "type is required when appArmorProfile is set")),
        ("Localhost", Some(name)) if !name.trim().is_empty() => {
            if name.trim() != name {
                errors.push(invalid(&at_name, name, "must not be padded with whitespace"));
            }
            if name.len() > MAX_PATH {
                errors.push(too_long(&at_name, MAX_PATH));
            }
        }
        ("Localhost", _) => {
            errors.push(required(&at_name, "must be set when AppArmor type is Localhost"));
        }
        (other, _) if !supported.contains(&other) => {
            errors.push(not_supported(&path.child("type"), other, &supported));
        }
        (_, Some(name)) => {
            errors.push(invalid(&at_name, name, "can only be set when AppArmor type is Localhost"));
        }
        (_, None) => {}
    }
}

/// Checks that a pod with its own user namespace shares no other namespace with the host.
fn host_users(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if flag(spec, &["hostUsers"]) != Some(false) {
        return;
    }
    let detail = "when `hostUsers` is false";
    for (key, shown) in [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")] {
        if flag(spec, &[key]) == Some(true) {
            errors.push(forbidden(&path.child(shown), detail));
        }
    }
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        for (i, container) in items(spec, &[list]).iter().enumerate() {
            if !items(container, &["volumeDevices"]).is_empty() {
                errors.push(forbidden(&path.child(list).index(i).child("volumeDevices"), detail));
            }
        }
    }
}

/// Validates a container's `securityContext`.
pub(crate) fn container_security(container: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(context) = container.get("securityContext") else { return };
    let path = path.child("securityContext");
    ids(context, &["runAsUser", "runAsGroup"], &path, errors);
    if let Some(mount) = context.get("procMount").and_then(Value::as_str)
        && !["Default", "Unmasked"].contains(&mount)
    {
        errors.push(not_supported(&path.child("procMount"), mount, &["Default", "Unmasked"]));
    }
    if flag(context, &["allowPrivilegeEscalation"]) == Some(false) {
        if flag(context, &["privileged"]) == Some(true) {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.push(invalid(&path, context.clone(), detail));
        }
        if items(context, &["capabilities", "add"]).iter().any(|c| c == "CAP_SYS_ADMIN") {
            let detail =
                "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.push(invalid(&path, context.clone(), detail));
        }
    }
    seccomp(context, &path, errors);
    app_armor(context, &path, errors);
}

/// Validates `spec.dnsConfig` and `spec.hostAliases`.
pub(crate) fn dns(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if text(spec, &["dnsPolicy"]) == "None" && items(spec, &["dnsConfig", "nameservers"]).is_empty() {
        let (at, detail) = if spec.get("dnsConfig").is_some() {
            let at = path.child("dnsConfig").child("nameservers");
            (at, "must provide at least one DNS nameserver when `dnsPolicy` is None")
        } else {
            (path.child("dnsConfig"), "must provide `dnsConfig` when `dnsPolicy` is None")
        };
        errors.push(required(&at, detail));
    }
    let at_config = path.child("dnsConfig");
    let servers = items(spec, &["dnsConfig", "nameservers"]);
    if servers.len() > MAX_NAMESERVERS {
        let detail = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.push(invalid(&at_config.child("nameservers"), servers.to_vec(), &detail));
    }
    for (i, server) in servers.iter().filter_map(Value::as_str).enumerate() {
        for reason in names::ip(server) {
            errors.push(invalid(&at_config.child("nameservers").index(i), server, &reason));
        }
    }
    let searches = items(spec, &["dnsConfig", "searches"]);
    let at_searches = at_config.child("searches");
    if searches.len() > MAX_SEARCHES {
        let detail = format!("must not have more than {MAX_SEARCHES} search paths");
        errors.push(invalid(&at_searches, searches.to_vec(), &detail));
    }
    let bytes: usize = searches.iter().filter_map(Value::as_str).map(|s| s.len() + 1).sum();
    if bytes > MAX_SEARCH_BYTES {
        let detail = format!(
            "must not have more than {MAX_SEARCH_BYTES} characters (including spaces) in the search list"
        );
        errors.push(invalid(&at_searches, searches.to_vec(), &detail));
    }
    for (i, search) in searches.iter().filter_map(Value::as_str).enumerate() {
        let bare = if search == "." { "a" } else { search.strip_suffix('.').unwrap_or(search) };
        for reason in names::dns1123_subdomain(&bare.replace('_', "a")) {
            errors.push(invalid(&at_searches.index(i), search, &reason));
        }
    }
    for (i, option) in items(spec, &["dnsConfig", "options"]).iter().enumerate() {
        if text(option, &["name"]).is_empty() {
            errors.push(required(&at_config.child("options").index(i), "must not be empty"));
        }
    }
    for (i, alias) in items(spec, &["hostAliases"]).iter().enumerate() {
        let at = path.child("hostAliases").index(i);
        let ip = text(alias, &["ip"]);
        errors.extend(names::ip(ip).iter().map(|reason| invalid(&at.child("ip"), ip, reason)));
        for (j, name) in items(alias, &["hostnames"]).iter().filter_map(Value::as_str).enumerate() {
            for reason in names::dns1123_subdomain(name) {
                errors.push(invalid(&at.child("hostnames").index(j), name, &reason));
            }
        }
    }
}

/// Validates the `items` of a configMap, secret or downwardAPI volume.
pub(crate) fn file_items(source: &Value, keyed: bool, path: &Path, errors: &mut Vec<Cause>) {
    for (i, item) in items(source, &["items"]).iter().enumerate() {
        let at = path.child("items").index(i);
        if keyed && text(item, &["key"]).is_empty() {
            errors.push(required(&at.child("key"), ""));
        }
        let target = text(item, &["path"]);
        if target.is_empty() {
            errors.push(required(&at.child("path"), ""));
        }
        relative_path(target, &at.child("path"), errors);
        if target.starts_with("..") && !target.split('/').any(|part| part == "..") {
            errors.push(invalid(&at.child("path"), target, "must not start with '..'"));
        }
        if let Some(mode) = item.get("mode").and_then(Value::as_i64)
            && !(0..=0o777).contains(&mode)
        {
            errors.push(invalid(&at.child("mode"), mode, MODE));
        }
        match (keyed, item.get("fieldRef"), item.get("resourceFieldRef")) {
            (true, ..) => {}
            (false, Some(_), Some(_)) => {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                errors.push(invalid(&at, "resource", detail));
            }
            (false, Some(field), None) => field_ref(field, FILE_FIELDS, &at.child("fieldRef"), errors),
            (false, None, Some(resource)) => {
                if text(resource, &["containerName"]).is_empty() {
                    errors.push(required(&at.child("resourceFieldRef").child("containerName"), ""));
                }
                resource_ref(resource, &at.child("resourceFieldRef"), errors);
            }
            (false, None, None) => {
                errors.push(required(&at, "one of fieldRef and resourceFieldRef is required"));
            }
        }
    }
}

/// Validates a path inside a mount, which must be relative and must not contain `..`.
pub(crate) fn relative_path(target: &str, path: &Path, errors: &mut Vec<Cause>) {
    if target.starts_with('/') {
        errors.push(invalid(path, target, "must be a relative path"));
    }
    if target.split('/').any(|part| part == "..") {
        errors.push(invalid(path, target, "must not contain '..'"));
    }
}
