//! The plugin system: manages the active plugins and adapts them to the components that call them.
//!
//! - [`system`]: starts and runs everything
//! - [`environment`]: the enabled plugins, their prerequisites and the Leases
//! - [`manager`]: turns `Plugin` objects and embedded modules into the set of active plugins
//! - [`set`]: that set, as an immutable snapshot
//! - [`activations`]: the order in which revisions were active
//! - [`masters`], [`scope`]: the other masters, and the requests that a master without a plugin must reject
//! - [`access`]: the identity and permissions of plugins
//! - [`discovery`]: the resources that the API serves
//! - [`endpoints`]: the network access of plugins
//! - [`modules`]: the on-disk store of fetched modules
//! - [`chunks`]: large modules that are stored in the API
//! - [`crds`], [`finalizers`]: what a plugin leaves in the cluster
//! - [`rollout`]: when a candidate is promoted or abandoned
//! - [`comparison`]: shadow and canary revisions, and their differences
//! - [`backlog`]: the limits of a shadow's queue
//! - [`health`]: failure counts and the circuit breaker
//! - [`custom_metrics`]: the metrics that plugins report themselves
//! - [`policy`]: the operator's plugin policy
//! - [`acceptance`]: the status of policy and profile objects
//! - [`selection`]: the object and namespace selectors of admission plugins
//! - [`manifest_names`], [`vocabulary`]: detection of misspelt names
//! - [`ignored`]: the parts of results that have no effect
//! - [`sections`]: the manifest sections of the scheduler and the controller manager
//! - [`admission`], [`cloud`], [`controller`], [`planner`], [`scheduler`]: the adapters
//! - [`monitor`], [`tap`], [`record`]: logs and call recordings of running plugins
//!
//! The crate uses the API only through [`orlop_client::ApiClient`], so it can run beside any API server.
#![forbid(unsafe_code)]

mod acceptance;
pub mod access;
pub mod activations;
mod admission;
mod backlog;
pub mod chunks;
mod cloud;
mod comparison;
mod controller;
mod crds;
mod custom_metrics;
mod discovery;
mod endpoints;
mod environment;
pub mod finalizers;
mod health;
pub mod ignored;
mod latency;
mod manager;
pub mod manifest_names;
mod masters;
mod modules;
pub mod monitor;
mod names;
pub mod object;
pub mod planner;
mod policy;
pub mod record;
mod rollout;
pub mod scheduler;
mod scope;
pub mod sections;
pub mod selection;
mod set;
mod system;
pub mod tap;
mod views;
pub mod vocabulary;

pub use admission::{audit, hooks};
pub use controller::convert_error as controller_failure;
pub use environment::{Environment, Leases, PrerequisiteError, Prerequisites, Revision};
pub use manager::Builtins;
pub use policy::PolicyError;
pub use policy::signature::sign;
pub use system::{ClusterConfig, Options, PluginSystem, StartError};
