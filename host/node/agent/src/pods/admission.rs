//! Whether the node runs a new pod: what the kubelet's admit handlers ask, in their order.
//!
//! The scheduler's view may be older than the node's, and a pod may name its node itself.

mod predicates;
mod preemption;

use super::{Pods, Registry, TIMEOUT, has_ended};
use crate::api::NODES;
use crate::pod::model::spec_of;
use crate::pod::worker::{Failure, Handle, Update};
use crate::qos::{QosClass, class_of};
use crate::quantity::Resources;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use orlop_client::ResourceRef;
use predicates::{Host, Misfit, misfits, tolerates};
use preemption::{Candidate, victims};
use std::sync::Arc;

/// Pods from this priority on may take the room of others: `system-cluster-critical`.
const CRITICAL: i32 = 2_000_000_000;

/// Why the node does not run a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It never will.
    Final {
        /// `status.reason`
        reason: Box<str>,
        message: String,
    },
    /// It fits as soon as others have ended that are about to.
    Waits,
}

impl Refusal {
    fn new(reason: impl Into<Box<str>>, message: impl Into<String>) -> Self {
        Self::Final { reason: reason.into(), message: message.into() }
    }
}

/// Whether a pod that runs here can have more.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Room {
    Fits,
    /// When others have ended.
    Later(String),
    Never(String),
}

/// Whether the node has the processor time and memory that `pod`, which runs here as `uid`, now wants.
pub(crate) fn room(registry: &Registry, allocatable: &Resources, uid: &str, pod: &Pod) -> Room {
    let host = Host { name: "", allocatable, node: None };
    let others: Vec<Arc<Pod>> = registry
        .all()
        .into_iter()
        .filter(|handle| handle.uid.as_ref() != uid)
        .map(|handle| handle.published())
        .filter(|published| !published.over)
        .map(|published| published.pod)
        .collect();
    let others: Vec<&Pod> = others.iter().map(AsRef::as_ref).collect();
    let lacks = |others: &[&Pod]| {
        predicates::shortages(spec_of(pod), host, others).into_iter().find(
            |m| matches!(m, Misfit::Shortage { resource, .. } if matches!(&**resource, "cpu" | "memory")),
        )
    };
    if let Some(Misfit::Shortage { resource, requested, capacity, .. }) = lacks(&[]) {
        return Room::Never(format!(
            "Node didn't have enough capacity: {resource}, requested: {requested}, capacity: {capacity}"
        ));
    }
    lacks(&others).map_or(Room::Fits, |misfit| Room::Later(misfit.message()))
}

/// A pod of this node that may hold what a new one wants.
struct Other {
    handle: Arc<Handle>,
    pod: Arc<Pod>,
    /// What is left of it is about to end.
    leaving: bool,
}

impl Pods {
    /// Whether the node can run a new pod and has room for it. A critical one takes the room of others.
    pub(super) async fn admit(&self, update: &Update, is_static: bool) -> Result<(), Refusal> {
        let pod = update.pod.as_ref();
        if pod.metadata.deletion_timestamp.is_some() || has_ended(update) {
            return Ok(());
        }
        let config = &self.shared.config;
        if config.shutdown.begun.is_cancelled() {
            return Err(if is_static || !config.shutdown.fails_pods() {
                Refusal::Waits
            } else {
                Refusal::new("NodeShutdown", "the node is shutting down")
            });
        }
        let critical = is_static || spec_of(pod).priority.is_some_and(|p| p >= CRITICAL);
        if !critical {
            under_pressure(pod, &self.shared.pressures.borrow())?;
        }
        if let Some((reason, why)) = crate::container::admit::refusal(pod, config, &self.shared.features) {
            return Err(Refusal::new(reason, why));
        }
        if !is_static && !self.goes_alone {
            // The API is there, since it has the pod.
            let _ = tokio::time::timeout(TIMEOUT, self.node.synced()).await;
        }
        let others = self.others();
        let mut node = self.node.get("", &config.node_name).and_then(|n| n.parse::<Node>().ok());
        let mut found = self.misfits(pod, is_static, node.as_ref(), &others);
        if !found.is_empty() && node.is_some() {
            // A label may be as new as the pod that asks for it, and the cache older.
            let at = ResourceRef::new(&NODES, "", &config.node_name);
            if let Ok(Ok(fresh)) = tokio::time::timeout(TIMEOUT, self.shared.client.get(at)).await {
                node = fresh.parse().ok().or(node);
                found = self.misfits(pod, is_static, node.as_ref(), &others);
            }
        }
        if found.is_empty() {
            return Ok(());
        }
        let staying: Vec<Other> = others.into_iter().filter(|o| !o.leaving).collect();
        let found = self.misfits(pod, is_static, node.as_ref(), &staying);
        if found.is_empty() {
            return Err(Refusal::Waits);
        }
        let lacks_only_room = found.iter().all(|m| matches!(m, Misfit::Shortage { .. }));
        if critical && lacks_only_room {
            return Err(preempt(pod, &found, &staying));
        }
        // Room is no reason against a critical pod.
        let told = found.iter().find(|m| !critical || !matches!(m, Misfit::Shortage { .. }));
        Err(told.map_or(Refusal::Waits, |m| Refusal::new(m.reason(), m.message())))
    }

