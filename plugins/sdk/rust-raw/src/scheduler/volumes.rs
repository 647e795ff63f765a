//! Accessors for PersistentVolumeClaims and PersistentVolumes, for storage plugins.

use orlop_apimachinery::json::key;
use serde_json::Value;

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// The pod that a generic ephemeral volume's PVC is created for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// Name of the pod.
    pub name: String,
    /// UID of the pod.
    pub uid: String,
}

/// A PersistentVolumeClaim that a pod's volume refers to: an item of `computed.requestedClaims`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedClaim {
    /// Namespace of the pod and the PVC.
    pub namespace: String,
    /// Name of the PVC.
    pub name: String,
    /// For a generic ephemeral volume, the pod that must own the PVC.
    pub pod: Option<Owner>,
}

impl RequestedClaim {
    /// Returns upstream's message for a missing PVC.
    #[must_use]
    pub fn not_found(&self) -> String {
        not_found("persistentvolumeclaim", &self.name)
    }

    /// Checks that the PVC of a generic ephemeral volume is owned by its pod. `controller` is the UID of the PVC's
    /// controller; see [`controller`].
    ///
    /// # Errors
    /// Upstream's message for a PVC with another owner.
    pub fn check_owner(&self, controller: Option<&str>) -> Result<(), String> {
        let Some(pod) = &self.pod else { return Ok(()) };
        if controller == Some(pod.uid.as_str()) {
            return Ok(());
        }
        let Self { namespace, name, .. } = self;
        let pod = &pod.name;
        Err(format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)"))
    }
}

/// Returns the UID of an object's controller.
#[must_use]
pub fn controller(object: &Value) -> Option<&str> {
    let owners = object.pointer("/metadata/ownerReferences")?.as_array()?;
    let controls = |owner: &&Value| owner.get("controller").and_then(Value::as_bool) == Some(true);
    owners.iter().find(controls)?.get("uid")?.as_str()
}

/// Returns the PVCs of a pending or placed pod. The manifest must declare `computed.requestedClaims`.
#[must_use]
pub fn requested_claims(pod: &Value) -> Vec<RequestedClaim> {
    let text = |of: &Value, field: &str| key::text(of, field).to_owned();
    let claims = pod.pointer("/computed/requestedClaims").and_then(Value::as_array).into_iter().flatten();
    let claim = |claim: &Value| RequestedClaim {
        namespace: text(claim, "namespace"),
        name: text(claim, "name"),
        pod: claim.get("pod").map(|pod| Owner { name: text(pod, "name"), uid: text(pod, "uid") }),
    };
    claims.map(claim).collect()
}

/// Returns the storage class of a PersistentVolumeClaim or PersistentVolume, or an empty string.
///
/// As upstream, the legacy annotation takes precedence over the field.
#[must_use]
pub fn storage_class(object: &Value) -> &str {
    let annotation = object.pointer("/metadata/annotations").and_then(|a| a.get(CLASS_ANNOTATION));
    let class = annotation.or_else(|| object.pointer("/spec/storageClassName"));
    class.and_then(Value::as_str).unwrap_or("")
}

/// Returns upstream's message for a missing object. `resource` is singular and includes its group.
#[must_use]
pub fn not_found(resource: &str, name: &str) -> String {
    format!("{resource} {name:?} not found")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn reads_claims_and_checks_their_owners() {
        let pod = json!({"computed": {"requestedClaims": [
            {"namespace": "shop", "name": "data"},
            {"namespace": "shop", "name": "web-0-tmp", "pod": {"name": "web-0", "uid": "u"}},
        ]}});
        let claims = requested_claims(&pod);
        assert_eq!(claims[0], RequestedClaim { namespace: "shop".into(), name: "data".into(), pod: None });
        assert_eq!(claims[0].not_found(), "persistentvolumeclaim \"data\" not found");
        assert_eq!(claims[0].check_owner(None), Ok(()));
        let owned = |uid: &str, controls: bool| {
            let owner = json!({"kind": "Pod", "uid": uid, "controller": controls});
            claims[1].check_owner(controller(&json!({"metadata": {"ownerReferences": [owner]}})))
        };
        assert_eq!(owned("u", true), Ok(()));
        let refused = "PVC shop/web-0-tmp was not created for pod shop/web-0 (pod is not owner)";
        assert_eq!(owned("v", true), Err(refused.to_owned()));
        assert_eq!(owned("u", false), Err(refused.to_owned()));
        assert_eq!(requested_claims(&json!({})), []);
    }

    #[test]
    fn storage_class_annotation_takes_precedence() {
        assert_eq!(storage_class(&json!({"spec": {"storageClassName": "fast"}})), "fast");
        let annotated = json!({
            "metadata": {"annotations": {"volume.beta.kubernetes.io/storage-class": "old"}},
            "spec": {"storageClassName": "fast"},
        });
        assert_eq!(storage_class(&annotated), "old");
        assert_eq!(storage_class(&json!({"spec": {}})), "");
    }
}
