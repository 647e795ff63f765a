//! Computes the expected number of pods: the total desired replicas of their controllers.

use crate::disruption::budget::Pod;
use orlop_sdk::controller::{Item, Meta, OwnerReference};
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The input with the `scale` of controllers that the host does not cache. It costs requests, so it is read on demand.
const SCALES: &str = "scales";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Owner {
    metadata: Meta,
    spec: Replicas,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Replicas {
    replicas: Option<i64>,
}

/// One entry of the input [`SCALES`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct ScaleResponse {
    uid: String,
    error: Option<String>,
    scale: Owner,
}

/// The controllers of the pods, by uid.
pub(crate) struct Owners {
    cached: BTreeMap<String, Owner>,
    scales: BTreeMap<String, ScaleResponse>,
    /// Whether [`Self::expected`] met a controller that is not cached.
    pub(crate) needs_scales: bool,
}

/// The memo that asks the host for the scales.
pub(crate) fn request() -> Value {
    json!({"want": [SCALES]})
}

fn group(reference: &OwnerReference) -> &str {
    reference.api_version.rsplit_once('/').map_or("", |(group, _)| group)
}

impl Owners {
    pub(crate) fn of(item: &Item<'_>) -> Result<Self, String> {
        let mut cached = BTreeMap::new();
        for input in ["replicaSets", "deployments", "statefulSets", "replicationControllers"] {
            let owners: Vec<Owner> = item.input(input)?;
            cached.extend(owners.into_iter().map(|o| (o.metadata.uid.clone(), o)));
        }
        let scales: Vec<ScaleResponse> = item.input(SCALES)?;
        let scales = scales.into_iter().map(|answer| (answer.uid.clone(), answer)).collect();
        Ok(Self { cached, scales, needs_scales: false })
    }

    /// Uid and replicas of the object that decides how many pods there are; `None` if it does not exist.
    fn resolve(&mut self, reference: &OwnerReference) -> Result<Option<(String, i64)>, String> {
        if let Some(owner) = self.cached.get(&reference.uid) {
            let is_deployment = |above: &&OwnerReference| {
                above.kind == "Deployment" && matches!(group(above), "apps" | "extensions")
            };
            let deployment = owner.metadata.controller().filter(is_deployment);
            let owner = deployment.map_or(Some(owner), |above| self.cached.get(&above.uid));
            return Ok(owner.map(|owner| (owner.metadata.uid.clone(), owner.spec.replicas.unwrap_or(1))));
        }
        let unscalable = |resource: &str| Err(format!("{resource} does not implement the scale subresource"));
        match (reference.kind.as_str(), group(reference)) {
            ("DaemonSet", "apps") => return unscalable("daemonsets.apps"),
            ("Job", "batch") => return unscalable("jobs.batch"),
            _ => self.needs_scales = true,
        }
        match self.scales.get(&reference.uid) {
            None => Ok(None),
            Some(ScaleResponse { error: Some(error), .. }) => Err(error.clone()),
            // A Scale omits 0.
            Some(answer) => Ok(Some((answer.uid.clone(), answer.scale.spec.replicas.unwrap_or(0)))),
        }
    }

    /// Returns the total desired replicas of the controllers of `pods`, and the names of pods without one.
    ///
    /// # Errors
    /// Fails if a controller does not exist or its scale cannot be read.
    pub(crate) fn expected(&mut self, pods: &[Pod]) -> Result<(i64, Vec<String>), String> {
        let mut counts = BTreeMap::new();
        let mut unmanaged = Vec::new();
        for pod in pods {
            let name = &pod.metadata.name;
            let Some(reference) = pod.metadata.controller() else {
                unmanaged.push(name.clone());
                continue;
            };
            let (uid, count) =
                self.resolve(reference)?.ok_or_else(|| format!("found no controllers for pod {name:?}"))?;
            counts.insert(uid, count);
        }
        Ok((counts.values().sum(), unmanaged))
    }
}
