//! The only crate that uses wasmtime: engine, limits, bindings and instances.
//!
//! A [`Runtime`] holds the engines and the cache of compiled code. [`Runtime::compile`] reads the manifest, checks the
//! imports and turns bytes into a [`Compiled`]. [`Runtime::link`] turns that into a [`Plugin`] of one [`World`], with
//! its configuration and limits. A [`Plugin`] creates [`Instance`]s, and a [`Slot`] holds one and replaces it after a
//! failure.
//!
//! Invariant: a plugin cannot panic, block or kill the host. Any misbehaviour results in a [`PluginError`] within the
//! deadline.
//!
//! Higher crates decide which plugins are active and what happens after a failure.

pub mod admission;
mod bundle;
mod cache;
mod clocks;
pub mod cloud;
mod compile;
mod compiler;
pub mod controller;
mod crash;
mod deadline;
mod description;
mod error;
mod images;
mod instance;
mod interpreter;
mod limits;
mod loaded;
mod log;
pub mod manifest;
mod metrics;
mod nearest;
mod observer;
pub mod planner;
mod precompiled;
mod random;
mod reserved_key;
mod retired;
mod round;
mod runtime;
pub mod scheduler;
mod source;
mod ticker;
mod wasi;

pub use bundle::{Bundle, BundledModule};
pub use compile::{Compiled, Digest, Inspection, inspect, manifest_of};
pub use compiler::compile_from_stdin;
pub use error::PluginError;
pub use instance::{HostState, Instance, Plugin, PluginOptions, Slot, Store, World};
pub use interpreter::{InterpretedModule, Interpreter};
pub use limits::Limits;
pub use manifest::{Kind, Manifest, ManifestError, WorldRef};
pub use metrics::Sample;
pub use nearest::{did_you_mean, hinted, nearest};
pub use observer::{Exchange, ObservedCall, Observer};
pub use precompiled::{PrecompileError, Precompiled, precompile};
pub use random::Seed;
pub use retired::{Retired, retired};
pub use runtime::{Runtime, RuntimeError, RuntimeOptions};
pub use source::{ModuleParts, SOURCE_SECTION};
