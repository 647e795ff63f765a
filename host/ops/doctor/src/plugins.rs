//! Finds problems in Plugins and their policies. Pure.

use crate::Report;
use crate::finding::Severity::{Error, Warning};
use crate::read::entry;
use orlop_plugin_api::{
    AuditState, ConditionReason, ConditionType, Plugin, PluginState, PolicyStatus, Stage, annotations, labels,
};
use orlop_types::ConditionStatus;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;

/// Checks the ConfigMaps that record the finalizers of deleted plugins.
pub(crate) fn check_deleted(records: &[ConfigMap], report: &mut Report) {
    for record in records.iter().filter(|record| !entry(record, "message").is_empty()) {
        let cause = entry(record, "message");
        let subject = format!("deleted plugin {}", entry(record, "plugin"));
        let remedy = format!(
            "if another controller handles the finalizer, run `kubectl -n kube-system delete configmap {}`",
            record.name()
        );
        report.warning("plugin-finalizers", &subject, cause, &remedy);
    }
}

pub(crate) fn check(all: &[Plugin], report: &mut Report) {
    for plugin in all {
        let subject = format!("plugin {}", plugin.name());
        if !is_unloaded(plugin) {
            check_masters(plugin, &subject, report);
        }
        check_replacement(plugin, &subject, report);
        check_conditions(plugin, &subject, report);
        check_state(plugin, &subject, report);
    }
}

fn reason<'p>(plugin: &'p Plugin, type_: &ConditionType) -> Option<&'p ConditionReason> {
    plugin.status.find(type_).map(|condition| &condition.reason)
}

/// Whether the masters cannot load the plugin's active revision, so that nothing runs in its place.
fn is_unloaded(plugin: &Plugin) -> bool {
    plugin.status.is(&PluginState::Refused)
        && reason(plugin, &ConditionType::MastersAgree) == Some(&ConditionReason::LoadFailed)
}

/// Reports the problems that a plugin can have in any state.
fn check_conditions(plugin: &Plugin, subject: &str, report: &mut Report) {
    let name = plugin.name();
    let command = format!("`orlop plugin status {name}`");
    let more = format!("{command} shows more");
    let status = &plugin.status;
    let message = |type_| status.find(&type_).map(|it| it.message.as_str()).filter(|it| !it.is_empty());
    let failed = |type_| status.find(&type_).filter(|it| it.status == ConditionStatus::False);

    if let Some(cause) = message(ConditionType::EndpointsReady) {
        let remedy = format!("check the server, its Secret and the grant; {command} lists the endpoints");
        report.warning("plugin-endpoint", subject, cause, &remedy);
    }
    if let Some(cause) = message(ConditionType::CrdsInstalled) {
        report.warning("plugin-crds", subject, cause, &more);
    }

    // A plugin that waits for its CRD is reported for its state.
    if let Some(cause) = message(ConditionType::ResourcesServed)
        && !status.is(&PluginState::Waiting)
        && plugin.spec.source.builtin.is_none()
    {
        report.warning("plugin-declaration", subject, cause, &more);
    }

    if let Some(finalizers) = failed(ConditionType::FinalizersHandled) {
        report.warning("plugin-finalizers", subject, &finalizers.message, &more);
    }
    if let Some(audit) = status.audit.as_ref().filter(|audit| audit.state == AuditState::Incomplete) {
        let cause = format!("the audit is incomplete: {}", audit.message.as_deref().unwrap_or_default());
        report.warning("plugin-audit", subject, &cause, &more);
    }

    // The state can be that of a newer revision, such as a shadow.
    let has_failing_checks = matches!(
        reason(plugin, &ConditionType::Ready),
        Some(ConditionReason::ProbesFail | ConditionReason::ContextFails | ConditionReason::RuleFails)
    );
    if has_failing_checks || failed(ConditionType::Progressing).is_some() {
        let cause = match status.is(&PluginState::Degraded) {
            true => &status.message,
            false => message(ConditionType::Progressing).unwrap_or_default(),
        };
        let remedy = format!("`orlop plugin logs {name}` shows the objects that fail");
        report.warning("plugin-degraded", subject, &format!("Degraded: {cause}"), &remedy);
    }
}

