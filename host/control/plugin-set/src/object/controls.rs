//! How a pause, a promotion, a rollback and a skipped trial are recorded in a Plugin. Each concerns one revision, and changes no other setting.

use super::PluginSpec;
use orlop_apimachinery::Object;
use orlop_plugin::Digest;
use orlop_plugin_api::annotations::PROMOTED;
use serde_json::json;

/// Returns the value of `orlop.dev/skip-trial`, which identifies a module with the settings that its trial depends on.
#[must_use]
pub fn waiver(module: Digest, spec: &PluginSpec) -> String {
    // The digest of a program depends on the build of its interpreter, which a file in git does not name.
    let code = match &spec.source.program {
        Some(program) => json!([program.main, program.files, program.dependencies, program.manifest]),
        None => json!(module.to_string()),
    };

    let PluginSpec { config, limits, namespaces, namespace_selector, object_selector, .. } = spec;
    let mut tried = json!([code, config, limits, namespaces, namespace_selector, object_selector]);

    // A spec without this field keeps the waiver that 0.4.0 gave it.
    if let Some(exempt) = &spec.exempt_namespaces {
        tried = json!([tried, exempt]);
    }
    tried.sort_all_objects();

    format!("{:.16}", Digest::of(tried.to_string().as_bytes()).hex())
}

/// Returns the value of `orlop.dev/promoted`. It includes the UID because a copy of the object starts at generation 1 again.
#[must_use]
pub fn promotion(uid: &str, generation: i64) -> String {
    format!("{uid}/{generation}")
}

/// Returns the value of `orlop.dev/rollback`. The generation that is rolled back tells two rollbacks to one revision apart.
#[must_use]
pub fn rollback(revision: u64, generation: i64) -> String {
    format!("{revision}/{generation}")
}

/// Returns the revision that a value of `orlop.dev/rollback` names.
#[must_use]
pub fn rollback_target(value: &str) -> Option<u64> {
    value.split_once('/')?.0.parse().ok()
}

/// Turns `spec.rollout` into the rollout of the object's current generation.
pub(super) fn apply(spec: &mut PluginSpec, object: &Object) {
    // An edit of a program's files changes its digest, and must not activate what was applied as a shadow.
    let is_editable = spec.source.program.is_some() && spec.digest.is_empty();
    if !spec.shadow_digest.is_empty() && (spec.shadow_digest == spec.digest || is_editable) {
        spec.rollout = Some(spec.rollout.take().unwrap_or_default().paused_in_shadow());
    } else if object.annotation(PROMOTED) == Some(promotion(object.uid(), object.meta().generation)) {
        spec.rollout = spec.rollout.take().map(|rollout| rollout.without_stages());
    }
}
