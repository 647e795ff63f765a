//! Nodes and pods like those that the benchmark load generator creates.

use serde_json::{Value, json};

/// The scheduling requirements of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Plain,
    Spread,
    Affinity,
    AntiAffinity,
}

impl Shape {
    pub const ALL: [Self; 4] = [Self::Plain, Self::Spread, Self::Affinity, Self::AntiAffinity];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Spread => "zone spread",
            Self::Affinity => "pod affinity",
            Self::AntiAffinity => "host anti-affinity",
        }
    }

    /// Returns a pod of an app. `variant` distinguishes pod classes of the same app.
    pub fn pod(self, app: u32, variant: u32) -> Value {
        let labels = json!({"app": format!("kload-{app}")});
        let selector = json!({"matchLabels": labels});
        let mut spec = json!({
            "schedulerName": "default-scheduler", "nodeSelector": {"kload": "1"},
            "containers": [{"name": "c", "image": "registry.k8s.io/pause:3.10", "resources": {"requests": {
                "cpu": format!("{}m", 100 + variant), "memory": "500Mi",
            }}}],
        });
        let term = |key: &str| json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": selector, "topologyKey": key}]});
        match self {
            Self::Plain => {}
            Self::Spread => {
                spec["topologySpreadConstraints"] = json!([{
                    "maxSkew": 5, "topologyKey": "topology.kubernetes.io/zone",
                    "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector,
                }]);
            }
            Self::Affinity => spec["affinity"]["podAffinity"] = term("topology.kubernetes.io/zone"),
            Self::AntiAffinity => spec["affinity"]["podAntiAffinity"] = term("kubernetes.io/hostname"),
        }
        json!({"metadata": {"namespace": "kload", "labels": labels}, "spec": spec})
    }
}

pub fn node(i: u32) -> Value {
    let name = format!("fake-{i:05}");
    json!({
        "metadata": {"name": name, "labels": {
            "kubernetes.io/hostname": name, "kload": "1",
            "topology.kubernetes.io/zone": format!("zone-{}", i % 10),
        }},
        "status": {
            "allocatable": {"cpu": "32", "memory": "256Gi", "pods": "110", "ephemeral-storage": "500Gi"},
            "images": [{"names": [format!("registry.k8s.io/pause:3.{}", i % 12)], "sizeBytes": 300_000_000}],
        },
    })
}
