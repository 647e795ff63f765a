//! The projected volume with the token, the CA and the namespace, and its mounts.

use orlop_sdk::admission::Patch;
use orlop_sdk::apimachinery::json::pointer::{list, text};
use serde_json::{Value, json};

/// Where containers find the token.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const PREFIX: &str = "kube-api-access-";
/// Upstream's suffix is random. With a fixed one, a policy that reads volumes sees no difference between similar pods.
const NAME: &str = "kube-api-access-s4tkn";
/// One hour plus seven seconds, which distinguishes this token from one requested for exactly an hour.
const EXPIRATION_SECONDS: u32 = 60 * 60 + 7;

/// Mounts the token in every container that has no other mount at that path.
pub(crate) fn mount(patch: &mut Patch, pod: &Value) {
    let existing =
        list(pod, "/spec/volumes").iter().map(|v| text(v, "/name")).find(|n| n.starts_with(PREFIX));
    let name = existing.unwrap_or(NAME);
    let mut needed = false;
    for field in ["initContainers", "containers"] {
        let containers = pod.pointer("/spec").and_then(|s| s.get(field)).and_then(Value::as_array);
        for (i, container) in containers.into_iter().flatten().enumerate() {
            if list(container, "/volumeMounts").iter().any(|m| text(m, "/mountPath") == MOUNT_PATH) {
                continue;
            }
            needed = true;
            let mount = json!({ "name": name, "readOnly": true, "mountPath": MOUNT_PATH });
            patch.append(pod, &["spec", field, &i.to_string(), "volumeMounts"], vec![mount]);
        }
    }
    if needed && existing.is_none() {
        patch.append(pod, &["spec", "volumes"], vec![volume(name)]);
    }
}

fn volume(name: &str) -> Value {
    json!({
        "name": name,
        "projected": {
            "defaultMode": 420,
            "sources": [
                { "serviceAccountToken": { "expirationSeconds": EXPIRATION_SECONDS, "path": "token" } },
                { "configMap": { "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }] } },
                { "downwardAPI": { "items": [
                    { "path": "namespace", "fieldRef": { "apiVersion": "v1", "fieldPath": "metadata.namespace" } }
                ] } }
            ]
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patched(pod: &Value) -> Value {
        let mut patch = Patch::new();
        mount(&mut patch, pod);
        serde_json::from_slice(&patch.into_bytes()).unwrap_or(Value::Null)
    }

    #[test]
    fn all_containers_get_one_volume() {
        let pod = json!({ "spec": { "initContainers": [{ "name": "i" }], "containers": [{ "name": "a", "volumeMounts": [] }] } });
        let patch = patched(&pod);
        let ops = patch.as_array().unwrap();
        assert_eq!(ops.len(), 3);
        assert_eq!(ops[0]["path"], "/spec/initContainers/0/volumeMounts");
        assert_eq!(ops[1]["path"], "/spec/containers/0/volumeMounts/-");
        assert_eq!(ops[2]["path"], "/spec/volumes");
        let name = ops[2]["value"][0]["name"].as_str().unwrap();
        assert!(name.starts_with(PREFIX) && name.len() == PREFIX.len() + 5, "{name}");
        assert_eq!(ops[1]["value"]["name"], name);
    }

    #[test]
    fn an_existing_mount_at_the_path_is_kept() {
        let mounted = json!({ "name": "mine", "mountPath": MOUNT_PATH });
        assert_eq!(
            patched(&json!({ "spec": { "containers": [{ "volumeMounts": [mounted] }] } })),
            Value::Null
        );
    }

    #[test]
    fn an_existing_token_volume_is_reused() {
        let pod = json!({ "spec": {
            "containers": [{ "name": "a" }],
            "volumes": [{ "name": "kube-api-access-abcde" }]
        } });
        let patch = patched(&pod);
        assert_eq!(patch.as_array().unwrap().len(), 1);
        assert_eq!(patch[0]["value"][0]["name"], "kube-api-access-abcde");
    }
}
