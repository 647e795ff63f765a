//! `status.finalizers`: the finalizers that a plugin's revisions may have left on objects.

use orlop_controller_manager::Declaration;
use orlop_plugin::Manifest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The most recent ones are kept.
const MAX_RECORDED: usize = 256;

/// A finalizer, and the resource whose objects get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finalizer {
    /// Such as `example.org/cleanup`.
    pub name: String,
    /// The resource's API group.
    pub group: String,
    /// The plural name.
    pub resource: String,
}

pub(crate) fn declared(manifest: &Manifest) -> Vec<Finalizer> {
    // The status is rebuilt often, and most controllers have no primaries.
    let section = manifest.controller.as_ref().filter(|section| section.0.get("primaries").is_some());
    let declaration = section.and_then(|section| Declaration::parse(&section.0).ok());

    let primaries = declaration.iter().flat_map(Declaration::finalizers);
    primaries
        .map(|primary| Finalizer {
            name: primary.finalizer.clone(),
            group: primary.gvr().group.to_string(),
            resource: primary.resource.clone(),
        })
        .collect()
}

/// Adds to the `recorded` list. A finalizer stays on objects when its revision is replaced or disabled.
pub(crate) fn record(recorded: &Value, current: &[Finalizer]) -> Option<Vec<Value>> {
    let mut all = orlop_apimachinery::json::list(recorded).to_vec();
    for finalizer in current.iter().map(|finalizer| serde_json::json!(finalizer)) {
        if !all.contains(&finalizer) {
            all.push(finalizer);
        }
    }

    all.drain(..all.len().saturating_sub(MAX_RECORDED));
    (!all.is_empty()).then_some(all)
}
