//! RuntimeClass: applies the overhead and scheduling constraints of a pod's RuntimeClass.

mod class;

use orlop_sdk::admission::{AdmissionPlugin, Request, Response};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct RuntimeClass;

impl AdmissionPlugin for RuntimeClass {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn mutate(&self, request: &Request) -> Response {
        match class::apply(&request.object, request.context(0)) {
            Ok(patch) => Response::patch(patch),
            Err(why) => Response::deny(request.forbidden(&why)),
        }
    }

    fn validate(&self, request: &Request) -> Response {
        match class::check(&request.object, request.context(0)) {
            Ok(()) => Response::allow(),
            Err(why) => Response::deny(request.forbidden(&why)),
        }
    }
}
