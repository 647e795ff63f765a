//! Keeps the PVC of a home bound to its PersistentVolume.
//!
//! A verdict is cached without the PVC's name, so the home is recognized by `spec.volumeName`, which is immutable.

use crate::user_identity::identity::belongs_to_user;
use orlop_sdk::admission::{Operation, Request, Response};
use serde_json::Value;

/// The PersistentVolume of a home has this prefix, followed by the UID of the Namespace.
const VOLUME_PREFIX: &str = "orlop-home-";

pub(crate) fn validate(request: &Request) -> Response {
    let namespace = request.context(0);
    if !belongs_to_user(namespace) || !namespace["metadata"]["deletionTimestamp"].is_null() {
        return Response::allow();
    }

    let is_own = |owner: &str| namespace["metadata"]["uid"] == owner;
    if request.operation == Operation::Delete && home_owner(&request.old_object).is_some_and(is_own) {
        return Response::deny(
            request.forbidden("the PVC of a home directory is deleted only with its namespace"),
        );
    }

    let is_new = home_owner(&request.old_object).is_none();
    if is_new && home_owner(&request.object).is_some_and(|owner| !is_own(owner)) {
        return Response::deny(
            request.forbidden("spec.volumeName is the home directory of another namespace"),
        );
    }
    Response::allow()
}

/// Returns the UID of the Namespace whose home the PVC names.
fn home_owner(claim: &Value) -> Option<&str> {
    claim["spec"]["volumeName"].as_str()?.strip_prefix(VOLUME_PREFIX)
}
