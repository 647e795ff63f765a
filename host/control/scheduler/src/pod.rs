//! The parts of a pod that the scheduler uses.

use crate::projection::{HostPort, add_claims, computed, host_ports};
use crate::resources::{Requests, pod_requests};
use crate::table::{Footprint, NodeTable};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::pointer;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Plugins hold the host IPs of all pods. A pod whose IPs are longer than this in total occupies its ports on every IP.
const MAX_HOST_IP_BYTES: usize = 512;

/// Uid of a pod.
pub type Uid = Arc<str>;

/// A pod object, parsed as far as scheduling goes.
#[derive(Clone, Debug)]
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

    /// Reads a parsed Pod.
    #[must_use]
    pub fn from_value(mut value: Value) -> Self {
        let text = |v: Option<&Value>| v.and_then(Value::as_str).unwrap_or("").to_owned();
        let spec = value.get("spec").unwrap_or(&Value::Null);
        let requests = pod_requests(&value);
        let ports = host_ports(spec);
        let gates = spec.get("schedulingGates").and_then(Value::as_array).into_iter().flatten();
        let conditions = pointer::at(&value, "/status/conditions").and_then(Value::as_array);
        let scheduled = conditions
            .into_iter()
            .flatten()
            .find(|c| c.get("type").and_then(Value::as_str) == Some("PodScheduled"))
            .map(|c| ScheduledCondition {
                status: text(c.get("status")),
                reason: text(c.get("reason")),
                message: text(c.get("message")),
                since: text(c.get("lastTransitionTime")),
            });
        let phase = pointer::at(&value, "/status/phase").and_then(Value::as_str);
        let scheduler = spec.get("schedulerName").and_then(Value::as_str).filter(|s| !s.is_empty());
        let mut facts = Self {
            node: text(spec.get("nodeName")),
            scheduler: scheduler.unwrap_or("default-scheduler").to_owned(),
            priority: spec
                .get("priority")
                .and_then(Value::as_i64)
                .and_then(|p| p.try_into().ok())
                .unwrap_or(0),
            gates: gates.map(|g| text(g.get("name"))).collect(),
            never_preempts: spec.get("preemptionPolicy").and_then(Value::as_str) == Some("Never"),
            ended: matches!(phase, Some("Succeeded" | "Failed")),
            scheduled,
            requests,
            ports,
            value: Value::Null,
        };
        let mut computed = computed(&facts.requests, &facts.ports);
        if let Value::Object(computed) = &mut computed {
            add_claims(computed, &value);
            computed.insert("priority".to_owned(), facts.priority.into());
            let terminating =
                pointer::at(&value, "/metadata/deletionTimestamp").is_some_and(|t| !t.is_null());
            computed.insert("terminating".to_owned(), terminating.into());
        }
        if let Value::Object(map) = &mut value {
            map.insert("computed".to_owned(), computed);
        }
        facts.value = value;
        facts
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
