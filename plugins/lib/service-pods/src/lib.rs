//! The fields of Services and pods that Endpoints and EndpointSlices depend on.
#![forbid(unsafe_code)]

use orlop_sdk::controller::Meta;
use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    pub metadata: Meta,
    pub spec: ServiceSpec,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    #[serde(rename = "type")]
    pub kind: String,
    pub selector: Option<Value>,
    #[serde(rename = "clusterIP")]
    pub cluster_ip: String,
    pub ports: Vec<ServicePort>,
    pub ip_families: Vec<String>,
    pub publish_not_ready_addresses: bool,
    pub traffic_distribution: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServicePort {
    pub name: String,
    pub protocol: Option<String>,
    pub app_protocol: Option<String>,
    pub port: i64,
    pub target_port: Value,
}

impl ServicePort {
    pub fn protocol(&self) -> &str {
        self.protocol.as_deref().unwrap_or("TCP")
    }
}

impl Service {
    /// Whether the Service's endpoints are derived from pods rather than managed externally.
    pub fn is_managed(&self) -> bool {
        self.spec.kind != "ExternalName" && self.spec.selector.as_ref().is_some_and(|s| !s.is_null())
    }

    pub fn is_headless(&self) -> bool {
        self.spec.cluster_ip == "None"
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: Meta,
    pub spec: PodSpec,
    pub status: PodStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    pub node_name: String,
    pub hostname: String,
    pub subdomain: String,
    pub containers: Vec<Container>,
    pub init_containers: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    pub ports: Vec<ContainerPort>,
    pub restart_policy: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerPort {
    pub name: String,
    pub container_port: i64,
    pub protocol: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodStatus {
    pub phase: String,
    #[serde(rename = "podIP")]
    pub pod_ip: String,
    #[serde(rename = "podIPs")]
    pub pod_ips: Vec<PodIp>,
    pub conditions: Vec<PodCondition>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodIp {
    pub ip: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodCondition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
}

impl Pod {
    pub fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|c| c.kind == "Ready" && c.status == "True")
    }

    /// Whether the pod has an IP address and has not terminated.
    pub fn is_reachable(&self) -> bool {
        let over = matches!(self.status.phase.as_str(), "Succeeded" | "Failed");
        !over && self.addresses().next().is_some()
    }

    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let first = Some(self.status.pod_ip.as_str()).filter(|_| self.status.pod_ips.is_empty());
        first.into_iter().chain(self.status.pod_ips.iter().map(|p| p.ip.as_str())).filter(|ip| !ip.is_empty())
    }

    /// Its addresses of one family, `IPv4` or `IPv6`.
    pub fn addresses_of(&self, family: &str) -> Vec<&str> {
        self.addresses().filter(|ip| ip.contains(':') == (family == "IPv6")).collect()
    }

    /// Returns the pod's hostname in the DNS records of a headless Service.
    pub fn hostname_in(&self, service: &Service) -> Option<&str> {
        let named = !self.spec.hostname.is_empty()
            && self.spec.subdomain == service.metadata.name
            && self.metadata.namespace == service.metadata.namespace;
        named.then_some(self.spec.hostname.as_str())
    }

    /// Resolves a Service port to the pod's port. Returns `None` if the pod has no port with that name.
    pub fn target_port(&self, port: &ServicePort) -> Option<i64> {
        match &port.target_port {
            Value::String(name) => {
                let sidecars = self
                    .spec
                    .init_containers
                    .iter()
                    .filter(|c| c.restart_policy.as_deref() == Some("Always"));
                self.spec
                    .containers
                    .iter()
                    .chain(sidecars)
                    .flat_map(|c| &c.ports)
                    .find(|p| p.name == *name && p.protocol.as_deref().unwrap_or("TCP") == port.protocol())
                    .map(|p| p.container_port)
            }
            Value::Number(n) if n.as_i64() != Some(0) => n.as_i64(),
            _ => Some(port.port),
        }
    }
}
