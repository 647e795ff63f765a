//! Behavior that is specific to individual built-in types.
//!
//! The generic code reaches these modules only through `TypeHooks`, `BuiltinAdmission`, `ComputedResource` and the
//! subresource dispatch in `dispatch`.

pub mod admission;
pub mod census;
pub(crate) mod certificates;
pub(crate) mod components;
pub mod definitions;
pub(crate) mod escalation;
pub mod kubelet_version;
pub(crate) mod namespaces;
pub mod plugin_chunks;
pub mod plugin_grants;
mod pod_cidrs;
pub mod pods;
pub mod policy_exceptions;
pub mod policy_status;
pub(crate) mod queues;
pub(crate) mod resource_claims;
pub(crate) mod resource_quotas;
pub(crate) mod reviews;
pub mod secrets;
pub(crate) mod service_accounts;
pub mod services;
mod tenancy;
