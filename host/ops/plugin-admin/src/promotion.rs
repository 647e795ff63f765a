//! Promotes a revision, which ends the pause of `apply --shadow`. Neither changes a user's `spec.rollout`.

use crate::api::{FIELD_MANAGER, MAX_ATTEMPTS, REVISION_MANAGER, field, get, number, until};
use crate::cluster::{is_in_rollout, is_update_pending, settle, wait};
use crate::{Session, Verdict};
use anyhow::{Context, Result, bail, ensure};
use kube::api::{DynamicObject, Patch, PatchParams, ResourceExt};
use orlop_plugin_set::object::ROLLOUT_IMPOSSIBLE;
use orlop_plugin_set::object::controls::{self, PROMOTED};
use serde_json::{Value, json};
use std::time::Duration;

/// Whether `spec.rollout` is not the user's setting, but a pause that `apply --shadow` has stored there instead of in
/// `spec.shadowDigest`. A Plugin keeps such a pause across upgrades, until it is promoted.
fn has_shadow_pause_in_rollout(plugin: &DynamicObject) -> bool {
    let mut ours = plugin.managed_fields().iter().filter(|it| it.manager.as_deref() == Some(FIELD_MANAGER));
    plugin.data["spec"]["rollout"] == json!({ "shadow": {}, "paused": true })
        && ours
            .any(|it| it.fields_v1.as_ref().is_some_and(|fields| !fields.0["f:spec"]["f:rollout"].is_null()))
}

/// Whether the module with this digest waits for a promotion, which applying it again must not replace.
pub(crate) fn is_paused(plugin: &Value, digest: &str) -> bool {
    let status = &plugin["status"];
    let is_impossible = status["conditions"][0]["reason"] == ROLLOUT_IMPOSSIBLE;
    let is_cancelled = plugin["spec"]["revision"].as_u64().is_some_and(|pinned| pinned > 0);
    plugin["spec"]["shadowDigest"] == digest && status["state"] != "Active" && !is_cancelled && !is_impossible
}

/// Activates the shadow or canary revision, and waits for the result.
pub async fn promote(session: &Session, name: &str, timeout: Duration) -> Result<Verdict> {
    let mut plugin = get(session, name).await?;
    if is_update_pending(&plugin) {
        plugin = settle(session, name, plugin.metadata.generation.unwrap_or(0), timeout, |_| true).await?;
    }
    let state = field(&plugin, "/status/state");
    ensure!(
        is_in_rollout(&state),
        "plugin.orlop.dev/{name} has no shadow or canary revision to promote; its state is {state}"
    );

    let generation = write(session, &plugin).await?;
    let has_ended = |plugin: &DynamicObject| !is_in_rollout(&field(plugin, "/status/state"));
    let limit = if timeout.is_zero() { Duration::MAX } else { timeout };
    ensure!(
        until(&session.plugins, name, limit, has_ended).await?.is_some(),
        "timed out after {timeout:?}: the cluster has not promoted plugin.orlop.dev/{name}; see `orlop plugin status \
         {name}`"
    );

    // Two revisions of the same module differ only in their number, which a new revision gets after a short delay.
    let is_expected = |now: &DynamicObject| match number(&plugin, "/status/candidateRevision") {
        0 => field(now, "/status/activeDigest") != field(&plugin, "/status/activeDigest"),
        candidate => number(now, "/status/activeRevision") == candidate,
    };
    wait(session, name, generation, timeout, is_expected).await
}

/// Promotes the generation that `seen` has, and returns the resulting one.
async fn write(session: &Session, seen: &DynamicObject) -> Result<i64> {
    let name = seen.name_any();
    let parameters = PatchParams { field_manager: Some(REVISION_MANAGER.into()), ..PatchParams::default() };

    for _ in 0..MAX_ATTEMPTS {
        let plugin = get(session, &name).await?;
        ensure!(
            plugin.uid() == seen.uid() && plugin.metadata.generation == seen.metadata.generation,
            "plugin.orlop.dev/{name} has just been changed, and was not promoted; see `orlop plugin status {name}`"
        );

        match session.plugins.patch(&name, &parameters, &Patch::Merge(patch(&plugin))).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            written => {
                let written = written.with_context(|| format!("cannot write plugin.orlop.dev/{name}"))?;
                return Ok(written.metadata.generation.unwrap_or(0));
            }
        }
    }
    bail!("cannot write plugin.orlop.dev/{name}: too many conflicting updates")
}

fn patch(plugin: &DynamicObject) -> Value {
    let spec = &plugin.data["spec"];
    let mut patch = json!({ "metadata": { "resourceVersion": plugin.metadata.resource_version } });
    let mut generation = plugin.metadata.generation.unwrap_or(0);
    if !spec["shadowDigest"].is_null() {
        patch["spec"]["shadowDigest"] = Value::Null;
        generation += 1;
    }

    if has_shadow_pause_in_rollout(plugin) {
        patch["spec"]["rollout"] = Value::Null;
    } else if !spec["rollout"].is_null() {
        let promotion = controls::promotion(&plugin.uid().unwrap_or_default(), generation);
        patch["metadata"]["annotations"] = json!({ PROMOTED: promotion });
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promoted(spec: Value, manager: &str) -> Value {
        let owner = json!({ "manager": manager, "fieldsV1": { "f:spec": { "f:rollout": {} } } });
        let metadata = json!({ "uid": "u", "generation": 4, "managedFields": [owner] });
        patch(&serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap())
    }

    #[test]
    fn a_promotion_keeps_the_rollout_of_the_user() {
        let patch = promoted(json!({ "rollout": { "shadow": {}, "paused": true } }), "kubectl");
        assert_eq!((patch.get("spec"), &patch["metadata"]["annotations"][PROMOTED]), (None, &json!("u/4")));

        let patch = promoted(json!({ "rollout": { "canary": {} }, "shadowDigest": "d" }), "kubectl");
        assert_eq!(patch["spec"], json!({ "shadowDigest": null }));
        assert_eq!(patch["metadata"]["annotations"][PROMOTED], "u/5");
    }

    #[test]
    fn a_promotion_removes_a_pause_that_the_command_has_stored_in_the_rollout() {
        let patch = promoted(json!({ "rollout": { "shadow": {}, "paused": true } }), FIELD_MANAGER);
        assert_eq!(patch["spec"], json!({ "rollout": null }));
    }

    #[test]
    fn applying_a_paused_module_again_does_not_activate_it() {
        for (digest, pinned, state, reason, expected) in [
            ("a", 0, "Shadow", "Shadow", true),
            ("a", 0, "Refused", "Forbidden", true),
            ("b", 0, "Shadow", "Shadow", false),
            ("a", 1, "Loading", "Loading", false),
            ("a", 0, "Refused", ROLLOUT_IMPOSSIBLE, false),
        ] {
            let status = json!({ "state": state, "conditions": [{ "type": "Ready", "reason": reason }] });
            let plugin = json!({ "spec": { "shadowDigest": "a", "revision": pinned }, "status": status });
            assert_eq!(is_paused(&plugin, digest), expected, "{digest} {plugin}");
        }
    }
}
