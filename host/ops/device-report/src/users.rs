//! Tells which pods use devices.

use crate::extended;
use orlop_apimachinery::Object;
use orlop_types::core::v1::Pod;
use orlop_types::pods::{self, PodPhase};
use orlop_types::prelude::*;
use orlop_types::resources::PODS;
use orlop_types::{DecodeError, kind, nullable};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// The fields that tell whether a pod uses devices. Most pods use none, and are not decoded any further.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodDeviceUse {
    spec: Spec,
    status: Status,
}

kind!(PodDeviceUse, PODS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    #[serde(deserialize_with = "nullable")]
    resource_claims: Vec<IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    init_containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    resources: Resources,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Resources {
    #[serde(deserialize_with = "nullable")]
    requests: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: PodPhase,
}

/// Whether a pod has claims or requests extended resources, and has not finished.
#[must_use]
pub fn uses_devices(pod: &Pod) -> bool {
    let requests = pods::containers(pod.spec()).filter_map(|it| it.resources.as_ref()?.requests.as_ref());
    let has_claims = pod.spec().resource_claims.as_ref().is_some_and(|claims| !claims.is_empty());
    decide(&pod.phase(), has_claims, requests.flat_map(BTreeMap::keys))
}

/// Like [`uses_devices`], but decodes only a few fields of the pod.
///
/// # Errors
/// If one of those fields has the wrong type.
pub fn object_uses_devices(pod: &Object) -> Result<bool, DecodeError> {
    let PodDeviceUse { spec, status } = PodDeviceUse::decode(pod)?;
    let containers = spec.containers.iter().chain(&spec.init_containers);
    Ok(decide(
        &status.phase,
        !spec.resource_claims.is_empty(),
        containers.flat_map(|it| it.resources.requests.keys()),
    ))
}

fn decide<'a>(phase: &PodPhase, has_claims: bool, mut requested: impl Iterator<Item = &'a String>) -> bool {
    !phase.is_finished() && (has_claims || requested.any(|name| extended::is_device(name)))
}
