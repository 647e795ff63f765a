//! Runs the scheduler and its plugins on a workload in virtual time, and compares variants.
//!
//! An [`Input`] yields nodes and jobs. For each [`Variant`], an in-memory cluster passes them to the scheduler's own
//! engine, which calls the same WebAssembly modules as in a cluster, and carries out what the engine requests. The
//! simulator makes no scheduling decision. It measures the result, and a [`Report`] compares the variants.
//!
//! Every input format builds the same two types, a pod template and a node state, which then get the API server's
//! defaults. Other objects stay JSON in a [`Store`], because plugins can watch and write any kind.
//!
//! Invariant: a report depends only on the inputs and the seed. No result depends on a clock or on the order of a hash
//! map.
#![forbid(unsafe_code)]

mod cluster;
mod defaults;
mod error;
mod experiment;
mod input;
mod meter;
mod modules;
mod pod_template;
mod queues;
mod report;
mod snapshot;
mod span;
mod store;
mod variant;
mod workload;

pub use error::Error;
pub use experiment::{Experiment, Progress};
pub use input::{Format, Input, InputError, Queue, ScenarioCluster, read_file};
pub use modules::{FirstFailure, Modules};
pub use report::{Report, cell as csv_cell};
pub use snapshot::{ClusterPlugin, Snapshot};
pub use span::Span;
pub use store::{ObjectKey, Store};
pub use variant::{Failure, NodeChange, PluginChange, Variant};
