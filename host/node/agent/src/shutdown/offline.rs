//! Stops the pods of a node whose agent is not running, in the same order and with the same hooks as the agent.

use super::interruption::Interruption;
use super::{Progress, in_order};
use crate::container::config::POD_GRACE;
use crate::container::sandbox::{POD_NAME, POD_NAMESPACE, POD_UID};
use crate::pod::actions::containers::KillInputs;
use crate::pod::model::{PodModel, Role, is_critical};
use crate::static_pods::MIRROR;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_container::cri::{Container, ContainerFilter, ContainerState};
use orlop_container::{Runtime, RuntimeError};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// A pod with running containers.
struct RunningPod {
    /// `NAMESPACE/NAME`
    name: String,
    /// Its spec is empty if the node has not saved the pod.
    model: PodModel,
    is_critical: bool,
    /// In seconds.
    grace: i64,
    containers: Vec<Container>,
}

/// Stops all containers in `runtime`, each within the grace period of its pod. `root_dir` is the agent's directory,
/// and `saved_pods` are the pods that it has last seen.
///
/// # Errors
/// The runtime's first error, after all other containers have been stopped.
pub async fn stop_containers(
    root_dir: &Path,
    saved_pods: &[Arc<Object>],
    runtime: &dyn Runtime,
    report: &(dyn Fn(Progress) + Sync),
) -> Result<(), RuntimeError> {
    let pods = running_pods(saved_pods, runtime).await?;
    let (critical, regular): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod.is_critical);

    let mut results = Vec::new();
    for group in [regular, critical] {
        let stops = group.iter().map(|pod| pod.stop(root_dir, runtime, report));
        results.extend(futures::future::join_all(stops).await);
    }
    results.into_iter().collect()
}

async fn running_pods(
    saved_pods: &[Arc<Object>],
    runtime: &dyn Runtime,
) -> Result<Vec<RunningPod>, RuntimeError> {
    let mut by_pod = BTreeMap::<_, Vec<_>>::new();
    for container in runtime.list_containers(ContainerFilter::default()).await? {
        if matches!(container.state, ContainerState::Running | ContainerState::Unknown) {
            by_pod.entry(container.labels.get(POD_UID).cloned()).or_default().push(container);
        }
    }

    let mut specs = by_uid(saved_pods);
    let pods = by_pod.into_iter().map(|(uid, containers)| {
        let uid = uid.unwrap_or_default();
        RunningPod::new(&uid, specs.remove(&uid).unwrap_or_default(), containers)
    });
    Ok(pods.collect())
}

/// Returns the last known pods by the UID that their containers have. A static pod is known by its mirror.
fn by_uid(objects: &[Arc<Object>]) -> HashMap<String, Pod> {
    let pods = objects.iter().filter_map(|object| {
        // The containers of a pod that cannot be decoded are stopped without hooks.
        let pod = Pod::decode(object).ok()?;
        Some((static_uid(&pod).unwrap_or(object.uid()).to_owned(), pod))
    });
    pods.collect()
}

fn static_uid(mirror: &Pod) -> Option<&str> {
    mirror.metadata.annotations.as_ref()?.get(MIRROR).map(String::as_str)
}

impl RunningPod {
    fn new(uid: &str, pod: Pod, containers: Vec<Container>) -> Self {
        let label = |key: &str| containers.iter().find_map(|c| c.labels.get(key)).map_or("", String::as_str);
        let name = format!("{}/{}", label(POD_NAMESPACE), label(POD_NAME));
        let is_critical = static_uid(&pod).is_some() || is_critical(&pod);

        let model = PodModel::new(uid, Arc::new(pod));
        let recorded = containers.iter().find_map(|c| c.annotations.get(POD_GRACE)?.parse().ok());
        let grace = recorded.unwrap_or_else(|| model.grace());
        Self { name, model, is_critical, grace, containers }
    }

    async fn stop(
        &self,
        root_dir: &Path,
        runtime: &dyn Runtime,
        report: &(dyn Fn(Progress) + Sync),
    ) -> Result<(), RuntimeError> {
        report(Progress::Stopping { pod: self.name.clone(), grace: self.grace });
        let now = Timestamp::now();
        let deadline = now.saturating_add(SignedDuration::from_secs(self.grace)).unwrap_or(now);

        let ids = self.containers.iter().map(|container| container.id.as_str());
        Interruption::record(runtime, &root_dir.join("pods").join(&*self.model.uid), ids.collect()).await;

        let ip = self.ip(runtime).await;
        let containers = self.containers.iter().map(|container| self.kill_inputs(container, deadline, ip));
        let stop = |inputs: KillInputs| async move {
            if let Err(error) = inputs.pre_stop(runtime, &self.model.pod).await {
                tracing::debug!(pod = self.name, error = %ErrorChain(&error), "preStop hook failed");
                report(Progress::HookFailed { pod: self.name.clone() });
            }
            runtime.stop_container(&inputs.id, inputs.grace()).await
        };
        in_order(containers.collect(), stop).await?;

        report(Progress::Stopped { pod: self.name.clone() });
        Ok(())
    }

    fn kill_inputs(&self, container: &Container, deadline: Timestamp, ip: Option<IpAddr>) -> KillInputs {
        let known =
            self.model.position(&container.metadata.name).and_then(|at| self.model.containers.get(at));
        KillInputs {
            role: known.map_or(Role::Main, |c| c.role),
            index: known.map_or(0, |c| c.index),
            id: container.id.as_str().into(),
            deadline,
            ip,
            hook: known.is_some(),
        }
    }

    /// The address for HTTP hooks. The one in the saved pod may be that of an earlier sandbox.
    async fn ip(&self, runtime: &dyn Runtime) -> Option<IpAddr> {
        if self.model.spec().host_network == Some(true) {
            return self.model.pod.status.as_ref()?.host_ip.as_ref()?.parse().ok();
        }
        let sandbox = runtime.pod_sandbox_status(&self.containers.first()?.pod_sandbox_id).await.ok()?;
        sandbox.ips.first().copied()
    }
}
