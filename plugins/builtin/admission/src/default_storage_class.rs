//! DefaultStorageClass: assigns the default StorageClass to new PVCs.

mod class;

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct DefaultStorageClass;

impl AdmissionPlugin for DefaultStorageClass {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn mutate(&self, request: &Request) -> Response {
        Response::patch(class::fill_in(&request.object, request.context(0)))
    }
}
