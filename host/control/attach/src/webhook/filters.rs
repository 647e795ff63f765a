//! Translates the filters of a plugin's rules to a `matchCondition`, so that an outage spares what they exclude.

use super::exemptions::SYSTEM_NAMESPACES;
use orlop_apimachinery::selector::{Operator, Requirement};
use orlop_plugin::manifest::admission::{Filter, Pattern, Rule};
use serde_json::json;

/// kube-apiserver puts a Namespace in itself.
const IS_UNFILTERED: &str = "!has(request.namespace)";

/// Returns a CEL expression that is true for every request that one of the rules matches, or `None` if no filter narrows them.
pub(super) fn condition(rules: &[Rule]) -> Option<String> {
    if rules.iter().all(|rule| rule.filter.is_empty()) {
        return None;
    }

    // The webhook's rules match the rest, also for the other plugins that share it.
    if let Some(filter) = shared(rules) {
        let condition = || format!("{IS_UNFILTERED} || {}", all(filter_conditions(&filter)));
        return (!filter.is_empty()).then(condition);
    }

    let alternatives: Vec<_> = rules.iter().map(|rule| all(rule_conditions(rule))).collect();
    Some(format!("{IS_UNFILTERED} || {}", alternatives.join(" || ")))
}

/// Returns the filter that all rules have, in a form that can be compared.
pub(super) fn shared(rules: &[Rule]) -> Option<Filter> {
    let mut filter = rules.first()?.filter.clone();
    if rules.iter().any(|rule| rule.filter != filter) {
        return None;
    }

    filter.excluded_namespaces.retain(|name| !SYSTEM_NAMESPACES.contains(&name.as_str()));
    filter.excluded_namespaces.sort_unstable();
    filter.namespaces.sort_unstable();
    Some(filter)
}

fn all(conditions: impl Iterator<Item = String>) -> String {
    let conditions: Vec<_> = conditions.collect();
    if conditions.is_empty() { "true".to_owned() } else { format!("({})", conditions.join(" && ")) }
}

fn rule_conditions(rule: &Rule) -> impl Iterator<Item = String> {
    let one_of = |field: &str, values: &[String]| {
        (!values.iter().any(|value| value == "*")).then(|| format!("request.{field} in {}", json!(values)))
    };
    let resources: Vec<_> = rule
        .resources
        .iter()
        .map(|name| name.split_once('/').map_or(&name[..], |it| it.0).to_owned())
        .collect();

    [
        one_of("operation", &rule.operations),
        one_of("resource.group", &rule.api_groups),
        one_of("resource.resource", &resources),
    ]
    .into_iter()
    .flatten()
    .chain(filter_conditions(&rule.filter))
}

fn filter_conditions(filter: &Filter) -> impl Iterator<Item = String> {
    let Filter { namespaces, excluded_namespaces, .. } = filter;
    let labels = filter.selector().map(|selector| {
        let requirements = all(selector.requirements().iter().map(requirement));
        format!("(has(request.subResource) || [object, oldObject].exists(o, o != null && {requirements}))")
    });
    [is_in(namespaces), is_in(excluded_namespaces).map(|condition| format!("!{condition}")), labels]
        .into_iter()
        .flatten()
}

fn is_in(namespaces: &[String]) -> Option<String> {
    let tests = namespaces.iter().map(|name| match Pattern::new(name) {
        Pattern::Exact(text) => format!("request.namespace == {}", json!(text)),
        Pattern::Prefix(text) => format!("request.namespace.startsWith({})", json!(text)),
        Pattern::Suffix(text) => format!("request.namespace.endsWith({})", json!(text)),
        Pattern::Infix(text) => format!("request.namespace.contains({})", json!(text)),
    });
    let tests: Vec<_> = tests.collect();
    (!tests.is_empty()).then(|| format!("({})", tests.join(" || ")))
}

fn requirement(requirement: &Requirement) -> String {
    let key = json!(requirement.key);
    let exists = format!("has(o.metadata.labels) && {key} in o.metadata.labels");
    let has_value = format!("{exists} && o.metadata.labels[{key}] in {}", json!(requirement.values));

    match requirement.operator {
        Operator::In | Operator::Equals => has_value,
        Operator::NotIn | Operator::NotEquals => format!("!({has_value})"),
        Operator::DoesNotExist => format!("!({exists})"),
        Operator::Exists | Operator::GreaterThan | Operator::LessThan => exists,
    }
}
