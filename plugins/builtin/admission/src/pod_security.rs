//! PodSecurity: enforces the Pod Security Standard of each namespace.
//!
//! Source: `staging/src/k8s.io/pod-security-admission`.

mod config;
mod namespace;
mod pods;
mod policy;

use config::Config;
use orlop_sdk::admission::{AdmissionPlugin, Request, Response};

/// The plugin.
#[derive(Debug)]
pub struct PodSecurity {
    config: Config,
}

impl AdmissionPlugin for PodSecurity {
    fn new(config: &[u8]) -> Result<Self, String> {
        Ok(Self { config: Config::read(config)? })
    }

    fn validate(&self, request: &Request) -> Response {
        match request.resource.as_str() {
            "namespaces" => namespace::validate(&self.config, request),
            "pods" => pods::validate(&self.config, request),
            _ => pods::validate_template(&self.config, request),
        }
    }
}
