//! Whether this node can give a pod what its spec asks for. What it cannot give is refused before anything
//! is made, so that no pod runs with less isolation than it was written for.
//!
//! Reasons and messages are those of the kubelet's admit handlers (`pkg/kubelet/{lifecycle,sysctl}`).

use super::confinement::app_armor;
use crate::config::NodeConfig;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use orlop_container::cri::{RuntimeFeatures, SecurityProfile};
use orlop_container::kernel::has_apparmor;

/// The node watches each ConfigMap and Secret that a pod refers to.
const MAX_REFERENCES: usize = 1000;
/// Mounts of one container are compared with each other.
const MAX_MOUNTS: usize = 1000;

/// `status.reason` of a pod that fails here for good, and why.
pub(crate) type Refusal = (&'static str, String);

/// Why this node will not run the pod, whatever else runs on it.
pub(crate) fn refusal(pod: &Pod, node: &NodeConfig, runtime: &RuntimeFeatures) -> Option<Refusal> {
    check(pod, node, runtime).err()
}

fn check(pod: &Pod, node: &NodeConfig, runtime: &RuntimeFeatures) -> Result<(), Refusal> {
    let spec = spec_of(pod);
    if spec.os.as_ref().is_some_and(|os| os.name != "linux") {
        return Err((
            "PodOSNotSupported",
            "Failed to admit pod as the OS field doesn't match node OS".to_owned(),
        ));
    }
    node.sysctls.check(spec).map_err(|why| ("SysctlForbidden", why))?;
    if spec.host_users == Some(false) && (!runtime.user_namespaces || spec.host_network == Some(true)) {
        let why = "Pod requires node features that are not available: hostUsers false, which takes a network of the pod's own, Linux 6.3, and the embedded runtime or containerd 2";
        return Err(("PodFeatureUnsupported", why.to_owned()));
    }
    size(pod)?;
    confinement(pod)
}

fn size(pod: &Pod) -> Result<(), Refusal> {
    let too_many =
        |limit: usize, what: &str| Err(("PodTooLarge", format!("a node supports at most {limit} {what}")));
    if crate::volumes::count_references(pod) > MAX_REFERENCES {
        return too_many(MAX_REFERENCES, "ConfigMaps and Secrets per pod");
    }
    if all_containers(spec_of(pod))
        .any(|c| c.volume_mounts.as_ref().is_some_and(|all| all.len() > MAX_MOUNTS))
    {
        return too_many(MAX_MOUNTS, "volumeMounts per container");
    }
    Ok(())
}

/// Why this node will not run a container that is added to a pod which it runs.
pub(crate) fn refusal_of(container: &Container) -> Option<Refusal> {
    let spec = PodSpec { containers: vec![container.clone()], ..PodSpec::default() };
    let pod = Pod { spec: Some(spec), ..Pod::default() };
    size(&pod).and_then(|()| confinement(&pod)).err()
}

/// Where the kernel has no SELinux its options say nothing, as with the kubelet.
fn confinement(pod: &Pod) -> Result<(), Refusal> {
    let mut profiles = all_containers(spec_of(pod)).filter_map(|container| app_armor(pod, &container));
    if profiles.any(|profile| profile != SecurityProfile::Unconfined) && !has_apparmor() {
        return Err(("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn reason(pod: Value) -> Option<Refusal> {
        let node = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), "/r");
        refusal(&serde_json::from_value(pod).unwrap(), &node, &RuntimeFeatures::default())
    }

    fn with(spec: Value, container: Value) -> Option<Refusal> {
        let mut pod =
            json!({"spec": {"containers": [{"name": "a"}, {"name": "b", "securityContext": container}]}});
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        reason(pod)
    }

    #[test]
    fn what_asks_for_nothing_special_runs() {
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
    fn isolation_that_is_not_there_is_refused() {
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
    fn kernel_settings_of_others_are_refused() {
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
