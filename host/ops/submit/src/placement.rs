//! Which nodes a job can have, and how large they are if it takes all of their CPUs or memory.

use crate::allocation::{Allocation, NodeSize};
use crate::constraint::Labels;
use crate::context::Queue;
use crate::hostlist::Hostlist;
use crate::{Error, JobOptions};
use orlop_batch::{GPU_RESOURCE, GpuType, JOB_LABEL};
use orlop_responses::queues::QueueNode;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) gpu_resource: String,
    /// A node must have all labels of one entry.
    alternatives: Vec<Labels>,
    /// Values of [`HOSTNAME_LABEL`]. If there are some, the job gets exactly these nodes.
    required: Vec<String>,
    excluded: Vec<String>,
    is_exclusive: bool,
}

impl Placement {
    pub(crate) fn new(options: &JobOptions, queue: &Queue) -> Result<Self, Error> {
        let gpu_type = options.gpu_type()?.map(|name| queue.gpu_type(name)).transpose()?;
        let gpu_resource = gpu_type.map(GpuType::resource_name);
        if gpu_resource.as_ref().zip(options.gpu_resource.as_ref()).is_some_and(|(one, other)| one != other) {
            return Err(Error::Conflict("this GPU type has another resource; remove --gpu-resource"));
        }

        let labels = gpu_type.map(|it| it.node_selector.clone()).unwrap_or_default();
        Ok(Self {
            gpu_resource: gpu_resource.or(options.gpu_resource.clone()).unwrap_or(GPU_RESOURCE.to_owned()),
            alternatives: options.constraint.clone().unwrap_or_default().resolve(queue, &labels)?,
            required: Vec::new(),
            excluded: Vec::new(),
            is_exclusive: options.exclusive,
        })
    }

    /// Returns a label selector for each alternative.
    pub(crate) fn selectors(&self) -> Vec<String> {
        let selector = |labels: &Labels| {
            labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
        };
        self.alternatives.iter().map(selector).collect()
    }

    /// Applies `--nodelist` and `--exclude`.
    pub(crate) fn select_by_name(&mut self, options: &JobOptions, nodes: &[QueueNode]) -> Result<(), Error> {
        let by_name: BTreeMap<&str, &QueueNode> = nodes.iter().map(|node| (&*node.name, node)).collect();
        let find = |option: &'static str, list: &Option<Hostlist>| {
            let node = |name: &String| {
                by_name.get(&**name).copied().ok_or_else(|| Error::UnknownNode { option, name: name.clone() })
            };
            list.iter().flat_map(|list| &list.0).map(node).collect::<Result<Vec<_>, _>>()
        };

        self.excluded = find("--exclude", &options.exclude)?.iter().map(|it| it.hostname.clone()).collect();
        for node in find("--nodelist", &options.nodelist)? {
            if !self.allows_any(node) {
                return Err(Error::UnsuitableNode { name: node.name.clone() });
            }
            self.required.push(node.hostname.clone());
        }
        Ok(())
    }

    fn allows_any(&self, node: &QueueNode) -> bool {
        node.is_selected && !self.excluded.contains(&node.hostname)
    }

    /// Chooses the smallest kind of node of which the cluster has enough, and keeps the job off the other kinds.
    ///
    /// All pods of a job are equal, and request their resources before they have a node.
    pub(crate) fn select_size(
        &mut self,
        wanted: &Allocation,
        nodes: &[QueueNode],
    ) -> Result<NodeSize, Error> {
        let is_required = |node: &QueueNode| self.required.contains(&node.hostname);
        let candidates = nodes.iter().filter(|node| match self.required.is_empty() {
            true => node.is_schedulable && self.allows_any(node),
            false => is_required(node),
        });

        let mut kinds: BTreeMap<_, Vec<NodeSize>> = BTreeMap::new();
        for node in candidates {
            let free = self.size(&node.free);
            if free.holds(wanted) {
                kinds.entry(self.kind(node)).or_default().push(free);
            }
        }

        let count = wanted.nodes as usize;
        let (kind, mut sizes) =
            kinds.into_iter().find(|(_, sizes)| sizes.len() >= count).ok_or(Error::NoWholeNodes { count })?;
        let others = nodes.iter().filter(|node| self.allows_any(node) && self.kind(node) != kind);
        let others: Vec<_> = others.map(|node| node.hostname.clone()).collect();
        self.excluded.extend(others);

        // Pods without a queue leave more of some nodes than of others. The job must fit at least half of the nodes.
        sizes.sort_by_key(|size| Reverse(*size));
        sizes.truncate(count.max(sizes.len() / 2 + 1));
        sizes.into_iter().reduce(NodeSize::smaller).ok_or(Error::NoWholeNodes { count })
    }

    /// Equal machines report slightly different amounts of memory.
    fn kind(&self, node: &QueueNode) -> NodeSize {
        let size = self.size(&node.total);
        NodeSize { mebibytes: (size.mebibytes + 512) >> 10, ..size }
    }

    fn size(&self, amounts: &BTreeMap<String, u64>) -> NodeSize {
        let amount = |resource: &str| amounts.get(resource).copied().unwrap_or(0);
        NodeSize { gpus: amount(&self.gpu_resource), cpus: amount("cpu"), mebibytes: amount("memory") >> 20 }
    }

    /// Returns the labels of the job's nodes, if they are all that constrains it.
    fn only_labels(&self) -> Option<&Labels> {
        let [only] = &self.alternatives[..] else { return None };
        (self.required.is_empty() && self.excluded.is_empty()).then_some(only)
    }

    pub(crate) fn node_selector(&self) -> Option<&Labels> {
        self.only_labels().filter(|labels| !labels.is_empty())
    }

    /// Returns the required node affinity, unless a node selector can express the constraints.
    pub(crate) fn node_affinity(&self) -> Option<Value> {
        if self.only_labels().is_some() {
            return None;
        }

        let by_name = [("In", &self.required), ("NotIn", &self.excluded)];
        let by_name = by_name.into_iter().filter(|(_, names)| !names.is_empty());
        let by_name: Vec<_> = by_name
            .map(|(operator, names)| json!({"key": HOSTNAME_LABEL, "operator": operator, "values": names}))
            .collect();

        let term = |labels: &Labels| {
            let by_label =
                labels.iter().map(|(key, value)| json!({"key": key, "operator": "In", "values": [value]}));
            json!({"matchExpressions": by_label.chain(by_name.clone()).collect::<Vec<_>>()})
        };
        Some(json!({"nodeSelectorTerms": self.alternatives.iter().map(term).collect::<Vec<_>>()}))
    }

    /// Returns the anti-affinity that keeps other jobs from the fraction of a CPU that an exclusive job leaves.
    pub(crate) fn exclusivity(&self) -> Option<Value> {
        let is_queued = json!({"matchExpressions": [{"key": JOB_LABEL, "operator": "Exists"}]});
        self.is_exclusive.then(
            || json!({"topologyKey": HOSTNAME_LABEL, "labelSelector": is_queued, "namespaceSelector": {}}),
        )
    }
}
