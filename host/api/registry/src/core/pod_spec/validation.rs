//! Validates a pod spec.
//!
//! Source of the rules and messages: `pkg/apis/core/validation/validation.go`. The schema checks types and unknown
//! fields.

use super::downward;
use super::mounts::{self, Volumes};
use super::placement::placement;
use super::probes::{handler_errors, probe_errors};
use super::{environment, restart};
use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{
    Path, duplicate, forbidden, invalid, not_found, not_supported, required, too_long,
};
use orlop_apimachinery::names;
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::{is_hugepages, is_native};
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The kind of object that contains a pod spec.
#[derive(Clone, Copy)]
pub(crate) enum SpecOwner<'a> {
    /// A pod.
    Pod,
    /// The template of a controller that keeps its pods running, which allows only the restart policy Always. Its pods
    /// get an additional volume for each of these `volumeClaimTemplates`.
    RestartingTemplate(&'a [Value]),
    /// A template of pods that may terminate.
    Template,
}

/// Validates the pod spec at `path`.
pub(crate) fn pod_spec(spec: &Value, of: SpecOwner<'_>, path: &Path) -> Vec<Cause> {
    let mut errors = Vec::new();
    let (claims, is_template, is_kept) = match of {
        SpecOwner::Pod => (&[][..], false, false),
        SpecOwner::RestartingTemplate(claims) => (claims, true, true),
        SpecOwner::Template => (&[][..], true, false),
    };
    let volumes = mounts::volumes(spec, claims, path, &mut errors);
    let containers = path.child("containers");
    if items(spec, &["containers"]).is_empty() {
        errors.push(required(&containers, ""));
    }
    let mut all_names = BTreeSet::new();
    for (list, init) in [("initContainers", true), ("containers", false)] {
        for (i, container) in items(spec, &[list]).iter().enumerate() {
            let at = path.child(list).index(i);
            let name = text(container, &["name"]);
            if !name.is_empty() && !all_names.insert(name) {
                errors.push(duplicate(&at.child("name"), name));
            }
            container_errors(container, init, &volumes, &at, &mut errors);
            restart::errors(container, init, text(spec, &["restartPolicy"]), &at, &mut errors);
            env_files(container, spec, &at, &mut errors);
            if !is_template {
                padded_image(container, &at, &mut errors);
            }
        }
    }
    host_ports(spec, path, &mut errors);
    super::resources::pod_level(spec, path, &mut errors);

    let restart = text(spec, &["restartPolicy"]);
    let supported: &[&str] = if is_kept { &["Always"] } else { &["Always", "OnFailure", "Never"] };
    one_of(restart, supported, &path.child("restartPolicy"), &mut errors);
    let dns = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    one_of(text(spec, &["dnsPolicy"]), &dns, &path.child("dnsPolicy"), &mut errors);
    environment::dns(spec, path, &mut errors);
    environment::pod_security(spec, path, &mut errors);
    placement(spec, path, &mut errors);
    if !items(spec, &["ephemeralContainers"]).is_empty() && is_template {
        let detail = "ephemeral containers not allowed in pod template";
        errors.push(forbidden(&path.child("ephemeralContainers"), detail));
    }
    if let Some(seconds) = spec.get("activeDeadlineSeconds").and_then(Value::as_i64)
        && !(1..=i64::from(i32::MAX)).contains(&seconds)
    {
        let detail = "must be between 1 and 2147483647, inclusive";
        errors.push(invalid(&path.child("activeDeadlineSeconds"), seconds, detail));
    }
    for (key, rule) in [
        ("serviceAccountName", names::dns1123_subdomain as fn(&str) -> Vec<String>),
        ("nodeName", names::dns1123_subdomain),
        ("hostname", names::dns1123_label),
        ("subdomain", names::dns1123_label),
        ("priorityClassName", names::dns1123_subdomain),
        ("runtimeClassName", names::dns1123_subdomain),
    ] {
        named(text(spec, &[key]), rule, &path.child(key), &mut errors);
    }
    if let Some(selector) = spec.get("nodeSelector").and_then(Value::as_object) {
        names::check_labels(selector, &path.child("nodeSelector"), &mut errors);
    }
    hostname_override(spec, path, &mut errors);
    tolerations(spec, path, &mut errors);
    let mut gates = BTreeSet::new();
    for (i, gate) in items(spec, &["schedulingGates"]).iter().enumerate() {
        let at = path.child("schedulingGates").index(i);
        let name = text(gate, &["name"]);
        errors.extend(names::qualified_name(name).iter().map(|reason| invalid(&at, name, reason)));
        if !gates.insert(name) {
            errors.push(duplicate(&at, name));
        }
    }
    if at(spec, &["hostNetwork"]).and_then(Value::as_bool) == Some(true) {
        for (i, container) in items(spec, &["containers"]).iter().enumerate() {
            for (j, port) in items(container, &["ports"]).iter().enumerate() {
                // `hostPort` is defaulted only in pods, not in templates.
                let is_set = !is_template || number(port, &["hostPort"]) != 0;
                if is_set && number(port, &["hostPort"]) != number(port, &["containerPort"]) {
                    let at = containers.index(i).child("ports").index(j).child("hostPort");
                    let port = number(port, &["hostPort"]);
                    errors.push(invalid(&at, port, "must match `containerPort` when `hostNetwork` is true"));
                }
            }
        }
    }
    errors
}

