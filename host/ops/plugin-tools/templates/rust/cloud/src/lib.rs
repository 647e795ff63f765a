//! Manages machines at a provider whose API has `/machines` and `/machines/NAME`.

use orlop_sdk::cloud::{Cloud, Context, Instance, NewInstance, Outcome, State, Stop};
use orlop_sdk::serde_json::{Value, json};

const SCHEME: &str = "{{name}}://";

/// The plugin; it has no configuration.
pub struct {{camel}};

/// Sends a request and returns the response's JSON, or `None` if the resource does not exist.
fn call(cx: &Context<'_>, method: &str, path: &str, body: &Value) -> Outcome<Option<Value>> {
    let base = cx.endpoints.first().ok_or("the plugin has no endpoint")?;
    let response = cx.json(method, &format!("{base}/{path}"), body)?;
    match response.status {
        200..300 => Ok(Some(response.json())),
        404 => Ok(None),
        status => Err(format!("{method} {path}: status {status}").into()),
    }
}

fn machine(cx: &Context<'_>, name: &str) -> Outcome<Option<Value>> {
    call(cx, "GET", &format!("machines/{name}"), &Value::Null)
}

fn instance(machine: &Value) -> Instance {
    let name = machine["name"].as_str().unwrap_or_default();
    let state = if machine["on"] == true { State::Running } else { State::Stopped };
    Instance { id: format!("{SCHEME}{name}"), name: name.into(), state, ..Instance::default() }
}

impl Cloud for {{camel}} {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn list_instances(&self, cx: &Context<'_>) -> Outcome<Vec<Instance>> {
        let all = call(cx, "GET", "machines", &Value::Null)?.unwrap_or_default();
        Ok(all.as_array().ok_or("the provider answers with no list")?.iter().map(instance).collect())
    }

    fn get_instance(&self, cx: &Context<'_>, id: &str) -> Outcome<Option<Instance>> {
        Ok(machine(cx, id.trim_start_matches(SCHEME))?.as_ref().map(instance))
    }

    /// Must be idempotent: an earlier attempt may have created the machine.
    fn ensure_instance(&self, cx: &Context<'_>, wanted: &NewInstance) -> Outcome<Instance> {
        match machine(cx, &wanted.name)? {
            Some(found) if found["owner"] == cx.cluster => Ok(instance(&found)),
            Some(_) => Err("somebody else has a machine of this name".into()),
            None => {
                let new = json!({"name": wanted.name, "owner": cx.cluster, "userData": wanted.user_data});
                Ok(instance(&call(cx, "POST", "machines", &new)?.ok_or("POST machines: not found")?))
            }
        }
    }

    fn delete_instance(&self, cx: &Context<'_>, name: &str, _id: &str) -> Outcome<()> {
        if machine(cx, name)?.is_none_or(|found| found["owner"] != cx.cluster) {
            return Ok(());
        }
        call(cx, "DELETE", &format!("machines/{name}"), &Value::Null)?;
        Err(Stop::Wait("it is being deleted".into()))
    }
}

orlop_sdk::export_cloud!({{camel}});
