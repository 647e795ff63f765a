//! The rules that keep objects with data from being pruned. Cluster manifests and the children of controllers share them.

#![forbid(unsafe_code)]

use serde_json::Value;

/// The annotation that allows pruning an object with the value `true`, and forbids it with any other.
pub const PRUNE: &str = "orlop.dev/prune";

/// The kinds that hold no data and restrict nothing, by API group. All others need an opt-in, so a new kind is safe.
const DISPOSABLE: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "ConfigMap",
            "Endpoints",
            "Event",
            "Pod",
            "PodTemplate",
            "ReplicationController",
            "Service",
            "ServiceAccount",
        ],
    ),
    ("apiregistration.k8s.io", &["APIService"]),
    ("apps", &["ControllerRevision", "DaemonSet", "Deployment", "ReplicaSet"]),
    ("autoscaling", &["HorizontalPodAutoscaler"]),
    ("batch", &["CronJob", "Job"]),
    ("coordination.k8s.io", &["Lease"]),
    ("discovery.k8s.io", &["EndpointSlice"]),
    ("events.k8s.io", &["Event"]),
    ("networking.k8s.io", &["Ingress"]),
    ("orlop.dev", &["PluginRevision", "QueuedJob"]),
    ("rbac.authorization.k8s.io", &["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"]),
    ("resource.k8s.io", &["ResourceClaim", "ResourceClaimTemplate"]),
    ("scheduling.k8s.io", &["PodGroup", "Workload"]),
];

/// The API groups in which no kind stores data.
const GROUPS_WITHOUT_DATA: [&str; 13] = [
    "admissionregistration.k8s.io",
    "apps",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "flowcontrol.apiserver.k8s.io",
    "gateway.networking.k8s.io",
    "networking.k8s.io",
    "node.k8s.io",
    "policy",
    "resource.k8s.io",
    "scheduling.k8s.io",
    "storage.k8s.io",
];

/// Whether objects of this kind store data. `None` if that is unknown, as for most custom resources.
#[must_use]
pub fn stores_data(group: &str, kind: &str) -> Option<bool> {
    match (group, kind) {
        ("", "Secret" | "PersistentVolumeClaim" | "PersistentVolume" | "Namespace")
        | ("apiextensions.k8s.io" | "snapshot.storage.k8s.io", _) => Some(true),
        ("", "LimitRange" | "ResourceQuota") => Some(false),
        _ => (is_disposable(group, kind) || GROUPS_WITHOUT_DATA.contains(&group)).then_some(false),
    }
}

/// Whether objects of this kind can be pruned without an opt-in.
#[must_use]
pub fn is_disposable(group: &str, kind: &str) -> bool {
    DISPOSABLE.iter().any(|(known, kinds)| *known == group && kinds.contains(&kind))
}

/// Returns the `fieldsV1` of a field manager, or null.
#[must_use]
pub fn managed_fields<'v>(object: &'v Value, manager: &str) -> &'v Value {
    let mut entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    let own = entries.find(|entry| entry["manager"] == manager && entry["subresource"].is_null());
    own.map_or(&Value::Null, |entry| &entry["fieldsV1"])
}

/// Whether a ConfigMap has a key that `manager` did not write.
#[must_use]
pub fn has_foreign_data(map: &Value, manager: &str) -> bool {
    let own = managed_fields(map, manager);
    ["data", "binaryData"].into_iter().any(|field| {
        let applied = &own[format!("f:{field}")];
        map[field].as_object().into_iter().flatten().any(|(key, _)| applied.get(format!("f:{key}")).is_none())
    })
}
