//! Services.
//!
//! Source: `pkg/apis/core/v1/defaults.go`, `ValidateService`, `printService`. The API server allocates cluster IPs and
//! node ports.

use crate::json::{items, number, object, objects, or_none, set_default, text};
use crate::{
    AGE_COLUMN, Column, Context, NAME_COLUMN, NameRule, SelectableField, Strategy, age_cell, at, name_cell,
};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::selector::format_label_selector;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The strategy of services.
#[derive(Debug)]
pub(crate) struct Services;

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Type", "Type determines how the Service is exposed."),
    Column::new("Cluster-IP", "The address of the service inside the cluster."),
    Column::new("External-IP", "Addresses by which the service is reached from outside."),
    Column::new("Port(s)", "The list of ports that are exposed by this service."),
    AGE_COLUMN,
    Column::new(
        "Selector",
        "Route service traffic to pods with label keys and values matching this selector.",
    )
    .wide(),
];

const FIELDS: &[SelectableField] = &[
    SelectableField::new("spec.clusterIP", &[&["spec", "clusterIP"]]),
    SelectableField::new("spec.type", &[&["spec", "type"]]),
];

/// The default session affinity timeout in seconds.
const AFFINITY_SECONDS: i64 = 10_800;

impl Strategy for Services {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn name_rule(&self) -> NameRule {
        NameRule::DnsLabel
    }