const NOT_NEGATIVE: &str = "must be greater than or equal to 0";

pub(crate) fn one_of(value: &str, supported: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    if value.is_empty() {
        errors.push(required(path, ""));
    } else if !supported.contains(&value) {
        let mut sorted = supported.to_vec();
        sorted.sort_unstable();
        errors.push(not_supported(path, value, &sorted));
    }
}

fn named(value: &str, rule: fn(&str) -> Vec<String>, path: &Path, errors: &mut Vec<Cause>) {
    if !value.is_empty() {
        errors.extend(rule(value).iter().map(|reason| invalid(path, value, reason)));
    }
}

/// Validates one container. `init` is set for an init container.
pub(crate) fn container_errors(
    container: &Value,
    init: bool,
    volumes: &Volumes<'_>,
    path: &Path,
    errors: &mut Vec<Cause>,
) {
    let name = text(container, &["name"]);
    if name.is_empty() {
        errors.push(required(&path.child("name"), ""));
    } else {
        named(name, names::dns1123_label, &path.child("name"), errors);
    }
    if text(container, &["image"]).is_empty() {
        errors.push(required(&path.child("image"), ""));
    }
    one_of(
        text(container, &["imagePullPolicy"]),
        &["Always", "IfNotPresent", "Never"],
        &path.child("imagePullPolicy"),
        errors,
    );
    one_of(
        text(container, &["terminationMessagePolicy"]),
        &["File", "FallbackToLogsOnError"],
        &path.child("terminationMessagePolicy"),
        errors,
    );
    ports(container, path, errors);
    env(container, path, errors);
    mounts::mounts(container, volumes, path, errors);
    resources(container, &path.child("resources"), errors);
    environment::container_security(container, path, errors);
    let sidecar = init && text(container, &["restartPolicy"]) == "Always";
    for kind in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let Some(probe) = container.get(kind).filter(|p| !p.is_null()) else { continue };
        let at = path.child(kind);
        if init && !sidecar {
            errors.push(forbidden(&at, "may not be set for init containers without restartPolicy=Always"));
        } else {
            probe_errors(probe, kind, &at, errors);
        }
    }
    if init && !sidecar && at(container, &["lifecycle"]).is_some() {
        let detail = "may not be set for init containers without restartPolicy=Always";
        errors.push(forbidden(&path.child("lifecycle"), detail));
        return;
    }
    for hook in ["postStart", "preStop"] {
        if let Some(handler) = at(container, &["lifecycle", hook]).filter(|h| !h.is_null()) {
            handler_errors(
                handler,
                &["exec", "httpGet", "tcpSocket", "sleep"],
                &path.child("lifecycle").child(hook),
                errors,
            );
        }
    }
}

/// Rejects whitespace around an image. Templates are exempt, because charts leave a blank there for a webhook to
/// replace in the pods.
pub(crate) fn padded_image(container: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let image = text(container, &["image"]);
    if image.trim() != image {
        errors.push(invalid(&path.child("image"), image, "must not have leading or trailing whitespace"));
    }
}

fn hostname_override(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const MAX_BYTES: usize = 64;
    let Some(name) = spec["hostnameOverride"].as_str() else { return };
    let path = path.child("hostnameOverride");
    for conflicting in ["setHostnameAsFQDN", "hostNetwork"].into_iter().filter(|key| spec[key] == true) {
        errors.push(forbidden(&path, &format!("may not be specified when {conflicting} is true")));
    }
    if name.len() > MAX_BYTES {
        errors.push(too_long(&path, MAX_BYTES));
    }
    errors.extend(names::dns1123_subdomain(name).iter().map(|reason| invalid(&path, name, reason)));
}

