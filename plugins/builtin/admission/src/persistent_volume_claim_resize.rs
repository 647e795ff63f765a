//! PersistentVolumeClaimResize: allows expanding a PVC only if its StorageClass supports it.

mod growth;

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PersistentVolumeClaimResize;

impl AdmissionPlugin for PersistentVolumeClaimResize {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn validate(&self, request: &Request) -> Response {
        match growth::check(&request.object, &request.old_object, request.context(0)) {
            Ok(()) => Response::allow(),
            Err(why) => Response::deny(request.forbidden(why)),
        }
    }
}
