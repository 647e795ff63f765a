//! Names the pods that can stop working when their node begins to confine containers with AppArmor.
//!
//! Release 0.4.0 exempts a node that has run an earlier release. Only a file on that node shows this, and the API does
//! not show whether a kernel has AppArmor. So every node of 0.4.0 with the embedded runtime is a candidate.

use super::readable;
use anyhow::Result;
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_machines::query::nodes;
use orlop_machines::version::Version;
use orlop_types::core::v1::{Container, Node, Pod};
use orlop_types::prelude::*;
use std::path::Path;

/// The prefix of the per-container annotation that predates the `appArmorProfile` field.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let mut old = nodes(client, None).await?;
    old.retain(|node| node.version.is_some_and(|version| version < Version::V0_5));

    let mut warnings = Vec::new();
    for node in Api::<Node>::all(client).list_each(&ListOptions::default()).await? {
        let Some(node) = readable(node, &mut warnings) else { continue };
        let info = node.status().node_info.as_ref();
        let runtime =
            info.and_then(|info| info.container_runtime_version.split("://").next()).unwrap_or_default();
        if !orlop_container::runc::is_embedded(runtime) || old.iter().all(|it| it.name != node.name()) {
            continue;
        }

        let on_node = ListOptions::fields(format!("spec.nodeName={}", node.name()));
        let mut affected = Vec::new();
        for pod in Api::<Pod>::all(client).list_each(&on_node).await? {
            let Some(pod) = readable(pod, &mut warnings) else { continue };
            if is_affected(&pod) {
                affected.push(format!("{}/{}", pod.namespace(), pod.name()));
            }
        }

        if !affected.is_empty() {
            warnings.push(format!(
                "node {}: if it has AppArmor and the file DATA_DIR/containers/unconfined.json, the default profile will \
                 keep these pods from mounting, tracing the host's processes, and writing to /proc and /sys: {}.\n  To \
                 leave a pod unconfined, set `securityContext.appArmorProfile.type: Unconfined`",
                node.name(),
                affected.join(", ")
            ));
        }
    }
    Ok(warnings)
}

fn is_affected(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    containers.any(|container| has_default_profile(pod, container) && asks_for_denied_access(container))
}

fn has_default_profile(pod: &Pod, container: &Container) -> bool {
    let context = container.security_context.as_ref();
    if context.is_some_and(|it| it.privileged == Some(true)) {
        return false;
    }

    let own = context.and_then(|it| it.app_armor_profile.as_ref()).map(|it| &it.type_);
    let annotated = || pod.metadata.annotations.as_ref()?.get(&format!("{ANNOTATION}{}", container.name));
    let of_pod = || Some(&pod.spec.as_ref()?.security_context.as_ref()?.app_armor_profile.as_ref()?.type_);
    let profile = own.or_else(annotated).or_else(of_pod);
    profile.is_none_or(|name| matches!(name.as_str(), "RuntimeDefault" | "runtime/default"))
}

/// Without one of these settings, capabilities and read-only mounts already deny what the profile denies.
fn asks_for_denied_access(container: &Container) -> bool {
    let context = container.security_context.as_ref();
    let mut added = context.and_then(|it| it.capabilities.as_ref()?.add.as_ref()).into_iter().flatten();
    let mut writable = container.volume_mounts.iter().flatten().filter(|it| it.read_only != Some(true));

    added.any(|name| matches!(name.trim_start_matches("CAP_"), "ALL" | "SYS_ADMIN" | "SYS_PTRACE"))
        || context.is_some_and(|it| it.proc_mount.as_deref() == Some("Unmasked"))
        || writable.any(|it| ["/proc", "/sys"].iter().any(|top| Path::new(&it.mount_path).starts_with(top)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_is_named_if_the_default_profile_denies_what_it_asks_for() {
        let admin = json!({"add": ["SYS_ADMIN"]});
        for (context, mount, of_pod, expected) in [
            (json!({}), "/system", None, false),
            (json!({}), "/sys/kernel", None, true),
            (json!({"capabilities": {"add": ["NET_ADMIN"]}}), "/v", None, false),
            (json!({"procMount": "Unmasked"}), "/v", None, true),
            (json!({"capabilities": admin}), "/v", None, true),
            (json!({"capabilities": admin}), "/v", Some("RuntimeDefault"), true),
            (json!({"capabilities": admin}), "/v", Some("Unconfined"), false),
            (json!({"capabilities": admin, "privileged": true}), "/v", None, false),
            (json!({"capabilities": admin, "appArmorProfile": {"type": "Localhost"}}), "/v", None, false),
        ] {
            let mounts = json!([{"name": "v", "mountPath": mount}]);
            let pod = json!({"metadata": {}, "spec": {
                "securityContext": {"appArmorProfile": of_pod.map(|name| json!({"type": name}))},
                "containers": [{"name": "c", "securityContext": context, "volumeMounts": mounts}],
            }});
            assert_eq!(is_affected(&Pod::from_manifest(&pod).unwrap()), expected, "{pod}");
        }
    }
}
