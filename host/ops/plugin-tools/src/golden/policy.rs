//! Sends the requests of a test through the host's admission chain, which has only the tested plugin.
//!
//! The chain matches rules, converts versions, looks up contexts, answers queries and applies patches. It reads from a
//! [`TestCluster`]. A request does not pass the API server's own validation, so that its object may be incomplete.

pub(super) mod input;
mod outbound;
mod output;
mod request;
mod stored;

use super::{DEFAULT_NOW, SEED};
use super::{InputError, defaults, failure};
use crate::resources::Resources;
use crate::test_cluster::{self, TestCluster, cannot};
use crate::workbench::Workbench;
use input::{AdmissionInput, GivenRequest};
use orlop_admission_adapter::standalone::{self, Admitting, Fixed, Round, Standalone};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::{Compiled, Manifest, PluginError};
use orlop_plugin_set::record::Call;
use orlop_plugin_set::results;
use outbound::Scripted;
use output::Output;
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) fn run(
    input: &AdmissionInput,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
    decisions: &mut Vec<Vec<Call>>,
) -> Result<Value, InputError> {
    let slot = match workbench.open_slot::<AdmissionWorld>(plugin, config) {
        Ok(slot) => slot,
        Err(error) => return Ok(failure(&error)),
    };
    let linked = slot.plugin().clone();
    let runtime = workbench.runtime(plugin).clone();

    test_cluster::block_on(async || {
        let cluster = TestCluster::start(None).await?;
        let resources = stored::define(&cluster, plugin.manifest(), input).await?;
        let source = standalone::Cluster {
            client: cluster.client.clone(),
            conversion: cluster.server.conversion(),
            tasks: cluster.tasks.clone(),
            cancel: cluster.cancel.clone(),
        };
        let chain = Standalone::start(runtime, plugin.clone(), slot, source);
        let chain = chain.map_err(cannot("start the admission chain"))?;

        let mut test = Test { plugin: &linked, input, resources, cluster, stored: Vec::new(), decisions };
        let mut outputs = Vec::new();
        for (index, given) in input.requests.iter().enumerate() {
            let output = test.play(&chain, given).await;
            outputs.push(output.map_err(|error| InputError::Request { index, source: Box::new(error) })?);
        }
        Ok(json!({ "requests": outputs }))
    })?
}

struct Test<'a> {
    plugin: &'a orlop_plugin::Plugin<AdmissionWorld>,
    input: &'a AdmissionInput,
    resources: Resources,
    cluster: TestCluster,
    /// The objects in the cluster.
    stored: Vec<stored::Stored>,
    /// Receives the calls of each decision.
    decisions: &'a mut Vec<Vec<Call>>,
}

impl Test<'_> {
    /// Returns the output for one request.
    async fn play(&mut self, chain: &Standalone, given: &GivenRequest) -> Result<Value, InputError> {
        let manifest = self.plugin.manifest().clone();
        let mut request = request::parse(given, &manifest, &self.resources)?;
        let mut output = Output::new(given, &request);
        if !request::has_rule(&manifest, &request) {
            return Ok(output.unasked());
        }

        let wanted = stored::wanted(&manifest, self.input, given, &request);
        stored::replace(&self.cluster, &self.resources, &mut self.stored, wanted).await?;

        let outbound = Arc::new(Scripted::new(&manifest, self.input, given));
        let admitting = chain.begin(self.fixed(&manifest, given), outbound.clone());
        self.admit(&admitting, given, &mut request, &mut output).await;

        let sent = outbound.finish()?;
        Ok(output.finish(&manifest, &self.resources, &sent))
    }

    fn fixed(&self, manifest: &Manifest, given: &GivenRequest) -> Fixed {
        Fixed {
            now: self.input.now.or(manifest.queries.as_ref().map(|_| DEFAULT_NOW)),
            seed: given.seed,
            secret_seed: SEED.to_owned(),
        }
    }

    async fn admit(
        &mut self,
        admitting: &Admitting<'_>,
        given: &GivenRequest,
        request: &mut AdmissionRequest,
        output: &mut Output<'_>,
    ) {
        for phase in [Phase::Mutate, Phase::Validate] {
            let (verdict, trace) = admitting.run(phase, request).await;
            self.record(phase, &trace.rounds);

            let has_changed = verdict.changed;
            if output.add(verdict, trace, request).is_break() {
                return;
            }

            // The API server applies its defaults between the phases.
            if let Some(object) = request.object.as_mut().filter(|_| has_changed)
                && let Some(api_version) = given.api_version_of(&given.object)
                && let Err(error) = defaults::apply(&api_version, &given.resource, object)
            {
                return output
                    .fail(&PluginError::bad_output(format!("the patched object is invalid: {error}")));
            }
        }
    }

    /// Keeps the calls of a decision, and reports a verdict that the author must correct.
    fn record(&mut self, phase: Phase, rounds: &[Round]) {
        let Some(Round { request, verdict }) = rounds.last() else { return };
        if let Some(Err(error)) = verdict.as_ref().map(|verdict| results::check_verdict(request, verdict)) {
            self.plugin.report_ignored(&format!("refused: {error}"));
        }

        let call = |round: &Round| {
            let requests = vec![(&round.request).into()];
            match phase {
                Phase::Mutate => Call::Mutate { requests },
                Phase::Validate => Call::Validate { requests },
            }
        };
        self.decisions.push(rounds.iter().map(call).collect());
    }
}

#[cfg(test)]
mod tests;