    /// Pods whose containers have not all ended.
    fn others(&self) -> Vec<Other> {
        let all = self.registry.all().into_iter();
        all.filter_map(|handle| {
            let published = handle.published.borrow();
            let other = (!published.over).then(|| (published.pod.clone(), handle.is_leaving()));
            drop(published);
            other.map(|(pod, leaving)| Other { handle, pod, leaving })
        })
        .collect()
    }

    fn misfits(&self, pod: &Pod, is_static: bool, node: Option<&Node>, others: &[Other]) -> Vec<Misfit> {
        // A pod waits for its devices: their plugin may start after it.
        let mut allocatable = self.shared.allocatable.clone();
        allocatable.extend(
            self.shared
                .devices
                .counts()
                .into_keys()
                .map(|name| (name, crate::quantity::from_bytes(i64::MAX))),
        );
        let host = Host { name: &self.shared.config.node_name, allocatable: &allocatable, node };
        let others: Vec<&Pod> = others.iter().map(|o| o.pod.as_ref()).collect();
        misfits(pod, is_static, host, &others)
    }
}

/// A node that runs short of something takes critical pods only; of memory, also those that say what they need.
fn under_pressure(pod: &Pod, pressures: &[&'static str]) -> Result<(), Refusal> {
    let tolerated = || {
        let taint = Taint {
            key: "node.kubernetes.io/memory-pressure".to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        spec_of(pod).tolerations.iter().flatten().any(|t| tolerates(t, &taint))
    };
    let memory_only = pressures == ["MemoryPressure"];
    if pressures.is_empty()
        || (memory_only && (class_of(spec_of(pod)) != QosClass::BestEffort || tolerated()))
    {
        return Ok(());
    }
    let message = format!("The node had condition: [{}]. ", pressures.join(" "));
    Err(Refusal::new("Evicted", message))
}

/// Ends pods in the way of a critical one, which waits for them then.
fn preempt(pod: &Pod, lacking: &[Misfit], others: &[Other]) -> Refusal {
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
            Refusal::Waits
        }
        Err(why) => Refusal::new(
            "UnexpectedAdmissionError",
            format!(
                "Unexpected error while attempting to recover from admission failure: preemption: error finding \
                 a set of pods to preempt: {why}"
            ),
        ),
    }
}

pub(crate) fn is_critical(pod: &Pod) -> bool {
    spec_of(pod).priority.is_some_and(|p| p >= CRITICAL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn pressure_keeps_pods_away() {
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
            |what: &str| Err(Refusal::new("Evicted", format!("The node had condition: [{what}]. ")));
        assert_eq!(ask(plain, &["MemoryPressure"]), evicted("MemoryPressure"));
        assert_eq!(ask(sized.clone(), &["MemoryPressure"]), Ok(()));
        assert_eq!(ask(tolerant, &["MemoryPressure"]), Ok(()));
        assert_eq!(ask(sized, &["MemoryPressure", "DiskPressure"]), evicted("MemoryPressure DiskPressure"));
    }
}
