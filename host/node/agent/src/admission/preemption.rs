//! Chooses the pods to preempt for a critical pod: as few as possible, Guaranteed pods last, and the smallest among
//! equals.
//!
//! Source: `pkg/kubelet/preemption`.

use super::predicates::{AdmissionFailure, request};
use crate::pod::model::spec_of;
use crate::qos::{QosClass, class_of};
use orlop_types::core::v1::{Pod, PodSpec};

/// A running pod.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) pod: &'a Pod,
    pub(super) critical: bool,
}

/// The amounts that are still missing, by resource.
#[derive(Clone)]
struct Missing<'a>(Vec<(&'a str, i64)>);

impl<'a> Missing<'a> {
    fn of(lacking: &'a [AdmissionFailure]) -> Self {
        let amounts = lacking.iter().filter_map(|m| match m {
            AdmissionFailure::InsufficientResource { resource, requested, used, capacity } => {
                Some((resource.as_ref(), requested.saturating_add(*used).saturating_sub(*capacity)))
            }
            AdmissionFailure::Predicate { .. } => None,
        });
        Self(amounts.collect())
    }

    /// Returns what is still missing after `pods` have stopped.
    fn without<'b>(&self, pods: impl Iterator<Item = &'b PodSpec> + Clone) -> Self {
        let left = self.0.iter().map(|(name, amount)| {
            let freed = pods.clone().fold(0_i64, |sum, pod| sum.saturating_add(request(pod, name)));
            (*name, amount.saturating_sub(freed))
        });
        Self(left.filter(|(_, amount)| *amount > 0).collect())
    }

    /// Measures how far a pod is from freeing everything. All resources have the same weight, whatever their unit.
    #[expect(clippy::cast_precision_loss, reason = "only used to compare distances")]
    fn distance(&self, pod: &PodSpec) -> f64 {
        let rest =
            self.0.iter().map(|(name, amount)| (amount - request(pod, name)).max(0) as f64 / *amount as f64);
        rest.map(|share| share * share).sum()
    }
}

/// Preempting all eligible pods would not free enough resources.
#[derive(Debug, thiserror::Error)]
pub(super) struct NotEnoughVictims {
    /// The amount of each resource that would still be missing.
    missing: Vec<(String, i64)>,
}

impl std::fmt::Display for NotEnoughVictims {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no set of running pods found to reclaim resources: [")?;
        for (name, amount) in &self.missing {
            write!(f, "(res: {name}, q: {amount}), ")?;
        }
        f.write_str("]")
    }
}

/// Returns the indexes in `pods` of the victims, in eviction order.
///
/// # Errors
/// Fails if preempting all eligible pods would not be enough.
pub(super) fn victims(
    preemptor: &PodSpec,
    lacking: &[AdmissionFailure],
    pods: &[Candidate<'_>],
) -> Result<Vec<usize>, NotEnoughVictims> {
    let missing = Missing::of(lacking);
    let spec = |at: &usize| pods.get(*at).map(|c| spec_of(c.pod));
    let class = |wanted: QosClass| -> Vec<usize> {
        let all = pods.iter().enumerate();
        let may_end = |c: &Candidate<'_>| {
            !c.critical || preemptor.priority.zip(spec_of(c.pod).priority).is_some_and(|(new, old)| new > old)
        };
        all.filter(|(_, c)| may_end(c) && class_of(spec_of(c.pod)) == wanted).map(|(at, _)| at).collect()
    };
    let [best_effort, burstable, guaranteed] =
        [QosClass::BestEffort, QosClass::Burstable, QosClass::Guaranteed].map(class);
    let all = best_effort.iter().chain(&burstable).chain(&guaranteed);
    let never = missing.without(all.filter_map(spec));
    if !never.0.is_empty() {
        let missing = never.0.into_iter().map(|(name, amount)| (name.to_owned(), amount)).collect();
        return Err(NotEnoughVictims { missing });
    }
    // Each QoS class frees only what the lower classes cannot.
    let guaranteed =
        nearest(missing.without(best_effort.iter().chain(&burstable).filter_map(spec)), guaranteed, pods);
    let burstable =
        nearest(missing.without(best_effort.iter().chain(&guaranteed).filter_map(spec)), burstable, pods);
    let best_effort =
        nearest(missing.without(burstable.iter().chain(&guaranteed).filter_map(spec)), best_effort, pods);
    Ok([best_effort, burstable, guaranteed].concat())
}

