//! Keeps the values of child Secrets and ConfigMaps.

use crate::desired::children::{Desired, by_id};
use crate::desired::ownership::OWNER;
use crate::desired::retention::annotation;
use crate::desired::{Edit, SHAPE, Subject, Writer};
use crate::plan::Failure;
use orlop_apimachinery::json::text;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::Delta;
use orlop_retention::{PRUNE, managed_fields};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) fn has_value(value: &Value) -> bool {
    !text(value).is_empty()
}

/// Whether an apply would remove all of the plugin's values from a Secret that may not be pruned. The usual cause is an
/// endpoint's successful but empty response.
pub(crate) fn would_empty_secret(desired: &Value, live: &Value, manager: &str) -> bool {
    let owned = &managed_fields(live, manager)["f:data"];
    let mut planned = desired["data"].as_object().into_iter().flatten();
    let mut stored = live["data"].as_object().into_iter().flatten();

    desired["apiVersion"] == "v1"
        && desired["kind"] == "Secret"
        && !planned.any(|(_, value)| has_value(value))
        && stored.any(|(key, value)| has_value(value) && owned[format!("f:{key}")].is_object())
        && annotation(desired).or(annotation(live)) != Some("true")
}

/// Adds the keys that the plan would remove or blank in Secrets and ConfigMaps. Returns whether there are any.
pub(super) fn keep_data(subject: &Subject, desired: &mut [Desired], manager: &str) -> bool {
    let existing = by_id(subject);
    let mut has_kept = false;

    for Desired { id, body } in desired.iter_mut().filter(|child| child.id.gvr.group.is_empty()) {
        let Some(live) = existing.get(id).map(|live| live.to_value()) else { continue };
        let owned = managed_fields(&live, manager);
        for field in ["data", "binaryData"] {
            for (key, value) in live[field].as_object().into_iter().flatten() {
                let planned = ["data", "binaryData", "stringData"].map(|it| &body[it][key]);
                let is_dropped = planned.iter().all(|it| it.is_null());
                let is_blanked = has_value(value) && !planned.into_iter().any(has_value);
                if (is_dropped || is_blanked) && owned[format!("f:{field}")][format!("f:{key}")].is_object() {
                    if let Some(strings) = body.get_mut("stringData").and_then(Value::as_object_mut) {
                        strings.remove(key);
                    }
                    merge_patch(body, &json!({ field: { key: value } }));
                    has_kept = true;
                }
            }
        }
    }
    has_kept
}

/// A child Secret that has lost the host's annotations, as with `kubectl replace`. A plugin that no longer sees it would
/// generate another password, and could not store it.
pub(crate) struct ReplacedSecret {
    gvr: Gvr,
    object: Arc<Object>,
    annotation: String,
    /// A protection must return with the ownership.
    prune: Option<String>,
}

impl ReplacedSecret {
    /// `delta` is a change of a child whose primary is in `namespace`.
    pub(crate) fn detect(gvr: &Gvr, delta: &Delta, namespace: &str) -> Option<Self> {
        let old = delta.old.as_ref().filter(|_| gvr.group_resource() == "secrets")?;
        let new = delta.new.as_ref().filter(|new| new.uid() == old.uid())?;
        let annotation = old.annotation(OWNER)?;
        let prune = old.annotation(PRUNE);

        // A user may replace a copy with data of their own, which must be neither overwritten nor pruned.
        let is_copy = prune.as_deref() == Some("true") || old.namespace() != namespace;
        let is_stripped = new.annotation(OWNER).is_none() && new.annotation(SHAPE).is_none();
        (is_stripped && !is_copy).then(|| Self { gvr: gvr.clone(), object: new.clone(), annotation, prune })
    }

    /// Makes it a child again, unless it was handed over meanwhile.
    pub(crate) async fn restore(&self, writer: &mut Writer<'_>) -> Result<(), Failure> {
        let annotate = |latest: &Object| {
            let prune = latest.annotation(PRUNE).or_else(|| self.prune.clone());
            let patch =
                json!({ "metadata": { "annotations": { OWNER: self.annotation, SHAPE: "", PRUNE: prune } } });
            Ok(latest.annotation(OWNER).is_none().then_some(Edit::Merge(patch)))
        };
        writer.edit(&self.gvr, self.object.clone(), annotate).await.map(drop)
    }
}
