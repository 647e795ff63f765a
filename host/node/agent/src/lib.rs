//! The node agent: pod workers, probes, volumes, status, exec and logs.
//!
//! [`Node`] takes the place of the kubelet. Pods come from the API (those bound to this node) and from manifests
//! (static pods). One worker per pod compares the desired state with the runtime's, and takes the steps that a pure
//! function decides. Everything is level-triggered: after a crash, the agent adopts the running containers and restarts
//! nothing.
//!
//! If the API server is unreachable, even at startup, pods keep running with their [`last_known`] spec.
//!
//! Each part is a struct that holds only its own dependencies. `node/wiring.rs` connects them.

mod admission;
mod allocations;
mod annotations;
mod budget;
mod client_files;
mod config;
mod container;
mod csi;
mod device_health;
mod devices;
pub mod disks;
mod dra;
mod events;
mod eviction;
pub mod fstab;
mod health;
mod histogram;
mod host_facts;
mod huge_pages;
mod images;
pub mod last_known;
mod logs;
mod node;
mod node_facts;
mod node_status;
mod objects;
mod pod;
mod pod_resources;
mod pods;
mod qos;
mod qos_cgroups;
mod quantity;
mod registration;
mod registry;
mod rpc;
mod server;
mod shutdown;
mod static_pods;
#[cfg(test)]
mod tests;
mod tokens;
mod usage;
mod volumes;

pub use config::cpu_set::{CpuSet, InvalidCpuSet};
pub use config::manifest_url::{InvalidManifestUrl, ManifestUrl};
pub use config::numa::{InvalidNuma, Numa, TopologyPolicy, TopologyScope};
pub use config::shutdown::{Progress, Shutdown};
pub use config::{CertificateUser, NodeConfig, NodeServer, PodValidator, User};
pub use container::sysctls::{InvalidSysctl, SysctlAllowlist};
pub use eviction::thresholds::{Eviction, Signal, Threshold, ThresholdError};
pub use host_facts::default_pod_max_pids;
pub use huge_pages::HugePages;
pub use images::access::{ShareError, share_images};
pub use images::collect::ImageCollection;
pub use logs::rotate::LogRotation;
pub use node::{Node, NodeError, remove_pod_files, unmount_pod_volumes};
pub use node_status::report::is_own_label;
pub use node_status::restore::STORE_ID;
pub use shutdown::offline::stop_containers;
pub use volumes::in_use::{InUseError, VolumeConflict, VolumesInUse};
pub use volumes::local_path::freezer::thaw_containers;
