//! Removes from responses what differs between two correct servers: times, random names, allocated numbers.

use crate::differential::objects::{items, text};
use crate::differential::servers::{Answer, Controllers};
use regex::Regex;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::LazyLock;

static TOKEN_VOLUME: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new("^kube-api-access-.{5}$").ok());

/// The comparable parts of an answer: its verdict, and either the object with its warnings or the conflicts.
pub(crate) fn answer(answer: Answer, controllers: Controllers) -> Value {
    if answer.is_success() {
        let warnings = set(answer.warnings);
        return json!({"code": answer.code, "warnings": warnings, "object": object(answer.body, controllers)});
    }
    let causes = items(&answer.body, "/details/causes").iter().filter(|_| answer.code == 409);
    let conflicts = set(causes.map(|cause| format!("{} {}", text(cause, "/field"), text(cause, "/message"))));
    json!({"code": answer.code, "conflicts": conflicts, "message": answer.body["message"]})
}

/// Strings as the keys of an object, so that each is compared by itself and their order does not matter.
pub(crate) fn set(strings: impl IntoIterator<Item = String>) -> Value {
    Value::Object(strings.into_iter().map(|string| (string, true.into())).collect())
}

fn object(mut object: Value, controllers: Controllers) -> Value {
    let uid = text(&object, "/metadata/uid").to_owned();
    replace_random(&mut object, &uid);
    for pointer in [
        "/metadata/resourceVersion",
        "/metadata/creationTimestamp",
        "/metadata/deletionTimestamp",
        "/status/lastPhaseTransitionTime",
    ] {
        mask(object.pointer_mut(pointer));
    }
    let kind = text(&object, "/kind").to_owned();
    if kind == "Service" {
        if object["spec"]["clusterIP"] != "None" {
            mask(object.pointer_mut("/spec/clusterIP"));
            mask(object.pointer_mut("/spec/clusterIPs/0"));
        }
        mask(object.pointer_mut("/spec/healthCheckNodePort"));
        let ports = object.pointer_mut("/spec/ports").and_then(Value::as_array_mut);
        ports.into_iter().flatten().for_each(|port| mask(port.get_mut("nodePort")));
    }
    // The API server is the controller of CRDs and APIServices.
    let has_controller =
        controllers == Controllers::Running || matches!(&*kind, "CustomResourceDefinition" | "APIService");
    if has_controller {
        // These depend on the nodes, on the built-in roles and on the keys of the cluster.
        let is_aggregated = object["aggregationRule"].is_object();
        let is_token = object["type"] == "kubernetes.io/service-account-token";
        for (field, applies) in [("status", true), ("rules", is_aggregated), ("data", is_token)] {
            if applies && let Some(fields) = object.as_object_mut() {
                fields.remove(field);
            }
        }
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        let entries = metadata.remove("managedFields").unwrap_or_default();
        metadata.insert("managedFields".to_owned(), managers(&entries, has_controller));
    }
    object
}

fn mask(value: Option<&mut Value>) {
    if let Some(value) = value.filter(|value| !value.is_null()) {
        *value = "(set)".into();
    }
}

fn replace_random(value: &mut Value, uid: &str) {
    match value {
        Value::String(text) if !uid.is_empty() && text == uid => "(uid)".clone_into(text),
        Value::String(text)
            if text.len() == 21 && TOKEN_VOLUME.as_ref().is_some_and(|name| name.is_match(text)) =>
        {
            "kube-api-access".clone_into(text);
        }
        Value::Array(items) => items.iter_mut().for_each(|item| replace_random(item, uid)),
        Value::Object(fields) => fields.values_mut().for_each(|field| replace_random(field, uid)),
        _ => {}
    }
}

/// The fields of each manager. Controllers are left out: they have other names, and work at their own pace.
fn managers(entries: &Value, has_controller: bool) -> Value {
    let is_client = |name: &str| {
        ["kubectl", "differential", "before-first-apply"].iter().any(|own| name.starts_with(own))
    };
    let entries =
        items(entries, "").iter().filter(|entry| !has_controller || is_client(text(entry, "/manager")));
    let entries = entries.map(|entry| {
        let name =
            ["/manager", "/operation", "/apiVersion", "/subresource"].map(|part| text(entry, part)).join(" ");
        let mut paths = BTreeSet::new();
        field_paths(&entry["fieldsV1"], "", &mut paths);
        (name.trim_end().to_owned(), set(paths))
    });
    Value::Object(entries.collect::<Map<_, _>>())
}

fn field_paths(fields: &Value, path: &str, paths: &mut BTreeSet<String>) {
    for (key, inner) in fields.as_object().into_iter().flatten() {
        let path = match key.split_once(':') {
            None => path.to_owned(),
            Some(("f", name)) => format!("{path}.{name}"),
            Some((_, item)) => format!("{path}[{item}]"),
        };
        if inner.as_object().is_some_and(Map::is_empty) {
            paths.insert(path);
        } else {
            field_paths(inner, &path, paths);
        }
    }
}