    fn default(&self, service: &mut Value) {
        if let Some(Value::Object(balancer)) = service.pointer_mut("/status/loadBalancer") {
            let with_address =
                objects(balancer, "ingress").filter(|one| one.get("ip").is_some_and(|ip| ip != ""));
            with_address.for_each(|one| set_default(one, "ipMode", "VIP"));
        }
        let Some(spec) = service.get_mut("spec").and_then(Value::as_object_mut) else { return };
        set_default(spec, "sessionAffinity", "None");
        set_default(spec, "type", "ClusterIP");
        match spec.get("sessionAffinity").and_then(Value::as_str) {
            Some("ClientIP") => {
                if let Some(config) = object(spec, "sessionAffinityConfig")
                    && let Some(client) = object(config, "clientIP")
                {
                    set_default(client, "timeoutSeconds", AFFINITY_SECONDS);
                }
            }
            Some("None") => {
                spec.remove("sessionAffinityConfig");
            }
            _ => {}
        }
        for port in objects(spec, "ports") {
            set_default(port, "protocol", "TCP");
            let unset = matches!(port.get("targetPort"), None | Some(Value::Null))
                || port.get("targetPort").and_then(Value::as_i64) == Some(0)
                || port.get("targetPort").and_then(Value::as_str) == Some("");
            if unset && let Some(number) = port.get("port").cloned() {
                port.insert("targetPort".into(), number);
            }
        }
        let kind = spec.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
        if matches!(kind.as_str(), "NodePort" | "LoadBalancer")
            || kind == "ClusterIP" && spec.contains_key("externalIPs")
        {
            set_default(spec, "externalTrafficPolicy", "Cluster");
        }
        if kind == "LoadBalancer" {
            set_default(spec, "allocateLoadBalancerNodePorts", true);
        }
        if kind != "ExternalName" {
            set_default(spec, "internalTrafficPolicy", "Cluster");
        }
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({ "loadBalancer": {} });
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        crate::copy_field(new, old, "status");
        keep_allocated_values(new, old);
        drop_type_dependent_fields(new, old);
        drop_external_fields(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, service: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = service.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        let kind = text(spec, &["type"]);
        let types = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
        if !types.contains(&kind) {
            errors.push(not_supported(&path.child("type"), kind, &types));
        }
        let headless = text(spec, &["clusterIP"]) == "None";
        if items(spec, &["ports"]).is_empty() && !headless && kind != "ExternalName" {
            errors.push(required(&path.child("ports"), ""));
        }
        if headless && matches!(kind, "NodePort" | "LoadBalancer") {
            let detail = format!("may not be set to 'None' for {kind} services");
            errors.push(invalid(&path.child("clusterIPs").index(0), "None", &detail));
        }
        if kind == "ExternalName" {
            let name = text(spec, &["externalName"]).trim_end_matches('.');
            if name.is_empty() {
                errors.push(required(&path.child("externalName"), ""));
            } else {
                let reason = names::dns1123_subdomain(&name.to_ascii_lowercase());
                errors.extend(reason.iter().map(|reason| invalid(&path.child("externalName"), name, reason)));
            }
            if !text(spec, &["clusterIP"]).is_empty() {
                errors.push(forbidden(&path.child("clusterIPs"), "may not be set for ExternalName services"));
            }
        }
        if let Some(selector) = spec.get("selector").and_then(Value::as_object) {
            names::check_labels(selector, &path.child("selector"), &mut errors);
        }
        affinity_errors(spec, &path, &mut errors);
        port_errors(spec, kind, &path, &mut errors);
        for (i, address) in items(spec, &["externalIPs"]).iter().enumerate() {
            let address = address.as_str().unwrap_or_default();
            let at = path.child("externalIPs").index(i);
            errors.extend(names::ip(address).iter().map(|reason| invalid(&at, address, reason)));
        }
        for (key, applies) in [
            ("internalTrafficPolicy", true),
            ("externalTrafficPolicy", matches!(kind, "NodePort" | "LoadBalancer")),
        ] {
            let policy = text(spec, &[key]);
            if !applies && !policy.is_empty() && items(spec, &["externalIPs"]).is_empty() {
                errors.push(invalid(
                    &path.child(key),
                    policy,
                    "may only be set for externally-accessible services",
                ));
            } else if !policy.is_empty() && !["Cluster", "Local"].contains(&policy) {
                errors.push(not_supported(&path.child(key), policy, &["Cluster", "Local"]));
            }
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        let (now, before) = (text(new, &["spec", "clusterIP"]), text(old, &["spec", "clusterIP"]));
        let external = |s: &Value| text(s, &["spec", "type"]) == "ExternalName";
        if now != before && !before.is_empty() && !external(new) && !external(old) {
            let at = Path::new("spec").child("clusterIPs").index(0);
            errors.push(invalid(&at, now, "may not change once set"));
        }
        let (now, before) = (&new["spec"], &old["spec"]);
        if now["type"] == "LoadBalancer" && before["type"] == "LoadBalancer" {
            if now["loadBalancerClass"] != before["loadBalancerClass"] {
                errors.push(invalid(
                    &Path::new("spec.loadBalancerClass"),
                    now["loadBalancerClass"].clone(),
                    "may not change once set",
                ));
            }
            if now
                .get("healthCheckNodePort")
                .zip(before.get("healthCheckNodePort"))
                .is_some_and(|(a, b)| a != b)
            {
                errors.push(forbidden(&Path::new("spec.healthCheckNodePort"), "field is immutable"));
            }
        }
        errors
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, _old: Option<&Value>) -> Vec<String> {
        let spec = &new["spec"];
        let (is_headless, is_alias) = (spec["clusterIP"] == "None", spec["type"] == "ExternalName");
        let has = |field: &str| spec.get(field).is_some();
        let warnings = [
            (
                at(new, &["metadata", "annotations", "service.kubernetes.io/topology-aware-hints"]).is_some(),
                "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use service.kubernetes.io/topology-mode instead",
            ),
            (is_headless && has("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services"),
            (is_headless && has("externalIPs"), "spec.externalIPs is ignored for headless services"),
            (
                is_headless && spec["sessionAffinity"] != "None",
                "spec.SessionAffinity is ignored for headless services",
            ),
            (
                !is_headless && !is_alias && has("externalIPs"),
                "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
            ),
            (
                is_alias && has("externalIPs"),
                "spec.externalIPs is ignored when spec.type is \"ExternalName\"",
            ),
            (
                !is_alias && has("externalName"),
                "spec.externalName is ignored when spec.type is not \"ExternalName\"",
            ),
            (
                spec["trafficDistribution"] == "PreferClose",
                "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
            ),
        ];
        warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned()).collect()
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        FIELDS
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, service: &Value) -> Vec<Value> {
        let kind = text(service, &["spec", "type"]);
        let address = match text(service, &["spec", "clusterIP"]) {
            "" => "<none>",
            address => address,
        };
        let selector = at(service, &["spec", "selector"]).cloned().unwrap_or_default();
        vec![
            name_cell(service),
            kind.into(),
            address.into(),
            external_ip(service, kind).into(),
            ports_cell(service).into(),
            age_cell(cx, service),
            format_label_selector(&json!({ "matchLabels": selector })).into(),
        ]
    }
}

/// Keeps the allocated cluster IPs and node ports if an update omits them. Source: `patchAllocatedValues`.
fn keep_allocated_values(new: &mut Value, old: &Value) {
    let kind = text(new, &["spec", "type"]).to_owned();
    let before = text(old, &["spec", "type"]);
    let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if kind != "ExternalName" && before != "ExternalName" {
        for key in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            let unset = spec.get(key).is_none_or(|v| v.is_null() || v == "" || *v == json!([]));
            if unset && let Some(value) = at(old, &["spec", key]) {
                spec.insert(key.to_owned(), value.clone());
            }
        }
    }
    let has_ports = |kind: &str| matches!(kind, "NodePort" | "LoadBalancer");
    if !has_ports(&kind) || !has_ports(before) {
        return;
    }
    let field = |port: &Map<String, Value>, key: &str| port.get(key).cloned().unwrap_or_default();
    let node_port =
        |port: &Map<String, Value>| port.get("nodePort").and_then(Value::as_i64).filter(|p| *p != 0);
    // TCP and UDP may share a number.
    let mut used: HashSet<(Value, i64)> =
        objects(spec, "ports").filter_map(|port| Some((field(port, "protocol"), node_port(port)?))).collect();
    // A port is matched by its name, or else by its number.
    for keys in [["name", "name"], ["protocol", "port"]] {
        let key = |port: &Map<String, Value>| keys.map(|key| field(port, key));
        let old_ports = items(old, &["spec", "ports"]).iter().filter_map(Value::as_object);
        let previous: HashMap<_, _> = old_ports.rev().map(|port| (key(port), node_port(port))).collect();
        for port in objects(spec, "ports").filter(|port| node_port(port).is_none()) {
            if let Some(number) = previous.get(&key(port)).copied().flatten()
                && used.insert((field(port, "protocol"), number))
            {
                port.insert("nodePort".into(), number.into());
            }
        }
    }
    let health = spec.get("healthCheckNodePort").and_then(Value::as_i64).unwrap_or(0);
    let local = |policy: Option<&Value>| policy.and_then(Value::as_str) == Some("Local");
    if health == 0
        && local(spec.get("externalTrafficPolicy"))
        && local(at(old, &["spec", "externalTrafficPolicy"]))
        && let Some(port) = at(old, &["spec", "healthCheckNodePort"])
    {
        spec.insert("healthCheckNodePort".into(), port.clone());
    }
}

/// Drops the fields that do not apply to the Service's new type, unless the update changed them. Source:
/// `dropTypeDependentFields`.
fn drop_type_dependent_fields(new: &mut Value, old: &Value) {
    let (kind, before) = (text(new, &["spec", "type"]).to_owned(), text(old, &["spec", "type"]).to_owned());
    if kind == before {
        return;
    }
    let had_ports = matches!(before.as_str(), "NodePort" | "LoadBalancer");
    let has_ports = matches!(kind.as_str(), "NodePort" | "LoadBalancer");
    let old_ports = items(old, &["spec", "ports"]);
    let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if had_ports && !has_ports {
        for (port, old_port) in objects(spec, "ports").zip(old_ports) {
            if port.get("nodePort") == old_port.get("nodePort") {
                port.remove("nodePort");
            }
        }
    }
    if kind == "ExternalName" {
        for key in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy"] {
            if spec.get(key) == at(old, &["spec", key]) {
                spec.remove(key);
            }
        }
    }
}

