//! The error of a gRPC call to a CSI driver, DRA driver or device plugin.

use orlop_grpc::{Status, describe};

/// A failed call. It displays as in Go programs: `rpc error: code = … desc = …`.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(.0))]
pub(crate) struct RpcError(Box<Status>);

impl From<Status> for RpcError {
    fn from(status: Status) -> Self {
        Self(Box::new(status))
    }
}
