//! `pods/ephemeralcontainers`: adds debugging containers to an existing pod.
//!
//! Source of the rules and messages: `podEphemeralContainersStrategy` in `pkg/registry/core/pod/strategy.go`, and
//! `ValidatePodEphemeralContainersUpdate` in `pkg/apis/core/validation/validation.go`.

use super::parts::take_part;
use crate::core::pod_spec::mounts;
use crate::core::pod_spec::validation::{container_errors, padded_image};
use crate::json::{items, text};
use crate::{Context, Strategy, at};
use orlop_apimachinery::field::{Path, duplicate, forbidden, not_found};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The strategy of the subresource.
#[derive(Debug)]
pub(crate) struct EphemeralContainers;

const LIST: &str = "ephemeralContainers";
/// Container fields that ephemeral containers may not set.
const NOT_ALLOWED: [&str; 9] = [
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
];
const CANNOT: &str = "cannot be set for an Ephemeral Container";

impl Strategy for EphemeralContainers {
    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        take_part(new, old, |spec, sent| {
            match sent.get(LIST) {
                Some(sent) => spec.insert(LIST.to_owned(), sent.clone()),
                None => spec.remove(LIST),
            };
        });
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        if at(old, &["metadata", "annotations", "kubernetes.io/config.mirror"]).is_some() {
            return vec![forbidden(&Path::root(), "static pods do not support ephemeral containers")];
        }
        let path = Path::new("spec").child(LIST);
        let mut errors = errors(new.get("spec").unwrap_or(&Value::Null), &path);
        let new = items(new, &["spec", LIST]);
        for before in items(old, &["spec", LIST]) {
            let name = text(before, &["name"]);
            let reason = match new.iter().find(|c| text(c, &["name"]) == name) {
                None => "removed",
                Some(after) if after != before => "changed",
                Some(_) => continue,
            };
            errors.push(forbidden(
                &path,
                &format!("existing ephemeral containers \"{name}\" may not be {reason}\n"),
            ));
        }
        errors
    }
}

fn errors(spec: &Value, path: &Path) -> Vec<Cause> {
    let mut errors = Vec::new();
    // Ignore errors in the volumes, which this request cannot change.
    let volumes = mounts::volumes(spec, &[], &Path::new("spec"), &mut Vec::new());
    let others = ["containers", "initContainers"].into_iter().flat_map(|list| items(spec, &[list]));
    let others: BTreeSet<&str> = others.map(|c| text(c, &["name"])).collect();
    let mut names = others.clone();
    for (i, container) in items(spec, &[LIST]).iter().enumerate() {
        let at_container = path.index(i);
        let name = text(container, &["name"]);
        if !name.is_empty() && !names.insert(name) {
            errors.push(duplicate(&at_container.child("name"), name));
        }
        let is_set = |field: &str| {
            container.get(field).is_some_and(|v| !v.is_null() && *v != json!({}) && *v != json!([]))
        };
        let wrong: Vec<&str> = NOT_ALLOWED.into_iter().filter(|field| is_set(field)).collect();
        errors.extend(wrong.iter().map(|field| forbidden(&at_container.child(field), CANNOT)));
        // Remove the forbidden fields, so that they are not reported twice.
        let mut rest = container.clone();
        if let Some(rest) = rest.as_object_mut() {
            rest.retain(|field, _| !NOT_ALLOWED.contains(&field.as_str()));
        }
        container_errors(&rest, false, &volumes, &at_container, &mut errors);
        padded_image(container, &at_container, &mut errors);
        let target = text(container, &["targetContainerName"]);
        if !target.is_empty() && !others.contains(target) {
            errors.push(not_found(&at_container.child("targetContainerName"), target));
        }
        // A subpath mount would remain until the pod terminates.
        for (j, mount) in items(container, &["volumeMounts"]).iter().enumerate() {
            let at_mount = at_container.child("volumeMounts").index(j);
            let wrong =
                ["subPath", "subPathExpr"].into_iter().filter(|field| !text(mount, &[field]).is_empty());
            errors.extend(wrong.map(|field| forbidden(&at_mount.child(field), CANNOT)));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;

    fn context(f: impl FnOnce(&Context<'_>)) {
        let user = UserInfo::master("admin");
        f(&Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 });
    }

    fn pod(ephemeral: &Value) -> Value {
        json!({
            "metadata": {"name": "p", "generation": 3, "labels": {"a": "b"}},
            "spec": {"containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "v", "emptyDir": {}}], LIST: ephemeral},
            "status": {"phase": "Running"}
        })
    }

    fn container(more: Value) -> Value {
        let mut all = json!({"name": "d", "image": "i", "imagePullPolicy": "Always", "terminationMessagePolicy": "File"});
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        all
    }

    fn check(new: &Value, old: &Value, wanted: &[&str]) {
        let mut new = pod(new);
        let old = pod(old);
        context(|cx| {
            EphemeralContainers.prepare_for_status_update(cx, &mut new, &old);
            let found = EphemeralContainers.validate_status_update(cx, &new, &old);
            let found: Vec<String> = found.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
            assert_eq!(found, wanted, "{new:#}");
        });
    }

    #[test]
    fn nothing_else_changes() {
        let old = pod(&json!([]));
        let mut new = json!({"metadata": {"name": "p", "generation": 3, "labels": {}}, "spec": {LIST: [container(json!({}))]}});
        context(|cx| EphemeralContainers.prepare_for_status_update(cx, &mut new, &old));
        let mut wanted = pod(&json!([container(json!({}))]));
        wanted["metadata"]["generation"] = json!(4);
        assert_eq!(new, wanted);
    }

    #[test]
    fn ephemeral_containers_can_only_be_added() {
        let one = json!([container(json!({}))]);
        check(&one, &json!([]), &[]);
        check(&one, &one, &[]);
        let removed =
            "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"d\" may not be removed\n";
        check(&json!([]), &one, &[removed]);
        let changed =
            "spec.ephemeralContainers: Forbidden: existing ephemeral containers \"d\" may not be changed\n";
        check(&json!([container(json!({"image": "j"}))]), &one, &[changed]);
    }

    #[test]
    fn ephemeral_containers_cannot_set_all_fields() {
        let at = |field: &str, reason: &str| format!("spec.ephemeralContainers[0].{field}: {reason}");
        for (more, wanted) in [
            (json!({"targetContainerName": "c", "resources": {}, "stdin": true}), None),
            (json!({"targetContainerName": "x"}), Some(at("targetContainerName", "Not found: \"x\""))),
            (json!({"name": "c"}), Some(at("name", "Duplicate value: \"c\""))),
            (json!({"ports": [{"containerPort": 1}]}), Some(at("ports", &format!("Forbidden: {CANNOT}")))),
            (json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}), None),
            (
                json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "s"}]}),
                Some(at("volumeMounts[0].subPath", &format!("Forbidden: {CANNOT}"))),
            ),
        ] {
            let wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
            check(&json!([container(more)]), &json!([]), &wanted);
        }
    }
}
