//! Resource names, a pod's effective requests and limits, and QoS classes.
//!
//! [`aggregate`] is generic over the container and the amount. [`pod_requests`] and [`pod_limits`] apply it
//! to JSON. Source: `k8s.io/component-helpers/resource` and `k8s.io/kubernetes/pkg/apis/core/v1/helper`.

use crate::json::{key, path};
use crate::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;

/// CPU, in cores.
pub const CPU: &str = "cpu";
/// Memory, in bytes.
pub const MEMORY: &str = "memory";
/// Local ephemeral storage, in bytes.
pub const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// The number of pods.
pub const PODS: &str = "pods";
/// The prefix of huge page resources, such as `hugepages-2Mi`.
pub const HUGEPAGES_PREFIX: &str = "hugepages-";

/// Returns whether the name is that of a huge page resource.
#[must_use]
pub fn is_hugepages(name: &str) -> bool {
    name.starts_with(HUGEPAGES_PREFIX)
}

/// Returns whether Kubernetes defines the resource: it has no domain, or one that ends in `kubernetes.io`.
#[must_use]
pub fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Returns whether the name is a valid extended resource, such as `example.com/gpu`.
///
/// This validates the name and allocates. For names that the API server has accepted, use `!is_native(name)`.
#[must_use]
pub fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with("requests.")
        && crate::names::qualified_name(&format!("requests.{name}")).is_empty()
}

/// Returns whether the resource can be set for a whole pod, in `spec.resources`.
#[must_use]
pub fn is_pod_level(name: &str) -> bool {
    matches!(name, CPU | MEMORY) || is_hugepages(name)
}

/// An amount of one resource or of several. The default value is zero.
pub trait Amount: Clone + Default {
    /// Adds `other`, saturating on overflow.
    fn accumulate(&mut self, other: &Self);
    /// Raises each resource to at least its amount in `other`.
    fn raise(&mut self, other: &Self);
}

impl Amount for i64 {
    fn accumulate(&mut self, other: &Self) {
        *self = self.saturating_add(*other);
    }

    fn raise(&mut self, other: &Self) {
        *self = (*self).max(*other);
    }
}

impl Amount for Quantity {
    fn accumulate(&mut self, other: &Self) {
        *self = self.add(*other);
    }

    /// Keeps the format of `self` if the amounts are equal.
    fn raise(&mut self, other: &Self) {
        if *other > *self {
            *self = *other;
        }
    }
}

impl<K: Ord + Clone, A: Amount> Amount for BTreeMap<K, A> {
    fn accumulate(&mut self, other: &Self) {
        merge(self, other, A::accumulate);
    }

    fn raise(&mut self, other: &Self) {
        merge(self, other, A::raise);
    }
}

fn merge<K: Ord + Clone, A: Clone>(to: &mut BTreeMap<K, A>, from: &BTreeMap<K, A>, combine: fn(&mut A, &A)) {
    for (name, amount) in from {
        if let Some(existing) = to.get_mut(name) {
            combine(existing, amount);
        } else {
            to.insert(name.clone(), amount.clone());
        }
    }
}

/// Returns the most that a pod's containers use at any one time.
///
/// `containers` yields the amount of each regular container. `init_containers` yields, in order, the amount
/// of each init container and whether it is a sidecar. Regular containers run together with all sidecars.
/// Any other init container runs together with the sidecars that precede it.
pub fn aggregate<A: Amount>(
    containers: impl IntoIterator<Item = A>,
    init_containers: impl IntoIterator<Item = (A, bool)>,
) -> A {
    let (mut running, mut sidecars, mut init_peak) = (A::default(), A::default(), A::default());
    for amount in containers {
        running.accumulate(&amount);
    }
    for (mut amount, is_sidecar) in init_containers {
        if is_sidecar {
            running.accumulate(&amount);
            sidecars.accumulate(&amount);
            init_peak.raise(&sidecars);
        } else {
            amount.accumulate(&sidecars);
            init_peak.raise(&amount);
        }
    }
    running.raise(&init_peak);
    running
}

/// Returns whether an init container is a sidecar.
#[must_use]
pub fn is_sidecar(init_container: &Value) -> bool {
    key::text(init_container, "restartPolicy") == "Always"
}

/// Applies [`aggregate`] to the containers of a pod's `spec`.
pub fn aggregate_spec<A: Amount>(spec: &Value, amount_of: impl Fn(&Value) -> A) -> A {
    aggregate(
        key::items(spec, "containers").map(&amount_of),
        key::items(spec, "initContainers").map(|container| (amount_of(container), is_sidecar(container))),
    )
}

/// Quantities by resource name.
pub type ResourceList = BTreeMap<String, Quantity>;

/// Parses a resource list such as `resources.requests`, skipping invalid quantities.
#[must_use]
pub fn list(value: Option<&Value>) -> ResourceList {
    let entries = value.and_then(Value::as_object).into_iter().flatten();
    entries.filter_map(|(name, amount)| Some((name.clone(), Quantity::from_value(amount)?))).collect()
}

