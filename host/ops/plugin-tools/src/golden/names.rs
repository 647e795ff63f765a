//! Rejects names in an input that the plugin or a cluster does not know, because they would silently test nothing.

use super::{InputError, check_names, list};
use crate::workbench::CheckObject;
use orlop_apimachinery::json::pointer::text;
use orlop_plugin::{Kind, Manifest, did_you_mean};
use orlop_plugin_manager::vocabulary::NameError;
use serde_json::Value;

/// The lists in a scheduler input, with the API version and resource of their items.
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

/// Checks the objects of an input, and the names under which they are passed to the plugin.
pub(super) fn check(input: &Value, manifest: &Manifest, object: CheckObject) -> Result<(), InputError> {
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

/// Checks `objects`, which holds lists by `apiVersion/resource`.
fn by_resource(input: &Value, object: CheckObject) -> Result<(), InputError> {
    let lists = input.get("objects").and_then(Value::as_object).into_iter().flatten();
    lists.into_iter().try_for_each(|(kind, items)| {
        let Some((api_version, resource)) = kind.rsplit_once('/') else {
            return Err(InputError::invalid_resource(format!("the key of objects.{kind}")));
        };
        let items = items.as_array().map(Vec::as_slice).unwrap_or_default();
        objects(&format!("objects.{kind}["), items, |one| object(api_version, resource, one))
    })
}

fn each(input: &Value, check: impl Fn(&str, &Value) -> Result<(), InputError>) -> Result<(), InputError> {
    let mut requests = list(input, "requests")?.iter().enumerate();
    requests.try_for_each(|(i, request)| check(&format!("requests[{i}]"), request))
}

/// Checks each item of a list. `at` is the list's path, ending with `[`.
fn objects(
    at: &str,
    items: &[Value],
    check: impl Fn(&Value) -> Result<(), NameError>,
) -> Result<(), InputError> {
    items
        .iter()
        .enumerate()
        .try_for_each(|(i, one)| check(one).map_err(|error| InputError::schema(format!("{at}{i}]"), error)))
}

fn reconciled(at: &str, request: &Value, manifest: &Manifest, object: CheckObject) -> Result<(), InputError> {
    let none = Value::Null;
    let section = manifest.controller.as_ref().map_or(&none, |c| &c.0);
    if let Some(key) = request.get("key") {
        check_names(key, &format!("{at}.key"), &["namespace", "name", "apiVersion", "resource"])?;
    }
    if let Some(given) = request.get("object").filter(|o| !o.is_null()) {
        of_resource(&section["primary"], given, object)
            .map_err(|error| InputError::schema(format!("{at}.object"), error))?;
    }
    let declared = section["inputs"].as_array().map(Vec::as_slice).unwrap_or_default();
    let given = request.get("inputs").and_then(Value::as_object).into_iter().flatten();
    for (name, items) in given {
        let Some(input) = declared.iter().find(|input| input["name"] == name.as_str()) else {
            return Err(unknown(&format!("{at}.inputs"), name, declared));
        };
        let items =
            items.as_array().ok_or_else(|| InputError::mismatch(format!("{at}.inputs.{name}"), "a list"))?;
        objects(&format!("{at}.inputs.{name}["), items, |one| of_resource(input, one, object))?;
    }
    Ok(())
}

/// Checks an object against the `apiVersion` and `resource` of `declared`. A declaration without them accepts any type.
fn of_resource(declared: &Value, given: &Value, object: CheckObject) -> Result<(), NameError> {
    match text(declared, "/resource") {
        "" => Ok(()),
        resource => object(text(declared, "/apiVersion"), resource, given),
    }
}

fn unknown(at: &str, name: &str, declared: &[Value]) -> InputError {
    let known: Vec<&str> = declared.iter().map(|one| text(one, "/name")).collect();
    let declared = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    InputError::Undeclared {
        at: at.to_owned(),
        name: name.to_owned(),
        declared,
        suggestion: did_you_mean(name, known),
    }
}

fn admitted(at: &str, request: &Value, manifest: &Manifest, object: CheckObject) -> Result<(), InputError> {
    if let Some(user) = request.get("user") {
        check_names(user, &format!("{at}.user"), &["username", "uid", "groups", "extra"])?;
    }
    // Subresources have their own types.
    if matches!(text(request, "/subresource"), "" | "status") {
        for field in ["object", "oldObject"] {
            let Some(given) = request.get(field).filter(|o| !o.is_null()) else { continue };
            let api_version = match text(given, "/apiVersion") {
                "" => "v1",
                said => said,
            };
            object(api_version, text(request, "/resource"), given)
                .map_err(|error| InputError::schema(format!("{at}.{field}"), error))?;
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
