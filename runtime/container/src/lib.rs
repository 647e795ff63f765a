//! The container runtime layer: CRI types, two drivers, images and cgroups.
//!
//! [`cri`] is the interface that the node uses. [`runc`] is the embedded driver, and [`remote`] is the driver for
//! containerd and CRI-O.

pub mod cdi;
pub mod cgroups;
pub mod cni;
pub mod cri;
pub mod error;
pub mod image;
pub mod kernel;
mod loopback;
pub mod mount_table;
pub mod nvidia;
pub mod oom;
pub mod remote;
pub mod runc;
mod signals;
pub mod spec;
pub mod tree;
pub mod unmount;
pub mod usage;

pub use cri::{ImageService, NetworkError, PodKey, PodNetwork, Runtime};
pub use error::RuntimeError;
pub use image::registries::Registries;
pub use orlop_shim::sysctl;
pub use remote::{RemoteConfig, RemoteRuntime};
pub use runc::{
    RuncConfig, RuncRuntime, cleanup_all, cleanup_except_imported, cleanup_pods, kill_pods, release_pods,
};