fn check_state(plugin: &Plugin, subject: &str, report: &mut Report) {
    let Some(state) = &plugin.status.state else { return };
    let name = plugin.name();
    let status = format!("`orlop plugin status {name}`");
    let reason = reason(plugin, &ConditionType::Ready);

    let (severity, code, remedy) = match state {
        PluginState::Suspended => (
            Error,
            "plugin-failing",
            format!(
                "{status} and `orlop plugin logs {name}` show more; apply a fixed version, or roll back: `orlop plugin rollback {name}`"
            ),
        ),
        PluginState::Refused if reason == Some(&ConditionReason::RetiredWorld) => {
            (Error, "plugin-retired", format!("rebuild the plugin and apply it, or {}", withdrawal(plugin)))
        }
        PluginState::Loading if plugin.status.stage == Some(Stage::Interpreter) => (
            Warning,
            "plugin-interpreter",
            "wait, or upload an interpreter with `orlop plugin apply FILE`".to_owned(),
        ),
        PluginState::Refused if reason == Some(&ConditionReason::InterpreterUnavailable) => (
            Error,
            "plugin-interpreter",
            format!(
                "correct that, and the master tries again within five minutes; {status} shows what runs meanwhile"
            ),
        ),
        PluginState::Refused if is_unloaded(plugin) => (
            Error,
            "plugin-not-loaded",
            format!(
                "its failure policy applies until you apply it again or {}; {status} names the masters that \
                     cannot load its active revision",
                withdrawal(plugin)
            ),
        ),
        PluginState::Refused => (
            Warning,
            "plugin-refused",
            format!("fix that and apply it again; {status} shows what runs meanwhile"),
        ),
        PluginState::Waiting => {
            (Warning, "plugin-waiting", format!("install or correct the CRD that {status} names"))
        }
        PluginState::Disabled if plugin.annotation(annotations::ROLLBACK).is_some() => (
            Warning,
            "plugin-rolled-back",
            format!("apply a fixed version, or run `orlop plugin rollback {name} --undo`"),
        ),
        PluginState::RolledBack => (
            Warning,
            "plugin-rolled-back",
            format!("`orlop plugin logs {name}` shows how it failed; apply a fixed version"),
        ),
        PluginState::Active
            if plugin.status.profiles.as_ref().is_some_and(Vec::is_empty)
                && plugin.spec.source.builtin.is_none() =>
        {
            let remedy = format!("`orlop plugin enable {name}`");
            return report.warning("plugin-unused", subject, "no scheduler profile includes it", &remedy);
        }
        _ => return,
    };
    report.add(severity, code, subject, &format!("{state}: {}", plugin.status.message), &remedy);
}

/// Returns the chunks that a plugin's spec names. For an interpreter, that is its index.
pub(crate) fn chunks_of(plugin: &Plugin) -> impl Iterator<Item = &str> {
    let source = &plugin.spec.source;
    let dependencies = source.program.iter().flat_map(|program| &program.dependencies);
    let index = source.program.as_ref().and_then(|program| {
        let build = plugin.annotation(&format!("interpreters.orlop.dev/{}", program.interpreter));
        build.unwrap_or(&program.interpreter).strip_prefix("sha256:")
    });
    source.chunks.iter().flatten().chain(dependencies).map(String::as_str).chain(index)
}

/// Reports the plugins that lack a chunk. They run from memory, so their status does not show it.
pub(crate) fn check_chunks(plugins: &[Plugin], stored: &[&str], report: &mut Report) {
    for plugin in plugins {
        let Some(missing) = chunks_of(plugin).find(|chunk| !stored.contains(chunk)) else { continue };

        report.warning(
            "plugin-chunk-missing",
            &format!("plugin {}", plugin.name()),
            &format!(
                "the PluginChunk {missing} does not exist, so a master that restarts cannot load the module"
            ),
            "upload the module again with `orlop plugin apply`",
        );
    }
}

/// Says how to stop using a plugin's module. Disabling the object of a built-in plugin would turn that one off too.
fn withdrawal(plugin: &Plugin) -> String {
    let name = plugin.name();
    if plugin.spec.pinned().is_some() {
        format!("end its rollback with `orlop plugin rollback {name} --undo`")
    } else if plugin.label(labels::BUILTIN).is_some() {
        format!("restore the built-in plugin with `orlop plugin delete {name}`")
    } else {
        "set its spec.enabled to false".to_owned()
    }
}

