//! etcd's errors. Its clients match on the exact messages.

use orlop_grpc::Status;
use orlop_store::StoreError;

pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";
pub(crate) const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const KEY_NOT_FOUND: &str = "etcdserver: key not found";
const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";
pub(crate) const NO_LEADER: &str = "etcdserver: no leader";

pub(crate) fn to_status(error: StoreError) -> Status {
    match error {
        StoreError::Compacted { .. } => Status::out_of_range(COMPACTED),
        StoreError::Future { .. } => Status::out_of_range(FUTURE),
        StoreError::NoSpace => Status::resource_exhausted(NO_SPACE),
        StoreError::KeyNotFound => Status::invalid_argument(KEY_NOT_FOUND),
        StoreError::LeaseNotFound => Status::not_found(LEASE_NOT_FOUND),
        StoreError::LeaseExists => Status::failed_precondition("etcdserver: lease already exists"),
        StoreError::Invalid { message } => Status::invalid_argument(message),
        // Not `no leader`, which would promise that a write was not applied.
        StoreError::Unavailable | StoreError::SlowWatcher => {
            Status::unavailable("etcdserver: request timed out")
        }
        StoreError::Poisoned { .. } | StoreError::Undecryptable { .. } => {
            Status::unavailable(error.to_string())
        }
    }
}

/// Converts etcd's error for a request at revision `requested`. Returns `None` if etcd did not respond.
pub(crate) fn from_status(status: &Status, requested: u64, current: u64) -> Option<StoreError> {
    use orlop_grpc::Code::{InvalidArgument, PermissionDenied, ResourceExhausted, Unauthenticated};
    Some(match (status.message(), status.code()) {
        // etcd does not report the compacted revision.
        (COMPACTED, _) => StoreError::Compacted { requested, compacted: requested.saturating_add(1) },
        (FUTURE, _) => StoreError::Future { requested, current },
        (NO_SPACE, _) => StoreError::NoSpace,
        (KEY_NOT_FOUND, _) => StoreError::KeyNotFound,
        (LEASE_NOT_FOUND, _) => StoreError::LeaseNotFound,
        ("etcdserver: too many requests", _) => return None,
        (message, PermissionDenied | Unauthenticated) | (message @ "etcdserver: user name is empty", _) => {
            StoreError::Poisoned {
                message: format!("{message}; the certificate's user needs etcd's role root"),
            }
        }
        (message, InvalidArgument | ResourceExhausted) => StoreError::Invalid { message: message.to_owned() },
        _ => return None,
    })
}

pub(crate) fn invalid(what: &str) -> Status {
    Status::invalid_argument(format!("etcdserver: {what}"))
}

pub(crate) fn denied() -> Status {
    Status::permission_denied("etcdserver: permission denied")
}
