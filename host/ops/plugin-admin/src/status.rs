//! Decides whether a plugin is healthy, and summarizes it for one screen.

use crate::lookup::get_object;
use crate::permissions::namespaces;
use crate::{Session, attached, cluster, format_error, permissions, rbac, skip_if_forbidden, streams};
use anyhow::Result;
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::format_label_selector;
use orlop_plugin::Kind;
use orlop_plugin_api::{
    AuditState, CanaryStatus, ConditionReason, ConditionType, Example, HookDifferences, Plugin, PluginState,
    RolloutMetrics, ShadowStatus, StoredSpec,
};
use orlop_types::prelude::*;
use std::sync::Arc;

pub struct Summary {
    pub plugin: Plugin,
    /// The Plugin as it is stored.
    pub object: Arc<Object>,
    /// Whether the plugin works as its object specifies.
    pub is_healthy: bool,
    /// Each has a label, which is empty if it continues the previous line.
    pub lines: Vec<(&'static str, String)>,
}

/// Returns the number of a plugin's failures, or an empty string until it has a status.
pub fn failures(plugin: &Plugin) -> String {
    if plugin.status.state.is_some() { plugin.status.failures.to_string() } else { String::new() }
}

pub async fn summarize(session: &Session, name: &str) -> Result<Summary> {
    let progress = session.progress();
    let object = get_object(session, name).await?;
    let plugin = Plugin::decode(&object)?;
    let status = &plugin.status;

    let mut is_healthy = status.is(&PluginState::Active) || cluster::is_in_rollout(&plugin);
    is_healthy &= !status.conditions.iter().any(cluster::is_about_resources);
    is_healthy &=
        status.find(&ConditionType::Ready).is_none_or(|ready| ready.reason != ConditionReason::Pinned);

    let mut lines = vec![
        ("plugin", status.plugin.clone()),
        ("kind", status.kind.clone()),
        ("state", cluster::state_name(&plugin).to_owned()),
        ("stage", status.stage.as_ref().map(ToString::to_string).unwrap_or_default()),
        ("message", status.message.clone()),
        ("failures", failures(&plugin)),
    ];
    lines.extend(namespaces(&plugin).map(|namespaces| ("confined to", namespaces.join(", "))));
    for (label, type_) in [
        ("CRDs", ConditionType::CrdsInstalled),
        ("trial", ConditionType::InputsHandled),
        ("cost", ConditionType::Measured),
    ] {
        lines.extend(status.find(&type_).map(|condition| (label, condition.message.clone())));
    }

    if let Some(message) = crate::stranded::describe(&plugin) {
        is_healthy = false;
        lines.push(("finalizers", message.to_owned()));
    }
    lines.extend(
        crate::replacement::describe(&plugin).map(|replaces| ("warning", progress.printable(replaces))),
    );
    if let Some(condition) = cluster::disagreement(&plugin) {
        is_healthy = false;
        if !status.message.contains(&condition.message) {
            lines.push(("masters", condition.message.clone()));
        }
    }
    if let Some(names) = &status.profiles {
        is_healthy &= !names.is_empty();
        let text = if names.is_empty() {
            format!("none; run `orlop plugin enable {name}`")
        } else {
            names.join(", ")
        };
        lines.push(("profiles", text));
    }

    is_healthy &= status.endpoints.is_empty();
    lines.extend(crate::endpoints::describe(&plugin).map(|line| ("endpoint", line)));
    for (label, selector) in
        [("namespaces", &plugin.spec.namespace_selector), ("objects", &plugin.spec.object_selector)]
    {
        lines.extend(selector.as_ref().map(|selector| (label, format_label_selector(selector))));
    }
    lines.extend(describe_settings(&plugin.spec));

    is_healthy &= status.audit.as_ref().is_none_or(|audit| audit.state != AuditState::Incomplete);
    lines.extend(crate::audit_settings::describe(&plugin));

    if let Some(shadow @ ShadowStatus { metrics, differences, compared, .. }) = &status.shadow {
        let RolloutMetrics { revision, failures, .. } = metrics;
        let differ = match (status.kind.as_str(), &metrics.compared_with) {
            ("planner", Some(used)) => format!("passes differ from those of {used}"),
            _ => "decisions differ".to_owned(),
        };
        lines.push((
            "shadow",
            format!("revision {revision}: {differences} of {compared} {differ}, {failures} failures"),
        ));
        lines.extend(describe_differences(shadow).into_iter().map(|line| ("", line)));
    }
    if let Some(CanaryStatus { metrics: RolloutMetrics { revision, failures, .. }, percent, requests }) =
        &status.canary
    {
        lines.push((
            "canary",
            format!("revision {revision} at {percent} %: {requests} decisions, {failures} failures"),
        ));
    }

    let client = &session.client;
    let is_running = attached::outage(session).await.is_none();
    is_healthy &= is_running;
    match rbac::unbound_namespaces(client, &plugin).await {
        Ok(unbound) if unbound.is_empty() => {}
        Ok(unbound) => {
            is_healthy = false;
            lines.push((
                "may not",
                format!(
                    "write in {}; `orlop plugin grant {name}` creates its RoleBindings",
                    unbound.join(", ")
                ),
            ));
        }
        Err(error) => {
            skip_if_forbidden::<()>(progress, Err(error.context("cannot check the plugin's RoleBindings")))?
        }
    }
    match permissions::missing(client, name, &plugin).await {
        Ok(missing) => {
            let place = if namespaces(&plugin).is_some() { "its" } else { "all" };
            for (rules, advice) in [
                (
                    missing.grantable,
                    format!("`orlop plugin grant {name}` grants these permissions in {place} namespaces"),
                ),
                (
                    missing.any_role,
                    format!("`orlop plugin grant {name} --bind clusterrole/NAME` lets it bind a role"),
                ),
                (
                    missing.cluster_scoped,
                    format!("these need a ClusterRoleBinding for the user system:plugin:{name}"),
                ),
            ] {
                if !rules.is_empty() {
                    let mut verbs = rules.iter().flat_map(|rule| &rule.verbs);
                    is_healthy &= verbs.all(|verb| permissions::is_delegation(verb));
                    lines.extend(rules.iter().map(|rule| ("may not", permissions::format_rule(rule))));
                    lines.push(("", advice));
                }
            }
        }
        Err(error) => lines.push(("permissions", format_error(&error))),
    }

    if is_running && status.kind == Kind::Admission.as_str() {
        lines.extend(describe_denials(session, name).await);
    }

    lines.retain(|(_, text)| !text.is_empty());
    Ok(Summary { plugin, object, is_healthy, lines })
}

/// Lists the settings of a policy that its spec sets. The others are as its source declares them.
fn describe_settings(spec: &StoredSpec) -> Vec<(&'static str, String)> {
    let settings = [
        ("exempt", spec.exempt_namespaces().map(|names| names.join(", "))),
        ("mode", spec.mode.clone()),
        ("workloads", spec.workloads.clone()),
        ("existing", spec.existing_violations.as_ref().map(|choice| format!("violations: {choice}"))),
    ];
    settings.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}

/// The denials need the permission to read the plugin's log, which the rest of the status does not.
async fn describe_denials(session: &Session, name: &str) -> Vec<(&'static str, String)> {
    match streams::recent_denials(session, name).await {
        Ok(denials) => denials.iter().map(|denial| (denial.action.as_str(), denial.to_string())).collect(),
        Err(error) => {
            let progress = session.progress();
            progress.note(&format!(
                "cannot read the recent denials: {}",
                progress.printable(&format_error(&error))
            ));
            Vec::new()
        }
    }
}

/// Lists the examples of a shadow, under the hook at which they occurred if it has hooks. Scores come last, because
/// they matter only if they change the choice of a node.
fn describe_differences(shadow: &ShadowStatus) -> Vec<String> {
    let examples = |prefix: &str, indent: &str| -> Vec<String> {
        let found = shadow.examples.iter().filter(|example| example.key.starts_with(prefix));
        found
            .map(|Example { key, active, candidate }| format!("{indent}{key}: {active} -> {candidate}"))
            .collect()
    };

    let mut hooks: Vec<_> = shadow.differences_at.iter().collect();
    if hooks.is_empty() {
        return examples("", "");
    }
    hooks.sort_by_key(|(hook, _)| {
        ["filter", "", "choice", "score"].iter().position(|known| known == hook).unwrap_or(1)
    });

    let mut lines = Vec::new();
    for (hook, HookDifferences { inputs, nodes }) in hooks {
        let nodes = nodes.map(|nodes| format!(", nodes affected: {nodes}")).unwrap_or_default();
        lines.push(match hook.as_str() {
            "choice" => format!("choice: {inputs} of the sampled pods would have got another node, or none"),
            "starts" | "evictions" | "reservations" => format!("{hook}: different in {inputs} of the passes"),
            hook => format!("{hook}: {inputs} of its results differ{nodes}"),
        });
        lines.extend(examples(&format!("{hook} "), "  "));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn differences_are_grouped_by_hook_with_scores_last() {
        let describe = |shadow| describe_differences(&serde_json::from_value(shadow).unwrap());
        let example = |key: &str| json!({ "key": key, "active": "a", "candidate": "b" });
        let shadow = json!({
            "differencesAt": { "choice": { "inputs": 3 }, "filter": { "inputs": 2, "nodes": 4 }, "score": { "inputs": 90, "nodes": 270 } },
            "examples": [example("score {}"), example("filter {}")],
        });
        assert_eq!(
            describe(shadow),
            [
                "filter: 2 of its results differ, nodes affected: 4",
                "  filter {}: a -> b",
                "choice: 3 of the sampled pods would have got another node, or none",
                "score: 90 of its results differ, nodes affected: 270",
                "  score {}: a -> b",
            ]
        );
        assert_eq!(describe(json!({ "examples": [example("shop/web")] })), ["shop/web: a -> b"]);
    }
}