/// Greedily picks pods from `from` until nothing is missing, each time the one that frees the most.
fn nearest(mut missing: Missing<'_>, mut from: Vec<usize>, pods: &[Candidate<'_>]) -> Vec<usize> {
    let mut chosen = Vec::new();
    while !missing.0.is_empty() {
        let specs = from.iter().enumerate().filter_map(|(at, pod)| Some((at, spec_of(pods.get(*pod)?.pod))));
        let rank = |spec: &PodSpec| (missing.distance(spec), request(spec, "memory"), request(spec, "cpu"));
        let best = specs.min_by(|(_, a), (_, b)| {
            let ((a, a_memory, a_cpu), (b, b_memory, b_cpu)) = (rank(a), rank(b));
            a.total_cmp(&b).then((a_memory, a_cpu).cmp(&(b_memory, b_cpu)))
        });
        let Some((at, spec)) = best else { break };
        missing = missing.without(std::iter::once(spec));
        chosen.push(from.swap_remove(at));
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns a pod with these requests. If `guaranteed`, they are also its limits.
    fn pod(cpu: &str, memory: &str, guaranteed: bool, priority: i32) -> Pod {
        let requests = json!({"cpu": cpu, "memory": memory});
        let mut resources = json!({"requests": requests});
        if guaranteed {
            resources["limits"] = requests;
        }
        let containers = json!([{"name": "c", "resources": resources}]);
        serde_json::from_value(json!({"spec": {"containers": containers, "priority": priority}})).unwrap()
    }

    fn choose(lacking: &[(&str, i64)], pods: &[Pod]) -> Result<Vec<usize>, String> {
        let lacking: Vec<AdmissionFailure> = lacking
            .iter()
            .map(|(name, amount)| AdmissionFailure::InsufficientResource {
                resource: (*name).into(),
                requested: *amount,
                used: 7,
                capacity: 7,
            })
            .collect();
        let critical = |p: &Pod| spec_of(p).priority >= Some(crate::pod::model::CRITICAL_PRIORITY);
        let pods: Vec<Candidate<'_>> =
            pods.iter().map(|pod| Candidate { pod, critical: critical(pod) }).collect();
        let preemptor = PodSpec { priority: Some(2_000_000_000), ..PodSpec::default() };
        victims(&preemptor, &lacking, &pods).map_err(|error| error.to_string())
    }

    #[test]
    fn as_few_pods_as_possible_are_preempted() {
        let pods = [
            pod("1", "10", true, 0),
            pod("500m", "10", false, 0),
            pod("1", "20", false, 0),
            pod("1", "10", false, 0),
            pod("9", "900", false, 2_000_000_000),
        ];
        assert_eq!(choose(&[("cpu", 900)], &pods), Ok(vec![3]), "the smaller one of two that give enough");
        assert_eq!(choose(&[("cpu", 2500)], &pods), Ok(vec![3, 2, 1]), "burstable ones are enough");
        assert_eq!(choose(&[("cpu", 3000)], &pods), Ok(vec![3, 2, 0]), "and one that is guaranteed");
        assert_eq!(choose(&[("cpu", 100), ("memory", 15)], &pods), Ok(vec![2]));
        assert_eq!(choose(&[("pods", 1)], &pods).map(|v| v.len()), Ok(1));
        assert_eq!(
            choose(&[("cpu", 4000)], &pods),
            Err("no set of running pods found to reclaim resources: [(res: cpu, q: 500), ]".to_owned())
        );
    }
}
