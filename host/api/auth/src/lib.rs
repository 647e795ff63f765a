//! Authentication, authorization and impersonation for the API server.
#![forbid(unsafe_code)]

pub mod audit;
pub mod authn;
pub mod authz;
pub mod configuration;
pub mod impersonate;
pub mod trust;

mod reviewer;
