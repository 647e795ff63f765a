//! Turns a report into a merge patch for the status of its Plugin.

use super::{Author, PluginReport, conditions};
use crate::finalizers;
use crate::manager::observed::Agreed;
use crate::manager::stage::activity;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::list;
use orlop_apimachinery::patch::merge_patch;
use orlop_plugin_api::{MasterReport, Plugin, PluginState, PluginStatus};
use orlop_types::resources::PLUGINS;
use orlop_types::{Decode, DecodeError, kind, nullable};
use serde::Deserialize;
use serde_json::{Value, json};

/// The maximum number of masters in a status. The most recent ones are kept.
const MAX_MASTERS: usize = 16;

/// The parts of a Plugin's status in which the fields of another release matter.
#[derive(Deserialize)]
struct Verbatim {
    #[serde(default, deserialize_with = "nullable")]
    status: VerbatimStatus,
}

kind!(Verbatim, PLUGINS);

#[derive(Default, Deserialize)]
#[serde(default)]
struct VerbatimStatus {
    /// The entries of other masters are written back as they are.
    masters: Value,
    // These are replaced as a whole, so a patch must remove their old fields.
    admission: Value,
    shadow: Value,
    canary: Value,
}

/// Whether the status already has this entry.
pub(super) fn has_entry(object: &Object, own: &MasterReport) -> Result<bool, DecodeError> {
    Ok(list(&Verbatim::decode(object)?.status.masters).contains(&json!(own)))
}

/// Returns the merge patch for the object's status.
pub(in crate::manager) fn status(object: &Object, report: &PluginReport) -> Result<Value, DecodeError> {
    let VerbatimStatus { masters, admission, shadow, canary } = Verbatim::decode(object)?.status;
    let Author::Leader { agreed, departed } = &report.author else {
        return Ok(json!({ "masters": with_own_entry(&masters, &report.own, &[]) }));
    };

    let before = Plugin::decode(object)?;
    let mut status = cluster_status(report, agreed, &before);
    if report.is_loading(before.status.observed_generation) {
        status.state = Some(PluginState::Loading);
        status.message = loading_message(report);

        // After a restart, the other fields still describe the revision that is to be restored.
        if report.generation == 0 {
            return Ok(json!({ "state": status.state, "stage": status.stage, "message": status.message }));
        }
    }

    let mut patch = json!(status);
    remove_stale(&json!({ "admission": admission, "shadow": shadow, "canary": canary }), &mut patch);
    merge_patch(&mut patch, &json!({ "masters": with_own_entry(&masters, &report.own, departed) }));
    Ok(patch)
}

fn cluster_status(report: &PluginReport, agreed: &Agreed, before: &Plugin) -> PluginStatus {
    let number = |number: u64| (number > 0).then_some(number);
    PluginStatus {
        observed_generation: report.generation,
        state: Some(report.state.clone()),
        stage: Some(report.stages.current.clone()),
        message: report.message.clone(),
        active_digest: report.revisions.active_digest.clone(),
        active_revision: number(report.revisions.active),
        active_history: Some(agreed.history.clone()),
        admission: agreed.scope.as_ref().map(|scope| json!(scope)),
        candidate_revision: number(report.revisions.candidate),
        standby_revision: number(report.revisions.standby),
        endpoints: report.findings.endpoints.clone(),
        kind: report.names.kind.to_owned(),
        pin: report.pin.clone(),
        plugin: report.names.plugin.clone(),
        finalizers: finalizers::record(before, &report.finalizers, &report.findings.stranded.gone),
        failures: report.failures,
        profiles: report.profiles.clone(),
        needs: (!report.needs.is_empty()).then(|| json!(report.needs)),
        shadow: report.stages.shadow.clone(),
        canary: report.stages.canary.clone(),
        conditions: conditions::all(report, &before.status),
        controller: report.names.controller.clone(),
        ..PluginStatus::default()
    }
}

fn loading_message(report: &PluginReport) -> String {
    let activity = activity(&report.stages.current);
    match report.revisions.active_digest.as_str() {
        "" => activity.to_owned(),
        digest => format!("{activity}; {digest} stays active"),
    }
}

/// Makes `patch` remove the fields of `old` that it does not set, so that no metric of an earlier rollout remains.
fn remove_stale(old: &Value, patch: &mut Value) {
    if let (Value::Object(old), Value::Object(patch)) = (old, patch) {
        for (name, old) in old {
            remove_stale(old, patch.entry(name).or_insert(Value::Null));
        }
    }
}

/// Returns the entries of all masters, with this one last.
fn with_own_entry(entries: &Value, own: &MasterReport, departed: &[String]) -> Vec<Value> {
    #[derive(Deserialize)]
    struct Entry {
        name: String,
    }

    let is_removed = |Entry { name }| name == own.name || departed.contains(&name);
    let mut all = list(entries).to_vec();
    all.retain(|entry| !Entry::deserialize(entry).is_ok_and(is_removed));
    all.push(json!(own));

    all.drain(..all.len().saturating_sub(MAX_MASTERS));
    all
}
