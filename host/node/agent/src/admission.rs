//! Node-level admission of pods: the checks of the kubelet's admit handlers, in the same order.
//!
//! The node checks again because the scheduler's view may be stale, and a pod may set `spec.nodeName` itself.

mod predicates;
mod preemption;

use crate::allocations::cpus::exclusive;
use crate::allocations::memory::pinned;
use crate::config::NodeConfig;
use crate::devices::Devices;
use crate::eviction::holds::Holds;
use crate::eviction::thresholds::DISK_PRESSURE;
use crate::node_facts::NodeFacts;
use crate::pod::ephemeral::all_containers;
use crate::pod::handle::{Failure, Handle, Update};
use crate::pod::model::{is_critical, spec_of};
use crate::pod::resize::grows;
use crate::qos::{QosClass, class_of};
use crate::quantity::Resources;
use crate::registry::Registry;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, Cache};
use orlop_types::core::v1::{Node, Pod, Taint};
use orlop_types::prelude::*;
use predicates::{AdmissionFailure, Host, admission_failures, tolerates};
use preemption::{Candidate, victims};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long admission waits for the Node object.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Why the node does not run a pod.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The pod will never run on this node.
    Final {
        /// `status.reason`
        reason: Box<str>,
        message: String,
    },
    /// The pod can run later: once the terminating pods have stopped, or the disk pressure has ended.
    Deferred,
}

impl Rejection {
    fn new(reason: impl Into<Box<str>>, message: impl Into<String>) -> Self {
        Self::Final { reason: reason.into(), message: message.into() }
    }
}

/// Whether a running pod can be resized.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ResizeDecision {
    Fits,
    /// The resize fits once other pods have stopped.
    Deferred(String),
    Infeasible(String),
}

/// Decides whether a running pod may be resized.
pub(crate) struct ResizeAdmitter {
    pub(crate) registry: Arc<Registry>,
    pub(crate) facts: Arc<NodeFacts>,
    pub(crate) has_static_cpu_policy: bool,
    pub(crate) has_static_memory_policy: bool,
}

impl ResizeAdmitter {
    /// Checks the change of the pod `uid` from `current` to `desired`.
    pub(crate) fn admit(&self, uid: &str, desired: &Pod, current: &Pod) -> ResizeDecision {
        let own_cpus = |pod| all_containers(spec_of(pod)).map(move |c| exclusive(spec_of(pod), &c));
        let own_memory = |pod| all_containers(spec_of(pod)).map(move |c| pinned(spec_of(pod), &c));
        if self.has_static_cpu_policy && own_cpus(desired).zip(own_cpus(current)).any(|(new, old)| new != old)
        {
            ResizeDecision::Infeasible(
                "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"".to_owned(),
            )
        } else if self.has_static_memory_policy
            && own_memory(desired).zip(own_memory(current)).any(|(new, old)| new != old)
        {
            ResizeDecision::Infeasible(
                "Resize is infeasible for Guaranteed Pods alongside Memory Manager policy \"Static\""
                    .to_owned(),
            )
        } else if grows(desired, current) {
            check_capacity(&self.registry, &self.facts.allocatable, uid, desired)
        } else {
            ResizeDecision::Fits
        }
    }
}

/// Checks whether the node has the CPU and memory that `pod`, which runs here as `uid`, now requests.
fn check_capacity(registry: &Registry, allocatable: &Resources, uid: &str, pod: &Pod) -> ResizeDecision {
    let host = Host { name: "", allocatable, node: None };
    let others: Vec<Arc<Pod>> = registry
        .all()
        .into_iter()
        .filter(|handle| handle.uid.as_ref() != uid)
        .map(|handle| handle.published())
        .filter(|published| !published.is_finished)
        .map(|published| published.pod)
        .collect();
    let others: Vec<&Pod> = others.iter().map(AsRef::as_ref).collect();
    let lacks = |others: &[&Pod]| {
        predicates::shortages(pod, host, others).into_iter().find(
            |m| matches!(m, AdmissionFailure::InsufficientResource { resource, .. } if matches!(&**resource, "cpu" | "memory")),
        )
    };
    if let Some(AdmissionFailure::InsufficientResource { resource, requested, capacity, .. }) = lacks(&[]) {
        return ResizeDecision::Infeasible(format!(
            "Node didn't have enough capacity: {resource}, requested: {requested}, capacity: {capacity}"
        ));
    }
    lacks(&others).map_or(ResizeDecision::Fits, |failure| ResizeDecision::Deferred(failure.message()))
}

