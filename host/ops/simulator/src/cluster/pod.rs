//! Builds the objects of pods from their templates.
//!
//! Only the metadata is parsed, and the rest is copied as text, because a trace can have millions of pods.

use crate::defaults::complete_pod;
use crate::error::Error;
use crate::pod_template::PodTemplate;
use crate::workload::{GPU, Template};
use orlop_apimachinery::protocol::gpu;
use orlop_apimachinery::{ErrorChain, Object, raw};
use orlop_types::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use std::sync::Arc;

/// A pod that is being created.
pub(super) struct NewPod<'a> {
    template: &'a [u8],
    pub(super) metadata: ObjectMeta,
    spec: Vec<u8>,
}

impl<'a> NewPod<'a> {
    pub(super) fn new(template: &'a str) -> Result<Self, Error> {
        let template = template.as_bytes();
        let metadata = serde_json::from_slice(part(template, "metadata")).map_err(|error| invalid(&error))?;
        Ok(Self { template, metadata, spec: part(template, "spec").to_vec() })
    }

    pub(super) fn set_in_spec(&mut self, field: &str, value: impl Into<Value>) {
        self.spec = with_field(&self.spec, field, value);
    }

    pub(super) fn build(self) -> Result<Arc<Object>, Error> {
        let metadata = serde_json::to_string(&self.metadata).map_err(|error| invalid(&error))?;
        let parts = [("metadata", Some(metadata.as_bytes())), ("spec", Some(&self.spec))];
        let pod = Object::from_json(raw::with_members(self.template, &parts).into());
        pod.map(Arc::new).map_err(|error| invalid(&error))
    }
}

/// Returns a pod that has run on a node since `started`.
pub(super) fn running(pod: &Object, node: &str, started: &str) -> Arc<Object> {
    let text = pod.bytes();
    let spec = with_field(part(&text, "spec"), "nodeName", node);
    let status = with_field(&with_field(part(&text, "status"), "phase", "Running"), "startTime", started);

    let text = raw::with_members(&text, &[("spec", Some(&spec)), ("status", Some(&status))]);
    Arc::new(Object::from_parts(text.into(), pod.meta().clone()))
}

/// Returns a template's pod, which requests a whole GPU instead of a fraction.
pub(super) fn with_whole_gpu(template: &Template) -> Result<Arc<str>, Error> {
    let mut pod: PodTemplate = serde_json::from_str(&template.pod).map_err(|error| invalid(&error))?;
    if let Some(labels) = &mut pod.metadata.labels {
        labels.remove(gpu::FRACTION_LABEL);
    }
    if let Some(container) = pod.spec.containers.iter_mut().flatten().next() {
        let requests = container.resources.get_or_insert_default().requests.get_or_insert_default();
        requests.insert(GPU.to_owned(), "1".into());
    }

    let pod = complete_pod(json!(pod)).map_err(|error| invalid(&error))?;
    Ok(pod.to_string().into())
}

fn part<'t>(object: &'t [u8], name: &str) -> &'t [u8] {
    raw::member(object, name).unwrap_or(b"{}")
}

fn with_field(object: &[u8], field: &str, value: impl Into<Value>) -> Vec<u8> {
    raw::with_members(object, &[(field, Some(value.into().to_string().as_bytes()))])
}

fn invalid(error: &(dyn std::error::Error + 'static)) -> Error {
    Error::Invalid(format!("a pod is invalid: {}", ErrorChain(error)))
}

#[cfg(test)]
mod tests;
