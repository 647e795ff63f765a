//! QoS classes, and the cgroup settings that follow from the resources of containers and pods.
//!
//! Source: `k8s.io/kubernetes/pkg/apis/core/v1/helper/qos`, `pkg/kubelet/{cm,qos}` and
//! `k8s.io/component-helpers/resource`.

use crate::quantity::{Resources, bytes_of, cpu_millis, milli};
pub(crate) use orlop_apimachinery::resources::QosClass;
use orlop_apimachinery::resources::{self, Amount};
use orlop_types::core::v1::{Container, Pod, PodSpec, ResourceRequirements};

/// CFS period in microseconds.
pub(crate) const CPU_PERIOD: i64 = 100_000;

/// The CPU and memory of a request or limit. Zero means unset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) cpu_millis: i64,
    pub(crate) memory: i64,
}

impl Amounts {
    fn of(list: Option<&Resources>) -> Self {
        let amount = |value: Option<i64>| value.unwrap_or(0).max(0);
        Self { cpu_millis: amount(cpu_millis(list)), memory: amount(bytes_of(list, "memory")) }
    }

    /// Fills in the unset amounts from `other`.
    fn or(self, other: Self) -> Self {
        self.with(other, |own, other| if own > 0 { own } else { other })
    }

    fn with(self, other: Self, combine: impl Fn(i64, i64) -> i64) -> Self {
        Self {
            cpu_millis: combine(self.cpu_millis, other.cpu_millis),
            memory: combine(self.memory, other.memory),
        }
    }

    fn add(self, other: Self) -> Self {
        self.with(other, i64::saturating_add)
    }
}

impl Amount for Amounts {
    fn accumulate(&mut self, other: &Self) {
        *self = self.add(*other);
    }

    fn raise(&mut self, other: &Self) {
        *self = self.with(*other, i64::max);
    }
}

fn limits(resources: Option<&ResourceRequirements>) -> Amounts {
    Amounts::of(resources.and_then(|r| r.limits.as_ref()))
}

/// A missing request takes the limit's value, as API defaulting does.
fn requests(resources: Option<&ResourceRequirements>) -> Amounts {
    let given = resources.and_then(|r| r.requests.as_ref());
    let has = |name: &str| given.is_some_and(|r| r.contains_key(name));
    let (own, limits) = (Amounts::of(given), limits(resources));
    Amounts {
        cpu_millis: if has("cpu") { own.cpu_millis } else { limits.cpu_millis },
        memory: if has("memory") { own.memory } else { limits.memory },
    }
}

fn all_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().chain(spec.init_containers.iter().flatten())
}

fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Returns the pod-level resources, if any are set.
fn pod_level(spec: &PodSpec) -> Option<&ResourceRequirements> {
    spec.resources
        .as_ref()
        .filter(|r| [&r.requests, &r.limits].iter().any(|l| l.iter().flatten().next().is_some()))
}

/// Returns a pod's QoS class, from its pod-level resources or else from all its containers.
pub(crate) fn class_of(spec: &PodSpec) -> QosClass {
    let class = |resources: Option<&ResourceRequirements>| {
        let [requests, limits] = [requests(resources), limits(resources)].map(|a| [a.cpu_millis, a.memory]);
        QosClass::of(requests, limits)
    };
    if let Some(resources) = pod_level(spec) {
        return class(Some(resources));
    }
    QosClass::combine(all_containers(spec).map(|c| class(c.resources.as_ref())))
}

/// Returns a pod's cgroup: directly below `root` for a Guaranteed pod, otherwise below the cgroup of its class.
pub(crate) fn cgroup_parent(root: &str, pod: &Pod, uid: &str) -> String {
    let class = pod.spec.as_ref().map_or(QosClass::BestEffort, class_of);
    match class {
        QosClass::Guaranteed => format!("/{root}/pod{uid}"),
        QosClass::Burstable => format!("/{root}/burstable/pod{uid}"),
        QosClass::BestEffort => format!("/{root}/besteffort/pod{uid}"),
    }
}

/// cgroup v1 `cpu.shares` of a request: at least 2, at most 262144.
pub(crate) fn cpu_shares(millis: i64) -> i64 {
    if millis == 0 { 2 } else { (millis.saturating_mul(1024) / 1000).clamp(2, 262_144) }
}

