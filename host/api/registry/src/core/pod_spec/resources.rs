//! Defaults and validates a pod's resources, and computes its QoS class.
//!
//! Source: `pkg/apis/core/v1/defaults.go`, `pkg/apis/core/v1/helper/qos`.

use crate::json::{items, object, set_default, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported};
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::{QosClass, aggregate, is_pod_level, is_sidecar};
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const COMPUTE: [&str; 2] = ["cpu", "memory"];

type Amounts = BTreeMap<&'static str, Quantity>;

/// Quantities are stored in their canonical form: `1000m` becomes `1`, fractions below a thousandth
/// are rounded up. `owner` is a container, or the spec of a pod.
pub(crate) fn canonical(owner: &mut Map<String, Value>) {
    let Some(resources) = owner.get_mut("resources").and_then(Value::as_object_mut) else { return };
    for name in ["limits", "requests"] {
        for (_, value) in resources.get_mut(name).and_then(Value::as_object_mut).into_iter().flatten() {
            let parsed = match &*value {
                Value::String(text) => Quantity::parse(text),
                Value::Number(number) => Quantity::parse(&number.to_string()),
                _ => continue,
            };
            if let Ok(quantity) = parsed {
                *value = Value::String(quantity.round_up_milli().to_string());
            }
        }
    }
}

/// Defaults each missing request to the corresponding limit.
pub(crate) fn limits_become_requests(owner: &mut Map<String, Value>) {
    let Some(resources) = owner.get_mut("resources").and_then(Value::as_object_mut) else { return };
    let Some(limits) = resources.get("limits").and_then(Value::as_object).cloned() else { return };
    if limits.is_empty() {
        return;
    }
    if let Some(requests) = object(resources, "requests") {
        for (name, limit) in limits {
            set_default(requests, &name, limit);
        }
    }
}

/// Defaults the requests of a pod with pod-level limits to its containers' aggregate requests, or else to those limits.
pub(crate) fn default_pod_level(spec: &mut Map<String, Value>) {
    let limits = spec.get("resources").and_then(|r| r.get("limits")).and_then(Value::as_object);
    if limits.is_none_or(Map::is_empty) {
        return;
    }
    let together = of_containers(spec);
    if let Some(resources) = spec.get_mut("resources").and_then(Value::as_object_mut)
        && let Some(requests) = object(resources, "requests")
    {
        for (name, amount) in together {
            set_default(requests, name, amount.to_string());
        }
    }
    limits_become_requests(spec);
}

/// Validates pod-level resources.
pub(crate) fn pod_level(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(Value::Object(whole)) = spec.get("resources") else { return };
    let at_whole = path.child("resources");
    if whole.get("claims").and_then(Value::as_array).is_some_and(|claims| !claims.is_empty()) {
        let detail = "claims cannot be set for Resources at pod-level";
        errors.push(forbidden(&at_whole.child("claims"), detail));
    }
    for kind in ["limits", "requests"] {
        for name in whole.get(kind).and_then(Value::as_object).into_iter().flat_map(Map::keys) {
            if !is_pod_level(name) {
                let supported = ["cpu", "hugepages-", "memory"];
                errors.push(not_supported(&at_whole.child(kind), name.as_str(), &supported));
            }
        }
    }
    super::validation::resources(spec, &at_whole, errors);
    let (requests, limits) = (amounts(spec, "requests"), amounts(spec, "limits"));
    for (name, together) in spec.as_object().map(of_containers).unwrap_or_default() {
        if let Some(request) = requests.get(name).filter(|request| **request < together) {
            let detail =
                format!("must be greater than or equal to aggregate container requests of {together}");
            errors.push(invalid(&at_whole.child("requests").key(name), request.to_string(), &detail));
        }
    }
    for (i, container) in items(spec, &["containers"]).iter().enumerate() {
        let path = path.child("containers").index(i).child("resources").child("limits");
        for (name, limit) in amounts(container, "limits") {
            if let Some(maximum) = limits.get(name).filter(|maximum| limit > **maximum) {
                let detail = format!("must be less than or equal to pod limits of {maximum}");
                errors.push(invalid(&path.key(name), limit.to_string(), &detail));
            }
        }
    }
}

