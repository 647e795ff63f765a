//! `pods/resize`: changes the CPU and memory of an existing pod's containers.
//!
//! Source of the rules and messages: `podResizeStrategy` in `pkg/registry/core/pod/strategy.go`, and
//! `ValidatePodResize` in `pkg/apis/core/validation/validation.go`.

use super::parts::take_part;
use crate::core::pod_spec::resources::qos_class;
use crate::core::pod_spec::validation::{SpecOwner, pod_spec};
use crate::json::{items, text};
use crate::{Context, Strategy, at, copy_field};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of the subresource.
#[derive(Debug)]
pub(crate) struct Resize;

const LISTS: [&str; 2] = ["containers", "initContainers"];

impl Strategy for Resize {
    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        take_part(new, old, |spec, sent| {
            spec.remove("resources");
            spec.extend(sent.get("resources").map(|own| ("resources".to_owned(), own.clone())));
            for list in LISTS {
                for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                    let name = text(container, &["name"]);
                    if let Some(sent) = items(sent, &[list]).iter().find(|c| text(c, &["name"]) == name) {
                        copy_field(container, sent, "resources");
                        copy_field(container, sent, "resizePolicy");
                    }
                }
            }
        });
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        if at(old, &["metadata", "annotations", "kubernetes.io/config.mirror"]).is_some() {
            return vec![forbidden(&Path::root(), "static pods cannot be resized")];
        }
        let path = Path::new("spec");
        let (new, old) = (new.get("spec").unwrap_or(&Value::Null), old.get("spec").unwrap_or(&Value::Null));
        if new == old {
            return Vec::new();
        }
        if old["os"]["name"] == "windows" {
            return vec![forbidden(&Path::root(), "windows pods cannot be resized")];
        }
        let mut errors = pod_spec(new, SpecOwner::Pod, &path);
        // Errors that an earlier version accepted do not block a resize.
        let before = pod_spec(old, SpecOwner::Pod, &path);
        errors.retain(|error| !before.contains(error));
        let class = qos_class(new);
        if class != qos_class(old) {
            errors.push(invalid(&path, class, "Pod QOS Class may not change as a result of resizing"));
        }
        resources(new, old, &path, &mut errors);
        for list in LISTS {
            for (i, (new, old)) in items(new, &[list]).iter().zip(items(old, &[list])).enumerate() {
                let path = path.child(list).index(i);
                resources(new, old, &path, &mut errors);
                let restarts = items(new, &["resizePolicy"])
                    .iter()
                    .any(|one| one["restartPolicy"] == "RestartContainer");
                if list == "initContainers" && new != old && restarts && new["restartPolicy"] != "Always" {
                    let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                    errors.push(forbidden(&path, detail));
                }
            }
        }
        errors
    }
}

/// Validates a change to the resources of a pod or a container.
fn resources(new: &Value, old: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if new == old {
        return;
    }
    let resources = path.child("resources");
    for (kind, removed) in
        [("limits", "resource limits cannot be removed"), ("requests", "resource requests cannot be removed")]
    {
        let amounts = |container: &'_ Value| {
            at(container, &["resources", kind]).and_then(Value::as_object).cloned().unwrap_or_default()
        };
        let (mut new, mut old) = (amounts(new), amounts(old));
        if old.keys().any(|name| !new.contains_key(name)) {
            errors.push(forbidden(&resources.child(kind), removed));
            continue;
        }
        for name in ["cpu", "memory"] {
            new.remove(name);
            old.remove(name);
        }
        if new != old {
            errors.push(forbidden(&resources.child(kind), "only cpu and memory resources are mutable"));
        }
    }
    if at(new, &["resources", "claims"]) != at(old, &["resources", "claims"]) {
        errors.push(forbidden(&resources.child("claims"), "only cpu and memory resources are mutable"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;
    use serde_json::json;

    fn pod(resources: &Value) -> Value {
        json!({
            "metadata": {"name": "p", "generation": 1},
            "spec": {
                "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "terminationGracePeriodSeconds": 30,
                "initContainers": [{"name": "i", "image": "i", "imagePullPolicy": "Always", "terminationMessagePolicy": "File"}],
                "containers": [{"name": "c", "image": "i", "imagePullPolicy": "Always", "terminationMessagePolicy": "File",
                    "resources": resources}]
            },
            "status": {"phase": "Running"}
        })
    }

    #[track_caller]
    fn check(new: Value, wanted: &[&str]) {
        let old = pod(
            &json!({"requests": {"cpu": "100m", "example.com/gpu": "1"}, "limits": {"memory": "64Mi", "example.com/gpu": "1"}}),
        );
        let mut new = pod(&new);
        new["spec"]["containers"][0]["image"] = "another".into();
        let user = UserInfo::master("admin");
        let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
        Resize.prepare_for_status_update(&cx, &mut new, &old);
        assert_eq!(new["spec"]["containers"][0]["image"], "i", "nothing else changes");
        assert_eq!(new["metadata"]["generation"], 2);
        let found = Resize.validate_status_update(&cx, &new, &old);
        let found: Vec<String> = found.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
        assert_eq!(found, wanted);
    }

    #[test]
    fn cpu_and_memory_can_change() {
        let gpu = |cpu: &str, memory: &str| json!({"requests": {"cpu": cpu, "example.com/gpu": "1"}, "limits": {"memory": memory, "example.com/gpu": "1"}});
        check(gpu("200m", "64Mi"), &[]);
        check(gpu("50m", "128Mi"), &[]);
        check(
            json!({"requests": {"cpu": "100m", "example.com/gpu": "1"}, "limits": {"example.com/gpu": "1"}}),
            &["spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed"],
        );
        let more = "Forbidden: only cpu and memory resources are mutable";
        check(
            json!({"requests": {"cpu": "100m", "example.com/gpu": "2"}, "limits": {"memory": "64Mi", "example.com/gpu": "2"}}),
            &[
                &format!("spec.containers[0].resources.limits: {more}"),
                &format!("spec.containers[0].resources.requests: {more}"),
            ],
        );
    }

    #[test]
    fn init_containers_are_resized_unless_that_needs_a_restart() {
        let user = UserInfo::master("admin");
        let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
        for (policy, errors) in [("NotRequired", 0), ("RestartContainer", 1)] {
            let [old, new] = ["1", "2"].map(|cpu| {
                let mut pod = pod(&json!({}));
                let init = &mut pod["spec"]["initContainers"][0];
                init["resources"] = json!({"requests": {"cpu": cpu}});
                init["resizePolicy"] = json!([{"resourceName": "cpu", "restartPolicy": policy}]);
                pod
            });
            assert_eq!(Resize.validate_status_update(&cx, &new, &old).len(), errors, "{policy}");
        }
    }

    #[test]
    fn the_qos_class_cannot_change() {
        let of = |cpu: &str| {
            let mut pod = pod(
                &json!({"requests": {"cpu": cpu, "memory": "1Gi"}, "limits": {"cpu": "2", "memory": "1Gi"}}),
            );
            pod["spec"]["initContainers"] = json!([]);
            pod
        };
        let user = UserInfo::master("admin");
        let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
        let found = Resize.validate_status_update(&cx, &of("2"), &of("1"));
        let found: Vec<String> = found.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
        let wanted =
            "spec: Invalid value: \"Guaranteed\": Pod QOS Class may not change as a result of resizing";
        assert_eq!(found, [wanted]);
    }
}
