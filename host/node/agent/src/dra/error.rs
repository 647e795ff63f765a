//! The errors of DRA on a node.

use crate::rpc::RpcError;
use orlop_client::ApiError;
use std::path::PathBuf;

/// Why a claim was not prepared or unprepared. The pod's worker reports it in an Event and retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DraError {
    #[error("pod claim {name}: ResourceClaim not created yet")]
    NotCreated { name: String },
    #[error("fetch ResourceClaim {claim}")]
    Fetch { claim: String, source: ApiError },
    #[error("ResourceClaim {namespace}/{claim} was not created for pod {namespace}/{pod} (pod is not owner)")]
    NotOwner { namespace: String, claim: String, pod: String },
    #[error("pod {pod} ({pod_uid}) is not allowed to use ResourceClaim {claim} ({claim_uid})")]
    NotReserved { pod: String, pod_uid: String, claim: String, claim_uid: String },
    #[error(
        "old ResourceClaim with same name {claim} and different UID {uid} still exists (previous pod force-deleted?!)"
    )]
    Replaced { claim: String, uid: String },
    #[error("the previous allocation of ResourceClaim {claim} is still prepared for a terminating pod")]
    Reallocated { claim: String },
    #[error(
        "device {device} is still prepared for another ResourceClaim (UID {uid}), whose pod has not terminated yet"
    )]
    DeviceInUse { device: String, uid: String },
    #[error("ResourceClaim {claim} is not prepared")]
    NotPrepared { claim: String },
    #[error(
        "ResourceClaim {claim} has no request named {request:?}: correct the container's resources.claims"
    )]
    UnknownRequest { claim: String, request: String },
    #[error("DRA driver {driver} is not registered: check that its pod is running on this node")]
    NotRegistered { driver: String },
    #[error("DRA driver {driver}: {method}")]
    Call { driver: String, method: &'static str, source: RpcError },
    #[error("DRA driver {driver}: {method} failed for ResourceClaim {claim}: {message}")]
    Failed { driver: String, method: &'static str, claim: String, message: String },
    #[error("cannot update the checkpoint {path}")]
    Checkpoint { path: PathBuf, source: std::io::Error },
}
