//! CNI's network configuration, and what the runtime adds to it for one sandbox.

use std::fs;
use std::path::{Path, PathBuf};

use orlop_apimachinery::{ErrorChain, Quantity};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::cri::{NetworkError, PodSandboxConfig, PortMapping, Protocol};

/// The supported versions of the specification, oldest first.
const VERSIONS: [&str; 7] = ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// The valid range of a bandwidth annotation, in bits per second.
const BANDWIDTH: std::ops::RangeInclusive<i64> = 1000..=1_000_000_000_000_000;

/// The reason that a network configuration file is unusable.
#[derive(Debug, thiserror::Error)]
enum ConfigError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("cniVersion {version:?} is not supported")]
    UnsupportedVersion { version: String },
    #[error("it lists no plugins")]
    NoPlugins,
}

/// A chain of plugins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Network {
    pub(super) name: String,
    #[serde(default)]
    pub(super) cni_version: String,
    pub(super) plugins: Vec<Map<String, Value>>,
}

impl Network {
    /// Reads the first configuration by name, as containerd does.
    pub(super) fn first_in(directory: &Path) -> Result<Self, NetworkError> {
        let is_configuration = |path: &PathBuf| {
            path.extension().is_some_and(|end| ["conf", "conflist", "json"].iter().any(|known| end == *known))
        };
        let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let file = files.filter(|path| is_configuration(path) && path.is_file()).min().ok_or_else(|| {
            NetworkError::new(format!(
                "cni plugin not initialized: no network configuration in {}; install a CNI plugin",
                directory.display()
            ))
        })?;
        let read = fs::read(&file).map_err(ConfigError::Read);
        read.and_then(|bytes| Self::parse(&bytes)).map_err(|e| {
            NetworkError::new(format!("invalid CNI configuration {}: {}", file.display(), ErrorChain(&e)))
        })
    }

    /// Parses a plugin list or the configuration of a single plugin.
    fn parse(bytes: &[u8]) -> Result<Self, ConfigError> {
        let mut value: Value = serde_json::from_slice(bytes)?;
        if value.is_object() && value.get("plugins").is_none() {
            value["plugins"] = json!([value]);
        }
        let mut network = Self::deserialize(&value)?;
        let offered = value["cniVersions"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let offered: Vec<&str> = offered.chain([network.cni_version.as_str()]).collect();
        if let Some(newest) = VERSIONS.into_iter().rfind(|version| offered.contains(version)) {
            network.cni_version = newest.to_owned();
        } else if !network.cni_version.is_empty() {
            return Err(ConfigError::UnsupportedVersion { version: network.cni_version });
        }
        if network.plugins.is_empty() {
            return Err(ConfigError::NoPlugins);
        }
        Ok(network)
    }

    /// Whether DEL is given the result of ADD.
    pub(super) fn del_has_result(&self) -> bool {
        self.cni_version.as_str() >= "0.4.0"
    }
}

/// The values of the capabilities that containerd offers.
pub(super) fn capabilities(config: &PodSandboxConfig) -> Result<Map<String, Value>, NetworkError> {
    let mut all = Map::new();
    let mut offer = |name: &str, value: Value| all.insert(name.to_owned(), value);
    offer("io.kubernetes.cri.pod-annotations", json!(config.annotations));
    offer("cgroupPath", json!(config.cgroup_parent));
    if !config.port_mappings.is_empty() {
        offer("portMappings", config.port_mappings.iter().map(port_mapping).collect());
    }
    if let Some(dns) = &config.dns_config {
        offer("dns", json!({"servers": dns.servers, "searches": dns.searches, "options": dns.options}));
    }
    let mut bandwidth = Map::new();
    for direction in ["ingress", "egress"] {
        let annotation = format!("kubernetes.io/{direction}-bandwidth");
        let Some(text) = config.annotations.get(&annotation) else { continue };
        let rate = Quantity::parse(text).ok().map(Quantity::value).filter(|rate| BANDWIDTH.contains(rate));
        let rate = rate.ok_or_else(|| {
            NetworkError::new(format!(
                "annotation {annotation}: {text:?} is not a quantity between 1k and 1P"
            ))
        })?;
        bandwidth.insert(format!("{direction}Rate"), rate.into());
        bandwidth.insert(format!("{direction}Burst"), u32::MAX.into());
    }
    if !bandwidth.is_empty() {
        offer("bandwidth", bandwidth.into());
    }
    Ok(all)
}

fn port_mapping(port: &PortMapping) -> Value {
    let protocol = match port.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
        Protocol::Sctp => "sctp",
    };
    let host_ip = port.host_ip.map(|ip| ip.to_string()).unwrap_or_default();
    json!({"hostPort": port.host_port, "containerPort": port.container_port, "protocol": protocol, "hostIP": host_ip})
}
