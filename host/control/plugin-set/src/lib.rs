//! The set of active plugins, and everything else that the plugin manager, its adapters and the plugin tools share.
//!
//! The manager reads a Plugin's spec and module with [`object`], checks them against the [`policy`] and the cluster, and
//! publishes the result as an [`ActivePlugin`] in a new [`PluginSet`]. The adapters watch that set and call its plugins.
//! They record each call in the plugin's [`health`] and in a candidate's [`comparison`], from which the manager decides
//! on rollbacks and promotions.
//!
//! - [`PluginSet`]: the immutable snapshot, which a [`PluginProvider`] publishes
//! - [`object`], [`chunks`]: the `Plugin` object and its module, and large modules that are stored in the API
//! - [`program`]: plugins that an interpreter runs from their source files
//! - [`interpreter`]: the interpreters of programs, which are stored as chunks
//! - [`policy`]: the operator's plugin policy
//! - [`names`]: the names of a plugin, which must be unique
//! - [`replacement`]: which module may replace a built-in plugin
//! - [`masters`], [`scope`]: the other masters, and the requests that a master without a plugin must reject
//! - [`access`], [`audit`]: the identity and permissions of plugins
//! - [`discovery`], [`crds`]: the resources that the API serves, and those that a plugin adds
//! - [`trial`]: whether a new revision works on real input
//! - [`declarations`]: the resources of a manifest's kinds, and the check of a manifest against a cluster
//! - [`rollout`]: when a candidate is promoted or abandoned
//! - [`comparison`]: shadow and canary revisions, and their differences
//! - [`planner`]: which planner is in use
//! - [`backlog`]: the limits of a shadow's queue
//! - [`health`], [`latency`]: failure counts, the circuit breaker and the durations of calls
//! - [`custom_metrics`]: the metrics that plugins report themselves
//! - [`selection`]: the object and namespace selectors of admission plugins
//! - [`exceptions`]: the requests that PolicyExceptions exempt from admission plugins
//! - [`denials`]: the counts of denials, and the recent ones
//! - [`manifest_names`], [`vocabulary`]: detection of misspelt names
//! - [`results`]: the checks of plugins' results for unknown fields
//! - [`sections`]: the manifest sections of the scheduler and the controller manager
//! - [`monitor`], [`tap`], [`record`]: logs and call recordings of running plugins
//!
//! Only `orlop-plugin-manager` decides which revision is active, and only the adapters call plugins in a cluster.
#![forbid(unsafe_code)]

pub mod access;
pub mod audit;
pub mod backlog;
pub mod chunks;
pub mod comparison;
pub mod crds;
pub mod custom_metrics;
pub mod declarations;
pub mod denials;
pub mod discovery;
pub mod exceptions;
pub mod health;
pub mod interpreter;
pub mod latency;
pub mod manifest_names;
pub mod masters;
pub mod monitor;
pub mod names;
pub mod object;
pub mod planner;
pub mod policy;
pub mod program;
mod provider;
pub mod record;
pub mod replacement;
pub mod results;
pub mod rollout;
pub mod scope;
pub mod sections;
pub mod selection;
mod set;
pub mod settings;
pub mod tap;
pub mod trial;
pub mod vocabulary;

pub use provider::PluginProvider;
pub use set::{ActivePlugin, Facts, FailurePolicy, PluginSet, PluginSets, Unloaded};
