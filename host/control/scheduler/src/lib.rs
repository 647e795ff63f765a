//! The scheduler: queue, node table, pod classes, scheduling cycles and binding. Plugins make the decisions.
//!
//! [`table::NodeTable`] holds the nodes. A [`profile::Profile`] calls its plugins for one [`class::Class`] of pods on
//! all nodes at once. [`engine::Engine`] takes pods from the [`queue::Queue`], chooses nodes and accounts for them.
//! Pods that name a batch queue wait in [`batch`] instead, until a [`planner::Planner`] starts them.
//! [`scheduler::Scheduler`] connects it to an API server. The traits in [`framework`] hide how plugins run.
//!
//! Invariant: the result equals filtering and scoring every node individually for every pod. Nodes are never sampled.
#![forbid(unsafe_code)]

pub mod action;
pub mod batch;
mod binding;
pub mod class;
pub mod columns;
pub mod config;
pub mod decisions;
pub mod devices;
mod disruption;
pub mod engine;
mod events;
mod fairness;
pub mod framework;
mod inbox;
mod informers;
mod isolation;
mod metrics;
mod node_metrics;
mod nominated;
pub mod objects;
pub mod placed_pods;
pub mod plan;
pub mod pod;
pub mod preemption;
pub mod profile;
pub mod profile_spec;
pub mod projection;
mod publisher;
pub mod queue;
pub mod resources;
pub mod scheduler;
mod sources;
pub mod standalone;
pub mod surroundings;
pub mod table;
mod unread;

pub use config::{ConfigError, SchedulerConfig};
pub use decisions::Decisions;
pub use engine::Engine;
pub use framework::planner;
pub use scheduler::{Clients, Scheduler, SchedulerError, SchedulerOptions};
pub use sources::EffectiveConfig;
