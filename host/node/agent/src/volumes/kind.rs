//! The trait that all volume types implement, and the list of supported types.

use super::claim::Bound;
use super::error::SetupError;
use super::mounted::Place;
use super::{VolumeSet, memory};
use crate::budget::Budget;
use crate::container::env::Sources;
use crate::container::fields::PodFacts;
use crate::objects::FIRST_READ_TIMEOUT;
use crate::pod::model::spec_of;
use crate::qos;
use crate::quantity::bytes_of;
use async_trait::async_trait;
use orlop_client::Api;
use orlop_types::core::v1::{PersistentVolumeSpec, Pod, Volume};
use std::io;
use std::path::PathBuf;

/// The plugin and the name under which the kubelet would set a volume up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) plugin: &'static str,
    /// For a PVC, the name of its PersistentVolume.
    pub(super) name: String,
}

/// The part of the setup that touches the disk. It may block and must be idempotent.
pub(super) type Step = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// The location that a volume will have after its step, and the step.
pub(super) type Prepared = Result<(Place, Step), SetupError>;

/// The source of a volume.
#[async_trait]
pub(super) trait Kind: Sync {
    /// Performs the part of the setup that needs the API, a driver or a server. It is called again while the pod runs.
    async fn prepare(&self, cx: &Context<'_>) -> Prepared;
}

/// One volume of one pod.
pub(super) struct Context<'a> {
    pub(super) set: &'a VolumeSet,
    pub(super) pod: &'a Pod,
    pub(super) uid: &'a str,
    pub(super) facts: &'a PodFacts,
    pub(super) sources: &'a Sources,
    /// Shared by the pod's volumes.
    pub(super) budget: &'a Budget,
    /// The name of the volume in the pod.
    pub(super) name: &'a str,
    /// The PersistentVolume, if the volume comes from a PVC.
    pub(super) bound: Option<&'a Bound>,
}

impl Context<'_> {
    /// Returns the volume's path in the pod's directory, which is removed with the pod.
    pub(super) fn path(&self, plugin: &str) -> PathBuf {
        self.set.path(self.uid, plugin, self.name)
    }

    pub(super) fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Makes requests with a timeout, because the pod is waiting.
    pub(super) fn api<'s, K: orlop_types::Kind>(&'s self, namespace: &'s str) -> Api<'s, K> {
        Api::namespaced(&*self.set.client, namespace).with_timeout(FIRST_READ_TIMEOUT)
    }

    /// Returns whether all of the pod's volumes that use this PVC are read-only.
    pub(super) fn is_read_only(&self) -> bool {
        let claims =
            spec_of(self.pod).volumes.iter().flatten().filter_map(|v| v.persistent_volume_claim.as_ref());
        let own = claims.filter(|c| self.bound.is_some_and(|bound| bound.claim == c.claim_name));
        own.map(|c| c.read_only == Some(true)).min().unwrap_or(false)
    }

    pub(super) fn mount_options(&self) -> Vec<String> {
        self.bound.and_then(|bound| bound.spec.mount_options.clone()).unwrap_or_default()
    }

    /// Returns the pod's `fsGroup`.
    pub(super) fn fs_group(&self) -> Option<u32> {
        u32::try_from(spec_of(self.pod).security_context.as_ref()?.fs_group?).ok()
    }

    /// Returns the size limit of a memory-backed volume, in bytes.
    pub(super) fn memory(&self, own: Option<i64>) -> i64 {
        let of_pod = qos::limits_of(spec_of(self.pod)).memory;
        memory::size([own, Some(of_pod), bytes_of(Some(&self.facts.allocatable), "memory")])
    }
}

fn some(source: &Option<impl Kind>) -> Option<&dyn Kind> {
    source.as_ref().map(|source| source as &dyn Kind)
}

/// The source of a volume of a pod.
pub(super) fn of(v: &Volume) -> Result<&dyn Kind, SetupError> {
    let kinds = [
        some(&v.config_map),
        some(&v.csi),
        some(&v.downward_api),
        some(&v.empty_dir),
        some(&v.ephemeral),
        some(&v.host_path),
        some(&v.nfs),
        some(&v.persistent_volume_claim),
        some(&v.projected),
        some(&v.secret),
    ];
    kinds.into_iter().flatten().next().ok_or_else(|| unsupported(&serde_json::json!(v)))
}

/// The source of a PersistentVolume.
pub(super) fn of_persistent(v: &PersistentVolumeSpec) -> Result<&dyn Kind, SetupError> {
    some(&v.host_path)
        .or(some(&v.local))
        .or(some(&v.nfs))
        .or(some(&v.csi))
        .ok_or_else(|| unsupported(&serde_json::json!(v)))
}

/// The name of a volume's plugin in the kubelet, after `kubernetes.io/`; a claim has none of its own.
pub(super) fn plugin(v: &Volume) -> Option<&'static str> {
    let plugins = [
        (v.config_map.is_some(), "configmap"),
        (v.csi.is_some(), "csi"),
        (v.downward_api.is_some(), "downward-api"),
        (v.empty_dir.is_some(), "empty-dir"),
        (v.host_path.is_some(), "host-path"),
        (v.nfs.is_some(), "nfs"),
        (v.projected.is_some(), "projected"),
        (v.secret.is_some(), "secret"),
    ];
    plugins.into_iter().find_map(|(is, name)| is.then_some(name))
}

fn unsupported(volume: &serde_json::Value) -> SetupError {
    let fields = volume.as_object().into_iter().flatten().filter(|(_, value)| value.is_object());
    let kind = fields
        .map(|(key, _)| key.as_str())
        .find(|key| !["capacity", "claimRef", "nodeAffinity"].contains(key));
    SetupError::UnsupportedKind { kind: kind.unwrap_or("unknown").to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn unsupported_types_are_reported() {
        let volume = json!({"name": "v", "capacity": {}, "fc": {}});
        let output = "volumes of type fc are not supported by this node";
        assert_eq!(of(&from_value(volume.clone()).unwrap()).err().unwrap().to_string(), output);
        assert_eq!(of_persistent(&from_value(volume).unwrap()).err().unwrap().to_string(), output);
    }
}
