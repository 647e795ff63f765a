//! QoS classes, and what the resources of containers and pods mean for their cgroups.
//!
//! Source of the rules: `k8s.io/kubernetes/pkg/apis/core/v1/helper/qos`, `pkg/kubelet/{cm,qos}` and
//! `k8s.io/component-helpers/resource`.

use crate::quantity::{Resources, bytes_of, cpu_millis, milli};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};

/// CFS period in microseconds.
pub(crate) const CPU_PERIOD: i64 = 100_000;

/// `status.qosClass`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QosClass {
    Guaranteed,
    Burstable,
    BestEffort,
}

impl QosClass {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

/// Processor and memory that something requests or is limited to; 0 where it says nothing.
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

    /// Each amount of the first that has one.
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

    fn max(self, other: Self) -> Self {
        self.with(other, i64::max)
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

/// Resources of the pod as a whole, where it has any.
fn pod_level(spec: &PodSpec) -> Option<&ResourceRequirements> {
    spec.resources
        .as_ref()
        .filter(|r| [&r.requests, &r.limits].iter().any(|l| l.iter().flatten().next().is_some()))
}

/// The QoS class of a pod, from what it asks for as a whole, else from what all its containers do.
pub(crate) fn class_of(spec: &PodSpec) -> QosClass {
    let class = |resources: Option<&ResourceRequirements>| {
        let (requests, limits) = (requests(resources), limits(resources));
        if (requests, limits) == Default::default() {
            QosClass::BestEffort
        } else if limits.cpu_millis > 0 && limits.memory > 0 && requests == limits {
            QosClass::Guaranteed
        } else {
            QosClass::Burstable
        }
    };
    if let Some(resources) = pod_level(spec) {
        return class(Some(resources));
    }
    let mut classes = all_containers(spec).map(|c| class(c.resources.as_ref()));
    let first = classes.next().unwrap_or(QosClass::BestEffort);
    if classes.all(|other| other == first) { first } else { QosClass::Burstable }
}

/// The cgroup of a pod below the root `root`: guaranteed pods directly, others by class.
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

/// What the containers have together: main containers and sidecars, or the peak of the init containers where
/// that is higher; sidecars that started earlier count in it.
fn together(spec: &PodSpec, of: impl Fn(&Container) -> Amounts) -> Amounts {
    let mut running = spec.containers.iter().map(&of).fold(Amounts::default(), Amounts::add);
    let (mut sidecars, mut peak) = (Amounts::default(), Amounts::default());
    for container in spec.init_containers.iter().flatten() {
        let own = of(container);
        peak = peak.max(sidecars.add(own));
        if is_sidecar(container) {
            running = running.add(own);
            sidecars = sidecars.add(own);
        }
    }
    running.max(peak)
}

/// Requests of a whole pod as the scheduler counts them, overhead included.
pub(crate) fn requests_of(spec: &PodSpec) -> Amounts {
    let containers = together(spec, |c| requests(c.resources.as_ref()));
    let pod = spec.resources.as_ref();
    let own = Amounts::of(pod.and_then(|r| r.requests.as_ref()));
    own.or(containers).or(limits(pod)).add(Amounts::of(spec.overhead.as_ref()))
}

/// The same for one resource in thousandths, which keeps fractions of a byte.
pub(crate) fn milli_request_of(spec: &PodSpec, name: &str) -> i64 {
    let amount = |list: Option<&Resources>| milli(&list?.get(name)?.0).map(|n| n.max(0));
    let of = |c: &Container| {
        let given =
            c.resources.as_ref().and_then(|r| amount(r.requests.as_ref()).or(amount(r.limits.as_ref())));
        Amounts { memory: given.unwrap_or(0), ..Amounts::default() }
    };
    let pod = spec.resources.as_ref();
    let own = pod.and_then(|r| amount(r.requests.as_ref()));
    let candidates = [own, Some(together(spec, of).memory), pod.and_then(|r| amount(r.limits.as_ref()))];
    let request = candidates.into_iter().flatten().find(|amount| *amount > 0).unwrap_or(0);
    request.saturating_add(amount(spec.overhead.as_ref()).unwrap_or(0))
}

/// What a whole pod requests of a resource other than processor time and memory, overhead included.
pub(crate) fn request_of(spec: &PodSpec, name: &str) -> i64 {
    let amount = |list: Option<&Resources>| bytes_of(list, name).map(|n| n.max(0));
    // Every amount is summed up alike: that of `memory` stands for this one.
    let of = |c: &Container| {
        let own = c.resources.as_ref();
        let given =
            amount(own.and_then(|r| r.requests.as_ref())).or(amount(own.and_then(|r| r.limits.as_ref())));
        Amounts { memory: given.unwrap_or(0), ..Amounts::default() }
    };
    together(spec, of).memory.saturating_add(amount(spec.overhead.as_ref()).unwrap_or(0))
}

/// The limits that containers have of such a resource, together.
pub(crate) fn limit_of(spec: &PodSpec, name: &str) -> i64 {
    let of =
        |c: &Container| bytes_of(c.resources.as_ref().and_then(|r| r.limits.as_ref()), name).unwrap_or(0);
    together(spec, |c| Amounts { memory: of(c), ..Amounts::default() }).memory
}

/// Limits of a whole pod: its own, else those of its containers where every one has a limit. With overhead.
pub(crate) fn limits_of(spec: &PodSpec) -> Amounts {
    let of = |c: &Container| limits(c.resources.as_ref());
    // 1 where all have a limit, 0 where one has none.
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
    // What the pod requests beyond its containers is shared out evenly.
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
        // No sidecar goes before the containers that it serves.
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
    fn who_is_killed_first() {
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
    fn a_pod_is_as_bounded_as_its_containers() {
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
    fn a_pods_own_resources_come_first() {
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
