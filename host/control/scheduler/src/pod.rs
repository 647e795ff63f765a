//! The parts of a pod that the scheduler uses.

pub(crate) mod life;
pub(crate) mod relations;

use crate::pod_view::PodView;
use crate::projection::{HostPort, ResourceClaimRef, add_claims, computed, host_ports, resource_claims};
use crate::resources::Requests;
use crate::table::{Footprint, NodeTable};
use orlop_apimachinery::{Object, ObjectMeta};
use orlop_types::pods::PodPhase;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Plugins hold the host IPs of all pods. A pod whose IPs are longer than this in total occupies its ports on every IP.
const MAX_HOST_IP_BYTES: usize = 512;

/// Uid of a pod.
pub type Uid = Arc<str>;

/// A pod object, parsed as far as scheduling goes.
#[derive(Clone, Debug, Default)]
pub struct PodFacts {
    /// The whole object with `computed` added; dropped as soon as its class is known.
    pub value: Value,
    /// `spec.nodeName`, empty while it has none.
    pub node: String,
    /// `spec.schedulerName`
    pub scheduler: String,
    /// `spec.priority`
    pub priority: i32,
    /// Names of scheduling gates that are still there.
    pub gates: Vec<String>,
    /// Whether `spec.preemptionPolicy` is Never.
    pub never_preempts: bool,
    /// Whether `status.phase` is Succeeded or Failed.
    pub ended: bool,
    /// The effective resource requests.
    pub requests: Requests,
    /// Host ports, sorted.
    pub ports: Vec<HostPort>,
    /// The condition PodScheduled.
    pub scheduled: Option<ScheduledCondition>,
    /// `status.nominatedNodeName`
    pub nominated: Option<Arc<str>>,
    pub(crate) resource_claims: Vec<ResourceClaimRef>,
}

/// The condition PodScheduled as the API server has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScheduledCondition {
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// `Unschedulable`, `SchedulingGated`, `SchedulerError` or empty.
    pub reason: String,
    /// The message for the user.
    pub message: String,
    /// `lastTransitionTime`, or empty if unknown.
    pub since: String,
}

impl PodFacts {
    /// Parses a Pod object. As upstream, its managed fields are dropped.
    #[must_use]
    pub fn from_object(object: &Object) -> Self {
        Self::from_value(object.to_unmanaged_value())
    }

    /// Reads a parsed Pod. An unreadable one, which no API server stores, is logged and belongs to no scheduler.
    #[must_use]
    pub fn from_value(mut value: Value) -> Self {
        let pod = match PodView::deserialize(&value) {
            Ok(pod) => pod,
            Err(error) => {
                let meta = ObjectMeta::from_value(&value).unwrap_or_default();
                tracing::warn!(namespace = &*meta.namespace, name = &*meta.name, %error, "cannot read a pod");
                return Self::default();
            }
        };
        let facts = Self::of(&pod);

        let mut computed = computed(&facts.requests, &facts.ports);
        if let Value::Object(computed) = &mut computed {
            add_claims(computed, &pod, &facts.resource_claims);
            computed.insert("priority".to_owned(), facts.priority.into());
            computed.insert("terminating".to_owned(), pod.metadata.deletion_timestamp.is_some().into());
        }
        if let Value::Object(fields) = &mut value {
            fields.insert("computed".to_owned(), computed);
        }
        Self { value, ..facts }
    }

    fn of(pod: &PodView<'_>) -> Self {
        let PodView { spec, status, .. } = pod;
        let scheduler =
            if spec.scheduler_name.is_empty() { "default-scheduler" } else { spec.scheduler_name };
        let scheduled = status.condition("PodScheduled").map(|condition| ScheduledCondition {
            status: condition.status.to_owned(),
            reason: condition.reason.to_owned(),
            message: condition.message.to_owned(),
            since: condition.last_transition_time.to_owned(),
        });

        Self {
            value: Value::Null,
            node: spec.node_name.to_owned(),
            scheduler: scheduler.to_owned(),
            priority: spec.priority,
            gates: spec.scheduling_gates.iter().map(|gate| gate.name.to_owned()).collect(),
            never_preempts: spec.preemption_policy == "Never",
            ended: PodPhase::from(status.phase).is_finished(),
            requests: Requests::of(pod),
            ports: host_ports(spec),
            scheduled,
            nominated: Some(status.nominated_node_name).filter(|node| !node.is_empty()).map(Arc::from),
            resource_claims: resource_claims(pod),
        }
    }

    /// Makes plugins see the pod without its node.
    pub(crate) fn hide_node(&mut self) {
        if let Some(Value::Object(spec)) = self.value.get_mut("spec") {
            spec.remove("nodeName");
        }
    }

    /// Returns the pod's footprint on a node, interned in `table`.
    pub fn footprint(&self, table: &mut NodeTable) -> Footprint {
        let mut footprint = Footprint {
            nonzero_cpu: self.requests.nonzero_cpu,
            nonzero_memory: self.requests.nonzero_memory,
            ..Footprint::default()
        };
        let mut extended = Vec::new();
        for (name, units) in &self.requests.exact {
            match name.as_str() {
                "cpu" => footprint.cpu = *units,
                "memory" => footprint.memory = *units,
                "ephemeral-storage" => footprint.ephemeral_storage = *units,
                "pods" => {}
                _ => extended.push((table.pin_resource(name), *units)),
            }
        }
        footprint.extended = extended.into();
        footprint.host_ports = self.host_ports(table);
        footprint.placed = table.placed_mut().intern(&self.value);
        footprint
    }

    fn host_ports(&self, table: &mut NodeTable) -> Box<[(Arc<str>, u32)]> {
        let ips: BTreeSet<&str> = self.ports.iter().map(|port| port.ip.as_str()).collect();
        if ips.iter().map(|ip| ip.len()).sum::<usize>() <= MAX_HOST_IP_BYTES {
            return self.ports.iter().map(|port| (table.pin_host_ip(&port.ip), port.packed())).collect();
        }

        let every_ip = table.pin_host_ip("0.0.0.0");
        let ports: BTreeSet<u32> = self.ports.iter().map(HostPort::packed).collect();
        ports.into_iter().map(|port| (every_ip.clone(), port)).collect()
    }
}
