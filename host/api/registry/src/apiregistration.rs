//! `apiregistration.k8s.io/v1`: APIServices, which map a group and version to the server that serves it.
//!
//! Source: `kube-aggregator/pkg/registry/apiservice`.

use crate::json::{items, object, set_condition, set_default, text};
use crate::row::{Resource, Subresource};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, NameRule, Strategy, age_cell, at,
    keep_all_but_status, name_cell,
};
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// Group of APIServices.
pub const GROUP: &str = "apiregistration.k8s.io";
/// Resource of APIServices.
pub const RESOURCE: &str = "apiservices";

pub(crate) fn rows() -> Vec<Resource> {
    let row = Resource::new(GROUP, RESOURCE, "APIService", ApiServices)
        .cluster()
        .stored_at("apiregistration.k8s.io/apiservices")
        .with([Subresource::status()]);
    vec![Resource { categories: vec!["api-extensions".into()], ..row }]
}

/// `apiservices`
#[derive(Clone, Copy, Debug)]
struct ApiServices;

/// Returns the condition of an APIService that this server serves itself.
#[must_use]
pub fn local_condition(now: &str) -> Value {
    json!({"type": "Available", "status": "True", "reason": "Local",
        "message": "Local APIServices are always available", "lastTransitionTime": now})
}

impl Strategy for ApiServices {
    fn name_rule(&self) -> NameRule {
        NameRule::PathSegment
    }

    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::None
    }

    fn default(&self, service: &mut Value) {
        let Some(spec) = service.as_object_mut().and_then(|map| object(map, "spec")) else { return };
        if let Some(service) = spec.get_mut("service").and_then(Value::as_object_mut) {
            set_default(service, "port", 443);
        }
    }

    fn prepare_for_create(&self, cx: &Context<'_>, service: &mut Value) {
        if let Value::Object(map) = service {
            map.remove("status");
        }
        if at(service, &["spec", "service"]).is_none_or(Value::is_null) {
            set_condition(service, local_condition(&cx.timestamp()));
        }
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, service: &Value) -> Vec<Cause> {
        errors(service)
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        let path = Path::new("status").child("conditions");
        let mut out = Vec::new();
        for (i, condition) in items(new, &["status", "conditions"]).iter().enumerate() {
            let status = text(condition, &["status"]);
            if !matches!(status, "True" | "False" | "Unknown") {
                let here = path.index(i).child("status");
                out.push(not_supported(&here, status, &["True", "False", "Unknown"]));
            }
        }
        out
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Service", "The reference to the service that hosts this API endpoint."),
                Column::new("Available", "Whether this service is available."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let service = at(object, &["spec", "service"]).filter(|service| !service.is_null());
        let service = service.map_or_else(
            || "Local".to_owned(),
            |service| format!("{}/{}", text(service, &["namespace"]), text(service, &["name"])),
        );
        let mut conditions = items(object, &["status", "conditions"]).iter();
        let available = conditions.find(|c| text(c, &["type"]) == "Available");
        let available = match available.map(|c| (text(c, &["status"]), text(c, &["reason"]))) {
            None => "Unknown".to_owned(),
            Some((status @ "True", _) | (status, "")) => status.to_owned(),
            Some((status, reason)) => format!("{status} ({reason})"),
        };
        vec![name_cell(object), service.into(), available.into(), age_cell(cx, object)]
    }
}

