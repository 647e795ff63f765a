//! Has the controller manager reconcile the key of a request once.

use super::recorder::{Recorder, Recording};
use super::{ControllerRequest, Output, Runner, rejected_write};
use crate::golden::effects::Effects;
use crate::golden::scenario::{Hints, Scenario};
use crate::golden::{DEFAULT_NOW, InputError, SEED, defaults, normal_form};
use crate::head::{Head, Metadata};
use crate::workbench;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::patch::merge_patch;
use orlop_controller_manager::simulation::{EnqueuedKey, Rejected};
use orlop_plugin::controller::with_steps;
use orlop_plugin_set::record::{Call, Failure};
use orlop_queries::steps::Reply;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a test needs to know about a plan.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PlanSummary {
    error: Option<String>,
    children: Option<Vec<Value>>,
}

impl Output {
    /// A plan in the output has passed the host's checks, so its fields have these types.
    fn plan_summary(&self) -> PlanSummary {
        self.plan.as_ref().and_then(|plan| PlanSummary::deserialize(plan).ok()).unwrap_or_default()
    }
}

impl Runner<'_> {
    /// Returns the output for a request, and the call if there was one.
    pub(super) async fn run_handler(
        &self,
        item: &ControllerRequest,
    ) -> Result<(Output, Option<Call>), InputError> {
        let now = self.input.now.unwrap_or(DEFAULT_NOW);
        let request = json!({ "now": now, "seed": SEED, "items": [item] }).to_string();

        // Each hint is given once, so this ends.
        let mut hints = Hints::default();
        let discard_log = self.workbench.log_checkpoint();
        loop {
            discard_log();
            let scenario = Arc::new(Scenario::new(&self.plugin, self.input, item, &hints)?);
            let (mut recording, rejected) = self.decide(&scenario, &request).await?;
            if let Some(unanswered) = recording.unanswered.take() {
                return Err(unanswered);
            }
            if let Some(needed) = recording.needed.take() {
                hints.foreign = needed;
                continue;
            }

            let is_rejected = rejected.is_some();
            let output = self.output(&recording, rejected);
            if is_rejected && add_hints(&mut hints, &scenario, &output.plan_summary()) {
                continue;
            }

            let request =
                String::from_utf8_lossy(&with_steps(request.as_bytes(), &recording.steps)).into_owned();
            return Ok((output, recording.response.map(|_| Call::Reconcile { request })));
        }
    }

    async fn decide(
        &self,
        scenario: &Arc<Scenario>,
        request: &str,
    ) -> Result<(Recording, Option<Rejected>), InputError> {
        let (_cluster, host, recorder) = self.start(scenario, request).await?;
        let rejected = host.reconcile(&key(scenario)).await?;

        let Recorder { recording, .. } = recorder;
        Ok((std::mem::take(&mut *recording.lock()), rejected))
    }

    fn output(&self, recording: &Recording, rejected: Option<Rejected>) -> Output {
        let rejected = rejected.map(|Rejected { reason, message }| Failure { reason, message });
        let reported =
            recording.reported.clone().map(|message| Failure { reason: "Invalid".to_owned(), message });

        let mut output = match &recording.response {
            None => {
                return rejected
                    .map_or_else(|| Output { asked: Some(false), ..Output::default() }, Output::failed);
            }
            Some(Err(error)) => Output::failed(workbench::failure(error)),
            Some(Ok(response)) => self.checked(response),
        };
        if let Some(plan) = &mut output.plan {
            normal_form::plan(plan);
        }

        let mistake = mistaken_write(recording, output.plan_summary().error.is_some());
        Output {
            failure: output.failure.or(mistake).or(rejected).or(reported),
            effects: Effects::new(self.plugin.manifest(), &recording.sent, &recording.samples),
            ..output
        }
    }
}

fn key(scenario: &Scenario) -> EnqueuedKey {
    let key = &scenario.request.key;
    let resource = key.resource.as_ref().map(|resource| Gvr::from_api_version(key.api_version(), resource));
    let namespace = scenario.primary.as_ref().map_or(key.namespace(), |id| &id.namespace);
    EnqueuedKey { resource, namespace: namespace.to_owned(), name: key.name().to_owned() }
}

/// Returns a rejected write that every cluster would reject, or whose missing target has ended the handler with an error.
fn mistaken_write(recording: &Recording, has_error: bool) -> Option<Failure> {
    let writes = recording.steps.iter().filter(|it| it.step.to_planned_write().is_some());
    writes.enumerate().find_map(|(position, recorded)| {
        let Reply::Rejected(rejection) = &recorded.reply else { return None };
        let is_last = recording.steps.last().is_some_and(|last| std::ptr::eq(last, recorded));

        let is_mistake = matches!(rejection.code, 400 | 403 | 405 | 413 | 415 | 422)
            || rejection.code == 404 && is_last && has_error;
        is_mistake.then(|| rejected_write(position, &rejection.reason, &rejection.message))
    })
}

/// After the host has rejected a plan, corrects what the cluster may have lacked. Returns whether there was any.
///
/// An existing child that the test describes only in part gets the other fields of the returned one, because some of them
/// cannot be added later.
fn add_hints(hints: &mut Hints, scenario: &Scenario, plan: &PlanSummary) -> bool {
    let request = &scenario.request;
    let identity = |child: &Value| {
        let Head { kind, metadata, .. } = Head::of(child);
        [kind, metadata.namespace_or(request.key.namespace()), metadata.name].map(str::to_owned)
    };

    let mut has_new_scope = false;
    let mut children = BTreeMap::new();
    hints.foreign.clone_from(&scenario.foreign);
    for returned in plan.children.iter().flatten() {
        let Some(owned) = scenario.declaration.owned(returned) else { continue };
        let namespace = Metadata::of(returned).namespace_or(request.key.namespace());
        has_new_scope |= hints.foreign.note_use(scenario.plugin.manifest(), &owned.gvr(), "", namespace);

        let existing =
            request.written_children.iter().enumerate().find(|(_, it)| identity(it) == identity(returned));
        let Some((position, existing)) = existing else { continue };
        let mut complete = returned.clone();
        merge_patch(&mut complete, existing);
        if defaults::apply(&owned.api_version, &owned.resource, &mut complete).is_ok() {
            children.insert(position, complete);
        }
    }

    let has_new_children = hints.children.is_empty() && !children.is_empty();
    if has_new_children {
        hints.children = children;
    }
    has_new_scope || has_new_children
}
