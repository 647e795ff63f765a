//! The plugin system: manages the active plugins, and starts the components that call them.
//!
//! [`PluginSystem`] starts a [`PluginManager`], which keeps one lifecycle for each Plugin. A lifecycle is a state machine
//! that returns actions, such as staging a module. The runner performs them, publishes the resulting set of plugins to
//! the adapters, and writes each status. Masters coordinate only through that status, whose types are in
//! [`orlop_plugin_api`].
//!
//! - [`system`]: starts and runs everything, and loads the plugin policy
//! - [`environment`]: the enabled plugins, their prerequisites and the Leases
//! - [`manager`]: turns `Plugin` objects and embedded modules into the set of active plugins
//! - [`endpoints`]: the network access of plugins
//! - [`modules`]: the on-disk store of fetched modules
//! - [`chunk_collector`]: deletes the unused parts of large modules
//! - [`finalizers`]: what a plugin leaves in the cluster
//! - [`acceptance`]: the status of policy and profile objects
//! - [`upgrade_check`]: the stored modules that this release would refuse
//! - [`cloud`]: the adapter for cloud plugins
//!
//! The set is in [`orlop_plugin_set`]. The other adapters are [`orlop_admission_adapter`], [`orlop_scheduler_adapter`]
//! and [`orlop_controller_adapter`].
//!
//! The crate uses the API only through [`orlop_client::ApiClient`], so it can run beside any API server.
#![forbid(unsafe_code)]

mod acceptance;
mod chunk_collector;
mod cloud;
mod condition;
mod endpoints;
mod environment;
pub mod finalizers;
mod manager;
mod modules;
mod system;
pub mod upgrade_check;

pub use environment::{Environment, Leases, PrerequisiteError, Prerequisites, Revision};
pub use manager::PluginManager;
pub use modules::ModuleStore;
pub use system::{ClusterConfig, Options, PluginSystem, StartError};
