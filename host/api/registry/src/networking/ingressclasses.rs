//! IngressClasses: which controller serves the Ingresses that name them.
//!
//! Source: `pkg/registry/networking/ingressclass`, `pkg/apis/networking/validation`, `printIngressClass`.

use super::ingresses::reference;
use crate::json::{object, set_default, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of ingressclasses.
#[derive(Debug)]
pub(crate) struct IngressClasses;

const CONTROLLER_MAX: usize = 250;

impl Strategy for IngressClasses {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, class: &mut Value) {
        let Some(spec) = class.as_object_mut().and_then(|class| object(class, "spec")) else { return };
        if let Some(Value::Object(parameters)) = spec.get_mut("parameters") {
            set_default(parameters, "scope", "Cluster");
        }
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, _new: &mut Value, _old: &Value) {}

    fn validate(&self, _cx: &Context<'_>, class: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let mut errors = Vec::new();
        controller(text(class, &["spec", "controller"]), &path.child("controller"), &mut errors);
        if let Some(given) = at(class, &["spec", "parameters"]).filter(|given| given.is_object()) {
            parameters(given, &path.child("parameters"), &mut errors);
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        const CONTROLLER: &[&str] = &["spec", "controller"];
        let mut errors = self.validate(cx, new);
        if text(new, CONTROLLER) != text(old, CONTROLLER) {
            let path = Path::new("spec").child("controller");
            errors.insert(0, invalid(&path, text(new, CONTROLLER), "field is immutable"));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Controller", "Controller that is responsible for handling this class"),
                Column::new("Parameters", "A reference to a resource with additional parameters"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, class: &Value) -> Vec<Value> {
        let parameters = at(class, &["spec", "parameters"]).filter(|given| given.is_object());
        let parameters = parameters.map(|given| {
            let (kind, name) = (text(given, &["kind"]), text(given, &["name"]));
            match given.get("apiGroup").and_then(Value::as_str) {
                Some(group) => format!("{kind}.{group}/{name}"),
                None => format!("{kind}/{name}"),
            }
        });
        vec![
            name_cell(class),
            text(class, &["spec", "controller"]).into(),
            parameters.unwrap_or_else(|| "<none>".to_owned()).into(),
            age_cell(cx, class),
        ]
    }
}

/// `example.com/ingress-controller`
fn controller(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    if name.is_empty() {
        errors.push(required(path, ""));
        return;
    }
    if name.len() > CONTROLLER_MAX {
        errors.push(too_long(path, CONTROLLER_MAX));
    }
    let is_http = |c: u8| c.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&c);
    match name.split_once('/') {
        Some((host, rest)) if !host.is_empty() && !rest.is_empty() => {
            errors.extend(names::dns1123_subdomain(host).iter().map(|reason| invalid(path, host, reason)));
            if !rest.bytes().all(is_http) {
                let detail = r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')";
                errors.push(invalid(path, rest, detail));
            }
        }
        _ => {
            let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
            errors.push(invalid(path, name, detail));
        }
    }
}

fn parameters(given: &Value, path: &Path, errors: &mut Vec<Cause>) {
    reference(given, path, errors);
    let part = |key: &str| given.get(key).and_then(Value::as_str);
    let at = path.child("namespace");
    match (part("scope"), part("namespace")) {
        (None, _) => errors.push(required(&path.child("scope"), "")),
        (Some("Namespace"), None) => {
            errors.push(required(&at, "`parameters.scope` is set to 'Namespace'"));
        }
        (Some("Namespace"), Some(namespace)) => {
            errors
                .extend(names::dns1123_label(namespace).iter().map(|reason| invalid(&at, namespace, reason)));
        }
        (Some("Cluster"), Some(_)) => {
            errors.push(forbidden(&at, "`parameters.scope` is set to 'Cluster'"));
        }
        (Some("Cluster"), None) => {}
        (Some(other), _) => {
            errors.push(not_supported(&path.child("scope"), other, &["Cluster", "Namespace"]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;
    use serde_json::json;

    fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
        let user = UserInfo::master("admin");
        f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
    }

    fn class(controller: &str, parameters: Value) -> Value {
        let mut class = json!({"metadata": {"name": "a", "creationTimestamp": "2026-01-01T00:50:00Z"},
            "spec": {"controller": controller, "parameters": parameters}});
        IngressClasses.default(&mut class);
        class
    }

    fn said(errors: Vec<Cause>) -> Vec<String> {
        errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
    }

    #[test]
    fn a_controller_name_needs_a_domain_prefix() {
        for (name, expected) in [
            ("example.com/ingress", ""),
            ("", "spec.controller: Required value"),
            (
                "nginx",
                "spec.controller: Invalid value: \"nginx\": must be a domain-prefixed path (such as \"acme.io/foo\")",
            ),
            (
                "a.com/ b",
                r#"spec.controller: Invalid value: " b": Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')"#,
            ),
        ] {
            let found = said(with(|cx| IngressClasses.validate(cx, &class(name, Value::Null))));
            assert_eq!(found.concat(), expected);
        }
        let long = class(&format!("a.com/{}", "b".repeat(250)), Value::Null);
        let found = said(with(|cx| IngressClasses.validate(cx, &long)));
        assert_eq!(found, ["spec.controller: Too long: may not be more than 250 bytes"]);
        let (old, new) = (class("a.com/b", Value::Null), class("a.com/c", Value::Null));
        let found = said(with(|cx| IngressClasses.validate_update(cx, &new, &old)));
        assert_eq!(found, ["spec.controller: Invalid value: \"a.com/c\": field is immutable"]);
    }

    #[test]
    fn parameters_are_cluster_scoped_by_default() {
        let given = class("a.com/b", json!({"apiGroup": "k.example.com", "kind": "Params", "name": "p"}));
        assert_eq!(given["spec"]["parameters"]["scope"], "Cluster");
        assert_eq!(
            with(|cx| IngressClasses.cells(cx, &given)),
            ["a", "a.com/b", "Params.k.example.com/p", "10m"]
        );
        let at = "spec.parameters";
        for (extra, expected) in [
            (json!({}), String::new()),
            (
                json!({"namespace": "n"}),
                format!("{at}.namespace: Forbidden: `parameters.scope` is set to 'Cluster'"),
            ),
            (
                json!({"scope": "Namespace"}),
                format!("{at}.namespace: Required value: `parameters.scope` is set to 'Namespace'"),
            ),
            (json!({"scope": "Namespace", "namespace": "n"}), String::new()),
            (
                json!({"scope": "All"}),
                format!(
                    "{at}.scope: Unsupported value: \"All\": supported values: \"Cluster\", \"Namespace\""
                ),
            ),
        ] {
            let mut parameters = json!({"kind": "Params", "name": "p"});
            parameters.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
            let found = said(with(|cx| IngressClasses.validate(cx, &class("a.com/b", parameters))));
            assert_eq!(found.concat(), expected);
        }
    }
}
