//! Runs admission requests through the mutating phase and then the validating phase, as the API server does.

use super::fixtures::Fixtures;
use super::rounds::Rounds;
use super::{InputError, defaults, failure, list, normal_form, objects};
use crate::resources::{self, InvalidObject, Resources};
use crate::workbench::Workbench;
use orlop_admission::change::Part;
use orlop_apimachinery::json::pointer::{items, text};
use orlop_apimachinery::patch::json_patch;
use orlop_plugin::manifest::AdmissionManifest;
use orlop_plugin::manifest::admission::{Phase, Rule};
use orlop_plugin::{Compiled, Kind, PluginError};
use orlop_plugin_set::record::{AdmissionRequest, Call, Outcome};
use serde_json::{Map, Value, json};

/// Runs the requests of `input`. `written` is the same input without defaults.
pub(super) fn run(
    input: &Value,
    written: &Value,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
    decisions: &mut Vec<Vec<Call>>,
) -> Result<Value, InputError> {
    let manifest = plugin.manifest().admission.as_ref().ok_or(InputError::MissingSection(Kind::Admission))?;
    let mut guest = match workbench.open(plugin, config) {
        Ok(guest) => guest,
        Err(error) => return Ok(failure(&error)),
    };
    let resources = Resources::of(plugin.manifest());

    let mut out = Vec::new();
    for (index, request) in list(input, "requests")?.iter().enumerate() {
        let mut rounds = Rounds::new(plugin.manifest(), Fixtures::new(input, request, &resources), decisions);
        let decide = |call: &Call| {
            guest.set_time(input["now"].as_u64());
            rounds.decide(&mut guest, call)
        };
        let mut result = through_phases(manifest, request, decide)
            .map_err(|error| InputError::Request { index, source: Box::new(error) })?;
        rounds.report(&mut result);

        if let Err(error) = check_mutation(&resources, request, &result) {
            result["failure"] =
                json!({ "reason": "Invalid", "message": format!("the patched object is invalid: {error}") });
        }

        // Defaults would bury the change, so they are shown only if the patch refers to one of them.
        let mut object = written["requests"][index]["object"].clone();
        if plugin.manifest().queries.is_some() {
            normal_form::verdict(&mut result, &object, &request["object"]);
        } else if result.get("patch").is_some_and(|patch| json_patch(&mut object, patch).is_ok()) {
            result["object"] = object;
        }
        out.push(result);
    }
    Ok(json!({ "requests": out }))
}

/// Whether the output of a test has a denial or a warning.
#[must_use]
pub fn denies_or_warns(output: &Value) -> bool {
    items(output, "/requests").any(|result| result["allowed"] == false || result.get("warnings").is_some())
}

/// Checks that the API server would accept the object that the plugin has patched and allowed.
fn check_mutation(resources: &Resources, request: &Value, result: &Value) -> Result<(), InvalidObject> {
    let Some(patched) = result.get("object").filter(|_| result["allowed"] == true) else { return Ok(()) };
    let Some((api_version, resource)) = objects::admitted_type(request, "object") else { return Ok(()) };
    let Some(row) = resources.find(&api_version, &resource) else { return Ok(()) };

    match request["subresource"].as_str() {
        Some("status") => resources::check_update(row, Part::Status, &request["object"], patched),
        _ => resources::check_mutation(row, &request["object"], patched),
    }
}

const OPERATIONS: [&str; 4] = ["CREATE", "UPDATE", "DELETE", "CONNECT"];

/// Builds the request for the plugin, and returns it with the full object.
pub(crate) fn request(
    manifest: &AdmissionManifest,
    input: &Value,
) -> Result<(AdmissionRequest, Value), InputError> {
    let operation = text(input, "/operation");
    let code = OPERATIONS
        .iter()
        .position(|o| *o == operation)
        .ok_or_else(|| InputError::UnknownOperation { operation: operation.to_owned() })?;
    let resource = text(input, "/resource");
    if resource.is_empty() {
        return Err(InputError::mismatch("resource", "a plural resource name, such as pods"));
    }
    let object = input.get("object").cloned().unwrap_or(Value::Null);
    let old = input.get("oldObject").cloned().unwrap_or(Value::Null);
    let seen = if object.is_null() { &old } else { &object };
    let api_version = text(seen, "/apiVersion");
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let or = |field: &str, pointer: &str| match text(input, field) {
        "" => text(seen, pointer).to_owned(),
        said => said.to_owned(),
    };
    let (name, namespace) = (or("/name", "/metadata/name"), or("/namespace", "/metadata/namespace"));
    let context = manifest.context.iter().map(|declared| {
        let found = input.get("context").and_then(|c| c.get(&declared.name));
        let none = if declared.object_name.is_none() { json!([]) } else { Value::Null };
        found.cloned().unwrap_or(none).to_string()
    });
    let attributes = json!({
        "user": input.get("user").cloned().unwrap_or_else(|| json!({ "username": "tester", "groups": [] })),
        "options": input.get("options").cloned().unwrap_or_else(|| json!({})),
    });
    let mut request = AdmissionRequest {
        operation: u32::try_from(code).unwrap_or(0) + 1,
        group: group.to_owned(),
        version: version.to_owned(),
        resource: resource.to_owned(),
        subresource: text(input, "/subresource").to_owned(),
        kind: text(seen, "/kind").to_owned(),
        namespace,
        name,
        dry_run: input.get("dryRun").and_then(Value::as_bool).unwrap_or(false),
        object: String::new(),
        old_object: String::new(),
        context: context.collect(),
        attributes: attributes.to_string(),
        seed: input.get("seed").and_then(Value::as_u64).unwrap_or(0),
    };
    request.object = project(manifest, &request, &object);
    if manifest.old_object {
        request.old_object = project(manifest, &request, &old);
    }
    Ok((request, object))
}

