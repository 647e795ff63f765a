//! Keeps a policy's defaults from blocking the updates of pods that are older than the policy.
//!
//! Most of a pod's spec cannot change. If a policy changes such a field although the client has not, the update would be
//! invalid, so that part of the patch is left out.

use orlop_apimachinery::UserInfo;
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_registry::{Context, copy_field};
use orlop_types::resources::PODS;
use serde_json::{Value, json};

/// An update can change these fields of the spec in some ways, and images freely.
const MUTABLE: [&str; 5] =
    ["activeDeadlineSeconds", "affinity", "nodeSelector", "schedulingGates", "tolerations"];
const CONTAINERS: [&str; 2] = ["containers", "initContainers"];
const SPEC: &str = "spec";
const NAME: &str = "name";
const IMAGE: &str = "image";

pub(super) fn is_pod_update(request: &AdmissionRequest) -> bool {
    request.operation == Operation::Update && request.gvr == PODS && request.subresource.is_empty()
}

/// Returns the patched object without the changes that a pod does not allow, or `None` if nothing remains of them.
pub(super) fn without_forbidden_changes(request: &AdmissionRequest, mut patched: Value) -> Option<Value> {
    let objects = request.object.as_ref().zip(request.old_object.as_ref());
    let Some((requested, old)) = objects.filter(|_| is_pod_update(request)) else { return Some(patched) };
    let Some(spec) = patched.get_mut(SPEC).filter(|spec| **spec != requested[SPEC]) else {
        return Some(patched);
    };

    let stored = old.value_at(SPEC);
    let wanted = spec.clone();
    restore(spec, &requested[SPEC], &stored);
    copy_mutable(spec, &wanted, &stored);
    (patched != *requested).then_some(patched)
}

/// Undoes the changes wherever the client has requested the stored value. Elsewhere, a policy may be repeating a default
/// that the client has omitted.
fn restore(patched: &mut Value, requested: &Value, stored: &Value) {
    match patched {
        _ if requested == stored => patched.clone_from(stored),
        Value::Object(fields) => {
            for (key, value) in fields.iter_mut() {
                restore(value, &requested[key], &stored[key]);
            }
            fields.retain(|_, value| !value.is_null());

            let kept =
                requested.as_object().into_iter().flatten().filter(|(key, value)| stored[key] == **value);
            fields.extend(kept.map(|(key, value)| (key.clone(), value.clone())));
        }
        Value::Array(items) => {
            // A sidecar that the stored pod lacks.
            let is_known =
                |item: &Value| [requested, stored].iter().any(|list| namesake(list, item).is_some());
            items.retain(|item| item.get(NAME).is_none() || is_known(item));

            for item in items {
                if let Some((requested, stored)) = namesake(requested, item).zip(namesake(stored, item)) {
                    restore(item, requested, stored);
                }
            }
        }
        _ => {}
    }
}

fn copy_mutable(spec: &mut Value, wanted: &Value, stored: &Value) {
    for name in MUTABLE {
        if spec[name] == wanted[name] {
            continue;
        }

        let mut alone = stored.clone();
        copy_field(&mut alone, wanted, name);
        if is_valid_update(&alone, stored) {
            copy_field(spec, wanted, name);
        }
    }

    for list in CONTAINERS {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(image) = namesake(&wanted[list], container).and_then(|it| it.get(IMAGE)) {
                container[IMAGE] = image.clone();
            }
        }
    }
}

/// Validates an update of a pod's spec as the API server does.
fn is_valid_update(new: &Value, old: &Value) -> bool {
    let Some(row) = orlop_registry::find(&PODS.group, &PODS.version, &PODS.resource) else { return true };
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &UserInfo::default(), random: 0 };
    row.strategy.validate_update(&cx, &json!({ SPEC: new }), &json!({ SPEC: old })).is_empty()
}

/// Returns the item of a list that has the same name.
fn namesake<'v>(list: &'v Value, item: &Value) -> Option<&'v Value> {
    let name = item.get(NAME)?;
    list.as_array()?.iter().find(|other| other[NAME] == *name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{anybody, create};
    use orlop_apimachinery::Object;
    use std::sync::Arc;

    fn result(stored: &Value, requested: &Value, patched: &Value) -> Option<Value> {
        let pod = |spec| json!({ "metadata": { "name": "web" }, "spec": spec });
        let request = AdmissionRequest {
            operation: Operation::Update,
            object: Some(pod(requested)),
            old_object: Some(Arc::new(Object::from_value(&pod(stored)).unwrap())),
            ..create("shop", anybody())
        };
        without_forbidden_changes(&request, pod(patched)).map(|pod| pod[SPEC].clone())
    }

    #[test]
    fn defaults_and_sidecars_are_left_out_but_a_rewritten_image_is_kept() {
        let spec = |image| json!({ "containers": [{ "name": "app", "image": image }] });
        let patched = |image| {
            let app = json!({ "name": "app", "image": image, "securityContext": { "runAsNonRoot": true } });
            json!({ "containers": [{ "name": "proxy" }, app], "schedulingGates": [{ "name": "quota" }] })
        };

        assert_eq!(result(&spec("a"), &spec("a"), &patched("a")), None);
        assert_eq!(result(&spec("a"), &spec("b"), &patched("b")), None);
        assert_eq!(result(&spec("a"), &spec("b"), &patched("mirror/b")), Some(spec("mirror/b")));
    }

    #[test]
    fn a_default_that_the_stored_pod_has_is_added_again() {
        let stored = json!({ "containers": [{ "name": "app", "tty": true }, { "name": "proxy" }] });
        let requested = json!({ "containers": [{ "name": "app" }] });
        let mut patched = stored.clone();
        patched["hostUsers"] = json!(false);

        assert_eq!(result(&stored, &requested, &patched), Some(stored));
    }

    #[test]
    fn a_mutable_field_changes_only_as_kubernetes_allows() {
        let spec = |deadline, keys: &[&str]| {
            let tolerations = keys.iter().map(|key| json!({ "key": key, "operator": "Exists" }));
            let mut pod = json!({ "spec": {
                "containers": [{ "name": "app", "image": "web" }],
                "activeDeadlineSeconds": deadline,
                "tolerations": Vec::from_iter(tolerations),
            } });
            orlop_registry::find("", "v1", "pods").unwrap().strategy.default(&mut pod);
            pod[SPEC].take()
        };
        let stored = spec(600, &["own"]);

        assert_eq!(result(&stored, &stored, &spec(3600, &["gpu"])), None);
        assert_eq!(result(&stored, &stored, &spec(3600, &["own", "gpu"])), Some(spec(600, &["own", "gpu"])));
        assert_eq!(result(&stored, &stored, &spec(60, &["gpu"])), Some(spec(60, &["own"])));
    }
}
