//! FlowSchemas, which assign requests to a priority level and a flow.

use super::{condition_errors, flow_schemas};
use crate::json::{items, object, set_default, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const VERBS: [&str; 9] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const MAX_PRECEDENCE: i64 = 10_000;

/// The strategy of flowschemas.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlowSchemas;

impl Strategy for FlowSchemas {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, schema: &mut Value) {
        let Some(spec) = schema.as_object_mut().and_then(|map| object(map, "spec")) else { return };
        if spec.get("matchingPrecedence").is_none_or(|value| value.is_null() || *value == 0) {
            spec.insert("matchingPrecedence".to_owned(), 1000.into());
        }
        set_default(spec, "priorityLevelConfiguration", serde_json::Map::new());
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, schema: &mut Value) {
        if let Value::Object(map) = schema {
            map.remove("status");
        }
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, schema: &Value) -> Vec<Cause> {
        errors(schema)
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        condition_errors(new)
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "PriorityLevel",
                    "`name` is the name of the priority level configuration being referenced Required.",
                ),
                Column::new(
                    "MatchingPrecedence",
                    "`matchingPrecedence` is used to choose among the FlowSchemas that match a given request.",
                ),
                Column::new(
                    "DistinguisherMethod",
                    "`distinguisherMethod` defines how to compute the flow distinguisher for requests that match this schema.",
                ),
                AGE_COLUMN,
                Column::new("MissingPL", "references a broken or non-existent PriorityLevelConfiguration"),
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, schema: &Value) -> Vec<Value> {
        let method = text(schema, &["spec", "distinguisherMethod", "type"]);
        let mut conditions = items(schema, &["status", "conditions"]).iter();
        let dangling = conditions.find(|c| text(c, &["type"]) == "Dangling").map(|c| text(c, &["status"]));
        vec![
            name_cell(schema),
            text(schema, &["spec", "priorityLevelConfiguration", "name"]).into(),
            at(schema, &["spec", "matchingPrecedence"]).cloned().unwrap_or_default(),
            if method.is_empty() { "<none>" } else { method }.into(),
            age_cell(cx, schema),
            dangling.unwrap_or("?").into(),
        ]
    }
}

pub(super) fn errors(schema: &Value) -> Vec<Cause> {
    let mut out = Vec::new();
    let (name, path) = (text(schema, &["metadata", "name"]), Path::new("spec"));
    let precedence = at(schema, &["spec", "matchingPrecedence"]).and_then(Value::as_i64).unwrap_or(0);
    let here = path.child("matchingPrecedence");
    if precedence <= 0 {
        out.push(invalid(&here, precedence, "must be a positive value"));
    }
    if precedence > MAX_PRECEDENCE {
        out.push(invalid(&here, precedence, &format!("must not be greater than {MAX_PRECEDENCE}")));
    }
    if precedence == 1 && name != "exempt" {
        out.push(invalid(&here, precedence, "only the schema named 'exempt' may have matchingPrecedence 1"));
    }
    if let Some(method) = at(schema, &["spec", "distinguisherMethod"]).filter(|method| !method.is_null()) {
        let kind = text(method, &["type"]);
        if !matches!(kind, "ByNamespace" | "ByUser") {
            let here = path.child("distinguisherMethod").child("type");
            out.push(not_supported(&here, kind, &["ByNamespace", "ByUser"]));
        }
    }
    let level = text(schema, &["spec", "priorityLevelConfiguration", "name"]);
    let here = path.child("priorityLevelConfiguration").child("name");
    if level.is_empty() {
        out.push(required(&here, "must reference a priority level"));
    } else {
        out.extend(names::dns1123_subdomain(level).iter().map(|reason| invalid(&here, level, reason)));
    }
    for (i, rule) in items(schema, &["spec", "rules"]).iter().enumerate() {
        rule_errors(rule, &path.child("rules").index(i), &mut out);
    }
    let fixed = flow_schemas().into_iter().take(2).find(|fixed| text(fixed, &["metadata", "name"]) == name);
    if fixed.is_some_and(|fixed| fixed.get("spec") != schema.get("spec")) {
        let spec = schema.get("spec").cloned().unwrap_or_default();
        out.push(invalid(&path, spec, &format!("spec of '{name}' must equal the fixed value")));
    }
    out
}