/// CFS quota in microseconds per [`CPU_PERIOD`]; 0 for no limit, never below 1 ms.
pub(crate) fn cpu_quota(millis: i64) -> i64 {
    if millis == 0 { 0 } else { (millis.saturating_mul(CPU_PERIOD) / 1000).max(1000) }
}

/// Returns the most that the pod's containers use at any one time.
fn together<A: Amount>(spec: &PodSpec, of: impl Fn(&Container) -> A) -> A {
    let init_containers = spec.init_containers.iter().flatten().map(|c| (of(c), is_sidecar(c)));
    resources::aggregate(spec.containers.iter().map(&of), init_containers)
}

/// Requests of a whole pod as the scheduler counts them, overhead included.
pub(crate) fn requests_of(spec: &PodSpec) -> Amounts {
    let containers = together(spec, |c| requests(c.resources.as_ref()));
    let pod = spec.resources.as_ref();
    let own = Amounts::of(pod.and_then(|r| r.requests.as_ref()));
    own.or(containers).or(limits(pod)).add(Amounts::of(spec.overhead.as_ref()))
}

/// Like [`requests_of`] for one resource, in thousandths, which preserves fractions of a byte.
pub(crate) fn milli_request_of(spec: &PodSpec, name: &str) -> i64 {
    let amount = |list: Option<&Resources>| milli(&list?.get(name)?.0).map(|n| n.max(0));
    let of = |c: &Container| {
        let given =
            c.resources.as_ref().and_then(|r| amount(r.requests.as_ref()).or(amount(r.limits.as_ref())));
        given.unwrap_or(0)
    };
    let pod = spec.resources.as_ref();
    let own = pod.and_then(|r| amount(r.requests.as_ref()));
    let candidates = [own, Some(together(spec, of)), pod.and_then(|r| amount(r.limits.as_ref()))];
    let request = candidates.into_iter().flatten().find(|amount| *amount > 0).unwrap_or(0);
    request.saturating_add(amount(spec.overhead.as_ref()).unwrap_or(0))
}

/// Returns a pod's request of a resource other than CPU and memory, including overhead.
pub(crate) fn request_of(spec: &PodSpec, name: &str) -> i64 {
    let amount = |list: Option<&Resources>| bytes_of(list, name).map(|n| n.max(0));
    let of = |c: &Container| {
        let own = c.resources.as_ref();
        let given =
            amount(own.and_then(|r| r.requests.as_ref())).or(amount(own.and_then(|r| r.limits.as_ref())));
        given.unwrap_or(0)
    };
    let own = spec.resources.as_ref().and_then(|r| amount(r.requests.as_ref()).or(amount(r.limits.as_ref())));
    own.unwrap_or_else(|| together(spec, of)).saturating_add(amount(spec.overhead.as_ref()).unwrap_or(0))
}

/// Returns the aggregate limit of the containers for a resource other than CPU and memory.
pub(crate) fn limit_of(spec: &PodSpec, name: &str) -> i64 {
    let of =
        |c: &Container| bytes_of(c.resources.as_ref().and_then(|r| r.limits.as_ref()), name).unwrap_or(0);
    together(spec, of)
}

/// Returns a pod's limits including overhead: the pod-level ones, or else the containers' if every container has one.
pub(crate) fn limits_of(spec: &PodSpec) -> Amounts {
    let of = |c: &Container| limits(c.resources.as_ref());
    // 1 if all containers have a limit, otherwise 0.
    let bounded = all_containers(spec)
        .map(|c| of(c).with(Amounts::default(), |limit, _| i64::from(limit > 0)))
        .reduce(|a, b| a.with(b, i64::min))
        .unwrap_or_default();
    let containers = together(spec, of).with(bounded, |sum, bounded| sum * bounded);
    let overhead = Amounts::of(spec.overhead.as_ref());
    limits(spec.resources.as_ref())
        .or(containers)
        .with(overhead, |limit, more| if limit > 0 { limit.saturating_add(more) } else { 0 })
}

/// Limits of one container: its own, else the pod's.
pub(crate) fn container_limits(spec: &PodSpec, container: &Container) -> Amounts {
    limits(container.resources.as_ref()).or(limits(spec.resources.as_ref()))
}