/// A Node that cannot be decoded must not make the node reject its pods, so it counts as one that is not known yet.
fn decode_node(node: &Object) -> Option<Node> {
    Node::decode(node)
        .inspect_err(|error| tracing::warn!(error = %ErrorChain(error), "admitting pods without their Node"))
        .ok()
}

/// Another pod on this node, which may hold resources that a new pod needs.
struct OtherPod {
    handle: Arc<Handle>,
    pod: Arc<Pod>,
    /// The pod is terminating.
    leaving: bool,
}

/// Decides whether the node runs a new pod.
pub(crate) struct Admitter {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) facts: Arc<NodeFacts>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) devices: Arc<Devices>,
    /// This node's own object.
    pub(crate) node: Cache,
    /// The node's current pressure conditions.
    pub(crate) pressures: watch::Receiver<Vec<&'static str>>,
    pub(crate) holds: Arc<Holds>,
}

impl Admitter {
    /// Checks that the node supports the pod and has the resources for it. A critical pod preempts others.
    ///
    /// `is_offline` is true if the agent started without an API server, so that admission does not wait for one.
    pub(crate) async fn admit(
        &self,
        update: &Update,
        is_static: bool,
        is_offline: bool,
    ) -> Result<(), Rejection> {
        let pod = update.pod.as_ref();
        if pod.metadata.deletion_timestamp.is_some() || update.has_ended() {
            return Ok(());
        }
        let config = &self.config;
        if config.shutdown.begun.is_cancelled() {
            return Err(if is_static || !config.shutdown.fails_pods() {
                Rejection::Deferred
            } else {
                Rejection::new("NodeShutdown", "the node is shutting down")
            });
        }
        let critical = is_static || is_critical(pod);
        if !critical {
            under_pressure(pod, &self.pressures.borrow())?;
        }
        if let Some((reason, why)) = crate::container::admit::refusal(pod, config, &self.facts.features) {
            return Err(Rejection::new(reason, why));
        }
        if !critical && self.holds.delays(pod).await {
            return Err(Rejection::Deferred);
        }
        if !is_static && !is_offline {
            // The pod came from the API server, so the server is reachable.
            let _ = tokio::time::timeout(TIMEOUT, self.node.synced()).await;
        }
        let others = self.others();
        let mut node = self.node.get("", &config.node_name).and_then(|node| decode_node(&node));
        let mut found = self.admission_failures(pod, is_static, node.as_ref(), &others);
        if !found.is_empty() && node.is_some() {
            // The cache may not yet have a label that was added just before the pod.
            let nodes = Api::<Node>::all(&*self.client).undecoded().with_timeout(TIMEOUT);
            if let Ok(fresh) = nodes.get(&config.node_name).await {
                node = decode_node(&fresh).or(node);
                found = self.admission_failures(pod, is_static, node.as_ref(), &others);
            }
        }
        if found.is_empty() {
            return Ok(());
        }
        let staying: Vec<OtherPod> = others.into_iter().filter(|o| !o.leaving).collect();
        let found = self.admission_failures(pod, is_static, node.as_ref(), &staying);
        if found.is_empty() {
            return Err(Rejection::Deferred);
        }
        let only_insufficient =
            found.iter().all(|m| matches!(m, AdmissionFailure::InsufficientResource { .. }));
        if critical && only_insufficient {
            return Err(preempt(pod, &found, &staying));
        }
        // A critical pod is never rejected for insufficient resources.
        let reported =
            found.iter().find(|m| !critical || !matches!(m, AdmissionFailure::InsufficientResource { .. }));
        Err(reported.map_or(Rejection::Deferred, |m| Rejection::new(m.reason(), m.message())))
    }

    /// Returns the pods whose containers have not all stopped.
    fn others(&self) -> Vec<OtherPod> {
        let all = self.registry.all().into_iter();
        all.filter_map(|handle| {
            let published = handle.published.borrow();
            let other = (!published.is_finished).then(|| (published.pod.clone(), handle.is_terminating()));
            drop(published);
            other.map(|(pod, leaving)| OtherPod { handle, pod, leaving })
        })
        .collect()
    }

