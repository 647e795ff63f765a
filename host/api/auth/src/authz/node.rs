//! The node authorizer: a node can access what its agent needs for itself and for the pods bound to it.
//!
//! Source: upstream's Node authorizer and NodeRestriction admission.

use super::{Attributes, Decision};
use orlop_apimachinery::local_path::{CREATE_ON, PersistentVolume, REMOVE_ON};
use orlop_apimachinery::node_network::TUNNEL_PATH;
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::{Status, UserInfo};
use orlop_cacher::cache::{Entry, Filter, Scope, WatchCache};
use orlop_cacher::selectors::FieldFilter;
use orlop_registry::find;
use serde_json::Value;
use std::sync::Arc;

const GROUP: &str = "system:nodes";
const MIRROR: &str = "kubernetes.io/config.mirror";
const PREFIX: &str = "system:node:";

/// Returns the node's name if the user is a node.
#[must_use]
pub fn name(user: &UserInfo) -> Option<&str> {
    if user.in_group(GROUP) { user.name.strip_prefix(PREFIX).filter(|n| !n.is_empty()) } else { None }
}

/// Returns 404 instead of `denial` if a node tried to delete, evict or report on a pod that does not exist.
///
/// Upstream authorizes these requests for all pods and checks the node during admission, so nodes rely on the 404 to stop
/// retrying. Here the authorizer checks the node, so the request is denied in any case.
pub async fn not_found_or(denial: Status, cache: &WatchCache, user: &UserInfo, a: &Attributes<'_>) -> Status {
    let changes_a_pod = (a.group, a.resource) == ("", "pods")
        && matches!(
            (a.verb, a.subresource),
            ("delete", "") | ("update" | "patch", "status") | ("create", "eviction")
        );
    let Some(pods) = find("", "v1", "pods").filter(|_| changes_a_pod && name(user).is_some()) else {
        return denial;
    };
    // The cache may not have a pod that another master has just created.
    match cache.read_from_store(pods, a.namespace, a.name).await {
        Ok(None) => Status::not_found(&pods.gvr, a.name),
        Ok(Some(_)) | Err(_) => denial,
    }
}

/// In addition to upstream: a node watches for changes of the cluster's CAs, and fetches them.
fn follows_keys(a: &Attributes<'_>) -> bool {
    let info = ("", "configmaps", "kube-public", "cluster-info");
    matches!(a.verb, "get" | "list" | "watch")
        && (a.path == "/orlop/v1/trust" || (a.group, a.resource, a.namespace, a.name) == info)
}

/// Decides for users `system:node:<name>` in the group `system:nodes`.
pub(super) struct NodeAuthorizer {
    cache: Arc<WatchCache>,
}

impl NodeAuthorizer {
    pub(super) const fn new(cache: Arc<WatchCache>) -> Self {
        Self { cache }
    }

    pub(super) fn authorize(&self, user: &UserInfo, a: &Attributes<'_>) -> Decision {
        let Some(node) = name(user) else { return Decision::NoOpinion(String::new()) };
        if self.allows(node, a) || follows_keys(a) || (a.verb, a.path) == ("get", TUNNEL_PATH) {
            Decision::Allow(String::new())
        } else {
            Decision::NoOpinion(String::new())
        }
    }

