//! Names in an input that would test nothing, because the plugin or a cluster knows them by others.

use super::{check_names, list, text};
use crate::workbench::CheckObject;
use orlop_plugin::{Kind, Manifest, did_you_mean};
use serde_json::Value;

/// Lists of a scheduler's input, and what is in them.
const LISTS: [(&str, &str, &str); 8] = [
    ("nodes", "v1", "nodes"),
    ("placed", "v1", "pods"),
    ("pods", "v1", "pods"),
    ("namespaces", "v1", "namespaces"),
    ("services", "v1", "services"),
    ("replicationcontrollers", "v1", "replicationcontrollers"),
    ("replicasets", "apps/v1", "replicasets"),
    ("statefulsets", "apps/v1", "statefulsets"),
];

/// Checks the objects of an input and the names under which they are handed over.
pub(super) fn check(input: &Value, manifest: &Manifest, object: CheckObject) -> Result<(), String> {
    match manifest.kind {
        Kind::Scheduler => LISTS.iter().try_for_each(|(name, api_version, resource)| {
            objects(&format!("{name}["), list(input, name)?, |one| object(api_version, resource, one))
        }),
        Kind::Controller => each(input, |at, request| reconciled(at, request, manifest, object)),
        Kind::Admission => each(input, |at, request| admitted(at, request, manifest, object)),
        Kind::Cloud => Ok(()),
    }?;
    by_resource(input, object)
}

/// `objects`: lists by `apiVersion/resource`.
fn by_resource(input: &Value, object: CheckObject) -> Result<(), String> {
    let lists = input.get("objects").and_then(Value::as_object).into_iter().flatten();
    lists.into_iter().try_for_each(|(kind, items)| {
        let Some((api_version, resource)) = kind.rsplit_once('/') else {
            return Err(format!("objects.{kind}: it must be apiVersion/resource, such as `v1/configmaps`"));
        };
        let items = items.as_array().map(Vec::as_slice).unwrap_or_default();
        objects(&format!("objects.{kind}["), items, |one| object(api_version, resource, one))
    })
}

fn each(input: &Value, check: impl Fn(&str, &Value) -> Result<(), String>) -> Result<(), String> {
    let mut requests = list(input, "requests")?.iter().enumerate();
    requests.try_for_each(|(i, request)| check(&format!("requests[{i}]"), request))
}

/// `at` ends with `[`.
fn objects(at: &str, items: &[Value], check: impl Fn(&Value) -> Result<(), String>) -> Result<(), String> {
    items.iter().enumerate().try_for_each(|(i, one)| check(one).map_err(|fault| format!("{at}{i}]: {fault}")))
}

fn reconciled(at: &str, request: &Value, manifest: &Manifest, object: CheckObject) -> Result<(), String> {
    let none = Value::Null;
    let section = manifest.controller.as_ref().map_or(&none, |c| &c.0);
    if let Some(key) = request.get("key") {
        check_names(key, &format!("{at}.key"), &["namespace", "name", "apiVersion", "resource"])?;
    }
    if let Some(given) = request.get("object").filter(|o| !o.is_null()) {
        of_resource(&section["primary"], given, object).map_err(|fault| format!("{at}.object: {fault}"))?;
    }
    let declared = section["inputs"].as_array().map(Vec::as_slice).unwrap_or_default();
    let given = request.get("inputs").and_then(Value::as_object).into_iter().flatten();
    for (name, items) in given {
        let Some(input) = declared.iter().find(|input| input["name"] == name.as_str()) else {
            return Err(unknown(&format!("{at}.inputs"), name, declared));
        };
        let items = items.as_array().ok_or_else(|| format!("{at}.inputs.{name} is no list"))?;
        objects(&format!("{at}.inputs.{name}["), items, |one| of_resource(input, one, object))?;
    }
    Ok(())
}

/// `declared` has `apiVersion` and `resource`, or stands for objects of many types.
fn of_resource(declared: &Value, given: &Value, object: CheckObject) -> Result<(), String> {
    match text(declared, "/resource") {
        "" => Ok(()),
        resource => object(text(declared, "/apiVersion"), resource, given),
    }
}

fn unknown(at: &str, name: &str, declared: &[Value]) -> String {
    let known: Vec<&str> = declared.iter().map(|one| text(one, "/name")).collect();
    let all = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    format!("{at} has `{name}`, but the manifest names {all}{}", did_you_mean(name, known))
}

fn admitted(at: &str, request: &Value, manifest: &Manifest, object: CheckObject) -> Result<(), String> {
    if let Some(user) = request.get("user") {
        check_names(user, &format!("{at}.user"), &["username", "uid", "groups", "extra"])?;
    }
    // Objects of subresources have types of their own.
    if matches!(text(request, "/subresource"), "" | "status") {
        for field in ["object", "oldObject"] {
            let Some(given) = request.get(field).filter(|o| !o.is_null()) else { continue };
            let api_version = match text(given, "/apiVersion") {
                "" => "v1",
                said => said,
            };
            object(api_version, text(request, "/resource"), given)
                .map_err(|fault| format!("{at}.{field}: {fault}"))?;
        }
    }
    let declared = manifest.admission.as_ref().map(|section| section.context.as_slice()).unwrap_or_default();
    for (name, given) in request.get("context").and_then(Value::as_object).into_iter().flatten() {
        let Some(context) = declared.iter().find(|context| context.name == *name) else {
            let declared = serde_json::to_value(declared).unwrap_or_default();
            return Err(unknown(
                &format!("{at}.context"),
                name,
                declared.as_array().map(Vec::as_slice).unwrap_or_default(),
            ));
        };
        let given = given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice);
        let check = |one: &Value| match one {
            Value::Null => Ok(()),
            one => object(&context.api_version, &context.resource, one),
        };
        objects(&format!("{at}.context.{name}["), given, check)?;
    }
    Ok(())
}
