//! Checks that this node supports what a pod's spec requires. An unsupported pod is rejected before anything is
//! created, so that no pod runs with less isolation than it specifies.
//!
//! Reasons and messages are those of the kubelet's admit handlers (`pkg/kubelet/{lifecycle,sysctl}`).

use super::confinement::app_armor;
use super::sysctls::ForbiddenSysctl;
use crate::config::NodeConfig;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use orlop_container::cri::{RuntimeFeatures, SecurityProfile};
use orlop_container::kernel::has_apparmor;
use orlop_types::core::v1::{Container, Pod, PodSpec};

/// Limited because the node watches each ConfigMap and Secret that a pod refers to.
const MAX_REFERENCES: usize = 1000;
/// Limited because the mounts of a container are compared with each other.
const MAX_MOUNTS: usize = 1000;

/// Why this node can never run a pod.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error("Failed to admit pod as the OS field doesn't match node OS")]
    Os,
    #[error(transparent)]
    Sysctl(#[from] ForbiddenSysctl),
    #[error(
        "Pod requires node features that are not available: hostUsers false, which requires hostNetwork false, \
         Linux 6.3, and the embedded runtime or containerd 2"
    )]
    UserNamespaces,
    #[error("a node supports at most {limit} {what}")]
    TooLarge { limit: usize, what: &'static str },
    #[error("Cannot enforce AppArmor: AppArmor is not enabled on the host")]
    AppArmor,
}

impl Unsupported {
    /// Returns the pod's `status.reason`.
    const fn reason(&self) -> &'static str {
        match self {
            Self::Os => "PodOSNotSupported",
            Self::Sysctl(_) => "SysctlForbidden",
            Self::UserNamespaces => "PodFeatureUnsupported",
            Self::TooLarge { .. } => "PodTooLarge",
            Self::AppArmor => "AppArmor",
        }
    }
}

/// Returns `status.reason` and `status.message` if this node can never run the pod.
pub(crate) fn refusal(
    pod: &Pod,
    node: &NodeConfig,
    runtime: &RuntimeFeatures,
) -> Option<(&'static str, String)> {
    check(pod, node, runtime).err().map(|error| (error.reason(), error.to_string()))
}

fn check(pod: &Pod, node: &NodeConfig, runtime: &RuntimeFeatures) -> Result<(), Unsupported> {
    let spec = spec_of(pod);
    if spec.os.as_ref().is_some_and(|os| os.name != "linux") {
        return Err(Unsupported::Os);
    }
    node.sysctls.check(spec)?;
    if spec.host_users == Some(false) && (!runtime.user_namespaces || spec.host_network == Some(true)) {
        return Err(Unsupported::UserNamespaces);
    }
    size(pod)?;
    confinement(pod)
}

fn size(pod: &Pod) -> Result<(), Unsupported> {
    if crate::volumes::count_references(pod) > MAX_REFERENCES {
        return Err(Unsupported::TooLarge { limit: MAX_REFERENCES, what: "ConfigMaps and Secrets per pod" });
    }
    if all_containers(spec_of(pod))
        .any(|c| c.volume_mounts.as_ref().is_some_and(|all| all.len() > MAX_MOUNTS))
    {
        return Err(Unsupported::TooLarge { limit: MAX_MOUNTS, what: "volumeMounts per container" });
    }
    Ok(())
}

/// Checks an ephemeral container that is added to a running pod.
pub(crate) fn check_ephemeral(container: &Container) -> Result<(), Unsupported> {
    let spec = PodSpec { containers: vec![container.clone()], ..PodSpec::default() };
    let pod = Pod { spec: Some(spec), ..Pod::default() };
    size(&pod).and_then(|()| confinement(&pod))
}

/// Checks AppArmor. SELinux options are ignored on a kernel without SELinux, as by the kubelet.
fn confinement(pod: &Pod) -> Result<(), Unsupported> {
    let mut profiles = all_containers(spec_of(pod)).filter_map(|container| app_armor(pod, &container));
    if profiles.any(|profile| profile != SecurityProfile::Unconfined) && !has_apparmor() {
        return Err(Unsupported::AppArmor);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn reason(pod: Value) -> Option<(&'static str, String)> {
        let node = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), "/r");
        refusal(&serde_json::from_value(pod).unwrap(), &node, &RuntimeFeatures::default())
    }

    fn with(spec: Value, container: Value) -> Option<(&'static str, String)> {
        let mut pod =
            json!({"spec": {"containers": [{"name": "a"}, {"name": "b", "securityContext": container}]}});
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        reason(pod)
    }

    #[test]
    fn an_ordinary_pod_is_admitted() {
        for (spec, container) in [
            (json!({}), json!({})),
            (json!({"runtimeClassName": "", "hostUsers": true, "os": {"name": "linux"}}), json!({})),
            (
                json!({"securityContext": {"appArmorProfile": {"type": "Unconfined"}}}),
                json!({"seLinuxOptions": {}}),
            ),
            (
                json!({"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}, "windowsOptions": {}}}),
                json!({"seLinuxOptions": {"type": "spc_t", "level": "s0"}, "procMount": "Default"}),
            ),
        ] {
            assert_eq!(with(spec.clone(), container.clone()), None, "{spec} {container}");
        }
    }

    #[test]
    fn unavailable_isolation_is_rejected() {
        let message = |spec, container| with(spec, container).unwrap();
        assert_eq!(message(json!({"hostUsers": false}), json!({})).0, "PodFeatureUnsupported");
        for (spec, container) in [
            (json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}}), json!({})),
            (json!({}), json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "p"}})),
        ] {
            assert_eq!(
                with(spec, container).map(|(reason, _)| reason),
                (!has_apparmor()).then_some("AppArmor")
            );
        }
        assert_eq!(message(json!({"os": {"name": "windows"}}), json!({})).0, "PodOSNotSupported");
        let annotated = |value: &str| {
            reason(json!({
                "metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/a": value}},
                "spec": {"containers": [{"name": "a"}]}
            }))
        };
        assert_eq!(annotated("runtime/default").is_none(), has_apparmor());
        assert_eq!(annotated("unconfined"), None);
    }

    #[test]
    fn forbidden_sysctls_are_rejected() {
        let sysctls = |name: &str| json!({"securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        assert_eq!(with(sysctls("kernel.shm_rmid_forced"), json!({})), None);
        assert_eq!(
            with(sysctls("kernel.core_pattern"), json!({})),
            Some(("SysctlForbidden", "forbidden sysctl: \"kernel.core_pattern\" not allowlisted".to_owned()))
        );
    }

    #[test]
    fn too_many_references_or_mounts_are_refused() {
        for (count, refused) in [(1000, None), (1001, Some("PodTooLarge"))] {
            let sources: Value = (0..count).map(|n| json!({"secretRef": {"name": n.to_string()}})).collect();
            let mounts: Value =
                (0..count).map(|n| json!({"name": "v", "mountPath": n.to_string()})).collect();
            for container in
                [json!({"name": "a", "envFrom": sources}), json!({"name": "a", "volumeMounts": mounts})]
            {
                assert_eq!(reason(json!({"spec": {"containers": [container]}})).map(|it| it.0), refused);
            }
        }
    }
}
