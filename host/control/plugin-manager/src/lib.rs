//! The plugin system: joins plugins to the traits of the parts that ask them, and manages which are active.
//!
//! - [`system`]: all of it, running
//! - [`manager`]: from `Plugin` objects and embedded bytes to the set of active plugins
//! - [`set`]: that set, an immutable snapshot
//! - [`access`]: who a plugin is, and what it may see and write
//! - [`discovery`]: what the API serves
//! - [`modules`]: what was fetched, on this node's disk
//! - [`rollout`]: when a candidate goes on, and when it is given up
//! - [`comparison`]: revisions in shadow and canary, and what they do otherwise
//! - [`room`]: how much may wait for a shadow
//! - [`health`]: failures, and what follows from them
//! - [`policy`]: what the operator allows
//! - [`acceptance`]: what the authors of policies and profiles are told
//! - [`selection`]: which objects an admission plugin is asked about
//! - [`manifest_names`], [`vocabulary`]: names that stand for nothing
//! - [`sections`]: what of a manifest belongs to the scheduler or the controller manager
//! - [`admission`], [`cloud`], [`controller`], [`scheduler`]: the adapters
//! - [`monitor`], [`tap`], [`record`]: what running plugins log and are asked
//!
//! It knows the API through [`orlop_client::ApiClient`] alone, and can run beside any API server.
#![forbid(unsafe_code)]

mod acceptance;
pub mod access;
mod admission;
mod cloud;
mod comparison;
mod controller;
mod discovery;
mod health;
mod latency;
mod manager;
pub mod manifest_names;
mod modules;
pub mod monitor;
mod names;
pub mod object;
mod policy;
pub mod record;
mod rollout;
mod room;
pub mod scheduler;
pub mod sections;
pub mod selection;
mod set;
mod system;
pub mod tap;
pub mod vocabulary;

pub use manager::Builtins;
pub use policy::PolicyError;
pub use policy::signature::sign;
pub use system::{Options, PluginSystem, StartError};
