//! Errors of CSI volumes.

use super::disks::DiskError;
use crate::rpc::RpcError;
use orlop_client::ApiError;
use std::io;
use std::path::PathBuf;

/// Why an operation on a CSI driver or volume failed. All operations are retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CsiError {
    #[error(
        "driver name {name} not found in the list of registered CSI drivers: run it on this node, with \
         {kubelet_dir} as the kubelet directory"
    )]
    NotRegistered { name: String, kubelet_dir: PathBuf },
    #[error("{method}")]
    Call {
        method: &'static str,
        #[source]
        source: RpcError,
    },
    #[error("timed out waiting for the driver")]
    Timeout,
    #[error("cannot update the volume's record on the node's disk")]
    Record(#[source] io::Error),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// A volume of a finished pod could not be unpublished.
#[derive(Debug, thiserror::Error)]
#[error("volume {handle} of {driver} is still mounted, and the node keeps trying")]
pub(crate) struct ReleaseError {
    pub(super) handle: String,
    pub(super) driver: String,
    #[source]
    pub(super) source: CsiError,
}
