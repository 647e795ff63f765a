//! Golden tests of planners: one pass in the scheduler's own engine, with the built-in scheduler plugins.

mod input;
mod jobs;
mod scene;
#[cfg(test)]
mod tests;

pub(crate) use input::{PlannerInput, WaitingJob};
pub(crate) use scene::{Pass, Scene};

use super::{InputError, failure};
use crate::workbench::Workbench;
use orlop_apimachinery::protocol::planner::{GroupId, Status, Step, Time};
use orlop_batch::Span;
use orlop_plugin::Compiled;
use orlop_scheduler::planner::PassRecord;
use serde_json::{Value, json};

pub(super) fn run(
    input: &PlannerInput,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
) -> Result<Value, InputError> {
    let planner = match workbench.open_planner(plugin, config) {
        Ok(planner) => planner,
        Err(error) => return Ok(failure(&error)),
    };
    let mut scene = Scene::new(input, workbench, planner)?;
    Ok(match scene.pass()? {
        Ok(Pass { record, .. }) => json!({ "plan": describe(&record) }),
        Err(error) => json!({ "plan": failure(&error) }),
    })
}

/// Describes a pass with the names of jobs, and with times relative to its own.
fn describe(pass: &PassRecord) -> Value {
    let name = |group: &GroupId| pass.names.get(group).map_or_else(|| json!(group), |(_, name)| json!(name));
    let names = |groups: &[GroupId]| groups.iter().map(name).collect::<Value>();
    let time = |time: Option<Time>| {
        time.map(|time| {
            let sign = if time < pass.now { '-' } else { '+' };
            format!("{sign}{}", json!(Span(time.abs_diff(pass.now))).as_str().unwrap_or_default())
        })
    };
    // The scheduler plugins choose the nodes, so they are not part of a planner's result.
    let step = |(step, _): &(Step, Vec<String>)| {
        without_empty_fields(match step {
            Step::Start { group, until } => json!({ "start": name(group), "until": time(*until) }),
            Step::Reserve { group, at, without } => {
                json!({ "reserve": name(group), "at": time(*at), "without": names(without) })
            }
            Step::Preempt { group, victims } => json!({ "preempt": name(group), "victims": names(victims) }),
            Step::Evict { group, message } => json!({ "evict": name(group), "message": message }),
            Step::Check { group } => json!({ "check": name(group) }),
        })
    };
    let status = |status: &Status| {
        without_empty_fields(json!({
            "job": name(&status.group),
            "position": status.position,
            "expectedStart": time(status.expected_start),
            "reason": status.reason,
            "message": status.message,
        }))
    };
    without_empty_fields(json!({
        "steps": pass.steps.iter().map(step).collect::<Value>(),
        "statuses": pass.statuses.iter().map(status).collect::<Value>(),
        "wakeAt": time(pass.wake_at),
    }))
}

fn without_empty_fields(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| {
            !value.is_null() && value != "" && value.as_array().is_none_or(|it| !it.is_empty())
        });
    }
    object
}
