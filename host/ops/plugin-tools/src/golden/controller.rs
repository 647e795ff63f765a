//! Runs reconcile requests and checks the resulting plans.

use super::fixtures::Fixtures;
use super::rounds::Rounds;
use super::{InputError, changes, failure, list, normal_form, primaries, writes};
use crate::resources::Resources;
use crate::workbench::{PlanRejection, Workbench};
use orlop_apimachinery::json::pointer::text;
use orlop_plugin::{Compiled, Manifest, PluginError};
use orlop_plugin_set::record::{Call, Failure, Outcome};
use serde_json::{Value, json};

/// Builds the request for one item, as the host sends it.
pub(crate) fn request(now: &Value, item: &Value) -> String {
    let mut item = item.clone();
    if let Some(fields) = item.as_object_mut() {
        let of_test = ["title", "objects", "https", "images", "collections", "remains"];
        fields.retain(|name, _| !of_test.contains(&name.as_str()));
        for (field, default) in
            [("object", Value::Null), ("inputs", json!({})), ("attempt", json!(0)), ("memo", Value::Null)]
        {
            fields.entry(field).or_insert(default);
        }
    }
    json!({ "now": now, "items": [item] }).to_string()
}

pub(super) fn run(
    input: &Value,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
    decisions: &mut Vec<Vec<Call>>,
) -> Result<Value, InputError> {
    let manifest = plugin.manifest();
    let resources = Resources::of(manifest);
    let now = input.get("now").cloned().unwrap_or_else(|| json!(0));
    let mut guest = match workbench.open(plugin, config) {
        Ok(guest) => guest,
        Err(error) => return Ok(failure(&error)),
    };

    let mut out = Vec::new();
    for (i, item) in list(input, "requests")?.iter().enumerate() {
        let name = text(item, "/key/name");
        if name.is_empty() {
            return Err(InputError::missing(format!("requests[{i}].key.name")));
        }
        let title = match text(item, "/title") {
            "" => name,
            title => title,
        };
        if !primaries::is_sent(manifest, item) {
            out.push(json!({ "title": title, "asked": false }));
            continue;
        }

        let fixtures = Fixtures::new(input, item, &resources);
        let mut rounds = Rounds::new(manifest, fixtures, decisions);
        let outcome = rounds
            .decide(&mut guest, &Call::Reconcile { request: request(&now, item) })
            .map_err(|error| InputError::Request { index: i, source: Box::new(error) })?;

        let mut result = match outcome {
            Outcome::Failure(error) => failure(&error),
            Outcome::Answer(answer) => checked(workbench, manifest, fixtures, &answer),
        };
        result["title"] = title.into();
        rounds.report(&mut result);
        out.push(result);
    }

    let Some(changes) = changes::run(input, workbench, plugin.manifest())? else {
        return Ok(json!({ "requests": out }));
    };
    let mut all = json!({ "changes": changes });
    if !out.is_empty() {
        all["requests"] = out.into();
    }
    Ok(all)
}

/// Returns the output for a controller's final response.
fn checked(workbench: &Workbench, manifest: &Manifest, fixtures: Fixtures<'_>, answer: &Value) -> Value {
    let mut result = json!({ "plan": answer["plans"][0] });
    match workbench.check_plan(manifest, answer) {
        Err(PlanRejection::Invalid(message)) => {
            let error = PluginError::bad_output(message);
            return json!({ "failure": because(error.reason(), error.to_string()), "nonsense": answer });
        }
        Err(PlanRejection::Refused(message)) => result["failure"] = because("Forbidden", message),
        Ok(()) => {
            if let Err(failure) = writes::check(manifest, fixtures, answer) {
                result["failure"] = json!(failure);
            }
        }
    }

    if manifest.queries.is_some() {
        normal_form::plan(&mut result["plan"]);
    }
    result
}

fn because(reason: &str, message: String) -> Value {
    json!(Failure { reason: reason.to_owned(), message })
}
