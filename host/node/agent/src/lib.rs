//! The node agent: pod workers, probes, volumes, status, exec and logs.
//!
//! [`Node`] stands in for the kubelet. Pods come from the API (those bound to this node) and from
//! manifests (static pods); one worker per pod compares what is wanted with what the runtime has
//! and takes the next steps, as decided by a pure function. Everything is level-triggered: a
//! killed agent that comes back adopts what runs and restarts nothing.
//!
//! The API may be away, also when the agent starts: pods then go on as they were last known.
#![forbid(unsafe_code)]

mod allocations;
mod api;
mod budget;
mod checkpoint;
mod config;
mod container;
mod csi;
mod devices;
mod events;
mod eviction;
mod host_facts;
mod images;
mod logs;
mod node;
mod node_status;
mod notes;
mod objects;
mod pod;
mod pods;
mod qos;
mod qos_cgroups;
mod quantity;
mod registration;
mod server;
mod shutdown;
mod static_pods;
#[cfg(test)]
mod tests;
mod tokens;
mod usage;
mod volumes;

pub use allocations::cpus::CpuSet;
pub use config::{CertificateUser, NodeConfig, NodeServer, User};
pub use container::sysctls::{InvalidSysctl, SysctlAllowlist};
pub use eviction::thresholds::{Eviction, Signal, Threshold};
pub use images::collect::ImageCollection;
pub use logs::rotate::LogRotation;
pub use node::{Node, NodeError, remove_pod_files};
pub use shutdown::Shutdown;
pub use static_pods::url::ManifestUrl;
