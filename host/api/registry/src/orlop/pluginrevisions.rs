//! `orlop.dev/v1` PluginRevisions: snapshots of a Plugin's module and configuration.
//!
//! The spec is immutable, so it is a reliable record of what a plugin ran.

use crate::json::{items, number, or_none, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, Guard, NAME_COLUMN, SelectableField, Strategy, age_cell,
    keep_all_but_status, name_cell,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of pluginrevisions.
#[derive(Debug)]
pub(crate) struct PluginRevisions;

const KINDS: [&str; 5] = ["admission", "cloud", "controller", "planner", "scheduler"];
const POLICIES: [&str; 2] = ["Fail", "Ignore"];

impl Strategy for PluginRevisions {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn guard(&self) -> Guard {
        Guard::Grants
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let path = Path::new("spec");
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let plugin = text(spec, &["plugin"]);
        if plugin.is_empty() {
            errors.push(required(&path.child("plugin"), "must be the name of a Plugin"));
        } else {
            let reason = names::dns1123_subdomain(plugin);
            errors.extend(reason.iter().map(|reason| invalid(&path.child("plugin"), plugin, reason)));
        }
        let revision = number(spec, &["revision"]);
        if revision < 1 {
            errors.push(invalid(&path.child("revision"), revision, "must be greater than 0"));
        }
        for (key, allowed) in [("kind", &KINDS[..]), ("failurePolicy", &POLICIES)] {
            let value = text(spec, &[key]);
            if !value.is_empty() && !allowed.contains(&value) {
                errors.push(not_supported(&path.child(key), value, allowed));
            }
        }
        let digest = text(spec, &["digest"]);
        let hex = digest.strip_prefix("sha256:").unwrap_or_default();
        if !digest.is_empty() && (hex.len() != 64 || !hex.bytes().all(|b| b.is_ascii_hexdigit())) {
            let detail = "must be \"sha256:\" and 64 hexadecimal digits";
            errors.push(invalid(&path.child("digest"), digest, detail));
        }
        if !is_gzip(text(spec, &["module"])) {
            let at = path.child("module");
            errors.push(invalid(&at, "<bytes>", "must be a gzip-compressed module, base64-encoded"));
        }
        errors
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        if new.get("spec") == old.get("spec") {
            return Vec::new();
        }
        let detail = "field is immutable; a different module or configuration needs a new revision";
        vec![invalid(&Path::new("spec"), "<changed>", detail)]
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        const {
            &[
                SelectableField::new("spec.plugin", &[&["spec", "plugin"]]),
                SelectableField::new("status.stage", &[&["status", "stage"]]),
            ]
        }
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Plugin", "The Plugin that this revision belongs to."),
                Column::new("Revision", "The revision number, starting at 1.").typed("integer"),
                Column::new(
                    "Stage",
                    "The rollout stage: fetch, verify, compile, link, self-test, warm, shadow, canary, active, drain or standby.",
                ),
                Column::new("Message", "The most recent change."),
                AGE_COLUMN,
                Column::new(
                    "Kind",
                    "The kind of plugin: scheduler, controller, admission, cloud or planner.",
                )
                .wide(),
                Column::new("Digest", "Digest of the module.").wide(),
                Column::new("Failures", "Why the revision failed, by condition.").wide(),
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let conditions = items(object, &["status", "conditions"]).iter();
        let failed = conditions.filter(|c| text(c, &["status"]) == "False").map(|c| text(c, &["reason"]));
        let failed: Vec<&str> = failed.filter(|r| !r.is_empty()).collect();
        vec![
            name_cell(object),
            text(object, &["spec", "plugin"]).into(),
            number(object, &["spec", "revision"]).into(),
            text(object, &["status", "stage"]).into(),
            text(object, &["status", "message"]).into(),
            age_cell(cx, object),
            text(object, &["spec", "kind"]).into(),
            text(object, &["spec", "digest"]).into(),
            or_none(failed.join(",")).into(),
        ]
    }
}

/// Returns whether the text is empty, or base64 that starts with the gzip magic number.
fn is_gzip(module: &str) -> bool {
    let head = module.get(..4).and_then(|head| STANDARD.decode(head).ok());
    module.is_empty() || head.is_some_and(|head| head.starts_with(&[0x1f, 0x8b]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;

    fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
        let user = UserInfo::master("admin");
        f(&Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 })
    }

    fn words(errors: &[Cause]) -> Vec<String> {
        errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
    }

    #[test]
    fn a_revision_is_validated_and_immutable() {
        let module = STANDARD.encode([0x1f, 0x8b, 8, 0]);
        let good = json!({"spec": {"plugin": "p", "revision": 3, "kind": "scheduler", "module": module,
            "digest": format!("sha256:{}", "0a".repeat(32))}});
        assert_eq!(words(&with(|cx| PluginRevisions.validate(cx, &good))), [""; 0]);
        let bad = json!({"spec": {"kind": "driver", "digest": "sha256:1", "module": "AAAA"}});
        assert_eq!(
            words(&with(|cx| PluginRevisions.validate(cx, &bad))),
            [
                "spec.plugin: Required value: must be the name of a Plugin",
                "spec.revision: Invalid value: 0: must be greater than 0",
                "spec.kind: Unsupported value: \"driver\": supported values: \"admission\", \"cloud\", \"controller\", \"planner\", \"scheduler\"",
                "spec.digest: Invalid value: \"sha256:1\": must be \"sha256:\" and 64 hexadecimal digits",
                "spec.module: Invalid value: \"<bytes>\": must be a gzip-compressed module, base64-encoded",
            ]
        );
        let mut other = good.clone();
        other["spec"]["revision"] = json!(4);
        assert_eq!(with(|cx| PluginRevisions.validate_update(cx, &other, &good)).len(), 1);
        let mut labelled = good.clone();
        labelled["metadata"] = json!({"labels": {"a": "b"}});
        assert_eq!(words(&with(|cx| PluginRevisions.validate_update(cx, &labelled, &good))), [""; 0]);
    }
}