fn errors(object: &Value) -> Vec<Cause> {
    let mut out = Vec::new();
    let path = Path::new("spec");
    let field = |key: &str| text(object, &["spec", key]);
    let (group, version, name) = (field("group"), field("version"), text(object, &["metadata", "name"]));
    let expected = format!("{version}.{group}");
    if name != expected {
        let reason = format!("must be `spec.version+\".\"+spec.group`: {expected:?}");
        out.push(invalid(&Path::new("metadata").child("name"), name, &reason));
    }
    if group.is_empty() && version != "v1" {
        let reason = "only v1 may have an empty group and it better be legacy kube";
        out.push(required(&path.child("group"), reason));
    }
    if !group.is_empty() {
        let wrong = names::dns1123_subdomain(group);
        out.extend(wrong.iter().map(|reason| invalid(&path.child("group"), group, reason)));
    }
    let wrong = names::dns1035_label(version);
    out.extend(wrong.iter().map(|reason| invalid(&path.child("version"), version, reason)));
    for (key, maximum) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1_000)] {
        let priority = at(object, &["spec", key]).and_then(Value::as_i64).unwrap_or(0);
        if !(1..=maximum).contains(&priority) {
            let reason = format!("must be positive and less than {maximum}");
            out.push(invalid(&path.child(key), priority, &reason));
        }
    }
    let bundle = field("caBundle");
    let insecure = at(object, &["spec", "insecureSkipTLSVerify"]).is_some_and(|skip| *skip == true);
    let at_skip = path.child("insecureSkipTLSVerify");
    let Some(service) = at(object, &["spec", "service"]).filter(|service| !service.is_null()) else {
        if !bundle.is_empty() {
            // As upstream, report the bundle's size instead of its content.
            let size = bundle.trim_end_matches('=').len() * 3 / 4;
            let reason = "local APIServices may not have a caBundle";
            out.push(invalid(&path.child("caBundle"), format!("{size} bytes"), reason));
        }
        if insecure {
            out.push(invalid(&at_skip, true, "local APIServices may not have insecureSkipTLSVerify"));
        }
        return out;
    };
    let at_service = path.child("service");
    for key in ["namespace", "name"] {
        if text(service, &[key]).is_empty() {
            out.push(required(&at_service.child(key), ""));
        }
    }
    let port = at(service, &["port"]).and_then(Value::as_i64).unwrap_or(443);
    let wrong = names::port_number(port);
    if !wrong.is_empty() {
        let reason = format!("port is not valid: {}", wrong.join(", "));
        out.push(invalid(&at_service.child("port"), port, &reason));
    }
    if insecure && !bundle.is_empty() {
        out.push(invalid(&at_skip, true, "may not be true if caBundle is present"));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(name: &str, spec: Value) -> Vec<String> {
        let mut object = json!({"metadata": {"name": name}, "spec": spec});
        ApiServices.default(&mut object);
        errors(&object).iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    }

    #[test]
    fn error_messages_match_upstream() {
        let good = json!({"group": "a.b", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15,
            "service": {"namespace": "n", "name": "s"}});
        assert_eq!(found("v1.a.b", good.clone()), [""; 0]);
        let with = |key: &str, value: Value| {
            let mut spec = good.clone();
            spec[key] = value;
            spec
        };
        assert_eq!(
            found("v2.a.b", good.clone()),
            ["metadata.name: Invalid value: \"v2.a.b\": must be `spec.version+\".\"+spec.group`: \"v1.a.b\""]
        );
        assert_eq!(
            found("v1.a.b", with("versionPriority", 1001.into())),
            ["spec.versionPriority: Invalid value: 1001: must be positive and less than 1000"]
        );
        assert_eq!(
            found("v1.a.b", with("service", json!({"name": "s", "port": 0}))),
            [
                "spec.service.namespace: Required value",
                "spec.service.port: Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive",
            ]
        );
        let mut both = with("caBundle", "YWJj".into());
        both["insecureSkipTLSVerify"] = true.into();
        assert_eq!(
            found("v1.a.b", both.clone()),
            ["spec.insecureSkipTLSVerify: Invalid value: true: may not be true if caBundle is present"]
        );
        both["service"] = Value::Null;
        assert_eq!(
            found("v1.a.b", both),
            [
                "spec.caBundle: Invalid value: \"3 bytes\": local APIServices may not have a caBundle",
                "spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify",
            ]
        );
    }
}