/// Returns the aggregate CPU and memory requests of all containers.
fn of_containers(spec: &Map<String, Value>) -> Amounts {
    let list = |name: &str| spec.get(name).and_then(Value::as_array).into_iter().flatten();
    let requests = |container| amounts(container, "requests");
    aggregate(
        list("containers").map(requests),
        list("initContainers").map(|container| (requests(container), is_sidecar(container))),
    )
}

/// Returns the positive CPU and memory amounts.
fn amounts(owner: &Value, kind: &str) -> Amounts {
    let amount = |name: &&str| {
        let quantity = Quantity::parse(text(owner, &["resources", kind, name])).ok()?;
        (quantity.signum() > 0).then_some(quantity)
    };
    COMPUTE.iter().filter_map(|name| Some((*name, amount(name)?))).collect()
}

/// Returns the value of `status.qosClass` for a pod's spec.
pub(crate) fn qos_class(spec: &Value) -> &'static str {
    QosClass::of_spec(spec).as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn quality_of_service() {
        let one =
            |resources: Value| qos_class(&json!({"containers": [{"name": "c", "resources": resources}]}));
        assert_eq!(one(json!({})), "BestEffort");
        assert_eq!(one(json!({"requests": {"cpu": "1"}})), "Burstable");
        let both =
            json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}});
        assert_eq!(one(both.clone()), "Guaranteed");
        let less =
            json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m", "memory": "1Gi"}});
        assert_eq!(one(less), "Burstable");
        let none =
            json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "0", "memory": "1Gi"}});
        assert_eq!(one(none), "Burstable");
        let mixed = json!({"containers": [{"resources": both}], "initContainers": [{"resources": {}}]});
        assert_eq!(qos_class(&mixed), "Burstable");
        let whole = json!({"containers": [{"name": "c"}], "resources": both});
        assert_eq!(qos_class(&whole), "Guaranteed");
    }

    #[test]
    fn pod_level_requests_default_to_the_containers_aggregate() {
        let mut spec = json!({
            "resources": {"limits": {"cpu": "2", "memory": "1Gi"}},
            "containers": [{"resources": {"requests": {"cpu": "100m"}}}, {"resources": {"requests": {"cpu": "200m"}}}],
            "initContainers": [
                {"restartPolicy": "Always", "resources": {"requests": {"cpu": "50m"}}},
                {"resources": {"requests": {"cpu": "400m"}}},
            ],
        });
        default_pod_level(spec.as_object_mut().unwrap());
        assert_eq!(spec["resources"]["requests"], json!({"cpu": "450m", "memory": "1Gi"}));
    }

    #[test]
    fn pod_level_resources_must_cover_the_containers() {
        let words = |resources: Value| {
            let spec = json!({"resources": resources, "containers": [
                {"resources": {"requests": {"cpu": "1"}, "limits": {"memory": "2Gi"}}}, {"resources": {"requests": {"cpu": "1"}}}]});
            let mut errors = Vec::new();
            pod_level(&spec, &Path::new("spec"), &mut errors);
            errors.into_iter().map(|f| format!("{}: {}", f.field, f.message)).collect::<Vec<_>>()
        };
        assert_eq!(
            words(json!({"requests": {"cpu": "2"}, "limits": {"cpu": "2", "memory": "2Gi"}})),
            [""; 0]
        );
        let expected = [
            "spec.resources.requests[cpu]: Invalid value: \"1\": must be greater than or equal to aggregate container requests of 2",
            "spec.containers[0].resources.limits[memory]: Invalid value: \"2Gi\": must be less than or equal to pod limits of 1Gi",
        ];
        assert_eq!(words(json!({"requests": {"cpu": "1"}, "limits": {"memory": "1Gi"}})), expected);
        let unsupported = words(json!({"limits": {"example.com/gpu": "1"}}));
        assert!(unsupported[0].starts_with("spec.resources.limits: Unsupported value"), "{unsupported:?}");
    }
}