    fn allows(&self, node: &str, a: &Attributes<'_>) -> bool {
        let read = matches!(a.verb, "get" | "list" | "watch");
        let write = matches!(a.verb, "create" | "update" | "patch");
        let own = a.name == node || (a.verb == "create" && a.name.is_empty());
        match (a.group, a.resource, a.subresource) {
            // Lists of pods, and what the agent needs of other nodes and their pods: see `peers`.
            ("", "nodes", "") => own && (read || write),
            ("", "nodes", "status") => own && write,
            ("", "pods", "") => {
                a.verb == "create"
                    || (matches!(a.verb, "get" | "delete") && self.runs(node, a.namespace, a.name))
            }
            ("", "pods", "status") => write && self.runs(node, a.namespace, a.name),
            ("", "pods", "eviction") => a.verb == "create" && self.runs(node, a.namespace, a.name),
            ("", "services" | "endpoints", "") | ("discovery.k8s.io", "endpointslices", "") => read,
            ("orlop.dev", "clustercidrs", "") => read,
            // In addition to upstream: a node enforces NetworkPolicies itself.
            ("", "namespaces", "") | ("networking.k8s.io", "networkpolicies", "") => read,
            // In addition to upstream: a node is also a proxy and an ingress controller. Roles grant it the Secrets
            // for that.
            ("networking.k8s.io", "servicecidrs" | "ingresses" | "ingressclasses", "")
            | ("gateway.networking.k8s.io", _, "") => read,
            ("apiextensions.k8s.io", "customresourcedefinitions", "") => {
                read && a.name.ends_with(".gateway.networking.k8s.io")
            }
            ("" | "events.k8s.io", "events", "") => write,
            ("coordination.k8s.io", "leases", "") => {
                a.namespace == "kube-node-lease" && own && (a.verb == "get" || write || a.verb == "delete")
            }
            ("", "secrets" | "configmaps", "") => {
                read && !a.name.is_empty()
                    && (self.refers(node, a.namespace, a.resource, a.name)
                        || a.resource == "secrets" && self.mounts_with(node, a.namespace, a.name))
            }
            ("", "serviceaccounts", "token") => {
                a.verb == "create" && self.refers(node, a.namespace, a.resource, a.name)
            }
            ("", "serviceaccounts", "") => {
                a.verb == "get" && self.refers(node, a.namespace, a.resource, a.name)
            }
            ("", "persistentvolumeclaims", "") => {
                a.verb == "get" && self.refers(node, a.namespace, a.resource, a.name)
            }
            ("", "persistentvolumeclaims", "status") => {
                write && self.refers(node, a.namespace, a.resource, a.name)
            }
            // NodeRestriction limits a node to the slices of its own devices.
            ("resource.k8s.io", "resourceslices", "") => true,
            // In addition to upstream: a node learns which volume directories to delete, and reports when it has. It also
            // notes which of the others have data.
            ("", "persistentvolumes", "") => read,
            ("", "persistentvolumes", "status") => {
                write
                    && self.get("", a.resource, a.name).is_some_and(|volume| {
                        [CREATE_ON, REMOVE_ON].iter().any(|label| volume["metadata"]["labels"][label] == node)
                            || self.uses_directory(node, &volume)
                    })
            }
            ("storage.k8s.io", "volumeattachments", "") => {
                a.verb == "get"
                    && self.get(a.group, a.resource, a.name).is_some_and(|it| it["spec"]["nodeName"] == node)
            }
            ("storage.k8s.io", "csidrivers", "") | ("node.k8s.io", "runtimeclasses", "") => read,
            ("storage.k8s.io", "csinodes", "") => own && (a.verb == "get" || write || a.verb == "delete"),
            ("resource.k8s.io", "resourceclaims", "") => {
                a.verb == "get" && self.refers(node, a.namespace, a.resource, a.name)
            }
            ("certificates.k8s.io", "certificatesigningrequests", "") => read || a.verb == "create",
            ("authentication.k8s.io", "tokenreviews", "")
            | ("authorization.k8s.io", "subjectaccessreviews" | "localsubjectaccessreviews", "") => {
                a.verb == "create"
            }
            _ => false,
        }
    }

    fn get(&self, group: &str, resource: &str, key: &str) -> Option<Value> {
        Some(self.cache.cacher(find(group, "v1", resource)?)?.get(key)?.object().to_value())
    }

    /// Whether a pod of the node uses this PersistentVolume, which is a directory that Orlop has not provisioned.
    fn uses_directory(&self, node: &str, volume: &Value) -> bool {
        let Ok(volume) = PersistentVolume::from_value(volume) else { return false };
        let is_static = volume.directory().is_some() && volume.provisioned_on().is_none();
        let Some(reference) = volume.claim().filter(|_| is_static) else { return false };

        // A PVC of the same name may have replaced the volume's own.
        let claim = self.get("", "persistentvolumeclaims", &reference.to_string());
        claim.is_some_and(|claim| claim["metadata"]["uid"] == reference.uid)
            && self.refers(node, &reference.namespace, "persistentvolumeclaims", &reference.name)
    }

    /// Whether a pod is bound to the node.
    fn runs(&self, node: &str, namespace: &str, pod: &str) -> bool {
        !self.bound(Scope::Key(format!("{namespace}/{pod}").into()), node).is_empty()
    }

    /// Whether a pod of the node refers to the secret, config map or service account.
    fn refers(&self, node: &str, namespace: &str, resource: &str, name: &str) -> bool {
        self.pods(Scope::Namespace(namespace.into()), node, |pod| refers(pod, resource, name))
    }