fn rule_errors(rule: &Value, path: &Path, out: &mut Vec<Cause>) {
    let subjects = items(rule, &["subjects"]);
    if subjects.is_empty() {
        out.push(required(&path.child("subjects"), "subjects must contain at least one value"));
    }
    for (i, subject) in subjects.iter().enumerate() {
        subject_errors(subject, &path.child("subjects").index(i), out);
    }
    let (resources, others) = (items(rule, &["resourceRules"]), items(rule, &["nonResourceRules"]));
    if resources.is_empty() && others.is_empty() {
        out.push(required(path, "at least one of resourceRules and nonResourceRules has to be non-empty"));
    }
    for (i, rule) in resources.iter().enumerate() {
        let here = path.child("resourceRules").index(i);
        verbs(rule, &here, out);
        for (key, missing, several) in [
            ("apiGroups", "resource rules must supply at least one api group", "other api groups"),
            ("resources", "resource rules must supply at least one resource", "other resources"),
        ] {
            list(rule, key, &here, Some(missing), several, out);
        }
        let has_cluster = at(rule, &["clusterScope"]).is_some_and(|scope| *scope == true);
        let missing = "resource rules that are not cluster scoped must supply at least one namespace";
        let missing = (!has_cluster).then_some(missing);
        if list(rule, "namespaces", &here, missing, "other namespaces", out) {
            for (i, namespace) in items(rule, &["namespaces"]).iter().enumerate() {
                let namespace = namespace.as_str().unwrap_or_default();
                for reason in names::dns1123_label(namespace) {
                    let reason =
                        format!("each member of this list must be '*' or a DNS-1123 label; {reason}");
                    out.push(invalid(&here.child("namespaces").index(i), namespace, &reason));
                }
            }
        }
    }
    for (i, rule) in others.iter().enumerate() {
        let here = path.child("nonResourceRules").index(i);
        verbs(rule, &here, out);
        let missing = Some("nonResourceURLs must contain at least one value");
        if list(rule, "nonResourceURLs", &here, missing, "other non-resource URLs", out) {
            for (i, url) in items(rule, &["nonResourceURLs"]).iter().enumerate() {
                url_errors(url.as_str().unwrap_or_default(), &here.child("nonResourceURLs").index(i), out);
            }
        }
    }
}

fn verbs(rule: &Value, path: &Path, out: &mut Vec<Cause>) {
    let missing = Some("verbs must contain at least one value");
    let known = |verb: &Value| verb.as_str().is_some_and(|verb| VERBS.contains(&verb));
    if list(rule, "verbs", path, missing, "other verbs", out) && !items(rule, &["verbs"]).iter().all(known) {
        out.push(not_supported(&path.child("verbs"), items(rule, &["verbs"]).to_vec(), &VERBS));
    }
}

/// Checks a list's wildcard rules. Returns whether its items must be validated, which is so if there are any and none
/// is `*`.
fn list(
    rule: &Value,
    key: &str,
    path: &Path,
    missing: Option<&str>,
    several: &str,
    out: &mut Vec<Cause>,
) -> bool {
    let values = items(rule, &[key]);
    if values.is_empty() {
        out.extend(missing.map(|reason| required(&path.child(key), reason)));
        return false;
    }
    if !values.iter().any(|value| value == "*") {
        return true;
    }
    if values.len() > 1 {
        let reason = format!("if '*' is present, must not specify {several}");
        out.push(invalid(&path.child(key), values.to_vec(), &reason));
    }
    false
}

fn url_errors(url: &str, path: &Path, out: &mut Vec<Cause>) {
    let reason = match url {
        "" => "must not be empty",
        "/" => return,
        url if !url.starts_with('/') => "must start with slash",
        url if url.contains(' ') => "must not contain white-space",
        url if url.contains("//") => "must not contain double slash",
        url if url.trim_end_matches('*').len() + 1 < url.len() || url.trim_end_matches('*').contains('*') => {
            "wildcard can only do suffix matching"
        }
        url if url.ends_with('*') && !url.ends_with("/*") => "wildcard can only do suffix matching",
        _ => return,
    };
    out.push(invalid(path, url, reason));
}

fn subject_errors(subject: &Value, path: &Path, out: &mut Vec<Cause>) {
    let kinds = [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];
    let kind = text(subject, &["kind"]);
    let Some((_, own)) = kinds.iter().find(|(known, _)| *known == kind) else {
        out.push(not_supported(&path.child("kind"), kind, &["Group", "ServiceAccount", "User"]));
        return;
    };
    let here = path.child(own);
    match subject.get(*own).filter(|value| !value.is_null()) {
        None => out.push(required(&here, &format!("{own} is required when subject kind is '{kind}'"))),
        Some(value) => {
            let name = text(value, &["name"]);
            if name.is_empty() {
                out.push(required(&here.child("name"), ""));
            }
            if kind == "ServiceAccount" {
                if !matches!(name, "" | "*") {
                    let wrong = names::dns1123_subdomain(name);
                    out.extend(wrong.iter().map(|reason| invalid(&here.child("name"), name, reason)));
                }
                let namespace = text(value, &["namespace"]);
                if namespace.is_empty() {
                    let reason = "must specify namespace for service account";
                    out.push(required(&here.child("namespace"), reason));
                } else {
                    let wrong = names::dns1123_label(namespace);
                    out.extend(
                        wrong.iter().map(|reason| invalid(&here.child("namespace"), namespace, reason)),
                    );
                }
            }
        }
    }
    for (other, key) in kinds.iter().filter(|(other, _)| *other != kind) {
        if subject.get(*key).is_some_and(|value| !value.is_null()) {
            let reason = format!("{key} is forbidden when subject kind is not '{other}'");
            out.push(forbidden(&path.child(key), &reason));
        }
    }
}