/// Validates environment variables from files, which must be in an `emptyDir`.
fn env_files(container: &Value, spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (i, variable) in items(container, &["env"]).iter().enumerate() {
        let Some(file) = at(variable, &["valueFrom", "fileKeyRef"]) else { continue };
        let path = path.child("env").index(i).child("valueFrom.fileKeyRef");
        for key in ["key", "volumeName", "path"].into_iter().filter(|key| text(file, &[key]).is_empty()) {
            errors.push(required(&path.child(key), ""));
        }
        named(text(file, &["key"]), names::env_var_name, &path.child("key"), errors);
        if text(file, &["path"]).split('/').any(|part| part == "..") {
            errors.push(invalid(&path.child("path"), text(file, &["path"]), "must not contain '..'"));
        }
        let (name, path) = (text(file, &["volumeName"]), path.child("volumeName"));
        match items(spec, &["volumes"]).iter().find(|volume| volume["name"] == name) {
            None => errors.push(not_found(&path, name)),
            Some(volume) if volume["emptyDir"].is_null() => {
                errors.push(invalid(&path, name, "referenced volume must be of type emptyDir"));
            }
            Some(_) => {}
        }
    }
}

fn ports(container: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut known = BTreeSet::new();
    for (i, port) in items(container, &["ports"]).iter().enumerate() {
        let at = path.child("ports").index(i);
        let name = text(port, &["name"]);
        if !name.is_empty() {
            errors
                .extend(names::port_name(name).iter().map(|reason| invalid(&at.child("name"), name, reason)));
            if !known.insert(name) {
                errors.push(duplicate(&at.child("name"), name));
            }
        }
        let number_of = number(port, &["containerPort"]);
        if number_of == 0 {
            errors.push(required(&at.child("containerPort"), ""));
        } else {
            let reason = names::port_number(number_of);
            errors.extend(reason.iter().map(|reason| invalid(&at.child("containerPort"), number_of, reason)));
        }
        if let Some(host) = port.get("hostPort").and_then(Value::as_i64).filter(|p| *p != 0) {
            errors.extend(
                names::port_number(host).iter().map(|reason| invalid(&at.child("hostPort"), host, reason)),
            );
        }
        one_of(text(port, &["protocol"]), &["TCP", "UDP", "SCTP"], &at.child("protocol"), errors);
    }
}

fn host_ports(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut taken = BTreeSet::new();
    for (i, container) in items(spec, &["containers"]).iter().enumerate() {
        for (j, port) in items(container, &["ports"]).iter().enumerate() {
            let host = number(port, &["hostPort"]);
            if host == 0 {
                continue;
            }
            let key = (text(port, &["protocol"]), text(port, &["hostIP"]), host);
            if !taken.insert(key) {
                let at = path.child("containers").index(i).child("ports").index(j).child("hostPort");
                errors.push(duplicate(&at, format!("{}/{}/{}", key.0, key.1, key.2)));
            }
        }
    }
}

fn env(container: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (i, var) in items(container, &["env"]).iter().enumerate() {
        let at_var = path.child("env").index(i);
        let name = text(var, &["name"]);
        if name.is_empty() {
            errors.push(required(&at_var.child("name"), ""));
        } else {
            errors.extend(
                names::env_var_name(name).iter().map(|reason| invalid(&at_var.child("name"), name, reason)),
            );
        }
        let Some(source) = var.get("valueFrom").and_then(Value::as_object) else { continue };
        let at_source = at_var.child("valueFrom");
        let sources: Vec<_> = source.iter().filter(|(_, v)| !v.is_null()).collect();
        if !text(var, &["value"]).is_empty() {
            errors.push(invalid(&at_source, "", "may not be specified when `value` is not empty"));
        }
        match sources.as_slice() {
            [] => errors.push(invalid(
                &at_source,
                "",
                "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`",
            )),
            [(kind, settings)] => env_source(kind, settings, &at_source, errors),
            _ => errors.push(invalid(&at_source, "", "may not have more than one field specified at a time")),
        }
    }
    for (i, from) in items(container, &["envFrom"]).iter().enumerate() {
        let at_from = path.child("envFrom").index(i);
        named(text(from, &["prefix"]), names::env_var_name, &at_from.child("prefix"), errors);
        for kind in ["configMapRef", "secretRef"] {
            if let Some(settings) = from.get(kind).filter(|s| !s.is_null())
                && text(settings, &["name"]).is_empty()
            {
                errors.push(required(&at_from.child(kind).child("name"), ""));
            }
        }
    }
}

