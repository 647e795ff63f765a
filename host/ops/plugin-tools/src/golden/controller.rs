//! Runs the requests of a controller's test. Each gets a new cluster, with the real controller manager and API server.

mod handler;
mod input;
mod plans;
mod recorder;
mod view;

pub(crate) use input::{ControllerInput, ControllerRequest};

use super::effects::Effects;
use super::scenario::Scenario;
use super::{InputError, changes, failure};
use crate::test_cluster::{self, TestCluster};
use crate::workbench::{PlanRejection, Workbench};
use orlop_controller_manager::simulation::Simulation;
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{Compiled, Plugin, PluginError, Slot};
use orlop_plugin_set::record::{Call, Failure};
use parking_lot::Mutex;
use recorder::Recorder;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use view::View;

/// The output for a request.
#[derive(Default, Serialize)]
struct Output {
    title: String,
    /// `false` if the host has not called the plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    asked: Option<bool>,
    /// As the plugin wrote it.
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Failure>,
    /// A response that is not a plan.
    #[serde(skip_serializing_if = "Option::is_none")]
    nonsense: Option<Value>,
    #[serde(flatten)]
    effects: Effects,
}

impl Output {
    fn failed(failure: Failure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }
}

/// A controller's response to one key, with the plan as the plugin wrote it.
#[derive(Deserialize)]
struct WrittenResponse {
    plans: (Value,),
}

pub(super) fn run(
    input: &ControllerInput,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
    decisions: &mut Vec<Vec<Call>>,
) -> Result<Value, InputError> {
    let slot = match workbench.open_slot::<ControllerWorld>(plugin, config) {
        Ok(slot) => slot,
        Err(error) => return Ok(failure(&error)),
    };
    let runner = Runner { workbench, input, plugin: slot.plugin().clone(), slot: Arc::new(Mutex::new(slot)) };

    test_cluster::block_on(async || {
        let requests = runner.run_requests(decisions).await?;
        Ok(match changes::run(input, workbench, runner.plugin.manifest()).await? {
            None => json!({ "requests": requests }),
            Some(changes) if requests.is_empty() => json!({ "changes": changes }),
            Some(changes) => json!({ "changes": changes, "requests": requests }),
        })
    })?
}

struct Runner<'a> {
    workbench: &'a Workbench,
    input: &'a ControllerInput,
    plugin: Arc<Plugin<ControllerWorld>>,
    /// One instance decides all requests, as in a cluster.
    slot: Arc<Mutex<Slot<ControllerWorld>>>,
}

impl Runner<'_> {
    async fn run_requests(&self, decisions: &mut Vec<Vec<Call>>) -> Result<Vec<Output>, InputError> {
        let mut outputs = Vec::new();
        for (index, item) in self.input.requests.iter().enumerate() {
            if item.key.name().is_empty() {
                return Err(InputError::missing(format!("requests[{index}].key.name")));
            }

            let result = if self.plugin.manifest().is_handler() {
                self.run_handler(item).await
            } else {
                self.run_plan(item).await.map(|output| (output, None))
            };
            let (output, call) =
                result.map_err(|error| InputError::Request { index, source: Box::new(error) })?;

            decisions.extend(call.map(|call| vec![call]));
            outputs.push(Output { title: item.title().to_owned(), ..output });
        }
        Ok(outputs)
    }

    /// Starts the cluster of a request, and a controller manager in it.
    async fn start(
        &self,
        scenario: &Arc<Scenario>,
        request: &str,
    ) -> Result<(TestCluster, Simulation, Recorder), InputError> {
        let now = scenario.now;
        let cluster = scenario.start_cluster(Some(now)).await?;
        let revisions = scenario.store(&cluster).await?;

        let recorder = Recorder {
            scenario: scenario.clone(),
            request: request.into(),
            slot: self.slot.clone(),
            view: Arc::new(Mutex::new(View::new(scenario.clone(), &revisions))),
            recording: Arc::default(),
        };
        let spec = scenario.spec(Arc::new(recorder.clone()));
        let host = Simulation::start(spec, cluster.client.clone(), Arc::new(move || now)).await?;
        Ok((cluster, host, recorder))
    }

    /// Returns the output for a response, with a failure if it is not a plan that the manifest permits.
    fn checked(&self, response: &[u8]) -> Output {
        let answer: Value =
            serde_json::from_slice(response).unwrap_or_else(|_| json!(String::from_utf8_lossy(response)));
        let because = |reason: &str, message| Failure { reason: reason.to_owned(), message };
        let plan = WrittenResponse::deserialize(&answer).ok().map(|response| response.plans.0);

        match self.workbench.check_plan(self.plugin.manifest(), &answer) {
            Ok(()) => Output { plan, ..Output::default() },
            Err(PlanRejection::Refused(message)) => {
                Output { plan, ..Output::failed(because("Forbidden", message)) }
            }
            Err(PlanRejection::Invalid(message)) => {
                let error = PluginError::bad_output(message);
                Output {
                    nonsense: Some(answer),
                    ..Output::failed(because(error.reason(), error.to_string()))
                }
            }
        }
    }
}

/// Describes the rejection of the entry of `writes` at this position.
fn rejected_write(position: usize, reason: &str, message: &str) -> Failure {
    let advice = match reason {
        "NotFound" => "; add the object to the request's `objects`, or have the plugin handle this error",
        _ => "",
    };
    Failure { reason: reason.to_owned(), message: format!("writes[{position}]: {message}{advice}") }
}

#[cfg(test)]
mod tests;
