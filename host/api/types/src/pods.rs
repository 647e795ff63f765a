//! What clients ask about a pod.

use crate::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use crate::meta::v1::ObjectMeta;
use crate::resources::PODS;
use crate::rules::resource_list;
use crate::{HasConditions, HasMetadata, HasSpec, HasStatus, kind, string_enum};
use orlop_apimachinery::resources::{Amount, ResourceList, aggregate, is_pod_level};
use serde::Deserialize;

string_enum! {
    /// `status.phase`
    #[derive(Default)]
    pub enum PodPhase {
        /// Not all of its containers have started.
        #[default]
        Pending,
        /// A container is running, or will be restarted.
        Running,
        /// All containers have ended successfully.
        Succeeded,
        /// All containers have ended, and one has failed.
        Failed,
        /// Its node does not report.
        Unknown,
    }
}

impl PodPhase {
    /// Whether the pod has ended, and will not start again.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// A view of a pod that says who owns it and whether it has ended, which is enough to drain a node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodProgress {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// The phase.
    pub status: ProgressStatus,
}

kind!(PodProgress, PODS, metadata);

/// The status of a [`PodProgress`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ProgressStatus {
    /// Where the pod is in its life.
    pub phase: PodPhase,
}

impl PodProgress {
    /// Whether the pod represents a static pod of a kubelet.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.annotation("kubernetes.io/config.mirror").is_some()
    }
}

/// Methods of [`Pod`].
pub trait PodExt {
    /// The pod's node, once it is bound.
    fn node_name(&self) -> Option<&str>;

    /// `status.phase`
    fn phase(&self) -> PodPhase;

    /// Whether the condition `Ready` is true.
    fn is_ready(&self) -> bool;
}

impl PodExt for Pod {
    fn node_name(&self) -> Option<&str> {
        self.spec().node_name.as_deref().filter(|name| !name.is_empty())
    }

    fn phase(&self) -> PodPhase {
        self.status().phase.as_deref().map(PodPhase::from).unwrap_or_default()
    }

    fn is_ready(&self) -> bool {
        self.is_condition_true("Ready")
    }
}

/// Returns the init containers, followed by the regular ones.
pub fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Whether an init container keeps running beside the regular ones.
#[must_use]
pub fn is_sidecar(init_container: &Container) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}

/// Returns the effective requests of a pod, including its overhead.
#[must_use]
pub fn requests(spec: &PodSpec) -> ResourceList {
    let declared = |resources: &Option<ResourceRequirements>| {
        resource_list(resources.as_ref().and_then(|resources| resources.requests.as_ref()))
    };

    let mut total = aggregate(
        spec.containers.iter().map(|container| declared(&container.resources)),
        spec.init_containers.iter().flatten().map(|init| (declared(&init.resources), is_sidecar(init))),
    );
    total.extend(declared(&spec.resources).into_iter().filter(|(name, _)| is_pod_level(name)));
    total.accumulate(&resource_list(spec.overhead.as_ref()));
    total
}
