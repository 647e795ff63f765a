//! Waits for an object that a command has written, and that must not disappear meanwhile.

use orlop_apimachinery::Status;
use orlop_client::{Api, ApiError};
use orlop_types::Kind;
use std::time::Duration;

/// Returns the object once it meets a condition, or `None` on timeout.
pub(crate) async fn until<K: Kind>(
    api: Api<'_, K>,
    name: &str,
    timeout: Duration,
    is_expected: impl Fn(&K) -> bool,
) -> Result<Option<K>, ApiError> {
    let check = |object: Option<K>| match object {
        Some(object) => is_expected(&object).then_some(Ok(object)),
        None => Some(Err(Status::not_found(K::RESOURCE, name).into())),
    };
    api.wait_until(name, timeout, check).await?.transpose()
}
