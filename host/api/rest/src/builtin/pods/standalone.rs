//! Defaults and validation for a pod that does not pass through the API: a static pod.

use orlop_admission::{metadata, schema};
use orlop_apimachinery::schema::DecodeError;
use orlop_apimachinery::{Status, UserInfo};
use orlop_registry::{Context, constraints, limits};
use serde_json::Value;

/// Why the API server would reject a pod.
#[derive(Debug, thiserror::Error)]
pub enum PodValidationError {
    /// The registry has no resource for pods.
    #[error("the API server does not serve pods")]
    NotServed,
    /// The manifest does not match the Pod schema.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// Defaulting or validation failed with this status.
    #[error("{}", .0.message)]
    Rejected(Status),
}

/// Decodes, defaults and validates a pod as a create request would, without admission. Removes unknown fields and
/// returns them.
///
/// # Errors
/// The reason why the API server would reject the pod.
pub fn validate_pod(pod: &mut Value) -> Result<Vec<String>, PodValidationError> {
    let row = orlop_registry::find("", "v1", "pods").ok_or(PodValidationError::NotServed)?;
    let invalid = |pod: &Value, errors| {
        PodValidationError::Rejected(Status::invalid("", "Pod", metadata::text(pod, "name"), errors))
    };
    let unknown = schema::normalize(&row.gvk().into(), pod)?;
    schema::defaults(row, pod).map_err(PodValidationError::Rejected)?;
    row.strategy.default(pod);
    limits::check(row, pod, None).map_err(|errors| invalid(pod, errors))?;
    // Work on a copy, because the API server repeats this for the mirror pod.
    let mut created = pod.clone();
    let cx = Context { now: jiff::Timestamp::now(), user: &UserInfo::default(), random: 0 };
    row.strategy.prepare_for_create(&cx, &mut created);
    let mut errors = metadata::errors(row, &created);
    errors.extend(row.strategy.validate(&cx, &created));
    if let Some(id) = schema::of_kind(&row.gvk()) {
        constraints::check(id, &created, None, &mut errors);
    }
    if errors.is_empty() { Ok(unknown) } else { Err(invalid(pod, errors)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(field: &str, value: Value) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "n"},
            "spec": {"containers": [{"name": "c", "image": "i", field: value}]},
        })
    }

    #[test]
    fn a_pod_is_defaulted_and_validated_as_by_the_api() {
        let mut numbers = pod("resources", json!({"limits": {"cpu": 0.5}}));
        assert_eq!(validate_pod(&mut numbers).unwrap(), Vec::<String>::new());
        assert_eq!(numbers["spec"]["containers"][0]["resources"]["requests"]["cpu"], "500m");
        assert_eq!(validate_pod(&mut pod("unknown", json!(1))).unwrap().len(), 1);
        for (field, value) in [
            ("resources", json!({"limits": {"memory": "64MB"}})),
            ("resources", json!({"limits": {"cpu": 1}, "requests": {"cpu": 2}})),
            ("ports", json!([{"containerPort": 70000}])),
            ("volumeMounts", json!([{"name": "missing", "mountPath": "/v"}])),
        ] {
            assert!(validate_pod(&mut pod(field, value.clone())).is_err(), "{value}");
        }
    }
}
