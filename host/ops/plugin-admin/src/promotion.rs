//! Promotes a revision, which ends the pause of `apply --shadow`. Neither changes a user's `spec.rollout`.

use crate::cluster::{self, is_in_rollout, is_update_pending, settle, state_name, wait};
use crate::draft::Draft;
use crate::lookup::get;
use crate::session::{FIELD_MANAGER, REVISION_MANAGER};
use crate::waiting::until;
use crate::{Session, Verdict};
use anyhow::{Result, ensure};
use orlop_apimachinery::Object;
use orlop_plugin_api::annotations::PROMOTED;
use orlop_plugin_api::{ConditionReason, Plugin, PluginState, Unchecked};
use orlop_plugin_set::object::controls;
use orlop_types::Kind;
use orlop_types::prelude::*;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// Whether `spec.rollout` is not the user's setting, but a pause that `apply --shadow` has stored there instead of in
/// `spec.shadowDigest`. A Plugin keeps such a pause across upgrades, until it is promoted.
fn has_shadow_pause_in_rollout(plugin: &Plugin) -> bool {
    let mut ours = plugin
        .metadata
        .managed_fields
        .iter()
        .flatten()
        .filter(|it| it.manager.as_deref() == Some(FIELD_MANAGER));
    plugin.spec.rollout == Some(json!({ "shadow": {}, "paused": true }))
        && ours
            .any(|it| it.fields_v1.as_ref().is_some_and(|fields| !fields.0["f:spec"]["f:rollout"].is_null()))
}

/// Whether the module with this digest waits for a promotion, which applying it again must not replace.
pub(crate) fn is_paused(Draft { spec, status, .. }: &Draft, digest: &str) -> bool {
    let is_impossible =
        status.conditions.first().is_some_and(|it| it.reason == ConditionReason::RolloutImpossible);
    let is_cancelled = matches!(spec.revision, Some(Unchecked::Valid(1..)));
    spec.shadow_digest.as_deref() == Some(digest)
        && !status.is(&PluginState::Active)
        && !is_cancelled
        && !is_impossible
}

/// Activates the shadow or canary revision, and waits for the result.
pub async fn promote(session: &Session, name: &str, timeout: Duration) -> Result<Verdict> {
    let mut plugin = get(session, name).await?;
    if is_update_pending(&plugin) {
        plugin = settle(session, name, plugin.generation(), timeout, |_| true).await?;
    }
    let state = state_name(&plugin);
    ensure!(
        is_in_rollout(&plugin),
        "plugin.orlop.dev/{name} has no shadow or canary revision to promote; its state is {state}"
    );

    let generation = write(session, &plugin).await?;
    let has_ended = |plugin: &Plugin| !is_in_rollout(plugin);
    let limit = if timeout.is_zero() { Duration::MAX } else { timeout };
    ensure!(
        until(session.plugins(), name, limit, has_ended).await?.is_some(),
        "timed out after {timeout:?}: the cluster has not promoted plugin.orlop.dev/{name}; see `orlop plugin status \
         {name}`"
    );

    // Two revisions of the same module differ only in their number, which a new revision gets after a short delay.
    let is_expected = |now: &Plugin| match plugin.status.candidate_revision {
        None | Some(0) => now.status.active_digest != plugin.status.active_digest,
        candidate => now.status.active_revision == candidate,
    };
    wait(session, name, generation, timeout, is_expected).await
}

/// Promotes the generation that `seen` has, and returns the resulting one.
async fn write(session: &Session, seen: &Plugin) -> Result<i64> {
    let name = seen.name();
    let promote = |object: &Object| {
        ensure!(
            object.uid() == seen.uid() && object.meta().generation == seen.generation(),
            "plugin.orlop.dev/{name} has just been changed, and was not promoted; see `orlop plugin status {name}`"
        );
        // `decode` would leave out the managed fields.
        Ok(patch(&Plugin::from_json(&object.bytes())?))
    };
    Ok(cluster::modify(session, name, REVISION_MANAGER, promote).await?.meta().generation)
}

fn patch(plugin: &Plugin) -> Value {
    let mut removed = Map::new();
    let mut generation = plugin.generation();
    if plugin.spec.shadow_digest.is_some() {
        removed.insert("shadowDigest".to_owned(), Value::Null);
        generation += 1;
    }

    let mut patch = Map::new();
    if has_shadow_pause_in_rollout(plugin) {
        removed.insert("rollout".to_owned(), Value::Null);
    } else if plugin.spec.rollout.is_some() {
        let promotion = controls::promotion(plugin.uid(), generation);
        patch.insert("metadata".to_owned(), json!({ "annotations": { PROMOTED: promotion } }));
    }

    patch.extend((!removed.is_empty()).then(|| ("spec".to_owned(), removed.into())));
    patch.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promoted(spec: Value, manager: &str) -> Value {
        let owner = json!({ "manager": manager, "fieldsV1": { "f:spec": { "f:rollout": {} } } });
        let metadata = json!({ "uid": "u", "generation": 4, "managedFields": [owner] });
        patch(&Plugin::from_manifest(&json!({ "metadata": metadata, "spec": spec })).unwrap())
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
            ("a", 0, "Refused", "RolloutImpossible", false),
        ] {
            let status = json!({ "state": state, "conditions": [{ "type": "Ready", "reason": reason }] });
            let plugin = json!({ "spec": { "shadowDigest": "a", "revision": pinned }, "status": status });
            assert_eq!(
                is_paused(&Draft::from_manifest(&plugin).unwrap(), digest),
                expected,
                "{digest} {plugin}"
            );
        }
    }
}
