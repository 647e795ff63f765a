//! Collects a plan's writes to pods and PVCs in the order in which they must happen.

use crate::statefulset::model::{Pod, StatefulSet};
use orlop_sdk::controller::{Event, Write};
use serde_json::Value;

/// The maximum number of pods that one plan creates.
pub(crate) const BURST: usize = 500;

#[derive(Default)]
pub(crate) struct Steps {
    events: Vec<Write>,
    /// Patches of claims.
    claim_patches: Vec<Write>,
    /// Patches of pods.
    repairs: Vec<Write>,
    deletions: Vec<Write>,
    /// Creations of pods whose PVCs exist. A rejected PVC of another pod does not block them.
    ready: Vec<Write>,
    claims: Vec<Write>,
    /// Pods that wait for `claims`.
    waiting: Vec<Write>,
    /// Milliseconds until a requeue, for changes that trigger no event.
    pub(crate) wait: Option<i64>,
}

/// Attaches the success and failure events for `verb` to a pod's write.
fn with_events(write: Write, verb: &str, set: &StatefulSet, pod: &str) -> Write {
    let set = &set.metadata.name;
    let mut reason = verb.to_owned();
    if let Some(first) = reason.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    let done = format!("{verb} Pod {pod} in StatefulSet {set} successful");
    let failed = format!("{verb} Pod {pod} in StatefulSet {set} failed error: {{error}}");
    write
        .then(Event::normal(&format!("Successful{reason}"), done))
        .or_else(Event::warning(&format!("Failed{reason}"), failed))
}

impl Steps {
    /// Whether the plan changes no pod, so that no pod event will trigger this key again.
    pub(crate) fn changes_no_pods(&self) -> bool {
        [&self.repairs, &self.deletions, &self.ready, &self.waiting].iter().all(|writes| writes.is_empty())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.ready.len() + self.waiting.len() >= BURST
    }

    pub(crate) fn delete(&mut self, set: &StatefulSet, pod: &Pod) {
        let write = Write::delete("v1", "pods", &pod.metadata).in_parallel();
        self.deletions.push(with_events(write, "delete", set, &pod.metadata.name));
    }

    /// Creates a pod after its PVCs.
    pub(crate) fn create(&mut self, set: &StatefulSet, pod: Value, claims: Vec<Write>) {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let write = Write::create("v1", "pods", &set.metadata.namespace, pod).in_parallel();
        let place = if claims.is_empty() { &mut self.ready } else { &mut self.waiting };
        place.push(with_events(write, "create", set, &name));
        self.claims.extend(claims);
    }

    pub(crate) fn claim(&mut self, claims: Vec<Write>) {
        self.claims.extend(claims);
    }

    pub(crate) fn update_claim_owners(&mut self, claims: impl Iterator<Item = Write>) {
        self.claim_patches.extend(claims);
    }

    pub(crate) fn repair(&mut self, set: &StatefulSet, pod: &Pod, patch: Value) {
        let write = Write::patch("v1", "pods", &pod.metadata, patch).at_revision(&pod.metadata);
        self.repairs.push(with_events(write, "update", set, &pod.metadata.name));
    }

    /// Records an event that explains why a pod cannot be created now.
    pub(crate) fn refuse(&mut self, set: &StatefulSet, ordinal: i64, why: &str) {
        let set = &set.metadata.name;
        let message = format!("create Pod {set}-{ordinal} in StatefulSet {set} failed error: {why}");
        self.events.push(Write::event(Event::warning("FailedCreate", message)));
    }

    pub(crate) fn into_writes(mut self) -> Vec<Write> {
        // Adjacent parallel writes run concurrently, so the last PVC write is made sequential to separate them from
        // the pods.
        if let Some(last) = self.claims.last_mut() {
            last.parallel = false;
        }
        let first =
            self.events.into_iter().chain(self.claim_patches).chain(self.repairs).chain(self.deletions);
        first.chain(self.ready).chain(self.claims).chain(self.waiting).collect()
    }
}
