//! `orlop.dev/v1` Plugins: the WebAssembly modules that extend the cluster.

use super::policyexceptions::{check_list, check_namespace_pattern};
use crate::json::{items, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, Guard, NAME_COLUMN, Strategy, age_cell};
use crate::{keep_all_but_status, name_cell};
use orlop_apimachinery::field::{Path, not_supported};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The settings of a policy that have a fixed set of values.
const CHOICES: [(&str, &[&str]); 3] = [
    ("existingViolations", &["Allow", "Deny"]),
    ("mode", &["Deny", "Warn"]),
    ("workloads", &["Deny", "Ignore", "Warn"]),
];

/// The strategy of plugins.
#[derive(Debug)]
pub(crate) struct Plugins;

impl Strategy for Plugins {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn guard(&self) -> Guard {
        Guard::Grants
    }

    /// The module, and the last-applied configuration, which contains a copy of it.
    fn large_annotations(&self) -> &'static [&'static str] {
        &["orlop.dev/module", "kubectl.kubernetes.io/last-applied-configuration"]
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    /// The plugin manager checks the rest of the spec, and reports its errors in the status.
    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let spec = &object["spec"];
        let mut errors = check_list(spec, "exemptNamespaces", check_namespace_pattern);
        for (field, supported) in CHOICES {
            if let Some(value) = spec[field].as_str().filter(|value| !supported.contains(value)) {
                errors.push(not_supported(&Path::new("spec").child(field), value, supported));
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Kind", "The kind of plugin: scheduler, controller, admission, cloud or planner."),
                Column::new("State", "Whether the plugin is active, or why it is not."),
                Column::new("Revision", "The number of the active PluginRevision.").typed("integer"),
                Column::new("Stage", "The rollout stage of the newest revision.").wide(),
                Column::new("Candidate", "The number of the PluginRevision in the shadow or canary stage.").wide(),
                Column::new("Standby", "The number of the PluginRevision that takes over if the active one fails.").wide(),
                Column::new("Digest", "Digest of the active module.").wide(),
                Column::new("Failures", "The number of calls that trapped, exceeded their deadline or returned an invalid result.")
                    .typed("integer"),
                Column::new("Message", "The most recent change."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, plugin: &Value) -> Vec<Value> {
        let conditions = items(plugin, &["status", "conditions"]);
        let kind = match text(plugin, &["status", "kind"]) {
            "" => text(plugin, &["spec", "kind"]),
            kind => kind,
        };
        let message = match text(plugin, &["status", "message"]) {
            "" => conditions.last().map_or("", |c| text(c, &["message"])),
            message => message,
        };
        let revision =
            |name: &str| plugin.pointer("/status").and_then(|s| s.get(name)).cloned().unwrap_or_default();
        vec![
            name_cell(plugin),
            kind.into(),
            text(plugin, &["status", "state"]).into(),
            revision("activeRevision"),
            text(plugin, &["status", "stage"]).into(),
            revision("candidateRevision"),
            revision("standbyRevision"),
            text(plugin, &["status", "activeDigest"]).into(),
            crate::json::number(plugin, &["status", "failures"]).into(),
            message.into(),
            age_cell(cx, plugin),
        ]
    }
}
