//! UserIdentity: runs the pods of a user's namespace with that user's IDs and home directory.
//!
//! The mutating phase only fills in what is missing. All checks are in the validating phase, so they also cover the
//! changes of later plugins and webhooks.

mod checks;
mod claims;
mod defaults;
mod identity;
mod pod;

use identity::Identity;
use orlop_sdk::admission::{AdmissionPlugin, Request, Response};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct UserIdentity;

impl AdmissionPlugin for UserIdentity {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn mutate(&self, request: &Request) -> Response {
        if request.resource != "pods" {
            return Response::allow();
        }
        with_identity(request, |identity| Response::patch(defaults::patch(request, identity)))
    }

    fn validate(&self, request: &Request) -> Response {
        if request.resource != "pods" {
            return claims::validate(request);
        }
        with_identity(request, |identity| checks::validate(request, identity))
    }
}

fn with_identity(request: &Request, admit: impl FnOnce(&Identity<'_>) -> Response) -> Response {
    match Identity::read(request.context(0)) {
        Ok(None) => Response::allow(),
        Ok(Some(identity)) => admit(&identity),
        Err(error) => Response::deny(request.forbidden(&format!("namespace {}: {error}", request.namespace))),
    }
}

#[cfg(test)]
mod tests;
