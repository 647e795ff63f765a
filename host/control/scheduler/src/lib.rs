//! The scheduler: queue, node table, pod classes, scheduling cycles and binding. Plugins make the decisions.
//!
//! From the top down:
//!
//! - `runner` has all I/O. Its [`Scheduler`] connects an engine to an API server.
//! - [`engine`] sets the order of a round, and routes changes and results between the parts.
//! - `cycle`, [`batch`], `preemption` and `rebalancing` are the parts. They do not know each other.
//! - `placement` evaluates pods, accounts them to nodes and binds them.
//! - A [`profile::Profile`] calls its plugins for one [`class::Class`] of pods on the whole [`table::NodeTable`].
//! - The traits in [`framework`] hide how plugins run.
//!
//! Objects are read through small views, such as [`pod::PodFacts`] and [`table::NodeFacts`]. Plugins get the fields that
//! their manifests name, as a [`projection`] of the JSON. Checks that run for every event look at single fields of an
//! object's text, so that most pods are never parsed.
//!
//! Invariant: the result equals filtering and scoring every node individually for every pod, unless a profile sets
//! `percentageOfNodesToScore`.
#![forbid(unsafe_code)]

pub mod action;
mod amounts;
pub mod batch;
pub mod class;
pub mod columns;
pub mod config;
mod cycle;
pub mod decisions;
pub mod devices;
mod disruption;
pub mod engine;
mod error;
#[cfg(test)]
mod fixtures;
pub mod framework;
mod isolation;
mod metrics;
pub mod objects;
mod placement;
pub mod plan;
pub mod pod;
mod pod_view;
mod preemption;
pub mod profile;
pub mod profile_spec;
pub mod projection;
pub mod queue;
mod rebalancing;
pub mod resources;
pub mod reuse;
mod runner;
mod sources;
pub mod standalone;
pub mod surroundings;
pub mod table;

pub use config::{ConfigError, SchedulerConfig};
pub use decisions::Decisions;
pub use engine::Engine;
pub use error::{SchedulerError, TrialFailures};
pub use framework::planner;
pub use runner::{Checked, Clients, PluginCheck, Scheduler, SchedulerOptions};
pub use sources::EffectiveConfig;
