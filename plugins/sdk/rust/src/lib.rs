//! Orlop's controllers, admission plugins and scheduling rules as functions, with a generated manifest.
//!
//! A plugin is a `cdylib` with a function that declares its handlers on a [`Controller`], an [`Admission`] or a
//! [`Scheduler`]. It passes that function to [`export_controller!`], [`export_admission!`] or [`export_scheduler!`].
//! `orlop plugin new NAME --kind KIND` creates one.
//!
//! # Rounds
//!
//! A controller's reads, writes and requests take effect at once. An admission plugin never waits: a read or a request that has no answer yet returns an [`Error`], as do all later ones. Pass it
//! on with `?`: the host then runs the handler again from its start. A handler must therefore make the same requests in
//! every round, and must not retry in an unbounded loop. Only the final round has any other effect.

mod access;
mod admission;
mod config;
mod controller;
mod error;
#[doc(hidden)]
pub mod evaluations;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod extensions;
mod fields;
mod https;
pub mod kinds;
mod metrics;
mod misuse;
mod object;
mod plugin;
mod random;
mod reader;
mod resource;
mod round;
mod scheduler;
#[doc(hidden)]
pub mod steps;
mod values;

pub use admission::{
    Admission, AdmissionContext, AdmissionRule, ExistingViolations, FailurePolicy, Mode, Policy, Workloads,
};
pub use controller::{Children, Context, Controller, Declaration, Propagation, Reconciler};
pub use error::{Error, Rejection, Result};
pub use https::{Endpoint, Request, Response};
pub use jiff;
pub use metrics::{Counter, Gauge};
pub use object::Object;
pub use orlop_sdk as sdk;
pub use orlop_sdk::admission::Operation;
pub use orlop_sdk::controller::Meta;
pub use orlop_sdk::log::Level;
pub use plugin::Plugin;
pub use random::{random_bytes, random_text};
pub use reader::{Image, List, Reader};
pub use resource::Resource;
pub use scheduler::{Accessors, Node, NodeRule, Normalization, Pod, Scheduler, SchedulerContext};
pub use serde_json::{Value, json};
pub use values::{format_time, parse_duration, parse_quantity};
