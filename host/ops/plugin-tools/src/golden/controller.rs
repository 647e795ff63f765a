//! Runs reconcile requests and checks the resulting plans.

use super::{InputError, changes, failure, list};
use crate::workbench::{PlanRejection, Workbench};
use orlop_apimachinery::json::pointer::text;
use orlop_plugin::{Compiled, PluginError};
use orlop_plugin_manager::record::{Call, Failure, Outcome};
use serde_json::{Map, Value, json};

/// Builds the request for one item, as the host sends it.
pub(crate) fn request(now: &Value, item: &Value) -> String {
    let mut item = item.clone();
    if let Some(fields) = item.as_object_mut() {
        fields.remove("title");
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
) -> Result<Value, InputError> {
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
        let mut result = Map::new();
        result.insert("title".to_owned(), title.into());
        match guest.perform(&Call::Reconcile { request: request(&now, item) }) {
            Outcome::Failure(error) => _ = result.insert("failure".to_owned(), json!(error)),
            Outcome::Answer(answer) => match workbench.check_plan(plugin.manifest(), &answer) {
                Err(PlanRejection::Invalid(message)) => {
                    let error = PluginError::bad_output(message);
                    result.insert("failure".to_owned(), because(error.reason(), error.to_string()));
                    result.insert("nonsense".to_owned(), answer);
                }
                checked => {
                    if let Err(PlanRejection::Refused(message)) = checked {
                        result.insert("failure".to_owned(), because("Forbidden", message));
                    }
                    result.insert("plan".to_owned(), answer.pointer("/plans/0").cloned().unwrap_or_default());
                }
            },
        }
        out.push(Value::Object(result));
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

fn because(reason: &str, message: String) -> Value {
    json!(Failure { reason: reason.to_owned(), message })
}