fn env_source(kind: &str, settings: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let at = path.child(kind);
    match kind {
        "fieldRef" => downward::field_ref(settings, downward::ENV_FIELDS, &at, errors),
        "resourceFieldRef" => downward::resource_ref(settings, &at, errors),
        "configMapKeyRef" | "secretKeyRef" => {
            if text(settings, &["name"]).is_empty() {
                errors.push(required(&at.child("name"), ""));
            }
            let key = text(settings, &["key"]);
            if key.is_empty() {
                errors.push(required(&at.child("key"), ""));
            } else {
                errors.extend(
                    names::config_map_key(key).iter().map(|reason| invalid(&at.child("key"), key, reason)),
                );
            }
        }
        _ => {}
    }
}

/// Validates a container's `resources`.
pub(crate) fn resources(container: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let quantities = |kind: &str, errors: &mut Vec<Cause>| -> BTreeMap<String, Quantity> {
        let empty = Map::new();
        let listed = at(container, &["resources", kind]).and_then(Value::as_object).unwrap_or(&empty);
        let mut parsed = BTreeMap::new();
        for (name, value) in listed {
            let at = path.child(kind).key(name);
            errors
                .extend(names::qualified_name(name).iter().map(|reason| invalid(&at, name.as_str(), reason)));
            if !name.contains('/') && !STANDARD.contains(&name.as_str()) && !is_hugepages(name) {
                errors.push(invalid(
                    &at,
                    name.as_str(),
                    "must be a standard resource type or fully qualified",
                ));
                errors.push(invalid(&at, name.as_str(), "must be a standard resource for containers"));
            }
            if let Some(quantity) = value.as_str().and_then(|t| Quantity::parse(t).ok()) {
                if quantity.milli_value() < 0 {
                    errors.push(invalid(&at, value.clone(), NOT_NEGATIVE));
                }
                if !overcommits(name) && !quantity.is_integer() {
                    errors.push(invalid(&at, value.clone(), "must be an integer"));
                }
                parsed.insert(name.clone(), quantity);
            }
        }
        parsed
    };
    let limits = quantities("limits", errors);
    let requests = quantities("requests", errors);
    for (name, request) in &requests {
        let at = path.child("requests");
        if let Some(limit) = limits.get(name) {
            if request > limit {
                let detail = format!("must be less than or equal to {name} limit of {limit}");
                errors.push(invalid(&at, request.to_string(), &detail));
            } else if request != limit && !overcommits(name) {
                let detail = format!("must be equal to {name} limit of {limit}");
                errors.push(invalid(&at, request.to_string(), &detail));
            }
        } else if !overcommits(name) {
            errors
                .push(required(&path.child("limits"), "Limit must be set for non overcommitable resources"));
        }
    }
}

/// The container resources that need no domain prefix.
const STANDARD: [&str; 3] = ["cpu", "ephemeral-storage", "memory"];

/// Returns whether a resource can be overcommitted: only native resources other than huge pages.
fn overcommits(resource: &str) -> bool {
    is_native(resource) && !is_hugepages(resource)
}

/// Validates the `tolerations` of a spec.
pub(crate) fn tolerations(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (i, toleration) in items(spec, &["tolerations"]).iter().enumerate() {
        let at = path.child("tolerations").index(i);
        let key = text(toleration, &["key"]);
        let operator = text(toleration, &["operator"]);
        if key.is_empty() {
            if operator != "Exists" {
                let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
                errors.push(invalid(&at.child("operator"), operator, detail));
            }
        } else {
            names::check_label_name(key, &at.child("key"), errors);
        }
        match operator {
            "" | "Equal" => {
                let value = text(toleration, &["value"]);
                errors.extend(
                    names::label_value(value)
                        .iter()
                        .map(|reason| invalid(&at.child("operator"), value, reason)),
                );
            }
            "Exists" => {
                if !text(toleration, &["value"]).is_empty() {
                    let detail = "value must be empty when `operator` is 'Exists'";
                    errors.push(invalid(&at.child("operator"), text(toleration, &["value"]), detail));
                }
            }
            other => errors.push(not_supported(&at.child("operator"), other, &["Equal", "Exists"])),
        }
        let effect = text(toleration, &["effect"]);
        if !["", "NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect) {
            let supported = ["NoExecute", "NoSchedule", "PreferNoSchedule"];
            errors.push(not_supported(&at.child("effect"), effect, &supported));
        }
        if toleration.get("tolerationSeconds").is_some_and(|s| !s.is_null()) && effect != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(invalid(&at.child("effect"), effect, detail));
        }
    }
}
