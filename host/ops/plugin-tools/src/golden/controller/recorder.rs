//! Stands between the host and a handler, and records one decision.

use super::view::View;
use crate::golden::HttpsResponse;
use crate::golden::InputError;
use crate::golden::collections::Collections;
use crate::golden::definitions::ForeignResources;
use crate::golden::scenario::Scenario;
use crate::head::{Head, Metadata};
use crate::reconcile::Batch;
use async_trait::async_trait;
use orlop_apimachinery::Gvr;
use orlop_controller_adapter::convert_error;
use orlop_controller_manager::simulation::LEASE_NAMESPACE;
use orlop_controller_manager::{ControllerInstance, ControllerPlugin, Declaration, PluginFailure};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{PluginError, Sample, Slot};
use orlop_queries::steps::{Perform, RecordedStep, Reply, Step};
use orlop_queries::{Https, Image, Origin, Outbound, Outcome, Query};
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;

/// What happened during a decision.
#[derive(Default)]
pub(super) struct Recording {
    /// `None` if the host has not called the plugin.
    pub(super) response: Option<Result<Vec<u8>, PluginError>>,
    pub(super) steps: Vec<RecordedStep>,
    pub(super) sent: Vec<Https>,
    pub(super) samples: Vec<Sample>,
    /// A failure that the host has reported although the key was reconciled.
    pub(super) reported: Option<String>,
    /// Set if the run has ended at a query that the test does not answer.
    pub(super) unanswered: Option<InputError>,
    /// Set if the run has ended because the cluster needs these resources.
    pub(super) needed: Option<ForeignResources>,
    collections: Collections,
}

#[derive(Clone)]
pub(super) struct Recorder {
    pub(super) scenario: Arc<Scenario>,
    /// The test's request. It replaces the host's, which lacks the history that the test describes.
    pub(super) request: Arc<str>,
    pub(super) slot: Arc<Mutex<Slot<ControllerWorld>>>,
    pub(super) view: Arc<Mutex<View>>,
    pub(super) recording: Arc<Mutex<Recording>>,
}

impl Recorder {
    fn perform(&self, mut step: Step, host: &mut Perform) -> Reply {
        // The handler's clocks skip the wait.
        if matches!(step, Step::Sleep(_)) {
            return Reply::Objects(Vec::new());
        }
        if self.needs_other_crds(&step) {
            return Reply::Interrupted;
        }

        let gvr = self.complete(&mut step);
        match (host(step), gvr) {
            _ if self.recording.lock().unanswered.is_some() => Reply::Interrupted,
            (Reply::Objects(objects), Some(gvr)) => {
                Reply::Objects(objects.iter().filter_map(|json| self.show(&gvr, json)).collect())
            }
            (reply, _) => reply,
        }
    }

    fn needs_other_crds(&self, step: &Step) -> bool {
        let (gvr, kind, namespace) = match step {
            Step::Query(Query::Get(get)) => {
                (Gvr::from_api_version(&get.api_version, &get.resource), "", &get.namespace)
            }
            Step::Write(write) => {
                let kind = if write.subresource.is_empty() { Head::of(&write.body).kind } else { "" };
                (Gvr::from_api_version(&write.api_version, &write.resource), kind, &write.namespace)
            }
            _ => return false,
        };

        let mut foreign = self.scenario.foreign.clone();
        let is_new = foreign.note_use(self.scenario.plugin.manifest(), &gvr, kind, namespace);
        if is_new {
            self.recording.lock().needed = Some(foreign);
        }
        is_new
    }

    /// Changes a step to the form in which the host receives it, and returns the resource of the objects in its reply.
    fn complete(&self, step: &mut Step) -> Option<Gvr> {
        let view = self.view.lock();
        match step {
            Step::Query(Query::List(list)) => Some(Gvr::from_api_version(&list.api_version, &list.resource)),
            Step::Query(Query::Get(get)) => {
                let gvr = Gvr::from_api_version(&get.api_version, &get.resource);
                view.complete_namespace(&gvr, &mut get.namespace);
                Some(gvr)
            }
            Step::Write(write) => {
                let gvr = Gvr::from_api_version(&write.api_version, &write.resource);
                view.complete_namespace(&gvr, &mut write.namespace);
                view.complete_body(&view.id(&gvr, &write.namespace, &write.name), &mut write.body);
                Some(gvr)
            }
            _ => None,
        }
    }

    fn show(&self, gvr: &Gvr, json: &str) -> Option<String> {
        let mut object: Value = serde_json::from_str(json).ok()?;
        if Metadata::of(&object).namespace == LEASE_NAMESPACE {
            return None;
        }
        self.view.lock().show(gvr, &mut object);
        Some(object.to_string())
    }

    fn answer(&self, outcome: Result<Outcome, InputError>) -> Outcome {
        outcome.unwrap_or_else(|unanswered| {
            let outcome = Outcome::Error(unanswered.to_string());
            self.recording.lock().unanswered = Some(unanswered);
            outcome
        })
    }
}

#[async_trait]
impl Outbound for Recorder {
    async fn https(&self, query: &Https, _origin: Origin<'_>) -> Outcome {
        let fixtures = self.scenario.fixtures();
        let is_same = |sent: &&Https| {
            sent.endpoint == query.endpoint && sent.method == query.method && sent.url == query.url
        };

        let mut recording = self.recording.lock();
        let outcome = match fixtures.https(query, recording.sent.iter().filter(is_same).count()) {
            Err(_unanswered) if fixtures.is_in_collection(query) => {
                Ok(Ok(recording.collections.serve(fixtures, query)))
            }
            scripted => scripted,
        };
        recording.sent.push(query.clone());
        drop(recording);
        self.answer(outcome.map(HttpsResponse::outcome))
    }

    async fn image(&self, query: &Image, _origin: Origin<'_>) -> Outcome {
        self.answer(self.scenario.fixtures().image(query))
    }
}

impl ControllerPlugin for Recorder {
    fn declaration(&self) -> &Declaration {
        &self.scenario.declaration
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Ok(Box::new(self.clone()))
    }

    fn max_input_bytes(&self) -> usize {
        self.scenario.plugin.options().limits.memory_bytes
    }

    fn plan_failed(&self, _key: &str, message: &str) {
        self.recording.lock().reported = Some(message.to_owned());
    }

    fn outbound(&self) -> Option<Arc<dyn Outbound>> {
        Some(Arc::new(self.clone()))
    }
}

impl ControllerInstance for Recorder {
    fn reconcile(&mut self, _request: &[u8], _items: usize) -> Result<Vec<u8>, PluginFailure> {
        self.slot.lock().reconcile(self.request.as_bytes()).map_err(|error| convert_error(&error))
    }

    fn run_handler(&mut self, request: &[u8], mut host: Perform) -> Result<Vec<u8>, PluginFailure> {
        if let Some(item) = Batch::parse(request)?.items.first() {
            self.view.lock().note_primary(&item.object);
        }

        let recorder = self.clone();
        let perform = move |step: Step| {
            let reply = recorder.perform(step.clone(), &mut host);
            recorder.recording.lock().steps.push(RecordedStep { step, reply: reply.clone() });
            reply
        };
        let mut slot = self.slot.lock();
        let response = slot.reconcile_with(self.request.as_bytes(), Box::new(perform));
        let result = response.as_ref().map(Vec::clone).map_err(convert_error);

        let mut recording = self.recording.lock();
        recording.samples = slot.take_samples();
        recording.response = Some(response);
        result
    }
}