/// A container's CPU request in milli-CPUs, with an even share of what only its pod requests.
pub(crate) fn container_cpu_request(spec: &PodSpec, container: &Container) -> i64 {
    let of_pod = spec.resources.as_ref().map_or(0, |r| Amounts::of(r.requests.as_ref()).cpu_millis);
    let rest = of_pod - together(spec, |c| requests(c.resources.as_ref())).cpu_millis;
    let count = i64::try_from(spec.containers.len() + spec.init_containers.iter().flatten().count());

    requests(container.resources.as_ref()).cpu_millis + rest.max(0) / count.unwrap_or(1).max(1)
}

/// `oom_score_adj` of a container on a node with `capacity` bytes of memory: the less it requests, the sooner
/// it is killed.
pub(crate) fn oom_score_adj(spec: &PodSpec, container: &Container, capacity: i64) -> i64 {
    let class = class_of(spec);
    if class == QosClass::Guaranteed || spec.priority_class_name.as_deref() == Some("system-node-critical") {
        return -997;
    }
    if class == QosClass::BestEffort {
        return 1000;
    }
    let memory = |c: &Container| requests(c.resources.as_ref()).memory;
    // The part of the pod-level request that exceeds the containers' is divided evenly.
    let of_pod = spec.resources.as_ref().map_or(0, |r| Amounts::of(r.requests.as_ref()).memory);
    let count = i64::try_from(all_containers(spec).count()).unwrap_or(1).max(1);
    let rest = if of_pod > 0 {
        (of_pod - together(spec, |c| requests(c.resources.as_ref())).memory) / count
    } else {
        0
    };
    let score = |request: i64| {
        let share = i128::from(request.saturating_add(rest)) * 1000 / i128::from(capacity.max(1));
        1000 - i64::try_from(share).unwrap_or(1000)
    };
    let mut own = score(memory(container));
    if is_sidecar(container) {
        // A sidecar must not be killed before the containers that it serves.
        let least = spec.containers.iter().map(memory).min().unwrap_or(0);
        own = own.min(score(least));
    }
    own.clamp(3, 999)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(value: Value) -> PodSpec {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn classes() {
        assert_eq!(class_of(&spec(json!({"containers": [{"name": "a"}]}))), QosClass::BestEffort);
        let limits = json!({"cpu": "1", "memory": "1Gi"});
        let guaranteed =
            json!({"containers": [{"name": "a", "resources": {"limits": limits, "requests": limits}}]});
        assert_eq!(class_of(&spec(guaranteed)), QosClass::Guaranteed);
        let only_limits = json!({"containers": [{"name": "a", "resources": {"limits": limits}}]});
        assert_eq!(class_of(&spec(only_limits)), QosClass::Guaranteed);
        let burstable = json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "1"}}}]});
        assert_eq!(class_of(&spec(burstable)), QosClass::Burstable);
        let mixed = json!({"containers": [{"name": "a", "resources": {"limits": limits}}, {"name": "b"}]});
        assert_eq!(class_of(&spec(mixed)), QosClass::Burstable);
        let whole = json!({"containers": [{"name": "a"}], "resources": {"limits": limits}});
        assert_eq!(class_of(&spec(whole)), QosClass::Guaranteed);
        let part = json!({"containers": [{"name": "a"}], "resources": {"limits": {"memory": "1Gi"}}});
        assert_eq!(class_of(&spec(part)), QosClass::Burstable);
        let empty = json!({"containers": [{"name": "a"}], "resources": {"limits": {}}});
        assert_eq!(class_of(&spec(empty)), QosClass::BestEffort);
    }

    #[test]
    fn cgroup_values() {
        assert_eq!(cpu_shares(0), 2);
        assert_eq!(cpu_shares(100), 102);
        assert_eq!(cpu_shares(1000), 1024);
        assert_eq!(cpu_quota(0), 0);
        assert_eq!(cpu_quota(5), 1000);
        assert_eq!(cpu_quota(500), 50_000);
    }

    #[test]
    fn oom_score_follows_the_request() {
        let score = |pod: Value, at: usize| {
            let spec = spec(pod);
            let container = all_containers(&spec).nth(at).unwrap();
            oom_score_adj(&spec, container, 100 << 20)
        };
        let wants = |memory: &str| json!({"name": "a", "resources": {"requests": {"memory": memory}}});
        let one = |memory: &str| score(json!({"containers": [wants(memory)]}), 0);
        assert_eq!([one("50Mi"), one("100Mi"), one("1")], [500, 3, 999]);
        assert_eq!(score(json!({"containers": [{"name": "a"}]}), 0), 1000);
        let critical = json!({"containers": [{"name": "a"}], "priorityClassName": "system-node-critical"});
        assert_eq!(score(critical, 0), -997);
        let mut sidecar = wants("10Mi");
        sidecar["restartPolicy"] = json!("Always");
        let served = json!({"containers": [wants("50Mi")], "initContainers": [sidecar]});
        assert_eq!((score(served.clone(), 0), score(served, 1)), (500, 500));
        let shared = json!({
            "containers": [wants("10Mi"), {"name": "b"}], "resources": {"requests": {"memory": "50Mi"}}
        });
        assert_eq!((score(shared.clone(), 0), score(shared, 1)), (700, 800), "20Mi more for each");
    }

    #[test]
    fn requests_take_the_peak() {
        let s = spec(json!({
            "containers": [{"name": "a", "resources": {"requests": {"cpu": "100m"}}}],
            "initContainers": [
                {"name": "s", "restartPolicy": "Always", "resources": {"requests": {"cpu": "50m"}}},
                {"name": "i", "resources": {"requests": {"cpu": "1"}}}
            ]
        }));
        assert_eq!(requests_of(&s).cpu_millis, 1050);
        let gpus = |n: &str| json!({"name": "a", "resources": {"limits": {"example.com/gpu": n}}});
        let s = spec(json!({"containers": [gpus("1"), gpus("2")], "initContainers": [gpus("2")]}));
        assert_eq!((request_of(&s, "example.com/gpu"), request_of(&s, "memory")), (3, 0));
    }

    #[test]
    fn a_pod_is_limited_only_if_all_containers_are() {
        let limited = |cpu: &str, memory: &str| json!({"name": "a", "resources": {"limits": {"cpu": cpu, "memory": memory}}});
        let of = |pod: Value| {
            let limits = limits_of(&spec(pod));
            (limits.cpu_millis, limits.memory)
        };
        assert_eq!(of(json!({"containers": [limited("1", "10"), limited("2", "5")]})), (3000, 15));
        assert_eq!(of(json!({"containers": [limited("1", "10"), limited("0", "5")]})), (0, 15));
        assert_eq!(
            of(json!({"containers": [limited("1", "10")], "initContainers": [{"name": "i"}]})),
            (0, 0)
        );
        assert_eq!(
            of(json!({"containers": [limited("1", "10")], "initContainers": [limited("3", "4")]})),
            (3000, 10)
        );
        let overhead = json!({"containers": [limited("1", "10")], "overhead": {"memory": "7"}});
        assert_eq!(of(overhead), (1000, 17));
        assert_eq!(of(json!({"containers": []})), (0, 0));
    }

    #[test]
    fn pod_level_resources_take_precedence() {
        let pod = spec(json!({
            "resources": {"limits": {"cpu": "2", "memory": "100"}, "requests": {"memory": "50"}},
            "containers": [
                {"name": "a", "resources": {"limits": {"memory": "30"}, "requests": {"cpu": "100m"}}},
                {"name": "b"}
            ]
        }));
        assert_eq!(limits_of(&pod), Amounts { cpu_millis: 2000, memory: 100 });
        assert_eq!(requests_of(&pod), Amounts { cpu_millis: 100, memory: 50 });
        let of = |at: usize| container_limits(&pod, &pod.containers[at]);
        assert_eq!(
            (of(0), of(1)),
            (Amounts { cpu_millis: 2000, memory: 30 }, Amounts { cpu_millis: 2000, memory: 100 })
        );
        let only_limits = spec(json!({"resources": {"limits": {"cpu": "2"}}, "containers": [{"name": "a"}]}));
        assert_eq!(requests_of(&only_limits).cpu_millis, 2000);
    }
}
