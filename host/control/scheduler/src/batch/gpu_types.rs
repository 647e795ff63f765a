//! Counts the GPUs of a type that a queue limits, and shows them to planners as a resource of their own.
//!
//! A running pod counts if its node has the type's labels, whatever it has asked for. A waiting pod counts only if it
//! requires these labels. [`limits`](super::limits) keeps any other pod off the type's nodes once the limit is full.

use super::bound::Members;
use super::groups::{Group, Groups};
use super::queues::Queues;
use super::resources::Resources;
use super::state::Jobs;
use crate::devices::WHOLE;
use crate::placement::Placer;
use crate::pod::Uid;
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{Amounts, Capacity, Changes};
use orlop_types::core::v1::{NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm};
use orlop_types::resources::PODS;
use orlop_types::{decode_or_warn, kind, nullable};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The capacity of each type. The real resource already bounds it, and a type must not become a group's dominant resource.
const UNBOUNDED: i64 = 1 << 40;

pub(super) type Labels = BTreeMap<String, String>;

/// A GPU type that a limit names.
pub(super) struct LimitedType {
    /// The resource `gpu:TYPE`, which only planners see.
    pub(super) own_resource: usize,
    /// What pods request.
    pub(super) resource: usize,
    pub(super) labels: Labels,
}

impl LimitedType {
    pub(super) fn is_on(&self, table: &NodeTable, slot: Slot) -> bool {
        self.labels.iter().all(|(key, value)| table.label(slot, key) == Some(value))
    }
}

/// The fields with which a pod chooses nodes by their labels.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodNodeChoice {
    #[serde(deserialize_with = "nullable")]
    spec: NodeChoice,
}

kind!(PodNodeChoice, PODS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeChoice {
    #[serde(deserialize_with = "nullable")]
    node_selector: Labels,
    #[serde(deserialize_with = "nullable")]
    affinity: Affinity,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Affinity {
    #[serde(deserialize_with = "nullable")]
    node_affinity: NodeAffinity,
}

/// Returns the labels that a pod's node selector and node affinity require of every node.
pub(super) fn required_labels(pod: &Object) -> Labels {
    let Some(PodNodeChoice { spec }) = decode_or_warn(pod) else { return Labels::new() };

    let required = spec.affinity.node_affinity.required_during_scheduling_ignored_during_execution;
    let terms = required.into_iter().flat_map(|selector| selector.node_selector_terms);
    let in_all_terms = terms.map(labels_of_term).reduce(|mut common, term| {
        common.retain(|key, value| term.get(key) == Some(value));
        common
    });

    let mut labels = in_all_terms.unwrap_or_default();
    labels.extend(spec.node_selector);
    labels
}

fn labels_of_term(term: NodeSelectorTerm) -> Labels {
    let label =
        |NodeSelectorRequirement { key, operator, values }| match (operator.as_str(), values.as_deref()) {
            ("In", Some([value])) => Some((key, value.clone())),
            _ => None,
        };
    term.match_expressions.into_iter().flatten().filter_map(label).collect()
}

/// What the counts are computed from.
pub(super) struct GpuTypes<'a> {
    pub(super) queues: &'a Queues,
    pub(super) groups: &'a Groups,
    pub(super) members: &'a Members,
    pub(super) resources: &'a Resources,
}

impl<'a> GpuTypes<'a> {
    pub(super) const fn of(jobs: &'a Jobs) -> Self {
        Self {
            queues: &jobs.admission.queues,
            groups: &jobs.groups,
            members: &jobs.members,
            resources: &jobs.resources,
        }
    }

    /// Returns the thousandths of a type that a waiting group gets on any nodes.
    pub(super) fn required(&self, group: &Group, gpu_type: &LimitedType) -> i64 {
        self.count(group, gpu_type, |uid| {
            let requires =
                |labels: &Labels| gpu_type.labels.iter().all(|(key, value)| labels.get(key) == Some(value));
            self.members.get(uid).is_some_and(|member| requires(&member.node_labels))
        })
    }

    fn count(&self, group: &Group, gpu_type: &LimitedType, counts: impl Fn(&Uid) -> bool) -> i64 {
        let members =
            group.members.values().filter(|uid| counts(uid)).filter_map(|uid| self.members.get(uid));
        members
            .map(|it| self.resources.thousandths(&it.requests, gpu_type.resource))
            .fold(0, i64::saturating_add)
    }

    /// Returns a waiting group's requests in whole devices, with the types that it requires.
    pub(super) fn requests(&self, group: &Group) -> Amounts {
        let mut requests = self.resources.rounded_up(&group.requests);
        for gpu_type in self.queues.limited_types(&group.submission.queue) {
            *requests.entry(gpu_type.own_resource) = whole(self.required(group, gpu_type));
        }
        requests
    }

    /// Adds the types to the requests of the groups, and to the capacity.
    pub(super) fn for_planner(&self, placer: &Placer, mut changes: Changes) -> Changes {
        let Capacity { allocatable, free, largest, .. } = &mut changes.capacity;
        for gpu_type in self.queues.all_limits().filter_map(|limit| limit.gpu_type.as_ref()) {
            for amounts in [&mut *allocatable, &mut *free, &mut *largest] {
                *amounts.entry(gpu_type.own_resource) = UNBOUNDED;
            }
        }

        for changed in &mut changes.groups {
            for gpu_type in self.queues.limited_types(&changed.queue) {
                let Some(group) = self.groups.get(changed.id) else { continue };
                let is_on_type = |uid: &Uid| {
                    let slot = placer.pods().get(uid).and_then(|pod| pod.slot());
                    slot.is_some_and(|slot| gpu_type.is_on(placer.table(), slot))
                };
                let amount = match group.is_waiting() {
                    true => self.required(group, gpu_type),
                    false => self.count(group, gpu_type, is_on_type),
                };
                *changed.requests.entry(gpu_type.own_resource) = whole(amount);
            }
        }
        changes
    }
}

const fn whole(thousandths: i64) -> i64 {
    thousandths.saturating_add(WHOLE - 1) / WHOLE
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_label_is_required_if_every_term_has_it_as_its_only_value() {
        let is_in = |key: &str, values: &[&str]| json!({"key": key, "operator": "In", "values": values});
        let terms = json!([
            {"matchExpressions": [is_in("gpu", &["a100"]), is_in("rack", &["a"]), is_in("disk", &["ssd", "nvme"])]},
            {"matchExpressions": [is_in("gpu", &["a100"]), is_in("rack", &["b"]), is_in("disk", &["ssd", "nvme"])]},
        ]);
        let affinity =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        let spec = json!({"nodeSelector": {"zone": "z"}, "affinity": {"nodeAffinity": affinity}});

        let pod = Object::from_value(&json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
        assert_eq!(json!(required_labels(&pod)), json!({"gpu": "a100", "zone": "z"}));
    }
}