    fn admission_failures(
        &self,
        pod: &Pod,
        is_static: bool,
        node: Option<&Node>,
        others: &[OtherPod],
    ) -> Vec<AdmissionFailure> {
        // Missing devices do not reject a pod, because their plugin may start later.
        let mut allocatable = self.facts.allocatable.clone();
        allocatable.extend(
            self.devices.counts().into_keys().map(|name| (name, crate::quantity::from_bytes(i64::MAX))),
        );
        let host = Host { name: &self.config.node_name, allocatable: &allocatable, node };
        let others: Vec<&Pod> = others.iter().map(|o| o.pod.as_ref()).collect();
        admission_failures(pod, is_static, host, &others)
    }
}

/// Whether a pod tolerates the taint `node.kubernetes.io/RESOURCE-pressure`.
pub(crate) fn tolerates_pressure(pod: &Pod, resource: &str) -> bool {
    let taint = Taint {
        key: format!("node.kubernetes.io/{resource}-pressure"),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    spec_of(pod).tolerations.iter().flatten().any(|t| tolerates(t, &taint))
}

/// PID pressure rejects every pod, and memory pressure BestEffort pods that do not tolerate the taint. Disk pressure
/// rejects none: see [`Holds`].
fn under_pressure(pod: &Pod, pressures: &[&'static str]) -> Result<(), Rejection> {
    let admits = |condition: &&str| match *condition {
        DISK_PRESSURE => true,
        "MemoryPressure" => {
            class_of(spec_of(pod)) != QosClass::BestEffort || tolerates_pressure(pod, "memory")
        }
        _ => false,
    };
    if pressures.iter().all(admits) {
        return Ok(());
    }

    let message = format!("The node had condition: [{}]. ", pressures.join(" "));
    Err(Rejection::new("Evicted", message))
}

/// Preempts pods to free resources for a critical pod, whose admission is deferred until they have stopped.
fn preempt(pod: &Pod, lacking: &[AdmissionFailure], others: &[OtherPod]) -> Rejection {
    let candidates: Vec<Candidate<'_>> = others
        .iter()
        .map(|o| Candidate { pod: &o.pod, critical: o.handle.is_static || is_critical(&o.pod) })
        .collect();
    match victims(spec_of(pod), lacking, &candidates) {
        Ok(chosen) => {
            for other in chosen.into_iter().filter_map(|at| others.get(at)) {
                other.handle.fail(Failure {
                    reason: "Preempting".into(),
                    message: "Preempted in order to admit critical pod".into(),
                    disruption: Some("Pod was preempted by Kubelet to accommodate a critical pod.".into()),
                    grace: Some(i64::MAX),
                });
            }
            Rejection::Deferred
        }
        Err(why) => Rejection::new(
            "UnexpectedAdmissionError",
            format!(
                "Unexpected error while attempting to recover from admission failure: preemption: error finding \
                 a set of pods to preempt: {why}"
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn node_pressure_rejects_pods() {
        let ask = |spec: Value, pressures: &[&'static str]| {
            let pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            under_pressure(&pod, pressures)
        };
        let plain = json!({"containers": [{"name": "a"}]});
        let sized = json!({"containers": [{"name": "a", "resources": {"requests": {"memory": "1"}}}]});
        let tolerant = json!({"containers": [{"name": "a"}],
            "tolerations": [{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]});
        assert_eq!(ask(plain.clone(), &[]), Ok(()));
        let evicted =
            |what: &str| Err(Rejection::new("Evicted", format!("The node had condition: [{what}]. ")));
        assert_eq!(ask(plain, &["MemoryPressure"]), evicted("MemoryPressure"));
        assert_eq!(ask(sized.clone(), &["MemoryPressure"]), Ok(()));
        assert_eq!(ask(tolerant, &["MemoryPressure"]), Ok(()));
        assert_eq!(ask(sized.clone(), &["DiskPressure", "MemoryPressure"]), Ok(()));
        assert_eq!(ask(sized, &["DiskPressure", "PIDPressure"]), evicted("DiskPressure PIDPressure"));
    }
}