    /// Whether the driver of a volume needs the Secret to mount it for a pod of the node.
    fn mounts_with(&self, node: &str, namespace: &str, secret: &str) -> bool {
        let volume = |pod: &Value, claim: &str| {
            let claim = self.get(
                "",
                "persistentvolumeclaims",
                &format!("{}/{claim}", pod["metadata"]["namespace"].as_str()?),
            )?;
            // Anyone can refer to a volume in a PVC.
            self.get("", "persistentvolumes", claim["spec"]["volumeName"].as_str()?)
                .filter(|volume| volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"])
        };
        let needs = |volume: Value| {
            let sources = volume["spec"].as_object().into_iter().flat_map(|spec| spec.values());
            let keys = ["nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef", "secretRef"];
            sources
                .flat_map(|source| keys.map(|key| &source[key]))
                .any(|to| to["namespace"] == namespace && to["name"] == secret)
        };
        self.pods(Scope::All, node, |pod| claims(pod).filter_map(|claim| volume(pod, &claim)).any(needs))
    }

    /// Mirror pods do not count, because a node creates them itself.
    fn pods(&self, scope: Scope, node: &str, holds: impl Fn(&Value) -> bool) -> bool {
        let mut pods = self.bound(scope, node).into_iter().map(|entry| entry.object().to_unmanaged_value());
        pods.any(|pod| pod["metadata"]["annotations"].get(MIRROR).is_none() && holds(&pod))
    }

    /// The pods of the node.
    fn bound(&self, scope: Scope, node: &str) -> Vec<Arc<Entry>> {
        let listed = || {
            let cacher = self.cache.cacher(find("", "v1", "pods")?)?;
            let fields = FieldFilter::equal(cacher.row(), "spec.nodeName", node)?;
            Some(cacher.list(&Filter { scope, labels: Selector::everything(), fields }, "", 0).entries)
        };
        listed().unwrap_or_default()
    }
}

/// The PersistentVolumeClaims of a pod.
fn claims(pod: &Value) -> impl Iterator<Item = String> {
    pod["spec"]["volumes"].as_array().into_iter().flatten().filter_map(|volume| {
        match volume.get("ephemeral") {
            // A generic ephemeral volume becomes a PVC with this name.
            Some(_) => Some(format!("{}-{}", pod["metadata"]["name"].as_str()?, volume["name"].as_str()?)),
            None => volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned),
        }
    })
}

fn refers(pod: &Value, resource: &str, name: &str) -> bool {
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    match resource {
        "serviceaccounts" => {
            spec.get("serviceAccountName").and_then(Value::as_str).unwrap_or("default") == name
        }
        "persistentvolumeclaims" => claims(pod).any(|claim| claim == name),
        "resourceclaims" => {
            let named = |list: &str, key: &str| {
                let items = pod.pointer(list).and_then(Value::as_array).into_iter().flatten();
                items.into_iter().any(|c| c.get(key).and_then(Value::as_str) == Some(name))
            };
            named("/spec/resourceClaims", "resourceClaimName")
                || named("/status/resourceClaimStatuses", "resourceClaimName")
                || pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"] == name
        }
        "secrets" => mentions(
            spec,
            name,
            &["secretRef", "secretKeyRef", "secret", "imagePullSecrets", "nodePublishSecretRef"],
            "secretName",
        ),
        _ => mentions(spec, name, &["configMapRef", "configMapKeyRef", "configMap"], "name"),
    }
}

/// Whether an object below one of `keys` refers to `name`, in its field `name` or `alias`.
fn mentions(value: &Value, name: &str, keys: &[&str], alias: &str) -> bool {
    let is = |v: &Value| ["name", alias].iter().any(|k| v.get(*k).and_then(Value::as_str) == Some(name));
    match value {
        Value::Array(items) => items.iter().any(|v| mentions(v, name, keys, alias)),
        Value::Object(map) => map.iter().any(|(key, v)| {
            let here = keys.contains(&key.as_str())
                && (is(v) || v.as_array().is_some_and(|list| list.iter().any(is)));
            here || mentions(v, name, keys, alias)
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn references_are_found_wherever_pods_have_them() {
        let pod = json!({"metadata":{"name":"p"},"spec":{"containers":[{"env":[{"valueFrom":{"secretKeyRef":{"name":"a","key":"k"}}}],
            "envFrom":[{"configMapRef":{"name":"b"}}]}],
            "volumes":[{"secret":{"secretName":"c"}},{"projected":{"sources":[{"configMap":{"name":"d"}}]}},
            {"name":"f","persistentVolumeClaim":{"claimName":"data"}},{"name":"h","ephemeral":{}}],
            "imagePullSecrets":[{"name":"e"}],"resourceClaims":[{"name":"g","resourceClaimName":"gpu"}]}});
        for name in ["a", "c", "e"] {
            assert!(refers(&pod, "secrets", name), "{name}");
            assert!(!refers(&pod, "configmaps", name), "{name}");
        }
        for name in ["b", "d"] {
            assert!(refers(&pod, "configmaps", name), "{name}");
        }
        assert!(refers(&pod, "serviceaccounts", "default"));
        assert!(
            refers(&pod, "persistentvolumeclaims", "data") && refers(&pod, "persistentvolumeclaims", "p-h")
        );
        assert!(
            !refers(&pod, "persistentvolumeclaims", "f") && !refers(&pod, "persistentvolumeclaims", "p-f")
        );
        assert!(refers(&pod, "resourceclaims", "gpu") && !refers(&pod, "resourceclaims", "g"));
        assert!(!refers(&pod, "secrets", "x"));
    }
}
