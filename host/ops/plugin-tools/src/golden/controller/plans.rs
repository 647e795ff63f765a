//! Calls a controller that returns plans with the inputs of a request, and has the controller manager perform the writes.

use super::view::View;
use super::{ControllerRequest, Output, Runner, rejected_write};
use crate::golden::InputError;
use crate::golden::effects::Effects;
use crate::golden::scenario::{Hints, Scenario};
use crate::head::{Head, Metadata};
use crate::workbench;
use orlop_controller_manager::plan::{Op, PlannedWrite, Response, Write};
use orlop_plugin_set::record::Failure;
use std::sync::Arc;

impl Runner<'_> {
    /// Returns the output for a request.
    pub(super) async fn run_plan(&self, item: &ControllerRequest) -> Result<Output, InputError> {
        let request = item.to_batch(self.input.now);
        let response = self.slot.lock().reconcile(request.as_bytes());
        let response = match response {
            Ok(response) => response,
            Err(error) => return Ok(Output::failed(workbench::failure(&error))),
        };

        let mut output = self.checked(&response);
        let plans = Response::parse(&response, 1).into_iter().flat_map(|response| response.plans);
        let writes: Vec<_> = plans.flat_map(|plan| plan.writes).collect();
        if output.failure.is_none() && writes.iter().any(|write| write.op != Op::Event) {
            output.failure = self.apply(item, &request, writes).await?;
        }

        let samples = self.slot.lock().take_samples();
        output.effects = Effects::new(self.plugin.manifest(), &[], &samples);
        Ok(output)
    }

    /// Returns the failure of the first write that is rejected.
    async fn apply(
        &self,
        item: &ControllerRequest,
        request: &str,
        writes: Vec<PlannedWrite>,
    ) -> Result<Option<Failure>, InputError> {
        let mut hints = Hints::default();
        for write in writes.iter().filter(|write| write.op != Op::Event) {
            let kind = if write.subresource.is_empty() { Head::of(&write.body).kind } else { "" };
            hints.foreign.note_use(self.plugin.manifest(), &write.gvr(), kind, &write.namespace);
        }

        let scenario = Arc::new(Scenario::new(&self.plugin, self.input, item, &hints)?);
        let (_cluster, host, recorder) = self.start(&scenario, request).await?;
        for (position, mut write) in writes.into_iter().enumerate() {
            complete(&mut write.write, &scenario, &recorder.view.lock());
            if let Some(rejected) = host.apply(&write).await {
                return Ok(Some(rejected_write(position, &rejected.reason, &rejected.message)));
            }
        }
        Ok(None)
    }
}

/// Changes a write to the form in which the host receives it.
fn complete(write: &mut Write, scenario: &Scenario, view: &View) {
    let gvr = write.gvr();
    view.complete_namespace(&gvr, &mut write.namespace);
    let id = view.id(&gvr, &write.namespace, &write.name);
    view.complete_body(&id, &mut write.body);

    // A custom resource cannot be replaced without a resourceVersion, which the test may have omitted.
    let is_custom =
        scenario.resources.find(&write.api_version, &write.resource).is_some_and(|it| it.custom.is_some());
    let needs_version =
        write.op == Op::Update && is_custom && Metadata::of(&write.body).resource_version.is_empty();
    if needs_version || !write.resource_version.is_empty() {
        write.resource_version = view.real_version(&id, &write.resource_version).unwrap_or_default();
    }
}