/// Reports a plugin that runs in place of a built-in one.
fn check_replacement(plugin: &Plugin, subject: &str, report: &mut Report) {
    if let Some(replaces) = plugin.status.find(&ConditionType::ReplacesBuiltin) {
        let name = plugin.name();
        let remedy =
            format!("unless that is intended, `orlop plugin delete {name}` restores the built-in plugin");
        report.warning("plugin-replaces-builtin", subject, &replaces.message, &remedy);
    }
}

/// Reports the masters on which a plugin differs.
fn check_masters(plugin: &Plugin, subject: &str, report: &mut Report) {
    let Some(agreement) = plugin.status.find(&ConditionType::MastersAgree) else { return };

    let (severity, remedy) = match &agreement.reason {
        reason if reason.as_str().is_empty() => return,
        ConditionReason::Suspended if plugin.status.is(&PluginState::Suspended) => return,
        ConditionReason::Loading => (Warning, "if this persists, read the log of that master"),
        ConditionReason::PolicyDiffers => (Warning, "give all masters the same plugins.yaml"),
        _ => {
            (Error, "give all masters the plugin's module and the same plugins.yaml, or roll the plugin back")
        }
    };
    report.add(severity, "plugin-masters-differ", subject, &agreement.message, remedy);
}

/// Checks a SchedulerProfile or a PluginPolicy.
pub(crate) fn check_policy(kind: &str, name: &str, status: &PolicyStatus, report: &mut Report) {
    let Some(accepted) = status.find(&ConditionType::Accepted) else { return };

    if matches!(
        accepted.reason,
        ConditionReason::Refused | ConditionReason::PartlyInForce | ConditionReason::Overridden
    ) {
        let cause = format!("{}: {}", accepted.reason, accepted.message);
        let remedy =
            format!("`kubectl edit {kind} {name}`, or change the file in --policies that defines it");
        report.warning("policy-not-in-force", &format!("{kind} {name}"), &cause, &remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn a_master_that_cannot_load_a_plugin_is_named() {
        let differs =
            json!({"type": "MastersAgree", "reason": "LoadFailed", "message": "master m2 cannot load it"});
        let mut report = Report::default();
        check(&[json!({"status": {"state": "Degraded", "conditions": [differs]}})].map(decoded), &mut report);

        assert_eq!(report.findings.len(), 1);
        assert!(report.findings[0].cause.contains("master m2"));
    }

    #[test]
    fn a_built_in_or_pinned_plugin_is_not_withdrawn_by_disabling_it() {
        let builtin = json!({"metadata": {"name": "node-name", "labels": {"orlop.dev/builtin": "true"}}});
        assert!(withdrawal(&decoded(builtin)).contains("`orlop plugin delete node-name`"));
        assert!(withdrawal(&decoded(json!({"spec": {"revision": 1}}))).contains("--undo"));
        assert!(withdrawal(&Plugin::default()).contains("spec.enabled"));
    }

    #[test]
    fn a_replaced_built_in_plugin_is_reported() {
        let replaces = json!({"type": "ReplacesBuiltin", "status": "True", "reason": "Replacement"});
        let mut report = Report::default();
        check(&[json!({"status": {"state": "Active", "conditions": [replaces]}})].map(decoded), &mut report);
        assert!(report.has("plugin-replaces-builtin"));
    }

    #[test]
    fn a_refusal_is_one_error_if_the_module_is_retired_or_the_active_revision_is_not_loaded() {
        for (reason, masters, code, severity) in [
            ("RetiredWorld", "LoadFailed", "plugin-retired", Error),
            ("RetiredWorld", "", "plugin-retired", Error),
            ("InterpreterUnavailable", "", "plugin-interpreter", Error),
            ("ChunkMissing", "LoadFailed", "plugin-not-loaded", Error),
            ("ChunkMissing", "", "plugin-refused", Warning),
        ] {
            let conditions =
                json!([{"type": "Ready", "reason": reason}, {"type": "MastersAgree", "reason": masters}]);
            let mut report = Report::default();
            check(
                &[json!({"status": {"state": "Refused", "conditions": conditions}})].map(decoded),
                &mut report,
            );

            assert!(report.has(code), "{code}");
            assert_eq!(report.findings.iter().map(|it| it.severity).collect::<Vec<_>>(), [severity]);
        }
    }

    #[test]
    fn a_false_declaration_is_reported_once() {
        for (state, code) in [
            ("Active", "plugin-declaration"),
            ("Degraded", "plugin-declaration"),
            ("Waiting", "plugin-waiting"),
        ] {
            let unserved = json!({"type": "ResourcesServed", "status": "False", "message": "no mice"});
            let mut report = Report::default();
            check(&[json!({"status": {"state": state, "conditions": [unserved]}})].map(decoded), &mut report);

            assert!(report.has(code) && report.findings.len() == 1, "{state}");
        }
    }

    #[test]
    fn a_failing_endpoint_of_an_active_plugin_is_reported() {
        let failing =
            json!({"type": "EndpointsReady", "status": "False", "message": "endpoint dns: refused"});
        let mut report = Report::default();
        check(&[json!({"status": {"state": "Active", "conditions": [failing]}})].map(decoded), &mut report);
        assert!(report.has("plugin-endpoint"));
    }

    #[test]
    fn stranded_finalizers_are_reported_also_for_a_deleted_plugin() {
        let stranded = json!({"type": "FinalizersHandled", "status": "False", "message": "example.org/a"});
        let mut report = Report::default();
        check(&[json!({"status": {"state": "Active", "conditions": [stranded]}})].map(decoded), &mut report);
        assert!(report.has("plugin-finalizers"));

        let mut report = Report::default();
        check_deleted(&[json!({"data": {"plugin": "a"}})].map(decoded), &mut report);
        assert!(report.findings.is_empty());
        check_deleted(
            &[json!({"data": {"plugin": "a", "message": "example.org/a"}})].map(decoded),
            &mut report,
        );
        assert!(report.has("plugin-finalizers"));
    }

    #[test]
    fn an_active_plugin_is_reported_if_it_lacks_crds_reports_or_chunks() {
        let crds = json!({"type": "CRDsInstalled", "status": "False", "message": "forbidden"});
        let all = [json!({
            "spec": {"source": {"chunks": ["a", "b"]}},
            "status": {"state": "Active", "conditions": [crds], "audit": {"state": "Incomplete"}},
        })]
        .map(decoded);
        let mut report = Report::default();
        check_chunks(&all, &["a", "b"], &mut report);
        assert!(report.findings.is_empty());

        check(&all, &mut report);
        check_chunks(&all, &["a"], &mut report);
        for code in ["plugin-crds", "plugin-audit", "plugin-chunk-missing"] {
            assert!(report.has(code), "{code}");
        }
    }

    #[test]
    fn a_program_is_reported_if_it_lacks_its_interpreter_or_a_dependency() {
        let all =
            [json!({"spec": {"source": {"program": {"interpreter": "sha256:a", "dependencies": ["b"]}}}})]
                .map(decoded);
        for (stored, is_reported) in [(&["a", "b"][..], false), (&["a"], true), (&["b"], true)] {
            let mut report = Report::default();
            check_chunks(&all, stored, &mut report);
            assert_eq!(report.has("plugin-chunk-missing"), is_reported, "{stored:?}");
        }
    }

    #[test]
    fn a_controller_without_progress_is_reported_in_any_state() {
        let stuck = json!({"type": "Progressing", "status": "False", "message": "objects keep failing"});
        for state in ["Degraded", "Shadow", "Canary", "Refused"] {
            let mut report = Report::default();
            check(&[json!({"status": {"state": state, "conditions": [stuck]}})].map(decoded), &mut report);
            assert!(report.has("plugin-degraded"), "{state}");
        }
    }

    #[test]
    fn a_degraded_admission_plugin_or_rule_is_reported() {
        for reason in ["ProbesFail", "RuleFails"] {
            let ready = json!({"type": "Ready", "status": "False", "reason": reason});
            let mut report = Report::default();
            check(
                &[json!({"status": {"state": "Degraded", "conditions": [ready]}})].map(decoded),
                &mut report,
            );
            assert!(report.has("plugin-degraded"), "{reason}");
        }
    }
}
