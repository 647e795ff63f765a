//! Real pods as the input of calls that have no effect: the trial of a revision, and the probe after a failure.

use super::Placer;
use crate::pod::{PodFacts, Uid};
use crate::profile::{PodOutcome, SYSTEM_NAMESPACE};
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Instant;

/// The number of namespaces that provide a reference pod, besides [`SYSTEM_NAMESPACE`].
const MAX_NAMESPACES: usize = 4;
/// A larger pod could exhaust a plugin's limits by itself.
const MAX_REFERENCE_BYTES: usize = 16 << 10;

impl Placer {
    /// Keeps the first ordinary pod that is bound in each of a few namespaces, even after its deletion.
    pub(super) fn offer_reference_pod(&mut self, pod: &Arc<Object>) {
        let has_room = self.references.len() < MAX_NAMESPACES || pod.namespace() == SYSTEM_NAMESPACE;
        if !has_room || self.references.iter().any(|known| known.namespace() == pod.namespace()) {
            return;
        }

        // The computed fields of a pod with claims last only as long as the pod.
        if pod.size() <= MAX_REFERENCE_BYTES && pod.written("spec.resourceClaims").is_none() {
            self.references.push(pod.clone());
            self.parse_reference_pods();
        }
    }

    /// Must also be called when the plugins begin to read other fields.
    pub(super) fn parse_reference_pods(&mut self) {
        if matches!(&self.references[..], [only] if only.namespace() != SYSTEM_NAMESPACE) {
            return;
        }

        let pods = self.references.iter().map(|object| {
            let mut pod = PodFacts::from_value(self.unread.parse(object)).value;
            self.surroundings.complete(object, &mut pod);
            unplaced(pod)
        });
        self.table.set_reference_pods(pods.collect());
    }

    /// Takes a pod through the first plugin of the first profile, as if it had just been created.
    pub(crate) fn try_pod(&mut self, object: &Object, now: Instant) -> PodOutcome {
        let pod = unplaced(self.facts(object).value);
        let uid: Uid = object.uid().into();
        let slot = self.pods.get(&uid).and_then(|pod| pod.slot());

        // A placed pod must not conflict with itself.
        if let Some(slot) = slot {
            self.shift(&uid, slot, -1);
        }
        let outcome = self
            .profiles
            .first_mut()
            .and_then(|profile| profile.plugins.loaded.first_mut())
            .map(|plugin| plugin.try_pod(&pod, &self.table, now));
        if let Some(slot) = slot {
            self.shift(&uid, slot, 1);
        }
        outcome.unwrap_or(PodOutcome::NotSelected)
    }
}

/// Removes what a pod has received from its placement on.
fn unplaced(mut pod: Value) -> Value {
    if let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) {
        spec.remove("nodeName");
    }
    if let Some(status) = pod.get_mut("status").and_then(Value::as_object_mut) {
        status.retain(|field, _| matches!(field.as_str(), "qosClass" | "resourceClaimStatuses"));
        status.insert("phase".to_owned(), json!("Pending"));
    }
    pod
}
