//! DefaultIngressClass: assigns the default IngressClass to new Ingresses.

mod class;

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct DefaultIngressClass;

impl AdmissionPlugin for DefaultIngressClass {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn mutate(&self, request: &Request) -> Response {
        Response::patch(class::fill_in(&request.object, request.context(0)))
    }
}