/// Returns whether a rule of the manifest matches the request.
pub(crate) fn matches_rules(manifest: &AdmissionManifest, request: &AdmissionRequest) -> bool {
    rule(manifest, request).is_some()
}

fn rule<'m>(manifest: &'m AdmissionManifest, request: &AdmissionRequest) -> Option<&'m Rule> {
    let operation = OPERATIONS.get((request.operation as usize).wrapping_sub(1)).copied().unwrap_or_default();
    manifest.rule_for(operation, &request.group, &request.resource, &request.subresource, &request.namespace)
}

/// Returns what the plugin receives of an object; nothing for null.
fn project(manifest: &AdmissionManifest, request: &AdmissionRequest, object: &Value) -> String {
    if object.is_null() {
        return String::new();
    }
    String::from_utf8_lossy(&manifest.project(rule(manifest, request), object)).into_owned()
}

/// Runs one request, written as in a golden test, and returns the result.
fn through_phases(
    manifest: &AdmissionManifest,
    input: &Value,
    mut decide: impl FnMut(&Call) -> Result<Outcome, InputError>,
) -> Result<Value, InputError> {
    let (mut request, mut object) = request(manifest, input)?;
    let title = match text(input, "/title") {
        "" => format!("{} {}/{}", text(input, "/operation"), request.resource, request.name),
        title => title.to_owned(),
    };
    let mut out = Map::new();
    out.insert("title".to_owned(), title.into());
    if !matches_rules(manifest, &request) {
        out.insert("asked".to_owned(), false.into());
        return Ok(Value::Object(out));
    }
    let (mut warnings, mut annotations) = (Vec::new(), Map::new());
    for phase in &manifest.phases {
        let requests = vec![request.clone()];
        let call = match phase {
            Phase::Mutate => Call::Mutate { requests },
            Phase::Validate => Call::Validate { requests },
        };
        let verdict = match decide(&call)? {
            Outcome::Failure(error) => {
                out.insert("failure".to_owned(), json!(error));
                return Ok(Value::Object(out));
            }
            Outcome::Answer(verdicts) => verdicts.get(0).cloned().unwrap_or(Value::Null),
        };
        for warning in verdict["warnings"].as_array().into_iter().flatten() {
            match warning.as_str().and_then(orlop_plugin::admission::audit_annotation) {
                Some((key, value)) => _ = annotations.insert(key.to_owned(), value.into()),
                None => warnings.push(warning.clone()),
            }
        }
        if verdict["allowed"] != true {
            out.insert("allowed".to_owned(), false.into());
            out.insert("status".to_owned(), verdict["status"].clone());
            break;
        }
        if !verdict["patch"].is_null() {
            json_patch(&mut object, &verdict["patch"]).map_err(InputError::Patch)?;
            out.insert("patch".to_owned(), verdict["patch"].clone());
            out.insert("object".to_owned(), object.clone());
            if let Some((api_version, resource)) = objects::admitted_type(input, "object")
                && let Err(error) = defaults::apply(&api_version, &resource, &mut object)
            {
                let error = PluginError::bad_output(format!("the patched object is invalid: {error}"));
                out.insert(
                    "failure".to_owned(),
                    json!({ "reason": error.reason(), "message": error.to_string() }),
                );
                return Ok(Value::Object(out));
            }
            request.object = project(manifest, &request, &object);
        }
    }
    out.entry("allowed").or_insert(Value::Bool(true));
    if !warnings.is_empty() {
        out.insert("warnings".to_owned(), warnings.into());
    }
    if !annotations.is_empty() {
        out.insert("auditAnnotations".to_owned(), annotations.into());
    }
    Ok(Value::Object(out))
}