/// Drops the fields for external access if the Service no longer has it, unless the update changed them.
fn drop_external_fields(new: &mut Value, old: &Value) {
    let spec = &new["spec"];
    let balances = spec["type"] == "LoadBalancer";
    let uses = [
        ("allocateLoadBalancerNodePorts", balances),
        ("loadBalancerClass", balances),
        ("healthCheckNodePort", balances && spec["externalTrafficPolicy"] == "Local"),
        (
            "externalTrafficPolicy",
            balances || spec["type"] == "NodePort" || spec.get("externalIPs").is_some(),
        ),
    ];
    if !balances && old["spec"]["type"] == "LoadBalancer" {
        new["status"]["loadBalancer"] = json!({});
    }
    let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) else { return };
    for (key, is_used) in uses {
        if !is_used && spec.get(key) == at(old, &["spec", key]) {
            spec.remove(key);
        }
    }
}

fn affinity_errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let affinity = text(spec, &["sessionAffinity"]);
    if !["None", "ClientIP"].contains(&affinity) {
        errors.push(not_supported(&path.child("sessionAffinity"), affinity, &["ClientIP", "None"]));
    }
    if affinity == "ClientIP" {
        let seconds = number(spec, &["sessionAffinityConfig", "clientIP", "timeoutSeconds"]);
        if !(1..=86_400).contains(&seconds) {
            let at = path.child("sessionAffinityConfig").child("clientIP").child("timeoutSeconds");
            errors.push(invalid(&at, seconds, "must be greater than 0 and less than 86400"));
        }
    }
}

