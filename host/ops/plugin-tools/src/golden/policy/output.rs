//! Builds the output for a request from the chain's verdicts.

use super::input::GivenRequest;
use crate::golden::effects::Effects;
use crate::golden::normal_form;
use crate::resources::{self, InvalidObject, Resources};
use crate::verdict::{RecordedStatus, RecordedVerdict};
use crate::workbench;
use orlop_admission::change::Part;
use orlop_admission_adapter::standalone::{OBJECT, Trace};
use orlop_apimachinery::patch::json_patch;
use orlop_client::admission::{AdmissionRequest, Verdict};
use orlop_plugin::{Manifest, PluginError, Sample};
use orlop_queries::Https;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// What the output shows about a request.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Shown {
    title: String,
    /// `false` if the request matches no rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    asked: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    allowed: Option<bool>,
    /// The plugin's reason for a denial.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Value>,
    /// Why a plugin with `queries` could not decide.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<Value>,
    /// The patched object.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    audit_annotations: BTreeMap<String, String>,
    /// A `reason` and a `message`.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Value>,
    #[serde(flatten)]
    effects: Effects,
}

pub(super) struct Output<'a> {
    /// The request in the test.
    given: &'a GivenRequest,
    shown: Shown,
    /// The warnings and audit annotations of all phases.
    messages: Verdict,
    samples: Vec<Sample>,
    /// Whether the patch is for another version of the object.
    is_converted: bool,
}

impl<'a> Output<'a> {
    pub(super) fn new(given: &'a GivenRequest, request: &AdmissionRequest) -> Self {
        let title = match given.title.as_str() {
            "" => format!("{} {}/{}", request.operation.as_str(), request.gvr.resource, request.name),
            title => title.to_owned(),
        };
        let shown = Shown { title, ..Shown::default() };
        Self { given, shown, messages: Verdict::allow(), samples: Vec::new(), is_converted: false }
    }

    /// Returns the output for a request that matches no rule.
    pub(super) fn unasked(self) -> Value {
        json!(Shown { asked: Some(false), ..self.shown })
    }

    pub(super) fn fail(&mut self, error: &PluginError) {
        self.shown.failure = Some(json!(workbench::failure(error)));
    }

    /// Adds the result of a phase. Breaks if the request goes no further.
    pub(super) fn add(
        &mut self,
        mut verdict: Verdict,
        trace: Trace,
        request: &AdmissionRequest,
    ) -> ControlFlow<()> {
        self.samples.extend(trace.samples);
        let last = trace.rounds.last();
        let own =
            last.and_then(|round| round.verdict.as_ref()).map(|it| it.to_recorded()).unwrap_or_default();
        let own = RecordedVerdict::of(&own);

        // The plugin's own words are shown, without those that the host adds for a client.
        let status = match (trace.failure, verdict.denied.take()) {
            (Some(_), _) if RecordedStatus::of(&own.status).error.is_some_and(|error| error.is_string()) => {
                verdict = Verdict::allow();
                Some(own.status)
            }
            (Some(error), _) => {
                self.fail(&error);
                return ControlFlow::Break(());
            }
            (None, Some(_)) if own.allowed == Some(false) => Some(own.status),
            (None, Some(status)) => {
                self.shown.failure = Some(json!({ "reason": status.reason, "message": status.message }));
                return ControlFlow::Break(());
            }
            (None, None) => None,
        };

        if verdict.changed || own.patch == json!([]) {
            self.shown.patch = Some(own.patch);
            self.shown.object = Some(json!(request.object));
            self.is_converted = last.is_some_and(|round| round.request.version != request.gvr.version);
        }
        self.messages.merge(verdict);

        let Some(status) = status else { return ControlFlow::Continue(()) };
        self.shown.allowed = Some(false);
        self.shown.status = Some(status);
        ControlFlow::Break(())
    }

    pub(super) fn finish(mut self, manifest: &Manifest, resources: &Resources, sent: &[Https]) -> Value {
        if self.shown.failure.is_none() {
            self.add_verdict();
        }
        self.shown.effects = Effects::new(manifest, sent, &self.samples);
        if let Err(error) = self.check_mutation(resources) {
            let message = format!("the patched object is invalid: {error}");
            self.shown.failure = Some(json!({ "reason": "Invalid", "message": message }));
        }

        // Defaults would bury the change, so they are shown only if the patch refers to one of them.
        let mut object = self.given.written_object.clone();
        let patch = self.shown.patch.as_ref().filter(|_| !self.is_converted);
        if manifest.queries.is_some() {
            self.normalize();
        } else if patch.is_some_and(|patch| json_patch(&mut object, patch).is_ok()) {
            self.shown.object = Some(object);
        }
        json!(self.shown)
    }

    fn add_verdict(&mut self) {
        self.shown.allowed.get_or_insert(true);
        self.shown.warnings.clone_from(&self.messages.warnings);

        let prefix = format!("{OBJECT}/");
        for (key, value) in &self.messages.audit_annotations {
            self.shown
                .audit_annotations
                .insert(key.strip_prefix(&prefix).unwrap_or(key).to_owned(), value.clone());
        }
    }

    /// Makes the output independent of the plugin's language and SDK. A patch is shown only by its effect.
    fn normalize(&mut self) {
        let Self { shown, given, .. } = self;
        shown.patch = None;
        shown.object.take_if(|patched| *patched == given.object);
        if let Some(patched) = &mut shown.object {
            normal_form::remove_defaults(patched, &given.written_object, &given.object);
        }

        shown.error = shown.status.as_ref().and_then(|status| RecordedStatus::of(status).error);
        if shown.error.is_some() {
            shown.allowed = None;
            shown.status = None;
        }
    }

    /// Checks that the API server would accept the object that the plugin has patched and allowed.
    fn check_mutation(&self, resources: &Resources) -> Result<(), InvalidObject> {
        let GivenRequest { object, resource, subresource, .. } = self.given;
        let Some(patched) = self.shown.object.as_ref().filter(|_| self.shown.allowed == Some(true)) else {
            return Ok(());
        };
        let Some(api_version) = self.given.api_version_of(object) else { return Ok(()) };
        let Some(row) = resources.find(&api_version, resource) else { return Ok(()) };

        match subresource.as_str() {
            "status" => resources::check_update(row, Part::Status, object, patched),
            _ => resources::check_mutation(row, object, patched),
        }
    }
}