/// Returns the `"requests"` or `"limits"` of a pod's `spec` without overhead.
///
/// Pod-level resources take precedence over the containers' aggregate.
#[must_use]
pub fn without_overhead(spec: &Value, field: &str) -> ResourceList {
    let declared = |owner: &Value| list(path::at(owner, &["resources", field]));
    let mut total = aggregate_spec(spec, declared);
    total.extend(declared(spec).into_iter().filter(|(name, _)| is_pod_level(name)));
    total
}

/// Returns the effective requests of a pod's `spec`, including overhead.
#[must_use]
pub fn pod_requests(spec: &Value) -> ResourceList {
    let mut total = without_overhead(spec, "requests");
    total.accumulate(&list(spec.get("overhead")));
    total
}

/// Returns the effective limits of a pod's `spec`. Overhead is added only to non-zero limits.
#[must_use]
pub fn pod_limits(spec: &Value) -> ResourceList {
    let mut total = without_overhead(spec, "limits");
    let mut overhead = list(spec.get("overhead"));
    overhead.retain(|name, _| total.get(name).is_some_and(|limit| !limit.is_zero()));
    total.accumulate(&overhead);
    total
}

/// A pod's quality of service class, as in `status.qosClass`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosClass {
    /// CPU and memory have limits, and the requests equal them.
    Guaranteed,
    /// Neither of the other classes applies.
    Burstable,
    /// Neither CPU nor memory has a request or a limit.
    BestEffort,
}

impl QosClass {
    /// Classifies one container, or the pod-level resources.
    ///
    /// Each array is `[cpu, memory]`. An amount that is not positive counts as unset.
    #[must_use]
    pub fn of<A: Ord + Default>(requests: [A; 2], limits: [A; 2]) -> Self {
        let is_set = |amount: &A| *amount > A::default();
        if !requests.iter().chain(&limits).any(is_set) {
            Self::BestEffort
        } else if limits.iter().all(is_set) && requests == limits {
            Self::Guaranteed
        } else {
            Self::Burstable
        }
    }

    /// Classifies a pod without pod-level resources from the classes of its containers and init containers.
    pub fn combine(classes: impl IntoIterator<Item = Self>) -> Self {
        classes
            .into_iter()
            .reduce(|a, b| if a == b { a } else { Self::Burstable })
            .unwrap_or(Self::BestEffort)
    }

    /// Classifies a pod's `spec` after defaulting. Pod-level resources take precedence over the containers'.
    #[must_use]
    pub fn of_spec(spec: &Value) -> Self {
        let classify = |owner: &Value| {
            let amounts = |field| {
                let amount =
                    |name| path::at(owner, &["resources", field, name]).and_then(Quantity::from_value);
                [CPU, MEMORY].map(|name| amount(name).unwrap_or_default())
            };
            Self::of(amounts("requests"), amounts("limits"))
        };
        let is_set = |field| {
            path::at(spec, &["resources", field])
                .and_then(Value::as_object)
                .is_some_and(|map| !map.is_empty())
        };
        if is_set("requests") || is_set("limits") {
            return classify(spec);
        }
        Self::combine(key::items(spec, "containers").chain(key::items(spec, "initContainers")).map(classify))
    }

    /// Returns the name that the API uses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn init_containers_run_with_the_sidecars_before_them() {
        assert_eq!(aggregate([1, 2], [(10, true), (5, false)]), 15);
        assert_eq!(aggregate([1, 2], [(5, false), (10, true)]), 13);
        assert_eq!(aggregate([i64::MAX, 1], []), i64::MAX);
    }

    #[test]
    fn pod_level_resources_and_overhead_apply() {
        let spec = json!({
            "containers": [{"resources": {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": 2}}}],
            "initContainers": [{"restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}}],
            "resources": {"requests": {"memory": "2Gi", "example.com/gpu": "1"}},
            "overhead": {"cpu": "10m", "memory": "1Gi"},
        });
        assert_eq!(json!(pod_requests(&spec)), json!({"cpu": "1110m", "memory": "3Gi"}));
        assert_eq!(json!(pod_limits(&spec)), json!({"cpu": "2010m"}));
    }

    #[test]
    fn qos_classes() {
        let amounts = json!({"cpu": "1", "memory": "1Gi"});
        let guaranteed = json!({"resources": {"requests": amounts, "limits": amounts}});
        for (spec, class) in [
            (json!({"containers": [{"resources": {"requests": {"cpu": "0"}}}]}), "BestEffort"),
            (json!({"containers": [guaranteed]}), "Guaranteed"),
            (json!({"containers": [guaranteed], "initContainers": [{}]}), "Burstable"),
            (json!({"containers": [{}], "resources": guaranteed["resources"]}), "Guaranteed"),
        ] {
            assert_eq!(QosClass::of_spec(&spec).as_str(), class, "{spec}");
        }
    }

    #[test]
    fn extended_resources_have_a_valid_foreign_domain() {
        assert!(is_extended("example.com/gpu"));
        for name in ["cpu", "hugepages-2Mi", "kubernetes.io/x", "requests.example.com/gpu", "example.com/-"] {
            assert!(!is_extended(name), "{name}");
        }
    }
}