fn port_errors(spec: &Value, kind: &str, path: &Path, errors: &mut Vec<Cause>) {
    let ports = items(spec, &["ports"]);
    let mut known_names = BTreeSet::new();
    let mut known = BTreeSet::new();
    let mut node_ports = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let at = path.child("ports").index(i);
        let name = text(port, &["name"]);
        if name.is_empty() {
            if ports.len() > 1 {
                errors.push(required(&at.child("name"), ""));
            }
        } else {
            errors.extend(
                names::dns1123_label(name).iter().map(|reason| invalid(&at.child("name"), name, reason)),
            );
            if !known_names.insert(name) {
                errors.push(duplicate(&at.child("name"), name));
            }
        }
        let value = number(port, &["port"]);
        errors
            .extend(names::port_number(value).iter().map(|reason| invalid(&at.child("port"), value, reason)));
        let protocol = text(port, &["protocol"]);
        if !["TCP", "UDP", "SCTP"].contains(&protocol) {
            errors.push(not_supported(&at.child("protocol"), protocol, &["SCTP", "TCP", "UDP"]));
        }
        match port.get("targetPort") {
            Some(Value::String(target)) => {
                let reason = names::port_name(target);
                errors.extend(
                    reason.iter().map(|reason| invalid(&at.child("targetPort"), target.as_str(), reason)),
                );
            }
            Some(Value::Number(target)) => {
                let target = target.as_i64().unwrap_or_default();
                let reason = names::port_number(target);
                errors.extend(reason.iter().map(|reason| invalid(&at.child("targetPort"), target, reason)));
            }
            _ => {}
        }
        if !known.insert((protocol, value)) {
            let mut key = Map::new();
            key.insert("port".into(), value.into());
            key.insert("protocol".into(), protocol.into());
            errors.push(duplicate(&at, Value::Object(key)));
        }
        let node_port = number(port, &["nodePort"]);
        if node_port != 0 {
            if matches!(kind, "ClusterIP" | "ExternalName") {
                let detail = format!("may not be used when `type` is '{kind}'");
                errors.push(forbidden(&at.child("nodePort"), &detail));
            } else if !node_ports.insert((protocol, node_port)) {
                errors.push(duplicate(&at.child("nodePort"), node_port));
            }
        }
    }
}

fn external_ip(service: &Value, kind: &str) -> String {
    let listed: Vec<&str> =
        items(service, &["spec", "externalIPs"]).iter().filter_map(Value::as_str).collect();
    match kind {
        "ExternalName" => text(service, &["spec", "externalName"]).to_owned(),
        "LoadBalancer" => {
            let ingress = items(service, &["status", "loadBalancer", "ingress"]).iter();
            let mut all: Vec<&str> = ingress
                .map(|i| if text(i, &["ip"]).is_empty() { text(i, &["hostname"]) } else { text(i, &["ip"]) })
                .collect();
            all.extend(listed);
            if all.is_empty() { "<pending>".into() } else { all.join(",") }
        }
        _ => or_none(listed.join(",")),
    }
}

fn ports_cell(service: &Value) -> String {
    let ports = items(service, &["spec", "ports"]).iter().map(|p| {
        let (port, node, protocol) = (number(p, &["port"]), number(p, &["nodePort"]), text(p, &["protocol"]));
        if node > 0 { format!("{port}:{node}/{protocol}") } else { format!("{port}/{protocol}") }
    });
    or_none(ports.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests;
